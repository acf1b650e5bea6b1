//! Spreads the progress of a flush evenly over its work, because writers are paced by it.
//!
//! A change that goes into a run also causes work for the compactions and folds that follow. It counts only in part when it is
//! written, and the rest as they advance.

use std::cell::Cell;

pub(super) struct Progress<'a> {
    on_change_flushed: &'a dyn Fn(),
    /// The changes that were written and are not reported yet.
    unreported: Cell<u64>,
    /// The work done for those, in changes.
    credit: Cell<f64>,
}

impl<'a> Progress<'a> {
    pub fn new(on_change_flushed: &'a dyn Fn()) -> Self {
        Progress { on_change_flushed, unreported: Cell::new(0), credit: Cell::new(0.0) }
    }

    /// Records a change, for which this share of the work is done.
    pub fn add(&self, share: f64) {
        self.unreported.update(|count| count + 1);
        self.advance(share);
    }

    /// Records work on earlier changes.
    pub fn advance(&self, changes: f64) {
        self.credit.update(|credit| credit + changes);
        while self.credit.get() >= 1.0 && self.unreported.get() > 0 {
            self.credit.update(|credit| credit - 1.0);
            self.unreported.update(|count| count - 1);
            (self.on_change_flushed)();
        }
    }

    /// The work that remains, in changes.
    pub fn remaining(&self) -> f64 {
        self.unreported.get() as f64
    }
}
