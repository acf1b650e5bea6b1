//! Consistency points: log entries at which a flush must end.
//!
//! They change no data. On applying one, each storage replica freezes its memtable and ends its next flush there
//! ([`TreeWriter::set_consistency_point`]), so trees can be compared at the same slot. The leader writes one an
//! interval after the last, if anything was written since. The first points of a core's partitions are staggered over
//! an interval, and so are their flushes. A core tracks only scheduled points, so an idle partition costs nothing.
//!
//! Only the engine knows when a flush has ended at a consistency point.
//!
//! [`TreeWriter::set_consistency_point`]: evenkeel_storage::TreeWriter::set_consistency_point

use super::Scrub;
use crate::format::entry_metadata::EntryMetadata;
use crate::mutants;
use crate::replication::{Group, kind_of};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot, Timestamp};
use evenkeel_paxos::{EntryKind, Time};
use evenkeel_storage::Entry;

/// A consistency point that was rejected, or is overdue when a write arrives, follows within 1/N of an interval. It
/// thus covers more than one write.
const RETRY_DIVISOR: u64 = 64;

/// The schedule of a partition's consistency points.
pub(crate) struct ConsistencySchedule {
    due: Time,
    /// Whether anything was written since the last point.
    is_changed: bool,
    /// The timer deadline of the next point.
    planned: Option<Time>,
}

impl ConsistencySchedule {
    /// The schedule of a newly opened partition. `is_changed` if its log may have writes after the last point.
    pub fn begin(id: PartitionId, now: Time, interval_ns: u64, is_changed: bool) -> ConsistencySchedule {
        ConsistencySchedule { due: now.after(spread(id, interval_ns)), is_changed, planned: None }
    }

    /// An entry is applied.
    pub fn pass(&mut self, entry: &Entry) {
        self.is_changed |= !entry.operations.is_empty();
    }

    /// Records an applied consistency point.
    fn reached(&mut self, next: Time) {
        self.due = next;
        self.is_changed = false;
    }
}

/// A per-partition offset within a time span.
fn spread(id: PartitionId, span_ns: u64) -> u64 {
    id.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) % span_ns.max(1)
}

fn schedule_at(slot: Slot, timestamp: Timestamp) -> Entry {
    Entry { slot, timestamp, ..EntryMetadata::ConsistencyPoint.entry() }
}

impl<D: Disk, R: Runtime> Scrub<'_, D, R> {
    /// Schedules the next consistency point, if this member leads and has had writes since the last.
    pub(crate) fn schedule_point(self, group: &mut Group) {
        let is_wanted = group.check_schedule.is_changed && group.leads();
        let ConsistencySchedule { due, planned, .. } = &mut group.check_schedule;
        if *planned == is_wanted.then_some(*due) {
            return;
        }
        if is_wanted {
            let soon_ns = spread(self.id(), self.hub().config.check_interval_ns / RETRY_DIVISOR);
            *due = (*due).max(self.hub().now().after(soon_ns));
        }
        let before = std::mem::replace(planned, is_wanted.then_some(*due));
        self.hub().timers.set_check(self.id(), before, *planned);
    }

    /// Schedules another consistency point, even if nothing is written until then.
    pub(super) fn want_point(self) {
        let mut group = self.partition.group.borrow_mut();
        group.check_schedule.is_changed = true;
        self.schedule_point(&mut group);
    }

    /// Cancels the scheduled consistency point.
    pub(crate) fn cancel_point(self, group: &mut Group) {
        self.hub().timers.set_check(self.id(), group.check_schedule.planned.take(), None);
    }

    /// Writes the consistency point that is due.
    pub(crate) fn write_point(self) {
        let mut group = self.partition.group.borrow_mut();
        let now = self.hub().now();
        group.check_schedule.planned = None;
        if !group.leads() || group.is_paused() || self.partition.lifecycle.is_stopped() {
            return;
        }
        let interval_ns = self.hub().config.check_interval_ns;
        group.check_schedule.due = now.after(interval_ns);
        if self.partition.propose_next(&mut group, schedule_at).is_err() {
            group.check_schedule.due = now.after(interval_ns / RETRY_DIVISOR);
            self.schedule_point(&mut group);
        }
    }

    /// Proposes a consistency point now, if this member leads and the log accepts it. Returns its slot.
    pub(super) fn propose_point(self) -> Option<Slot> {
        let mut group = self.partition.group.borrow_mut();
        if !group.leads() || group.is_paused() || self.partition.lifecycle.is_stopped() {
            return None;
        }
        self.partition.propose_next(&mut group, schedule_at).ok()
    }

    /// Handles an applied consistency point. Entries up to `chosen` are chosen.
    pub(crate) fn on_point(self, group: &mut Group, point: Slot, chosen: Slot) {
        group.check_schedule.reached(self.hub().now().after(self.hub().config.check_interval_ns));
        // The membership is known only as of the last chosen entry. A later swap or split is not part of the state at
        // this point.
        let mut behind = (point.0 + 1..=chosen.0).map(Slot);
        let is_swap =
            |(entry, _): (Entry, u128)| entry.lasting && matches!(kind_of(&entry), Some(EntryKind::Swap(_)));
        if behind.any(|slot| self.engine().entry(self.id(), slot).is_some_and(is_swap)) {
            self.engine().trees().skip_consistency_point();
            return;
        }
        let state = group.state(!self.mutant_enabled(mutants::TOKENS_LOST_IN_CHECKPOINT));
        // The engine counts the points that it must skip.
        if self.engine().trees().set_consistency_point(self.id(), &state).is_ok() && group.leads() {
            self.compare_at(group, point);
        }
    }
}
