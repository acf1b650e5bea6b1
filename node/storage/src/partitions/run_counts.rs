//! The number of sorted runs of each partition, for metrics.
//!
//! Only a partition's stack page has that number. So a changed root is queued here, and its page is read later, once.

use evenkeel_model::PartitionId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RunCounts {
    /// For each partition with runs, the checksum of its stack page and the last known count.
    known: BTreeMap<PartitionId, (u64, u64)>,
    stale: BTreeSet<PartitionId>,
}

impl RunCounts {
    /// Records the checksum of a partition's new stack page, or that it has none.
    pub(super) fn set_stack(&mut self, id: PartitionId, stack: Option<u64>) {
        if let Some(stack) = stack {
            // A stack has at least one run.
            self.known.entry(id).or_insert((stack, 1)).0 = stack;
            self.stale.insert(id);
        } else {
            self.known.remove(&id);
            self.stale.remove(&id);
        }
    }

    /// A partition whose runs must be counted, and its stack.
    pub(crate) fn pop_stale(&mut self) -> Option<(PartitionId, u64)> {
        self.stale.pop_first().map(|id| (id, self.known[&id].0))
    }

    /// Records a count, unless the stack was replaced while it was read.
    pub(crate) fn record(&mut self, id: PartitionId, stack: u64, count: u64) {
        if let Some(known) = self.known.get_mut(&id).filter(|known| known.0 == stack) {
            known.1 = count;
        }
    }

    /// The sum and the maximum of the counts.
    pub(crate) fn totals(&self) -> (u64, u64) {
        self.known.values().fold((0, 0), |(sum, max), &(_, count)| (sum + count, count.max(max)))
    }
}
