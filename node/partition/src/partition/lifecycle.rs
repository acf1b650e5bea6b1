//! Whether a member still takes part in its group, and why not.

use crate::error::WriteError;
use evenkeel_paxos::Time;
use std::cell::{Cell, RefCell};

/// The life of a member, from when it is opened to its end.
#[derive(Default)]
pub(crate) struct Life {
    is_closed: Cell<bool>,
    is_halted: Cell<bool>,
    halted_by: RefCell<Option<WriteError>>,
    rests: Cell<bool>,
    is_blocked: Cell<bool>,
    is_removed: Cell<bool>,
    is_split: Cell<bool>,
    is_parted: Cell<bool>,
    missed_since: Cell<Option<Time>>,
    lacks_room: Cell<bool>,
}

impl Life {
    /// The partition is about to be dropped, or the shard to stop.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Nothing more is written.
    pub(crate) fn halt(&self) {
        self.is_halted.set(true);
    }

    /// The same, with the reason, unless there is one already.
    pub(crate) fn halt_with(&self, error: WriteError) {
        self.halt();
        self.halted_by.borrow_mut().get_or_insert(error);
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.get()
    }

    /// Why nothing more is written, if that is known.
    pub(crate) fn halted_by(&self) -> Option<WriteError> {
        self.halted_by.borrow().clone()
    }

    /// Whether it will write or apply anything more.
    pub(crate) fn is_over(&self) -> bool {
        self.is_closed() || self.is_halted()
    }

    /// Nothing is applied from now on, because a copy is about to replace the content.
    pub(crate) fn rest(&self) {
        self.rests.set(true);
    }

    pub(crate) fn rests(&self) -> bool {
        self.rests.get()
    }

    /// Ends a rest; yields whether there was one.
    pub(crate) fn end_rest(&self) -> bool {
        self.rests.replace(false)
    }

    /// Others reach the leader, but this member has not for too long.
    pub(crate) fn block(&self) {
        self.is_blocked.set(true);
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.get()
    }

    /// A chosen swap has removed this member.
    pub(crate) fn remove(&self) {
        self.is_removed.set(true);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.get()
    }

    /// The log has ended, because the partition goes on in its halves.
    pub(crate) fn split(&self) {
        self.is_split.set(true);
    }

    pub(crate) fn is_split(&self) -> bool {
        self.is_split.get()
    }

    /// The halves are here.
    pub(crate) fn part(&self) {
        self.is_parted.set(true);
    }

    pub(crate) fn is_parted(&self) -> bool {
        self.is_parted.get()
    }

    /// Whether the disk had no room when the content was copied last.
    pub(crate) fn set_lacks_room(&self, lacks_room: bool) {
        self.lacks_room.set(lacks_room);
    }

    pub(crate) fn lacks_room(&self) -> bool {
        self.lacks_room.get()
    }

    /// It has missed that it was split; yields since when that is noticed.
    pub(crate) fn miss_split(&self, now: Time) -> Time {
        let since = self.missed_since.get().unwrap_or(now);
        self.missed_since.set(Some(since));
        since
    }
}
