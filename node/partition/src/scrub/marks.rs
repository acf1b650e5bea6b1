//! Marks: entries of a partition's log that say where a merge must end.
//!
//! A mark changes nothing. Every member that holds content freezes its table when it applies the mark, and ends its
//! next merge there ([`Engine::mark`]). So members can compare what their trees hold at the same slot. The leader makes
//! a mark one interval after the last, if anything was written since. The first marks of a core's partitions are spread
//! over an interval, and so are their merges. A core knows only of the marks that its leaders are to make, so a partition
//! that nobody writes to costs nothing.
//!
//! Only the engine knows when a merge has ended at a mark; nothing here does.
//!
//! [`Engine::mark`]: evenkeel_storage::Engine::mark

use super::Scrub;
use crate::format::note::Note;
use crate::mistakes;
use crate::replication::{Group, kind_of};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot, Timestamp};
use evenkeel_paxos::{EntryKind, Time};
use evenkeel_storage::Entry;

/// A mark that is overdue when something is written is made within an interval divided by this, and so is one that was
/// refused. So it covers more than one write.
const SOON_PART: u64 = 64;

/// When a partition's log must be marked next.
pub(crate) struct Marks {
    due: Time,
    /// Something was written since the last mark.
    is_changed: bool,
    /// When the core will remind this member of the next mark.
    planned: Option<Time>,
}

impl Marks {
    /// The marks of a partition that is taken up now; `is_changed` if its log may hold something behind the last mark.
    pub fn begin(id: PartitionId, now: Time, interval_ns: u64, is_changed: bool) -> Marks {
        Marks { due: now.after(spread(id, interval_ns)), is_changed, planned: None }
    }

    /// An entry is applied.
    pub fn pass(&mut self, entry: &Entry) {
        self.is_changed |= !entry.operations.is_empty();
    }

    /// A mark is applied.
    fn reached(&mut self, next: Time) {
        (self.due, self.is_changed) = (next, false);
    }
}

/// A part of a span of time, another one for each partition.
fn spread(id: PartitionId, span_ns: u64) -> u64 {
    id.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) % span_ns.max(1)
}

fn mark_at(slot: Slot, timestamp: Timestamp) -> Entry {
    Entry { slot, timestamp, ..Note::Mark.entry() }
}

impl<D: Disk, R: Runtime> Scrub<'_, D, R> {
    /// Has the core remind this member of its next mark, if it leads and something was written since the last one.
    pub(crate) fn plan_mark(self, group: &mut Group) {
        let is_wanted = group.marks.is_changed && group.leads();
        let Marks { due, planned, .. } = &mut group.marks;
        if *planned == is_wanted.then_some(*due) {
            return;
        }
        if is_wanted {
            let soon_ns = spread(self.id(), self.hub().config.mark_interval_ns / SOON_PART);
            *due = (*due).max(self.hub().now().after(soon_ns));
        }
        let before = std::mem::replace(planned, is_wanted.then_some(*due));
        self.hub().timers.set_mark(self.id(), before, *planned);
    }

    /// The core is to remind this member of no mark any more.
    pub(crate) fn forget_mark(self, group: &mut Group) {
        self.hub().timers.set_mark(self.id(), group.marks.planned.take(), None);
    }

    /// Marks the log: the time for which that was planned has come.
    pub(crate) fn make_mark(self) {
        let (mut group, now) = (self.partition.group.borrow_mut(), self.hub().now());
        group.marks.planned = None;
        if !group.leads() || group.is_paused() || self.partition.life.is_over() {
            return;
        }
        let interval_ns = self.hub().config.mark_interval_ns;
        group.marks.due = now.after(interval_ns);
        if self.partition.propose_next(&mut group, mark_at).is_err() {
            group.marks.due = now.after(interval_ns / SOON_PART);
            self.plan_mark(&mut group);
        }
    }

    /// Marks the log now, if this member leads and its log takes it; yields the slot of the mark.
    pub(super) fn mark_now(self) -> Option<Slot> {
        let mut group = self.partition.group.borrow_mut();
        if !group.leads() || group.is_paused() || self.partition.life.is_over() {
            return None;
        }
        self.partition.propose_next(&mut group, mark_at).ok()
    }

    /// Everything up to a mark is applied; entries up to `chosen` are chosen.
    pub(crate) fn reach_mark(self, group: &mut Group, mark: Slot, chosen: Slot) {
        group.marks.reached(self.hub().now().after(self.hub().config.mark_interval_ns));
        // The members are known as of the last chosen entry. A swap behind the mark, or the end of the log, is not part
        // of the state at the mark.
        let mut behind = (mark.0 + 1..=chosen.0).map(Slot);
        let is_swap =
            |(entry, _): (Entry, u128)| entry.lasting && matches!(kind_of(&entry), Some(EntryKind::Swap(_)));
        if behind.any(|slot| self.engine().entry(self.id(), slot).is_some_and(is_swap)) {
            self.engine().pass_mark();
            return;
        }
        let state = group.state(!self.errs(mistakes::TOKENS_LOST_IN_CHECKPOINT));
        // The engine counts the marks that it has to pass over.
        if self.engine().mark(self.id(), &state).is_ok() && group.leads() {
            self.compare_at(group, mark);
        }
    }
}
