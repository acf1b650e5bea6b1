//! Tenures: periods in which one replica leads without interruption.
//!
//! A tenure is numbered by how often the replica has lost leadership since it was opened. Unlike a ballot, which is
//! Raft's term, the number is neither stored nor comparable between replicas.

use evenkeel_model::Slot;
use std::cell::Cell;

#[derive(Default)]
pub(super) struct Tenure {
    /// The current tenure, or the next one while the replica follows.
    number: Cell<u64>,
    /// The applied slot when the previous tenure ended.
    ended_at: Cell<Slot>,
}

impl Tenure {
    pub(super) fn number(&self) -> u64 {
        self.number.get()
    }

    /// Ends the current tenure.
    pub(super) fn end(&self, applied: Slot) {
        self.number.set(self.number.get() + 1);
        self.ended_at.set(applied);
    }

    /// The slot applied when leadership was lost, if `tenure` was the last one to end.
    pub(super) fn end_of(&self, tenure: u64) -> Option<Slot> {
        if self.number() == tenure + 1 { Some(self.ended_at.get()) } else { None }
    }
}
