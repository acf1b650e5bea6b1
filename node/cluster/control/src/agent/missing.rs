//! Detects members that are in their group's configuration but missing from their shard.
//!
//! When a shard's WAL loses records, the members that the catalogue lists there are replaced
//! ([`rejoin`](crate::registry::rejoin)). Catalogue rows lag their groups, so a recently added member is overlooked.
//! Its core keeps supporting the leader's, so it is never declared failed and the group would stay at two replicas. A
//! log replica also goes missing if it was dropped for a storage replica whose addition was then aborted.
//!
//! Leaders therefore check their followers, a few groups at a time. If one has stalled for a while, the leader queries
//! its shard and replaces a missing member in place.

use crate::agent::reconfiguration::{Change, Reconfigurator};
use crate::limits::{MEMBER_CHECK_TIMEOUT, MISSING_AFTER, ORPHANS_AT_ONCE};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor, Slot};
use evenkeel_partition::Partition;
use std::rc::Rc;

/// Lagging followers of locally led groups, at most one per group.
#[derive(Default)]
pub(crate) struct LaggingFollowers(SortedMap<PartitionId, LaggingFollower>);

struct LaggingFollower {
    descriptor: ReplicaDescriptor,
    /// Its last known durable slot, and since when it has been stalled there.
    durable: Slot,
    since_ns: u64,
}

impl LaggingFollowers {
    /// Records a lagging follower, if this member leads.
    pub fn observe<D: Disk, R: Runtime>(&mut self, partition: &Partition<D, R>, now_ns: u64) {
        if let Some((descriptor, durable)) = lagging(partition) {
            self.0.entry(partition.row().id).or_insert(LaggingFollower {
                descriptor,
                durable,
                since_ns: now_ns,
            });
        }
    }

    /// Replaces long-stalled followers that are missing from their shards.
    pub async fn replace_missing<D: Disk, R: Runtime>(&mut self, reconfigurator: &Rc<Reconfigurator<D, R>>) {
        let now_ns = reconfigurator.runtime.now_ns();
        let mut due = Vec::new();
        self.0.retain(|&id, &mut LaggingFollower { descriptor, durable, since_ns }| {
            let is_stalled =
                |partition: &Rc<Partition<D, R>>| lagging(partition) == Some((descriptor, durable));
            let Some(partition) = reconfigurator.shard.get_led(id).filter(is_stalled) else { return false };
            let is_due = now_ns - since_ns >= MISSING_AFTER.as_nanos() as u64;
            // An unreachable node has all its members replaced anyway.
            if is_due && !reconfigurator.shard.is_silent(descriptor.place.node) {
                due.push((partition, descriptor));
            }
            !is_due
        });
        let checks = due
            .iter()
            .map(|(partition, descriptor)| replace_if_missing(reconfigurator, partition, *descriptor));
        at_most(ORPHANS_AT_ONCE, checks).await;
    }
}

/// A follower that lacks chosen entries, and its durable slot.
fn lagging<D: Disk, R: Runtime>(partition: &Partition<D, R>) -> Option<(ReplicaDescriptor, Slot)> {
    let progress = partition.progress();
    let (place, durable) = progress.durable.into_iter().find(|(_, durable)| *durable < progress.applied)?;
    let descriptor =
        partition.redirect().members.descriptors().find(|descriptor| descriptor.place == place)?;
    (descriptor.member != partition.member()).then_some((descriptor, durable))
}

async fn replace_if_missing<D: Disk, R: Runtime>(
    reconfigurator: &Rc<Reconfigurator<D, R>>,
    partition: &Partition<D, R>,
    descriptor: ReplicaDescriptor,
) {
    if descriptor.kind == MemberKind::Log
        && reconfigurator.runtime.mutant_enabled(crate::mutants::MISSING_LOG_REPLICA_IGNORED)
    {
        return;
    }
    let id = partition.row().id;
    let generation = partition.row().generation;
    let call = reconfigurator.is_missing(partition, &descriptor);
    let is_missing = reconfigurator.runtime.within(MEMBER_CHECK_TIMEOUT, call).await == Some(true);
    // Otherwise a log replica would preempt the storage replica that it was dropped for.
    if is_missing && !reconfigurator.is_changing(id) {
        tracing::warn!(
            "replica {} of partition {id} is missing from {}; replacing it",
            descriptor.member,
            descriptor.place
        );
        let change = Change::Replace { lost: descriptor.member, to: descriptor.place, kind: descriptor.kind };
        // Space may have been freed since the last attempt, and the zone may have no other shard.
        if !reconfigurator.runtime.mutant_enabled(crate::mutants::FULL_SHARD_NOT_RETRIED) {
            reconfigurator.forget_full_shard(id);
        }
        // The change continues in the background. If it fails, the member is detected again.
        let _ = reconfigurator.change(id, generation, change);
    }
}
