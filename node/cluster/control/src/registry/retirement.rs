//! Removes dead nodes automatically, if `cluster.remove_after_seconds` is set.
//!
//! Removal is permanent, and a node without replicas may still matter: a group needs a replaced member until the change
//! has settled, and a stale replica is better than none. So any doubt about any partition keeps the node.

use super::NodeController;
use crate::catalogue::Tenure;
use crate::error::ControlError;
use crate::limits::{CENSUS_INTERVAL, RETIREMENT_RETRY};
use crate::mutants;
use evenkeel_audit::{Event, Identity, Source};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::NodeRow;
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{NodeId, NodeStatus};
use std::time::Duration;

/// How long this leader has seen each node dead.
///
/// It counts rounds instead of reading a clock, so that an outage, a stall or a clock step cannot use up a grace period.
#[derive(Default)]
pub(crate) struct DeadNodes {
    dead_for: SortedMap<NodeId, Duration>,
    retry_in: Duration,
}

impl NodeController<'_> {
    /// Removes the nodes whose grace period is over, if that is safe. Called once per [`CENSUS_INTERVAL`].
    pub(crate) async fn retire_dead(self, tenure: Tenure, nodes: &mut DeadNodes) -> Result<(), ControlError> {
        let earlier = std::mem::take(&mut nodes.dead_for);
        let Some(grace) = (self.control.remove_after)() else { return Ok(()) };
        for NodeRow { id, .. } in self.candidates() {
            nodes
                .dead_for
                .insert(id, earlier.get(&id).map_or(Duration::ZERO, |&time| time + CENSUS_INTERVAL));
        }
        nodes.retry_in = nodes.retry_in.saturating_sub(CENSUS_INTERVAL);
        let due =
            Vec::from_iter(nodes.dead_for.iter().filter(|(_, time)| **time >= grace).map(|(&id, _)| id));
        if due.is_empty() || !nodes.retry_in.is_zero() {
            return Ok(());
        }
        nodes.retry_in = RETIREMENT_RETRY;
        let health = self.control.health();
        // The second check reads every partition, so it runs without the lock. No group adds a member on a dead node.
        if health.is_fully_replicated().await? && health.are_groups_settled().await?
            || self.runtime.mutant_enabled(mutants::NEEDED_NODE_RETIRED)
        {
            for id in due {
                self.retire(tenure, id, grace).await?;
            }
        }
        Ok(())
    }

    /// The dead nodes whose zone has a node that is up. If a whole zone is unreachable, the network is the likelier cause.
    fn candidates(self) -> Vec<NodeRow> {
        let now_ns = self.runtime.now_ns();
        let known = self.reports.nodes(now_ns);
        let dead = self.reports.dead_nodes(now_ns);
        let rows = known.iter().map(|node| &node.row);
        let ignores_zones = self.runtime.mutant_enabled(mutants::UNREACHABLE_ZONE_RETIRED);
        let up = rows.clone().filter(|row| row.life == NodeStatus::Up || ignores_zones);
        let zones: SortedSet<&String> = up.map(|row| &row.zone).collect();
        rows.filter(|row| dead.contains(&row.id) && zones.contains(&row.zone)).cloned().collect()
    }

    async fn retire(self, tenure: Tenure, id: NodeId, grace: Duration) -> Result<(), ControlError> {
        let _lock = self.catalogue.lock().await?;
        // During the wait for the lock, another node may have failed, or this one may have returned.
        let health = self.control.health();
        let is_unused = health.replicas_on(id).await?.all == 0 && health.is_fully_replicated().await?
            || self.runtime.mutant_enabled(mutants::NEEDED_NODE_RETIRED);
        self.catalogue.check(tenure)?;
        if is_unused && let Some(row) = self.candidates().into_iter().find(|row| row.id == id) {
            let row = NodeRow { life: NodeStatus::Gone, since_ms: self.control.now_ms(), ..row };
            let mut event =
                Event::new(row.since_ms, Source::Native, "RemoveNode", Identity::certificate("node"), None);
            event.add_resource("node", id);
            event.add_parameter("removeAfterSeconds", grace.as_secs());
            self.control.audited(event, self.put_node(tenure, row)).await.0?;
            tracing::warn!(
                "removed node {id}: it has no replicas, and was down for cluster.remove_after_seconds"
            );
        }
        Ok(())
    }
}
