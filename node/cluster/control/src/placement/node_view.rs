//! A node as placement sees it.

use evenkeel_model::{NodeId, NodeStatus};
use evenkeel_wire::message::ShardLoad;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    pub id: NodeId,
    pub zone: String,
    /// Its shards by number, each as it reported last; the default for one that has not reported.
    pub shards: Vec<ShardLoad>,
    /// Its state. A degraded node is shown as suspect, so it receives nothing.
    pub status: NodeStatus,
    /// Since when, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl NodeView {
    /// Whether it is permanently gone, or has been down past the grace period.
    pub fn is_abandoned(&self, now_ms: u64, replace_after_ms: u64) -> bool {
        match self.status {
            NodeStatus::Down => now_ms.saturating_sub(self.since_ms) >= replace_after_ms,
            life => life == NodeStatus::Gone,
        }
    }
}
