//! Checks that a healed cluster has converged.

use crate::cluster::{Core, CoreAddr, HostedReplica, ReplicaLocation, ReplicaState};
use crate::maps;
use crate::operator::Operator;
use crate::world::World;
use std::collections::{BTreeMap, BTreeSet};

type ReplicaContents = Vec<(CoreAddr, ReplicaState)>;

/// What all cores hold.
pub fn copies<C: Core>(world: &World<C>) -> ReplicaContents {
    let of_core = |(place, core): (CoreAddr, &C)| core.replicas().into_iter().map(move |copy| (place, copy));
    world.cores().flat_map(of_core).collect()
}

fn replicas_by_partition<C: Core>(world: &World<C>) -> BTreeMap<usize, ReplicaContents> {
    let mut by_partition: BTreeMap<usize, ReplicaContents> = BTreeMap::new();
    for (place, copy) in copies(world) {
        by_partition.entry(copy.partition).or_default().push((place, copy));
    }
    by_partition
}

/// Whether only the clients' table is left, groups match the catalogue, and replicas are in sync.
pub fn is_settled<C: Core>(world: &World<C>, operator: &Operator) -> bool {
    let Some(catalogue) = operator.settled() else { return false };
    let copies = replicas_by_partition(world);
    let is_dead = |copies: &ReplicaContents| copies.iter().all(|(_, copy)| !copy.serves);
    let mut others = copies.iter().filter(|(partition, _)| !catalogue.partitions.contains_key(*partition));
    others.all(|(_, copies)| is_dead(copies))
        && catalogue.partitions.iter().all(|(partition, planned)| {
            copies.get(partition).is_some_and(|copies| is_synced(copies, Some(&planned.members)))
        })
}

/// Whether nothing is left on any disk of partitions that were split. Members that have not heard of it may be there.
pub fn are_gone<C: Core>(world: &World<C>, split: &BTreeSet<usize>) -> bool {
    let is_clean = |(place, core): (CoreAddr, &C)| {
        let hosted = core.hosted().unwrap_or_default();
        let is_abandoned = |partition: &usize| {
            split.contains(partition) && hosted.iter().all(|resident| resident.partition != *partition)
        };
        // A replica that lost records stays until it is replaced.
        world.has_corrupt_frames(place.node)
            || !C::listed(&world.durable_disk(place)).iter().any(is_abandoned)
    };
    split.is_empty() || world.cores().all(is_clean)
}

/// Whether nothing provisional is left besides: no group has a log replica, and each member on a core belongs to one.
pub fn is_clean<C: Core>(world: &World<C>, operator: &Operator) -> bool {
    let Some(catalogue) = operator.settled() else { return false };
    let is_listed = |place: CoreAddr, resident: &HostedReplica| {
        let planned = catalogue.partitions.get(&resident.partition);
        let is_it = |descriptor: &ReplicaLocation| {
            descriptor.place == place && descriptor.member == resident.member && !descriptor.is_log
        };
        planned.is_some_and(|planned| planned.members.iter().any(is_it))
    };
    let is_clean = |(place, core): (CoreAddr, &C)| {
        let hosted = core.hosted();
        hosted.is_some_and(|hosted| hosted.iter().all(|resident| is_listed(place, resident)))
    };
    world.cores().all(is_clean) && is_settled(world, operator)
}

/// Describes why the cluster has not converged.
pub fn describe<C: Core>(world: &World<C>, operator: &Operator) -> String {
    let mut uneven = Vec::new();
    if operator.settled().is_none() {
        uneven.push(operator.describe());
    }
    for (partition, copies) in
        replicas_by_partition(world).iter().filter(|(_, copies)| !is_synced(copies, None))
    {
        let copies: Vec<String> =
            copies.iter().map(|(place, copy)| format!("{place} at {}", copy.applied)).collect();
        uneven.push(format!("partition {partition}: {}", copies.join(", ")));
    }
    uneven.extend(maps::describe(world, operator.catalogue()));
    if uneven.is_empty() { "with all copies level".to_owned() } else { uneven.join("; ") }
}

/// Whether every member listed by the most advanced replica has caught up and had any content checked. Ignores removed
/// members. Membership must match `planned`, if given.
fn is_synced(copies: &[(CoreAddr, ReplicaState)], planned: Option<&[ReplicaLocation]>) -> bool {
    let Some((_, newest)) = copies.iter().max_by_key(|(_, copy)| copy.applied) else { return true };
    let members = &newest.members;
    let is_planned = |planned: &[ReplicaLocation]| {
        planned.len() == members.len() && planned.iter().all(|descriptor| members.contains(descriptor))
    };
    let seen = |copy: &ReplicaState| copy.content.map(|(slot, _)| slot);
    planned.is_none_or(is_planned)
        && members.iter().all(|descriptor| {
            let same = |(place, copy): &&(CoreAddr, ReplicaState)| {
                *place == descriptor.place && copy.member == descriptor.member
            };
            let copy = copies.iter().find(same);
            copy.is_some_and(|(_, copy)| {
                let is_seen = descriptor.is_log || seen(copy) == Some(newest.applied);
                copy.applied == newest.applied && is_seen
            })
        })
}
