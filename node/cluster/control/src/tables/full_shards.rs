//! Which partitions have a replica on a full disk, by the latest heartbeats.

use crate::placement::{NodeView, is_full};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{NodeId, NodeStatus, ShardAddr};

/// The shards of running nodes that have too little space for a new replica.
pub(super) struct FullShards(SortedSet<(NodeId, usize)>);

impl FullShards {
    pub fn of(nodes: &[NodeView]) -> FullShards {
        let mut full = SortedSet::new();
        for node in nodes.iter().filter(|node| node.status == NodeStatus::Up) {
            let shards = node.shards.iter().enumerate().filter(|(_, load)| is_full(load));
            full.extend(shards.map(|(shard, _)| (node.id, shard)));
        }
        FullShards(full)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them has a replica of one of these partitions.
    pub fn hold_any<'a>(&self, rows: impl IntoIterator<Item = &'a PartitionRow>) -> bool {
        let contains = |at: ShardAddr| self.0.contains(&(at.node, usize::from(at.shard.0)));
        !self.is_empty() && rows.into_iter().flat_map(|row| &row.replicas).any(|one| contains(one.place))
    }
}
