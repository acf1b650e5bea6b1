//! The feed cursors of a partition's global indexes, shared by its workers.

use evenkeel_model::{Slot, TableId};
use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

/// The cursor of each index.
pub(crate) struct Progress {
    /// `None` while a cursor is unknown.
    cursors: Vec<(TableId, Cell<Option<Slot>>)>,
    has_sent: Cell<bool>,
}

impl Progress {
    pub fn new(indexes: impl Iterator<Item = TableId>) -> Progress {
        Progress {
            cursors: indexes.map(|index| (index, Cell::default())).collect(),
            has_sent: Cell::default(),
        }
    }

    /// Records that an index has all changes up to a slot.
    pub fn advance(&self, index: TableId, upto: Slot) {
        let cursors = self.cursors.iter().filter(|(one, _)| *one == index);
        for (_, slot) in cursors {
            slot.set(Some(upto));
        }
    }

    /// Records that an index has acknowledged changes.
    pub fn record_sent(&self) {
        self.has_sent.set(true);
    }

    /// Whether any index has acknowledged changes since the last call.
    pub fn take_sent(&self) -> bool {
        self.has_sent.take()
    }

    pub fn of(&self, index: TableId) -> Option<Slot> {
        self.cursors.iter().find(|(one, _)| *one == index)?.1.get()
    }

    /// The lowest cursor: zero if any is unknown, unbounded if there are no indexes.
    pub fn lowest(&self) -> Slot {
        let cursors = self.cursors.iter().map(|(_, slot)| slot.get().unwrap_or_default());
        cursors.min().unwrap_or(Slot(u64::MAX))
    }
}

/// Waits for a condition that depends on the partition's other workers or on applied entries. The workers share one
/// task that polls waiters last, so no waker is needed.
pub(crate) async fn until(holds: impl Fn() -> bool) {
    poll_fn(|_| if holds() { Poll::Ready(()) } else { Poll::Pending }).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_cursor_blocks_trimming() {
        let progress = Progress::new([TableId(8), TableId(9)].into_iter());
        progress.advance(TableId(8), Slot(5));
        assert_eq!((progress.lowest(), progress.of(TableId(9))), (Slot(0), None));
        progress.advance(TableId(9), Slot(4));
        progress.advance(TableId(7), Slot(1));
        assert_eq!((progress.lowest(), progress.of(TableId(8))), (Slot(4), Some(Slot(5))));
        assert_eq!(Progress::new(std::iter::empty()).lowest(), Slot(u64::MAX));
        progress.record_sent();
        assert!(progress.take_sent() && !progress.take_sent());
    }
}
