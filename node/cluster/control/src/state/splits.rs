//! The splits that this leader is driving.

use evenkeel_model::PartitionId;
use std::cell::{Cell, RefCell};

/// The splits in progress.
#[derive(Default)]
pub(crate) struct Splits {
    in_flight: RefCell<Vec<ActiveSplit>>,
    /// Whether split requests are being evaluated.
    pub is_choosing: Cell<bool>,
}

/// A split in progress.
struct ActiveSplit {
    children: [PartitionId; 2],
    /// Whether it is blocked.
    waits: bool,
}

impl Splits {
    /// The number of splits that are not blocked.
    pub(crate) fn count(&self) -> usize {
        self.in_flight.borrow().iter().filter(|split| !split.waits).count()
    }

    /// Whether a partition may exist although it has no row yet.
    pub(crate) fn is_awaited(&self, id: PartitionId) -> bool {
        self.in_flight.borrow().iter().any(|split| split.children.contains(&id))
    }

    pub fn begin(&self, children: [PartitionId; 2]) {
        self.in_flight.borrow_mut().push(ActiveSplit { children, waits: false });
    }

    pub fn wait(&self, children: [PartitionId; 2]) {
        let mut in_flight = self.in_flight.borrow_mut();
        in_flight.iter_mut().filter(|split| split.children == children).for_each(|split| split.waits = true);
    }

    /// Removes one registration of a split. There can be several if this member regained leadership before noticing its
    /// loss.
    pub fn end(&self, children: [PartitionId; 2]) {
        let mut in_flight = self.in_flight.borrow_mut();
        let at = in_flight.iter().position(|split| split.children == children);
        in_flight.swap_remove(at.expect("it has started"));
    }
}
