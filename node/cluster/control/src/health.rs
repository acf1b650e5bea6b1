//! Cluster health: which replicas are out of sync, and which background jobs keep failing.
//!
//! Each shard's [`Monitor`] samples its replicas and jobs once per second and adds the result to the shard's report.
//! The catalogue leader keeps each shard's latest result for the replica census.

pub(crate) mod census;
mod delay;
mod lag;
mod monitor;
mod rebuild;
mod sizes;

pub use monitor::{Monitor, Sample};

use crate::control::controller;
use crate::error::ControlError;
use crate::limits::{HEARTBEAT_RETRY, NODE_SUSPECT_AFTER};
use crate::state::census::CachedCensus;
use crate::state::health_reports::HealthReports;
use evenkeel_host::Runtime;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{NodeStatus, PartitionId};
use evenkeel_wire::message::{ClusterHealth, HealthReport, HealthReportAck};
use std::collections::BTreeSet;

controller! {
    /// Counts replicas and reports the cluster's health.
    fn health() -> HealthController { health: HealthReports, counted: CachedCensus }
}

impl HealthController<'_> {
    /// See [`crate::Control::handle_health_report`].
    pub(crate) async fn handle_health_report(
        self,
        message: &HealthReport,
    ) -> Result<HealthReportAck, ControlError> {
        let HealthReport { report, health } = message;
        let heard = self.control.registry().on_report(report, health).await?;
        let is_behind =
            health.is_catching_up && (self.awaits_reports() || self.health.is_behind(report.place));
        Ok(HealthReportAck { heard, is_behind })
    }

    /// See [`crate::Control::describe_health`].
    pub(crate) async fn describe_health(self) -> Result<ClusterHealth, ControlError> {
        let census = self.census_for_status().await?;
        let state = self.state_of(&census);
        let mut problems = census.problems.clone();
        self.health.add_jobs(&mut problems);
        let mut named: BTreeSet<PartitionId> =
            problems.replicas.iter().map(|replica| replica.partition).collect_by_insert();
        named.extend(problems.jobs.iter().filter_map(|job| job.partition));
        named.extend(problems.oldest_prepared.map(|oldest| oldest.partition));
        let view = self.catalogue.view().await?;
        let name = |id| Some((id, view.table(view.partition(id)?.table)?.name.clone()));
        problems.tables.extend(named.into_iter().filter_map(name));
        Ok(ClusterHealth { state, problems, is_complete: true })
    }

    /// Whether this leader is so new that a running node has not reported yet. A census would miss lagging replicas.
    fn awaits_reports(self) -> bool {
        let now_ns = self.runtime.now_ns();
        self.reports.is_recent(now_ns)
            && self.reports.nodes(now_ns).iter().any(|node| {
                matches!(node.status, NodeStatus::Up | NodeStatus::Draining)
                    && u128::from(node.silent_ns) < NODE_SUSPECT_AFTER.as_nanos()
                    && !self.reports.has_reported(node.row.id, node.row.shards)
            })
    }

    /// Waits until every running node has reported to this leader or has become suspect.
    pub(crate) async fn until_reported(self) {
        while self.awaits_reports() && !self.control.is_closing() {
            self.runtime.sleep(HEARTBEAT_RETRY).await;
        }
    }
}
