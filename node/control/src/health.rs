//! Cluster health: which replicas do not count as copies, and which background jobs keep failing.
//!
//! Each shard's [`Monitor`] samples its replicas and jobs once per second and adds the result to the shard's report. The
//! catalogue's leader keeps the latest result of each shard, and the census of copies consults them.

pub(crate) mod census;
mod lag;
mod monitor;
mod reported;

pub use monitor::{Monitor, Sample};
pub(crate) use reported::{ReplicaIndex, Reported};

use crate::limits::{NODE_SUSPECT_AFTER, REPORT_SOON};
use crate::{Control, ControlError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{NodeLife, PartitionId};
use evenkeel_partition::{Job, Retry};
use evenkeel_wire::message::{ClusterHealth, HealthHeard, HealthReport};
use std::collections::BTreeSet;

impl<D: Disk, R: Runtime> Control<D, R> {
    /// Takes in the report of a shard together with its health.
    ///
    /// # Errors
    /// Those of [`Control::hear`].
    pub async fn hear_health(&self, message: &HealthReport) -> Result<HealthHeard, ControlError> {
        let HealthReport { report, health } = message;
        let heard = self.take_report(report, Some(health)).await?;
        let is_behind =
            health.is_catching_up && (self.awaits_reports() || self.health.is_behind(report.place));
        Ok(HealthHeard { heard, is_behind })
    }

    /// The state of the cluster and its problems.
    ///
    /// # Errors
    /// If this member does not lead the catalogue.
    pub async fn describe_health(&self) -> Result<ClusterHealth, ControlError> {
        let census = self.current_census().await?;
        let (state, mut problems) = (self.state_of(&census), census.problems.clone());
        self.health.add_jobs(&mut problems);
        let mut named: BTreeSet<PartitionId> =
            problems.replicas.iter().map(|replica| replica.partition).collect();
        named.extend(problems.jobs.iter().filter_map(|job| job.partition));
        named.extend(problems.oldest_prepared.map(|oldest| oldest.partition));
        for id in named {
            let row = self.catalogue.partition_row(id).await?;
            let name = row.and_then(|row| census.table_names.get(&row.table));
            problems.tables.extend(name.map(|name| (id, name.clone())));
        }
        Ok(ClusterHealth { state, problems, is_complete: self.health.is_complete() })
    }

    /// The partitions with a replica that a running shard reports as quarantined.
    pub fn quarantined(&self) -> BTreeSet<PartitionId> {
        self.health.quarantined()
    }

    /// Whether this leader is so new that a running node has not reported yet. A census would miss lagging replicas.
    pub(crate) fn awaits_reports(&self) -> bool {
        self.reports.nodes(self.parts.runtime.now_ns()).iter().any(|node| {
            matches!(node.life, NodeLife::Up | NodeLife::Draining)
                && u128::from(node.silent_ns) < NODE_SUSPECT_AFTER.as_nanos()
                && !self.reports.is_heard(node.row.id, node.row.shards)
        })
    }

    /// Waits until every running node has reported to this leader or has become suspect.
    pub(crate) async fn until_reported(&self) {
        while self.awaits_reports() && !self.closing.get() {
            self.parts.runtime.sleep(REPORT_SOON).await;
        }
    }

    /// Starts the record of a retry loop of the control plane.
    pub(crate) fn retry(&self) -> Retry {
        self.parts.shard.health().retry(Job::Control, None)
    }
}
