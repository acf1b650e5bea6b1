//! Leader terms: periods of uninterrupted leadership.

use evenkeel_model::Slot;
use std::cell::Cell;

#[derive(Default)]
pub(super) struct Term {
    leads: Cell<bool>,
    number: Cell<u64>,
    ended_at: Cell<Slot>,
}

impl Term {
    pub(crate) fn leads(&self) -> bool {
        self.leads.get()
    }

    /// Counts how often leadership was lost.
    pub(crate) fn number(&self) -> u64 {
        self.number.get()
    }

    /// Records whether the member leads now.
    pub(crate) fn change(&self, leads: bool, applied: Slot) {
        if self.leads.replace(leads) && !leads {
            self.number.set(self.number.get() + 1);
            self.ended_at.set(applied);
        }
    }

    /// The slot applied when leadership was lost, if `term` was the last one.
    pub(super) fn end_of(&self, term: u64) -> Option<Slot> {
        (self.number() == term + 1).then(|| self.ended_at.get())
    }
}
