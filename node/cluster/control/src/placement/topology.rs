//! The cores from which copysets are formed.

use super::node_view::NodeView;
use crate::limits::REPLICAS;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, NodeStatus, ShardAddr};

/// A cluster needs no copysets if no core can have more links than this.
const LINKS_MAX: usize = 8;

/// Three cores in three zones, in ascending order.
pub(super) type Copyset = [ShardAddr; REPLICAS];

/// The nodes that belong in copysets, with their shard counts, by zone.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology(pub(super) SortedMap<String, SortedMap<NodeId, usize>>);

impl Topology {
    /// A node that is down keeps its copysets during its grace period.
    pub fn new(nodes: &[NodeView], now_ms: u64, replace_after_ms: u64) -> Topology {
        let mut topology = Topology::default();
        for node in nodes {
            let is_member = !matches!(node.status, NodeStatus::Joining | NodeStatus::Draining);
            if is_member && !node.shards.is_empty() && !node.is_abandoned(now_ms, replace_after_ms) {
                topology.0.entry(node.zone.clone()).or_default().insert(node.id, node.shards.len());
            }
        }
        topology
    }

    pub fn needs_copysets(&self) -> bool {
        needs_copysets(&self.cores_per_zone())
    }

    pub fn cores_per_zone(&self) -> Vec<usize> {
        self.0.values().map(|nodes| nodes.values().sum()).collect()
    }
}

/// Whether free placement could give a core too many links.
pub(super) fn needs_copysets(cores_per_zone: &[usize]) -> bool {
    let total: usize = cores_per_zone.iter().sum();
    cores_per_zone.len() >= REPLICAS && cores_per_zone.iter().any(|own| total - own > LINKS_MAX)
}

/// Hashes a number, because ids often have a regular stride.
pub(super) fn scatter(number: u64) -> usize {
    let mix = |value: u64| value.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (mix(mix(number) ^ (mix(number) >> 32)) >> 32) as usize
}
