//! Global index lag, for a core's metrics.

use crate::shared::Counts;
use evenkeel_model::{PartitionId, TableId};
use std::cell::Cell;

/// The index with the greatest lag, and its source partition. The others report at least once per second, so a stale
/// entry is soon replaced.
#[derive(Default)]
pub(crate) struct SlowestIndex(Cell<Option<(PartitionId, TableId)>>);

/// The lag of one index behind one partition.
pub(crate) struct IndexLag<'a> {
    counts: &'a Counts,
    last: &'a SlowestIndex,
    source: (PartitionId, TableId),
    unsent_bytes: Cell<u64>,
}

impl<'a> IndexLag<'a> {
    pub fn new(counts: &'a Counts, last: &'a SlowestIndex, source: (PartitionId, TableId)) -> IndexLag<'a> {
        IndexLag { counts, last, source, unsent_bytes: Cell::new(0) }
    }

    /// Reports the size of the unsent changes and the age of the oldest.
    pub fn report(&self, unsent_bytes: u64, lag_ms: u64) {
        let all = &self.counts.unsent_bytes;
        assert!(all.get() >= self.unsent_bytes.get(), "the core's total includes every index");
        all.set(all.get() - self.unsent_bytes.replace(unsent_bytes) + unsent_bytes);
        if lag_ms > self.counts.lag_ms.get() || self.last.0.get() == Some(self.source) {
            self.counts.lag_ms.set(lag_ms);
            self.last.0.set((lag_ms > 0).then_some(self.source));
        }
    }
}

impl Drop for IndexLag<'_> {
    fn drop(&mut self) {
        self.report(0, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_index_determines_the_reported_lag() {
        let counts = Counts::default();
        let last = SlowestIndex::default();
        let [one, other] = [1, 2].map(|id| IndexLag::new(&counts, &last, (PartitionId(id), TableId(9))));
        let reported = || (counts.unsent_bytes.get(), counts.lag_ms.get());
        one.report(10, 500);
        other.report(5, 200);
        assert_eq!(reported(), (15, 500));
        one.report(1, 100);
        assert_eq!(reported(), (6, 100));
        other.report(5, 300);
        assert_eq!(reported(), (6, 300));
        drop(other);
        assert_eq!(reported(), (1, 0));
        drop(one);
        assert_eq!(reported(), (0, 0));
    }
}
