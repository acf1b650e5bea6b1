//! Copysets: the few triples of cores on which a large cluster places its groups.
//!
//! Groups on the same cores share links, datagrams and WAL writes. A core of the largest zone is in two copysets, and
//! the cores of a node have their partners on many nodes, so that a lost node heals from many.
//!
//! Copysets are not stored. They are derived from the triples in use, of which as many as possible are kept. The same
//! derivation therefore serves a new catalogue leader, added and lost cores, and a cluster that had no copysets.

mod builder;
mod quotas;

use super::view::NodeView;
use crate::limits::REPLICAS;
use crate::slices::Slices;
use evenkeel_model::{MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// A cluster needs no copysets if no core can have more links than this.
const LINKS_MAX: usize = 8;

/// Three cores in three zones, in ascending order.
pub(super) type Copyset = [ShardAddr; REPLICAS];

/// The copysets of a cluster. Without any, which is the default, groups are placed freely.
#[derive(Debug, Default)]
pub struct Copysets {
    sets: Vec<Copyset>,
    by_core: HashMap<ShardAddr, Vec<usize>>,
}

/// The nodes that belong in copysets, with their shard counts, by zone.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Topology(BTreeMap<String, BTreeMap<NodeId, usize>>);

/// The number of groups on each triple of cores.
#[derive(Default)]
pub(crate) struct Usage(BTreeMap<Copyset, u64>);

impl Copysets {
    /// The copysets of a cluster without groups.
    pub fn new(nodes: &[NodeView]) -> Copysets {
        let topology = Topology::new(nodes, 0, u64::MAX);
        Slices::unsliced(|slices| Copysets::derive(&topology, Usage::default(), slices))
    }

    /// The copysets that are closest to the triples in use.
    pub(crate) async fn derive(topology: &Topology, usage: Usage, slices: Slices<'_>) -> Copysets {
        let mut copysets = Copysets::default();
        if !topology.needs_copysets() {
            return copysets;
        }
        let mut by_groups: BTreeMap<_, Vec<Copyset>> = BTreeMap::new();
        slices
            .for_each(usage.0, |(set, groups)| by_groups.entry(Reverse(groups)).or_default().push(set))
            .await;
        copysets.sets = builder::build(topology, by_groups.values().flatten(), slices).await;
        for (index, set) in copysets.sets.iter().enumerate() {
            slices.yield_if_due().await;
            set.iter().for_each(|&core| copysets.by_core.entry(core).or_default().push(index));
        }
        copysets
    }

    pub(super) fn all(&self) -> &[Copyset] {
        &self.sets
    }

    /// The indexes of a core's copysets.
    pub(super) fn indexes_of(&self, core: ShardAddr) -> &[usize] {
        self.by_core.get(&core).map_or(&[], Vec::as_slice)
    }

    /// The other two cores of each of a core's copysets.
    pub(super) fn partners(&self, core: ShardAddr) -> impl Iterator<Item = [ShardAddr; 2]> {
        self.indexes_of(core).iter().map(move |&index| match self.sets[index] {
            [first, second, third] if first == core => [second, third],
            [first, second, third] if second == core => [third, first],
            [first, second, _] => [first, second],
        })
    }
}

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

    fn cores_per_zone(&self) -> Vec<usize> {
        self.0.values().map(|nodes| nodes.values().sum()).collect()
    }
}

impl Usage {
    /// Counts a group. The catalogue outweighs all others, because balancing never moves it.
    pub fn add(&mut self, id: PartitionId, members: &[ReplicaDescriptor]) {
        let [first, second, third] = members else { return };
        // A log replica only marks a gap.
        let nowhere = ShardAddr { node: NodeId(u32::MAX), shard: ShardId(u16::MAX) };
        let mut set =
            [first, second, third].map(|one| if one.kind == MemberKind::Log { nowhere } else { one.place });
        set.sort_unstable();
        *self.0.entry(set).or_default() += if id == PartitionId::CATALOGUE { 1 << 32 } else { 1 };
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
