//! Decides when range reads have skipped enough tombstones to justify the flush that removes them.
//!
//! A flush has a fixed cost and a cost per memtable entry. It is requested once reads have wasted work in proportion to
//! both, so a few tombstones cannot force frequent flushes of a large memtable.

use super::deleted_ranges::DeletedRanges;
use crate::tree::compare::KeyRange;
use std::cell::{Cell, RefCell};

/// Skips that justify the fixed cost of a flush. A queue that is read once per delete gets there with 256 tombstones.
const SKIPS_MIN: u64 = 32 * 1024;
/// Minimum interval between two flush requests of one partition.
const REQUEST_INTERVAL_NS: u64 = 500_000_000;

/// The work that range reads have wasted since a memtable's last flush.
#[derive(Debug, Default)]
pub(crate) struct Skips {
    /// Skipped tombstones. One that hides a large item counts as several.
    count: Cell<u64>,
    /// Leaves that reads would not have needed without runs.
    extra_leaves: Cell<u64>,
    pub(crate) deleted: DeletedRanges,
    next_request_ns: Cell<u64>,
    /// Where the last such read has skipped tombstones over a tree with runs. The next flush folds that range.
    pub(crate) in_runs: RefCell<Option<Box<KeyRange>>>,
}

impl Skips {
    pub(crate) fn add(&self, count: u64) {
        self.count.set(self.count.get() + count);
    }

    pub(crate) fn add_extra_leaves(&self, count: u64) {
        self.extra_leaves.update(|leaves| leaves + count);
    }

    pub(crate) fn extra_leaves(&self) -> u64 {
        self.extra_leaves.get()
    }

    /// Records where a read has skipped tombstones so far, unless an earlier read has covered that.
    pub(crate) fn add_in_runs(&self, range: &KeyRange) {
        if !self.in_runs.borrow().as_deref().is_some_and(|known| known.covers(range)) {
            self.in_runs.replace(Some(Box::new(range.clone())));
        }
    }

    /// Whether they justify flushing a memtable with this many entries.
    pub(super) fn justify_flush(&self, entries: u64) -> bool {
        (entries > 0 || self.in_runs.borrow().is_some()) && self.count.get() >= SKIPS_MIN.max(entries / 2)
    }

    /// Whether the rate limit admits a flush request now. If so, it counts as made.
    pub(crate) fn admit_request(&self, now_ns: u64) -> bool {
        let is_admitted = now_ns >= self.next_request_ns.get();
        if is_admitted {
            self.next_request_ns.set(now_ns + REQUEST_INTERVAL_NS);
        }
        is_admitted
    }

    pub(super) fn reset(&mut self) {
        (self.count, self.extra_leaves, self.deleted) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_memtable_needs_more_skips() {
        let skips = Skips::default();
        skips.add(150_000);
        assert_eq!([0, 200_000, 1_000_000].map(|entries| skips.justify_flush(entries)), [false, true, false]);
    }
}
