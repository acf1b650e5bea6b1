//! Checks the route maps of metadata servers.
//!
//! During faults, no map may contain a partition that the catalogue never had. After healing, each must match the
//! catalogue and all leaders.

use crate::cluster::{Catalogue, Core, CoreAddr, ReplicaLocation, ReplicaState, Table};
use crate::convergence;
use crate::watch::Ballot;
use crate::world::World;
use evenkeel_model::{NodeStatus, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// One component's view of the cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// The tables, as in a [`Catalogue`].
    pub tables: BTreeMap<u32, Table>,
    /// The nodes, likewise.
    pub nodes: BTreeMap<(usize, u32), NodeStatus>,
    /// All partitions but that of the catalogue, by their numbers.
    pub partitions: BTreeMap<usize, LocatedPartition>,
}

/// A partition, and where it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocatedPartition {
    pub generation: u32,
    /// Its least encoded key.
    pub lower: Vec<u8>,
    /// Its exclusive upper bound.
    pub upper: Option<Vec<u8>>,
    /// The ballot of its leader.
    pub ballot: Ballot,
    /// The core that leads it.
    pub leader: Option<CoreAddr>,
    /// Each member's shard address, incarnation, and whether it is a log replica.
    pub members: BTreeSet<(CoreAddr, u32, bool)>,
}

/// Reports each partition on a map that never stood in the catalogue.
pub fn poll<C: Core>(world: &World<C>) {
    for (place, map) in maps(world) {
        let is_invented = |(partition, located): &(&usize, &LocatedPartition)| {
            !world.watch.was_listed(**partition, located.generation)
        };
        if let Some(invented) = map.partitions.iter().find(is_invented) {
            world.watch.report(format!("the map of {place} has what the catalogue never had: {invented:?}"));
        }
    }
}

/// Whether every map says what the catalogue and all leaders say.
pub fn are_current<C: Core>(world: &World<C>, catalogue: &Catalogue) -> bool {
    let expected = expected(world, catalogue);
    expected.is_some_and(|expected| maps(world).all(|(_, map)| map == expected))
}

/// Describes the errors in the maps.
pub fn describe<C: Core>(world: &World<C>, catalogue: &Catalogue) -> Vec<String> {
    let Some(expected) = expected(world, catalogue) else { return Vec::new() };
    let wrong = |(place, map): (CoreAddr, ClusterView)| {
        let mut partitions = expected.partitions.iter();
        let differs = partitions.find(|(partition, right)| map.partitions.get(*partition) != Some(*right));
        let differs = differs.map(|(partition, right)| (partition, map.partitions.get(partition), right));
        (map != expected).then(|| format!("the map of {place} is wrong, for instance in {differs:?}"))
    };
    maps(world).filter_map(wrong).collect()
}

fn maps<C: Core>(world: &World<C>) -> impl Iterator<Item = (CoreAddr, ClusterView)> {
    world.cores().filter_map(|(place, core)| Some((place, core.map()?)))
}

/// The expected map, or `None` while a group has no leader.
fn expected<C: Core>(world: &World<C>, catalogue: &Catalogue) -> Option<ClusterView> {
    let copies = convergence::copies(world);
    let leaders: BTreeMap<usize, &(CoreAddr, ReplicaState)> =
        copies.iter().filter(|(_, copy)| copy.serves).map(|leader| (leader.1.partition, leader)).collect();
    let listed = catalogue.partitions.iter().filter(|(_, listed)| listed.part.table != TableId::CATALOGUE.0);
    let located = listed.map(|(partition, listed)| {
        let (place, leader) = leaders.get(partition)?;
        let member =
            |descriptor: &ReplicaLocation| (descriptor.place, descriptor.incarnation, descriptor.is_log);
        let located = LocatedPartition {
            generation: listed.part.generation,
            lower: listed.part.lower.clone(),
            upper: listed.part.upper.clone(),
            ballot: leader.promised,
            leader: Some(*place),
            members: leader.members.iter().map(member).collect(),
        };
        Some((*partition, located))
    });
    let Catalogue { tables, nodes, .. } = catalogue.clone();
    Some(ClusterView { tables, nodes, partitions: located.collect::<Option<_>>()? })
}
