//! Members that their groups count, and that their shards do not have.
//!
//! A shard whose log lost records has the members replaced that the catalogue places there ([`rejoin`](crate::registry::rejoin)).
//! But rows follow their groups late, so a member that was new then is overlooked. Its core goes on supporting the
//! leader's, and nobody calls it failed: the group would have two copies for ever. A log replica is missing
//! likewise if it has made room for a copy whose coming was then given up.
//!
//! So leaders look at their followers, a few groups at a time. If one has lacked the same entries for a while, its shard
//! is asked. A member that is not there is replaced on the spot.

use crate::agent::reconfiguration::{Change, Succession};
use crate::limits::{MEMBER_ANSWERS_WITHIN, MISSING_AFTER, STRANGERS_AT_ONCE};
use evenkeel_host::together::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Seat, Slot};
use evenkeel_partition::Partition;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The followers of groups that are led here which were seen to be behind, one a group at most.
#[derive(Default)]
pub(crate) struct Laggards(BTreeMap<PartitionId, Laggard>);

struct Laggard {
    seat: Seat,
    /// How far its log is known to have come, and since when it has come no further.
    durable: Slot,
    since_ns: u64,
}

impl Laggards {
    /// Takes note of a follower that is behind, if this member leads.
    pub fn look_at<D: Disk, R: Runtime>(&mut self, partition: &Partition<D, R>, now_ns: u64) {
        if let Some((seat, durable)) = behind(partition) {
            self.0.entry(partition.row().id).or_insert(Laggard { seat, durable, since_ns: now_ns });
        }
    }

    /// Has those replaced that have stood still for long and are not on their shards.
    pub async fn replace_missing<D: Disk, R: Runtime>(&mut self, succession: &Rc<Succession<D, R>>) {
        let (now_ns, mut due) = (succession.runtime.now_ns(), Vec::new());
        self.0.retain(|&id, &mut Laggard { seat, durable, since_ns }| {
            let stands = |partition: &Rc<Partition<D, R>>| behind(partition) == Some((seat, durable));
            let Some(partition) = succession.shard.led_one(id).filter(stands) else { return false };
            let is_due = now_ns - since_ns >= MISSING_AFTER.as_nanos() as u64;
            // A node that is away is replaced as a whole.
            if is_due && !succession.shard.is_silent(seat.place.node) {
                due.push((partition, seat));
            }
            !is_due
        });
        let looks = due.iter().map(|(partition, seat)| replace_if_missing(succession, partition, *seat));
        at_most(STRANGERS_AT_ONCE, looks).await;
    }
}

/// A follower that lacks chosen entries, and how far it has come.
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
    // A log replica would come before the very copy for which it has made room.
    if is_missing && !succession.is_changing(id) {
        tracing::warn!(
            "replica {} of partition {id} is missing from {}; replacing it",
            seat.member,
            seat.place
        );
        let change = Change::Replace { lost: seat.member, to: seat.place, kind: seat.kind };
        // It goes on by itself. If it fails, the member is found again.
        let _ = succession.change(id, generation, change);
    }
}
