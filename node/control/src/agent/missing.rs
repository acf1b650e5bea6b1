//! Detects members that are in their group's configuration but missing from their shard.
//!
//! When a shard's WAL loses records, the members that the catalogue lists there are replaced
//! ([`rejoin`](crate::registry::rejoin)). Catalogue rows lag their groups, so a recently added member is overlooked.
//! Its core keeps supporting the leader's, so it is never declared failed and the group would stay at two replicas. A
//! log replica also goes missing if it was dropped for a storage replica whose addition was then aborted.
//!
//! Leaders therefore check their followers, a few groups at a time. If one has stalled for a while, the leader queries
//! its shard and replaces a missing member in place.

use crate::agent::reconfiguration::{Change, Succession};
use crate::limits::{MEMBER_ANSWERS_WITHIN, MISSING_AFTER, STRANGERS_AT_ONCE};
use evenkeel_host::together::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Seat, Slot};
use evenkeel_partition::Partition;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Lagging followers of locally led groups, at most one per group.
#[derive(Default)]
pub(crate) struct Laggards(BTreeMap<PartitionId, Laggard>);

struct Laggard {
    seat: Seat,
    /// Its last known durable slot, and since when it has been stalled there.
    durable: Slot,
    since_ns: u64,
}

impl Laggards {
    /// Records a lagging follower, if this member leads.
    pub fn look_at<D: Disk, R: Runtime>(&mut self, partition: &Partition<D, R>, now_ns: u64) {
        if let Some((seat, durable)) = behind(partition) {
            self.0.entry(partition.row().id).or_insert(Laggard { seat, durable, since_ns: now_ns });
        }
    }

    /// Replaces long-stalled followers that are missing from their shards.
    pub async fn replace_missing<D: Disk, R: Runtime>(&mut self, succession: &Rc<Succession<D, R>>) {
        let (now_ns, mut due) = (succession.runtime.now_ns(), Vec::new());
        self.0.retain(|&id, &mut Laggard { seat, durable, since_ns }| {
            let stands = |partition: &Rc<Partition<D, R>>| behind(partition) == Some((seat, durable));
            let Some(partition) = succession.shard.led_one(id).filter(stands) else { return false };
            let is_due = now_ns - since_ns >= MISSING_AFTER.as_nanos() as u64;
            // An unreachable node has all its members replaced anyway.
            if is_due && !succession.shard.is_silent(seat.place.node) {
                due.push((partition, seat));
            }
            !is_due
        });
        let looks = due.iter().map(|(partition, seat)| replace_if_missing(succession, partition, *seat));
        at_most(STRANGERS_AT_ONCE, looks).await;
    }
}

/// A follower that lacks chosen entries, and its durable slot.
fn behind<D: Disk, R: Runtime>(partition: &Partition<D, R>) -> Option<(Seat, Slot)> {
    let progress = partition.progress();
    let (place, durable) = progress.durable.into_iter().find(|(_, durable)| *durable < progress.applied)?;
    let seat = partition.redirect().members.seats().find(|seat| seat.place == place)?;
    (seat.member != partition.member()).then_some((seat, durable))
}

async fn replace_if_missing<D: Disk, R: Runtime>(
    succession: &Rc<Succession<D, R>>,
    partition: &Partition<D, R>,
    seat: Seat,
) {
    let (id, generation) = (partition.row().id, partition.row().generation);
    let asking = succession.is_missing(partition, &seat);
    let is_missing = succession.runtime.within(MEMBER_ANSWERS_WITHIN, asking).await == Some(true);
    // Otherwise a log replica would preempt the storage replica that it was dropped for.
    if is_missing && !succession.is_changing(id) {
        tracing::warn!(
            "replica {} of partition {id} is missing from {}; replacing it",
            seat.member,
            seat.place
        );
        let change = Change::Replace { lost: seat.member, to: seat.place, kind: seat.kind };
        // The change continues in the background. If it fails, the member is detected again.
        let _ = succession.change(id, generation, change);
    }
}
