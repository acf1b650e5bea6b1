//! Tasks that wait for something to happen to a member.

use crate::pending_writes::QueueHandle;
use evenkeel_model::Slot;
use std::cell::RefCell;
use std::task::Waker;

#[derive(Default)]
pub(super) struct Waiters {
    /// Writes that wait for their slots to be chosen.
    writes: RefCell<Vec<(Slot, Waker)>>,
    /// Those that do so without a task.
    pub(super) write_queue: RefCell<Option<QueueHandle>>,
    /// Tasks that wait for the lease, for a leader, or for any step of consensus.
    readers: RefCell<Vec<Waker>>,
    /// Tasks that wait for any change.
    watchers: RefCell<Vec<Waker>>,
}

impl Waiters {
    pub(super) fn await_slot(&self, slot: Slot, waker: &Waker) {
        self.writes.borrow_mut().push((slot, waker.clone()));
    }

    pub(crate) fn await_leader(&self, waker: &Waker) {
        self.readers.borrow_mut().push(waker.clone());
    }

    pub(crate) fn await_change(&self, waker: &Waker) {
        let mut watchers = self.watchers.borrow_mut();
        // A multiplexed task registers again on every poll, possibly long before any change.
        if watchers.last().is_none_or(|last| !last.will_wake(waker)) {
            watchers.push(waker.clone());
        }
    }

    /// The log is applied up to a slot.
    pub(crate) fn applied(&self, slot: Slot) {
        self.changed();
        self.writes.borrow_mut().retain(|(waits_for, waker)| {
            let is_applied = *waits_for <= slot;
            if is_applied {
                waker.wake_by_ref();
            }
            !is_applied
        });
    }

    fn changed(&self) {
        if let Some(handle) = self.write_queue.borrow().as_ref() {
            handle.notify();
        }
        self.wake_watchers();
    }

    pub(super) fn wake_watchers(&self) {
        for waker in self.watchers.borrow_mut().drain(..) {
            waker.wake();
        }
    }

    pub(crate) fn wake_readers(&self) {
        for waker in self.readers.borrow_mut().drain(..) {
            waker.wake();
        }
    }

    pub(super) fn wake_all(&self) {
        self.changed();
        for (_, waker) in self.writes.borrow_mut().drain(..) {
            waker.wake();
        }
        self.wake_readers();
    }
}
