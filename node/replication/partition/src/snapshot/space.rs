//! What a lagging replica does on a full disk.
//!
//! The deletes that would free space are behind puts that it cannot take, so it needs a snapshot. If that does not fit
//! beside the old tree, the replica reports that it waits, and retries with a backoff.
//!
//! If the snapshot would fit in place of the old tree, the replica offers to be replaced by an empty member on the same
//! shard (`control::agent::no_space`). It keeps its data and its vote until that member is created. One WAL frame then
//! drops the one and creates the other (`shard/replacement.rs`), so no member id outlives its promises.

use crate::health::Job;
use crate::partition::{Partition, component};
use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::backoff::Backoff;
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{Member, MemberId, MemberKind};
use evenkeel_storage::Position;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// A replica that rejects entries waits this long for a flush to make space, before it fetches a snapshot.
const REJECTING_NS: u64 = 5_000_000_000;
/// The pause after the first failed transfer. It doubles up to [`PAUSE_NS_MAX`].
const PAUSE_NS: u64 = 1_000_000_000;
const PAUSE_NS_MAX: u64 = 16 * PAUSE_NS;
/// The pause is at least this multiple of the time that the failed transfer took.
const PAUSE_PER_ATTEMPT: u64 = 8;
/// Interval between reports that the replica waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// An offer to be replaced lasts this long. Then it is the next replica's turn.
const OFFER_NS: u64 = 10_000_000_000;
/// A snapshot must fit with 1/N to spare, because it may grow, and some of the freed gaps are too short for a page.
const MARGIN_PART: u64 = 8;
/// Free space counts as too fragmented after this many failures in a row for which it should have sufficed.
const FRAGMENTED_AFTER: u32 = 3;

const WAITING: &str = "the replica is behind, and waits for disk space; delete items, or enlarge the disk";

/// The state of a replica that waits for space. Few do, so it is boxed. A task reports and finally clears it.
pub(crate) type ShortageState = RefCell<Option<Box<Shortage>>>;

#[derive(Clone, Copy)]
pub(crate) struct Shortage {
    /// The end of the log. The shortage is over once that moves.
    end: Position,
    since_ns: u64,
    failure: Option<Failure>,
    is_resolved: bool,
}

/// The last transfer that ran out of space.
#[derive(Clone, Copy)]
struct Failure {
    attempt: Attempt,
    ended_ns: u64,
    /// How many have failed before it.
    earlier_count: u32,
    /// How many in a row, with this one, have failed although the free bytes sufficed.
    unexplained_count: u32,
    size: Option<SnapshotSize>,
}

/// The conditions under which a transfer started.
#[derive(Clone, Copy)]
pub(crate) struct Attempt {
    started_ns: u64,
    surplus_bytes: u64,
}

/// The page bytes of a snapshot, and of the tree that it would replace.
#[derive(Clone, Copy)]
pub(crate) struct SnapshotSize {
    pub new_bytes: u64,
    pub old_bytes: u64,
}

/// A shard's replicas that may have to be replaced. One is at a time, or two could count on the same free space.
#[derive(Default)]
pub(crate) struct Replacements {
    candidates: RefCell<BTreeSet<PartitionId>>,
    offer: Cell<Option<Offer>>,
    /// Whether a successor is receiving its snapshot.
    pub is_rebuilding: Cell<bool>,
}

/// A replica's offer to be replaced. It is not durable: after a restart the replica rejects a successor.
#[derive(Clone, Copy)]
struct Offer {
    partition: PartitionId,
    member: MemberId,
    /// The end of its log. The offer is void if that moves, since the group may then depend on this replica.
    end: Position,
    /// What the successor's snapshot may take.
    bytes: u64,
    until_ns: u64,
}

impl Failure {
    fn is_retry_due(&self, now_ns: u64, surplus_bytes: u64) -> bool {
        let backoff_ns = Backoff::new(PAUSE_NS, PAUSE_NS_MAX).delay_after(self.earlier_count);
        let pause_ns = backoff_ns.max(PAUSE_PER_ATTEMPT * (self.ended_ns - self.attempt.started_ns));
        now_ns >= self.ended_ns + if self.has_more_space(surplus_bytes) { PAUSE_NS } else { pause_ns }
    }

    fn has_more_space(&self, surplus_bytes: u64) -> bool {
        surplus_bytes / 2 > self.attempt.surplus_bytes
    }

    /// The bytes to set aside, if the snapshot fits in place of the old tree but not beside it.
    fn bytes_in_place(&self, surplus_bytes: u64) -> Option<u64> {
        let SnapshotSize { new_bytes, old_bytes } = self.size?;
        let bytes = new_bytes + new_bytes / MARGIN_PART;
        // A partition's state and a large item each need one extent, which the count of free bytes does not promise.
        // Only dropping a larger tree is likely to leave such extents.
        let is_fragmented = self.unexplained_count >= FRAGMENTED_AFTER
            && !self.has_more_space(surplus_bytes)
            && old_bytes >= bytes;
        let fits_beside = new_bytes <= surplus_bytes && !is_fragmented;
        (!fits_beside && bytes <= old_bytes + surplus_bytes).then_some(bytes)
    }
}

component! {
    /// Tracks a replica's wait for disk space.
    pub(crate) struct SpaceWait { shortage: ShortageState }
}

impl<D: Disk, R: Runtime> SpaceWait<'_, D, R> {
    /// The shortage, unless the replica has made progress since. A damaged one accepts entries without making any.
    fn current(self) -> Option<Shortage> {
        let shortage = self.shortage.borrow().as_deref().copied()?;
        let is_stuck = shortage.end == self.engine().end(self.id()) || self.has_corrupt_tree();
        (is_stuck && !shortage.is_resolved && !self.partition.lifecycle.is_stopped()).then_some(shortage)
    }

    fn has_corrupt_tree(self) -> bool {
        self.engine().damage().damage(self.id()).is_some()
    }

    /// Records a shortage, and starts reporting it.
    fn record(self, failure: Option<Failure>) {
        let runtime = &self.hub().runtime;
        let end = self.engine().end(self.id());
        let shortage = Shortage { end, since_ns: runtime.now_ns(), failure, is_resolved: false };
        if self.shortage.replace(Some(Box::new(shortage))).is_none() {
            let this = self.partition.weak();
            let runtime = runtime.clone();
            let retry = self.hub().health.retry(Job::DiskSpace, self.id());
            self.partition.spawn(async move {
                while is_waiting(&this) {
                    retry.failed(WAITING);
                    runtime.sleep(REPORT_INTERVAL).await;
                }
            });
        }
    }

    /// Ends the wait, because a snapshot was installed.
    pub(crate) fn end(self) {
        if let Some(shortage) = self.shortage.borrow_mut().as_mut() {
            shortage.is_resolved = true;
        }
    }

    /// Records that the full disk rejects chosen entries. Returns whether it has done so for a while.
    pub(crate) fn record_rejection(self) -> bool {
        let Some(shortage) = self.current() else {
            self.record(None);
            return false;
        };
        shortage.failure.is_some() || self.hub().runtime.now_ns() >= shortage.since_ns + REJECTING_NS
    }

    /// Whether this replica must keep waiting, because the space that has appeared is for another one's successor.
    pub(crate) fn is_held_back(self) -> bool {
        self.hub().transfers.replacements.is_rebuilding.get() && self.current().is_some()
    }

    /// Whether a transfer may start, or would most likely fail as the last one did.
    pub(crate) fn may_transfer(self) -> bool {
        if self.is_held_back() {
            return false;
        }
        let Some(failure) = self.current().and_then(|shortage| shortage.failure) else { return true };
        failure.is_retry_due(self.hub().runtime.now_ns(), self.engine().trees().surplus_bytes())
    }

    pub(crate) fn start_attempt(self) -> Attempt {
        let surplus_bytes = self.engine().trees().surplus_bytes();
        Attempt { started_ns: self.hub().runtime.now_ns(), surplus_bytes }
    }

    /// Records a transfer that ran out of space, with the snapshot's size if it was measured.
    pub(crate) fn record_failure(self, attempt: Attempt, size: Option<SnapshotSize>) {
        let last = self.current().and_then(|shortage| shortage.failure);
        let earlier_count = last.map_or(0, |last| last.earlier_count.saturating_add(1));
        let should_fit = size.is_some_and(|size| size.new_bytes <= attempt.surplus_bytes);
        let unexplained_count =
            if should_fit { last.map_or(0, |last| last.unexplained_count).saturating_add(1) } else { 0 };
        let ended_ns = self.hub().runtime.now_ns();
        self.record(Some(Failure { attempt, ended_ns, earlier_count, unexplained_count, size }));
        if size.is_some() {
            self.hub().transfers.replacements.candidates.borrow_mut().insert(self.id());
        }
    }

    /// Whether this replica could be replaced in place. A node recreates a missing initial member of the
    /// catalogue, which would have lost its promises.
    pub(crate) fn is_replaceable(self) -> bool {
        self.id() != PartitionId::CATALOGUE
            && self.partition.last_leader().is_some()
            && self.partition.redirect().members.configuration.contains(self.partition.member())
            && !self.partition.is_removed()
            && self.partition.is_reusable()
    }

    /// The measured size of the snapshot that did not fit, while the replica waits.
    fn size(self) -> Option<SnapshotSize> {
        self.current()?.failure?.size
    }

    fn offer(self) -> Option<Offer> {
        self.hub().transfers.replacements.offer.get().filter(|offer| offer.partition == self.id())
    }

    /// Whether this replica has offered to be replaced, and still does.
    fn is_offered(self) -> bool {
        self.offer().is_some_and(|offer| {
            offer.member == self.partition.member()
                && offer.end == self.engine().end(self.id())
                && self.hub().runtime.now_ns() < offer.until_ns
                && self.partition.is_intact()
        })
    }

    /// Whether creating `successor` on this shard discards this replica.
    pub(crate) fn yields_to(self, successor: Member) -> bool {
        successor.kind == MemberKind::Storage && self.is_offered()
    }

    /// If this is an empty successor, the bytes that its predecessor has left for its snapshot.
    pub(crate) fn inherited_bytes(self) -> Option<u64> {
        let offer = self.offer()?;
        let is_empty = self.partition.applied() == Slot(0) && !self.partition.is_out_of_space();
        (offer.member < self.partition.member() && is_empty).then_some(offer.bytes)
    }

    /// Offers this replica for replacement, if that lets its snapshot fit. Returns whether it did.
    fn make_offer(self) -> bool {
        let surplus_bytes = self.engine().trees().surplus_bytes();
        let Some(failure) = self.current().and_then(|shortage| shortage.failure) else { return false };
        let Some(bytes) = failure.bytes_in_place(surplus_bytes) else { return false };
        if !self.is_replaceable() {
            return false;
        }
        self.hub().transfers.replacements.offer.set(Some(Offer {
            partition: self.id(),
            member: self.partition.member(),
            end: self.engine().end(self.id()),
            bytes,
            until_ns: self.hub().runtime.now_ns() + OFFER_NS,
        }));
        true
    }
}

/// Whether a replica still waits for space. Forgets the shortage if not.
fn is_waiting<D: Disk, R: Runtime>(partition: &Weak<Partition<D, R>>) -> bool {
    let Some(this) = partition.upgrade() else { return false };
    if this.space_wait().current().is_some() {
        return true;
    }
    let shortage = this.space_wait().shortage.take();
    let has_failed = shortage.is_some_and(|shortage| shortage.failure.is_some() && !shortage.is_resolved);
    if has_failed && !this.lifecycle.is_stopped() && this.applied() > Slot(0) {
        // It follows the log again, so no successful transfer will show that there is space.
        this.receiver().record_space(true);
    }
    false
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The replica that offers to be replaced by an empty member on this shard, because its snapshot fits only in place
    /// of its tree. The caller must request that from its leader, and call this about once per second.
    pub fn replica_to_replace(&self) -> Option<Rc<Partition<D, R>>> {
        let Replacements { candidates, offer, .. } = &self.core.hub.transfers.replacements;
        let local = |id: PartitionId| self.core.partitions.borrow().get(&id).cloned();
        let last = offer.take();
        if let Some(partition) = last.and_then(|last| local(last.partition)) {
            offer.set(last);
            if partition.space_wait().inherited_bytes().is_some() {
                return None;
            }
            if partition.space_wait().is_offered() {
                return Some(partition);
            }
            offer.set(None);
        }
        let mut candidates = candidates.borrow_mut();
        candidates.retain(|&id| local(id).is_some_and(|partition| partition.space_wait().size().is_some()));
        // In rotation, so that a group that cannot replace its member now blocks no other.
        let mut ids: Vec<PartitionId> = candidates.iter().copied().collect();
        let served_count = ids.partition_point(|&id| last.is_some_and(|last| id <= last.partition));
        ids.rotate_left(served_count);
        ids.into_iter().filter_map(local).find(|partition| partition.space_wait().make_offer())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_is_given_up_only_if_the_snapshot_fits_in_its_place_and_not_beside_it() {
        let after_failures = |unexplained_count, new_bytes, surplus_bytes| {
            let attempt = Attempt { started_ns: 0, surplus_bytes: 1000 };
            let size = Some(SnapshotSize { new_bytes, old_bytes: 900 });
            Failure { attempt, ended_ns: 0, earlier_count: 9, unexplained_count, size }
                .bytes_in_place(surplus_bytes)
        };
        let bytes = |new_bytes, surplus_bytes| after_failures(0, new_bytes, surplus_bytes);
        assert_eq!(bytes(800, 0), Some(900));
        assert_eq!(bytes(801, 0), None);
        assert_eq!(bytes(1600, 900), Some(1800));
        assert_eq!(bytes(800, 800), None);
        assert_eq!(after_failures(FRAGMENTED_AFTER - 1, 400, 1000), None);
        assert_eq!(after_failures(FRAGMENTED_AFTER, 400, 1000), Some(450), "the free space is fragmented");
        assert_eq!(after_failures(FRAGMENTED_AFTER, 400, 3000), None, "space has appeared since");
        assert_eq!(after_failures(FRAGMENTED_AFTER, 900, 1000), None, "the old tree would free too little");
    }

    #[test]
    fn a_failed_transfer_is_retried_after_a_backoff_or_when_space_appears() {
        let pause_s = |earlier_count, took_ns, surplus_bytes| {
            let attempt = Attempt { started_ns: 0, surplus_bytes: 100 };
            let failure =
                Failure { attempt, ended_ns: took_ns, earlier_count, unexplained_count: 0, size: None };
            (0..).find(|seconds| failure.is_retry_due(took_ns + seconds * PAUSE_NS, surplus_bytes)).unwrap()
        };
        assert_eq!([0, 1, 4, 99].map(|earlier_count| pause_s(earlier_count, 0, 200)), [1, 2, 16, 16]);
        assert_eq!(pause_s(0, 10 * PAUSE_NS, 100), 80);
        assert_eq!(pause_s(99, 10 * PAUSE_NS, 300), 1);
    }
}
