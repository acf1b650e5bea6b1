//! Allows one control plane operation per group at a time.

use crate::placement::Step;
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The groups with a control plane operation in progress.
#[derive(Default)]
pub(crate) struct Changes(RefCell<SortedMap<PartitionId, Rc<GroupActivity>>>);

/// The operation in progress on one group.
pub(crate) struct GroupActivity {
    /// The placement step, if it is one.
    step: Option<Step>,
    /// Cancellation flag: another operation needs the group.
    pub is_cancelled: Cell<bool>,
}

impl Changes {
    /// `None` if the group is busy.
    pub(crate) fn acquire(&self, id: PartitionId, step: Option<Step>) -> Option<Rc<GroupActivity>> {
        let mut groups = self.0.borrow_mut();
        if groups.contains_key(&id) {
            return None;
        }
        let busy = Rc::new(GroupActivity { step, is_cancelled: Cell::new(false) });
        groups.insert(id, busy.clone());
        Some(busy)
    }

    pub(crate) fn release(&self, id: PartitionId, busy: &Rc<GroupActivity>) {
        let held = self.0.borrow_mut().remove(&id);
        assert!(held.is_some_and(|held| Rc::ptr_eq(&held, busy)), "a group has one operation at a time");
    }

    /// The placement steps in progress.
    pub(crate) fn steps(&self) -> Vec<Step> {
        self.0.borrow().values().filter_map(|busy| busy.step).collect()
    }

    /// Whether a group has an operation in progress.
    pub(crate) fn is_busy(&self, id: PartitionId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    /// Requests cancellation of a group's current operation.
    pub(crate) fn stop(&self, id: PartitionId) {
        if let Some(busy) = self.0.borrow().get(&id) {
            busy.is_cancelled.set(true);
        }
    }
}
