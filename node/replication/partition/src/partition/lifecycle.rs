//! The runtime state of a replica: whether it leads, how far it has applied, why it has stopped, and who waits for that.

mod term;
mod waiters;

use super::Proposal;
use crate::error::WriteError;
use crate::pending_writes::QueueHandle;
use evenkeel_model::Slot;
use evenkeel_paxos::Time;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use term::Term;
use waiters::Waiters;

#[derive(Default)]
pub(crate) struct Lifecycle {
    term: Term,
    applied: Cell<Slot>,
    waiters: Waiters,
    is_closed: Cell<bool>,
    is_halted: Cell<bool>,
    halted_by: RefCell<Option<WriteError>>,
    is_suspended: Cell<bool>,
    is_blocked: Cell<bool>,
    is_removed: Cell<bool>,
    is_split: Cell<bool>,
    has_children: Cell<bool>,
    missed_since: Cell<Option<Time>>,
    is_out_of_space: Cell<bool>,
}

impl Lifecycle {
    pub fn new(applied: Slot) -> Lifecycle {
        Lifecycle { applied: Cell::new(applied), ..Lifecycle::default() }
    }

    #[inline]
    pub fn applied(&self) -> Slot {
        self.applied.get()
    }

    #[inline]
    pub fn set_applied(&self, slot: Slot) {
        let before = self.applied.replace(slot);
        assert!(before <= slot, "the applied slot went back from {before} to {slot}");
        self.waiters.applied(slot);
    }

    #[inline]
    pub fn leads(&self) -> bool {
        self.term.leads()
    }

    /// The local leader term: how often this replica has lost leadership.
    #[inline]
    pub fn term(&self) -> u64 {
        self.term.number()
    }

    pub fn set_leading(&self, leads: bool) {
        self.term.change(leads && !self.is_split(), self.applied());
        self.waiters.wake_all();
    }

    /// Waits until a proposal is chosen. No member can ever know that one will not be.
    pub(crate) async fn chosen(&self, proposal: Proposal) -> Result<(), WriteError> {
        poll_fn(|context| {
            if let Some(outcome) = self.outcome(proposal) {
                return Poll::Ready(outcome);
            }
            self.waiters.await_slot(proposal.slot, context.waker());
            Poll::Pending
        })
        .await
    }

    /// Whether a proposal was chosen; `None` while this member may still learn that.
    #[inline]
    pub(crate) fn outcome(&self, Proposal { slot, term }: Proposal) -> Option<Result<(), WriteError>> {
        let (now, lost_at) = (self.term.number(), self.term.end_of(term));
        if now == term && self.applied() >= slot || lost_at.is_some_and(|ended| ended >= slot) {
            return Some(Ok(()));
        }
        if now != term {
            return Some(Err(WriteError::Unknown));
        }
        let error = self.halted_by()?;
        Some(Err(if matches!(error, WriteError::Log(_)) { error } else { WriteError::Unknown }))
    }

    /// The queue of the writes that wait without a task, while there are any.
    #[inline]
    pub(crate) fn write_queue(&self) -> &RefCell<Option<QueueHandle>> {
        &self.waiters.write_queue
    }

    /// Waits for a condition that changes only with the applied slot, the leader or the lifecycle, or before a call of
    /// [`Self::wake_watchers`].
    pub async fn until(&self, holds: impl Fn() -> bool) {
        poll_fn(|context| {
            if holds() {
                return Poll::Ready(());
            }
            self.await_change(context.waker());
            Poll::Pending
        })
        .await;
    }

    /// Makes the tasks in [`Self::until`] check their conditions again.
    pub fn wake_watchers(&self) {
        self.waiters.wake_watchers();
    }

    pub fn await_change(&self, waker: &Waker) {
        self.waiters.await_change(waker);
    }

    /// Wakes a task after the next consensus step.
    pub fn await_leader(&self, waker: &Waker) {
        self.waiters.await_leader(waker);
    }

    #[inline]
    pub fn wake_readers(&self) {
        self.waiters.wake_readers();
    }

    /// The partition is about to be dropped, or the shard to stop.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.waiters.wake_all();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Stops all writes.
    pub(crate) fn halt(&self) {
        self.is_halted.set(true);
    }

    /// The same, with the reason, unless there is one already.
    pub(crate) fn halt_with(&self, error: WriteError) {
        self.halt();
        self.halted_by.borrow_mut().get_or_insert(error);
        self.waiters.wake_all();
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.get()
    }

    /// Why writes have stopped, if known.
    pub(super) fn halted_by(&self) -> Option<WriteError> {
        self.halted_by.borrow().clone()
    }

    /// Whether it has stopped writing and applying for good.
    pub(crate) fn is_over(&self) -> bool {
        self.is_closed() || self.is_halted()
    }

    /// Suspends applying, because a snapshot is about to replace the data.
    pub(crate) fn rest(&self) {
        self.is_suspended.set(true);
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.get()
    }

    /// Resumes applying. Returns whether it was suspended.
    pub(crate) fn resume_apply(&self) -> bool {
        self.is_suspended.replace(false)
    }

    /// Others reach the leader, but this member has not for too long.
    pub(crate) fn block(&self) {
        self.is_blocked.set(true);
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.is_blocked.get()
    }

    /// A chosen swap has removed this member.
    pub(crate) fn remove(&self) {
        self.is_removed.set(true);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.get()
    }

    /// The log has ended with a split.
    pub(crate) fn split(&self) {
        self.is_split.set(true);
    }

    pub(crate) fn is_split(&self) -> bool {
        self.is_split.get()
    }

    /// The children have started on this shard.
    pub(crate) fn part(&self) {
        assert!(self.is_split(), "children start only after the parent has stopped");
        self.has_children.set(true);
        self.waiters.wake_all();
    }

    pub(crate) fn has_children(&self) -> bool {
        self.has_children.get()
    }

    /// Records whether the last snapshot transfer ran out of disk space.
    pub(crate) fn set_out_of_space(&self, is_out_of_space: bool) {
        self.is_out_of_space.set(is_out_of_space);
    }

    pub(super) fn is_out_of_space(&self) -> bool {
        self.is_out_of_space.get()
    }

    /// Records that it has missed a split. Returns when that was first detected.
    pub(crate) fn miss_split(&self, now: Time) -> Time {
        let since = self.missed_since.get().unwrap_or(now);
        self.missed_since.set(Some(since));
        since
    }
}
