//! Copysets: the few triples of cores on which a large cluster places its groups.
//!
//! Groups on the same cores share links, datagrams and WAL writes. A core of the largest zone is in two copysets, and
//! the cores of a node have their partners on many nodes, so that a lost node heals from many.
//!
//! Copysets are not stored. They are derived from the triples in use, of which as many as possible are kept. The same
//! derivation therefore serves a new catalogue leader, added and lost cores, and a cluster that had no copysets.

mod builder;
mod quotas;

use super::node_view::NodeView;
use super::topology::{Copyset, Topology};
use crate::slices::Slices;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use std::cmp::Reverse;
use std::collections::HashMap;

/// The copysets of a cluster. Without any, which is the default, groups are placed freely.
#[derive(Debug, Default)]
pub struct Copysets {
    sets: Vec<Copyset>,
    by_core: HashMap<ShardAddr, Vec<usize>>,
}

/// The number of groups on each triple of cores.
#[derive(Default)]
pub(crate) struct Usage(SortedMap<Copyset, u64>);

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
        let mut by_groups: SortedMap<_, Vec<Copyset>> = SortedMap::new();
        slices
            .for_each(usage.0, |(set, groups)| by_groups.entry(Reverse(groups)).or_default().push(set))
            .await;
        copysets.sets = builder::build(topology, by_groups.values().flatten(), slices).await;
        for (index, set) in copysets.sets.iter().enumerate() {
            slices.yield_if_due().await;
            for &core in set {
                copysets.by_core.entry(core).or_default().push(index);
            }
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

impl Usage {
    /// Counts a group. The catalogue outweighs all others, because balancing never moves it.
    pub fn add(&mut self, id: PartitionId, members: &[ReplicaDescriptor]) {
        let [first, second, third] = members else { return };
        // A log replica only marks a gap.
        let nowhere = ShardAddr { node: NodeId(u32::MAX), shard: ShardId(u16::MAX) };
        let mut set =
            [first, second, third].map(|one| if one.kind == MemberKind::Log { nowhere } else { one.place });
        set.sort_indirect();
        *self.0.entry(set).or_default() += if id == PartitionId::CATALOGUE { 1 << 32 } else { 1 };
    }
}
