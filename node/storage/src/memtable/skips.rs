//! Decides when range reads have skipped enough tombstones to justify the flush that removes them.
//!
//! A flush has a fixed cost and a cost per memtable entry. It is requested once reads have wasted work in proportion to
//! both, so a few tombstones cannot force frequent flushes of a large memtable.

use std::cell::Cell;

/// Skips that justify the fixed cost of a flush. A queue that is read once per delete gets there with 256 tombstones.
const SKIPS_MIN: u64 = 32 * 1024;
/// Minimum interval between two flush requests of one partition.
const REQUEST_INTERVAL_NS: u64 = 500_000_000;

/// The tombstones that reads have skipped in a memtable since its last flush.
#[derive(Debug, Default)]
pub(crate) struct Skips {
    count: Cell<u64>,
    next_request_ns: Cell<u64>,
}

impl Skips {
    pub(crate) fn add(&self, count: u64) {
        self.count.set(self.count.get() + count);
    }

    /// Whether they justify flushing a memtable with this many entries.
    pub(super) fn justify_flush(&self, entries: u64) -> bool {
        entries > 0 && self.count.get() >= SKIPS_MIN.max(entries / 2)
    }

    /// Whether the rate limit admits a flush request now. If so, it counts as made.
    pub(crate) fn admit_request(&self, now_ns: u64) -> bool {
        let is_admitted = now_ns >= self.next_request_ns.get();
        if is_admitted {
            self.next_request_ns.set(now_ns + REQUEST_INTERVAL_NS);
        }
        is_admitted
    }

    pub(super) fn reset(&self) {
        self.count.set(0);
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
