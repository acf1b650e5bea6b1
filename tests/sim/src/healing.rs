//! Detects recovery from a corrupt or lost disk, after which another may be hit.
//!
//! This module only observes; the control plane replaces members.

use crate::cluster::{Catalogue, Command, Core, CoreAddr, HostedReplica, ReplicaLocation, ReplicaState};
use crate::disk_damage::{DiskDamage, DiskDamageKind};
use crate::world::World;
use std::collections::BTreeMap;

/// The most advanced visible replica of each partition in the catalogue.
fn newest<C: Core>(world: &World<C>, catalogue: &Catalogue) -> BTreeMap<usize, ReplicaState> {
    let mut newest: BTreeMap<usize, ReplicaState> = BTreeMap::new();
    let replicas = world.cores().flat_map(|(_, core)| core.replicas());
    for replica in replicas.filter(|replica| catalogue.partitions.contains_key(&replica.partition)) {
        let known = newest.get(&replica.partition);
        if known.is_none_or(|known| known.applied < replica.applied) {
            newest.insert(replica.partition, replica);
        }
    }
    newest
}

/// Clears a node's damage record once it is repaired.
pub fn poll<C: Core>(world: &mut World<C>, catalogue: &Catalogue) {
    match world.disk_fault {
        Some(DiskDamage { node, kind: DiskDamageKind::Pages(number) }) => check_scrubbed(world, node, number),
        Some(DiskDamage { node, kind: DiskDamageKind::Replaced | DiskDamageKind::Frame }) => {
            check_replaced(world, catalogue, node);
        }
        Some(DiskDamage { kind: DiskDamageKind::Disk | DiskDamageKind::OldCopy, .. }) | None => {}
    }
}

/// Checks whether every group has replaced its lost members.
///
/// All members must know that the change was chosen; until then the old members are needed, and one is gone. A log
/// replica on a single-core node does not count: it may be dropped for the full replica, leaving two voters.
fn check_replaced<C: Core>(world: &mut World<C>, catalogue: &Catalogue, node: usize) {
    let newest = newest(world, catalogue);
    let is_whole = |(partition, copy): (&usize, &ReplicaState)| {
        let mut members = copy.members.iter();
        let stays = |descriptor: &ReplicaLocation| !descriptor.is_log || world.shape.cores > 1;
        members.all(|descriptor| {
            stays(descriptor) && !is_gone(world, *partition, descriptor) && knows(world, descriptor, copy)
        })
    };
    let all_seen = (0..world.shape.nodes).all(|node| world.is_working(node));
    // A group that is split now would lack the member there.
    let forgets = world.cores().any(|(place, core)| place.node == node && core.may_lack_replicas());
    if !all_seen || forgets || newest.len() < catalogue.partitions.len() || !newest.iter().all(is_whole) {
        return;
    }
    world.trace(|| format!("every group has taken in the new members of node {node}"));
    let has_rotted = world.disk_fault == Some(DiskDamage { node, kind: DiskDamageKind::Frame });
    world.seen.note(if has_rotted {
        "members whole again after a rotten frame"
    } else {
        "every group has taken in a replaced node"
    });
    world.disk_fault = None;
}

/// Whether a member is lost: its node was replaced, or the log of its core has forgotten it.
fn is_gone<C: Core>(world: &World<C>, partition: usize, descriptor: &ReplicaLocation) -> bool {
    let is_harmed =
        world.disk_fault == Some(DiskDamage { node: descriptor.place.node, kind: DiskDamageKind::Frame });
    let is_forgotten = || {
        let hosted = world.core(descriptor.place).and_then(|core| core.hosted());
        let is_it = |resident: &HostedReplica| {
            resident.partition == partition && resident.member == descriptor.member
        };
        hosted.is_none_or(|hosted| !hosted.iter().any(is_it))
    };
    descriptor.incarnation != world.incarnation(descriptor.place.node) || is_harmed && is_forgotten()
}

/// Scrubs a node until its pages and replicas are intact.
fn check_scrubbed<C: Core>(world: &mut World<C>, node: usize, number: u64) {
    let places: Vec<CoreAddr> = world.shape.places().filter(|place| place.node == node).collect();
    let is_whole = |place: &CoreAddr| {
        let core = world.core(*place).filter(|core| core.clean_scrub() == Some(number));
        core.is_some_and(|core| core.replicas().iter().all(|replica| !replica.damaged))
    };
    if places.iter().all(is_whole) {
        world.trace(|| format!("node {node} has no corrupt pages left"));
        world.seen.note("corrupt pages repaired");
        world.clear_damage();
    } else {
        world.order(Command::Scrub { node, number });
    }
}

/// Whether a member is where it should be, and knows that the present members were chosen.
fn knows<C: Core>(world: &World<C>, descriptor: &ReplicaLocation, newest: &ReplicaState) -> bool {
    let Some(core) = world.core(descriptor.place) else { return false };
    core.replicas().iter().any(|replica| {
        let same = replica.partition == newest.partition && replica.member == descriptor.member;
        same && replica.member_max == newest.member_max && replica.is_settled
    })
}
