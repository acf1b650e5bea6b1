//! The state of a replica between opening and dropping it, and the tasks that wait for that state to change.
//!
//! The state has six dimensions, with an enum each. A replica opens in the leftmost state of each. Nothing here is
//! stored, so a restart begins there again. The arrows are all the transitions, labelled with the methods that make
//! them. A method that is called in a state without such an arrow changes nothing, unless a rule below forbids the call.
//!
//! ```text
//! Role         Follower ──set_leading(true)──► Leader
//!                       ◄──set_leading(false)──            ends the tenure
//!
//! ApplyState   Applying ──suspend_apply──► Suspended
//!                       ◄──resume_apply───
//!
//! LogState     Running ──drain──► Draining ──halt──► Halted(error)
//!                 └───────────────halt───────────────────▲
//!
//! SplitState   Unsplit ──begin_split──► AwaitingChildren ──finish_split──► Finished
//!
//! MemberState  Member ──mark_removed──► Removed
//!
//! OpenState    Open ──close──► Closed
//! ```
//!
//! Three rules connect the dimensions. Apart from them, any combination is legal.
//!
//! 1. A replica resumes applying before it becomes `Leader`, or it would serve reads from stale data. Asserted.
//! 2. `begin_split` is followed at once by `set_leading(false)` and `halt`. From then on the replica is a `Halted`
//!    `Follower`, and `set_leading(true)` is ignored.
//! 3. `finish_split` is illegal while the replica is `Unsplit`, `Running` or `Leader`, or parent and children would serve
//!    the same keys. Asserted.
//!
//! In particular, closing, halting and removal do not end a tenure: a `Leader` may be `Closed` or `Halted`. So a
//! proposal checks the role, and that the replica is `Open` and `Running`.

mod tenure;
mod waiters;

use super::Proposal;
use crate::error::WriteError;
use crate::pending_writes::QueueHandle;
use evenkeel_model::Slot;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use tenure::Tenure;
use waiters::Waiters;

/// Whether the replica leads its group, as last reported by consensus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    /// Includes a candidate.
    #[default]
    Follower,
    Leader,
}

/// Whether chosen entries are applied, provided that the log is [`LogState::Running`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ApplyState {
    #[default]
    Applying,
    /// A snapshot is about to replace a follower's damaged data, and must not fall behind the applied slot.
    Suspended,
}

/// Whether the replica still writes and applies log entries. Once it has stopped, it never starts again.
#[derive(Debug, Default)]
enum LogState {
    #[default]
    Running,
    /// It writes and applies nothing more, but has no error to report yet, so waiting writes keep waiting. Either the WAL
    /// has failed and its error is on the way, or the engine has dropped the replica's records.
    Draining,
    /// It writes and applies nothing more. New proposals fail with this error, and waiting writes end.
    Halted(WriteError),
}

/// How far the replica is in splitting into two children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SplitState {
    /// No split entry is applied, though one may be in the log.
    #[default]
    Unsplit,
    /// The split entry, which ends the log, is applied. Opening the children is retried until it succeeds.
    AwaitingChildren,
    /// The children have started on this shard, or never will because the replica was dropped or is not their member.
    Finished,
}

/// Whether the replica belongs to its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum MemberState {
    #[default]
    Member,
    /// A chosen swap or split has left it out, so it may be dropped.
    Removed,
}

/// Whether the replica accepts requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum OpenState {
    #[default]
    Open,
    /// The partition is about to be dropped, or the shard to stop.
    Closed,
}

#[derive(Default)]
pub(crate) struct Lifecycle {
    role: Cell<Role>,
    apply: Cell<ApplyState>,
    log: RefCell<LogState>,
    split: Cell<SplitState>,
    member: Cell<MemberState>,
    open: Cell<OpenState>,
    tenure: Tenure,
    /// The last applied slot. It never decreases.
    applied: Cell<Slot>,
    waiters: Waiters,
}

/// Transitions.
impl Lifecycle {
    pub fn new(applied: Slot) -> Lifecycle {
        Lifecycle { applied: Cell::new(applied), ..Lifecycle::default() }
    }

    #[inline]
    pub fn set_applied(&self, slot: Slot) {
        let before = self.applied.replace(slot);
        assert!(before <= slot, "the applied slot went back from {before} to {slot}");
        self.waiters.applied(slot);
    }

    /// Records that leadership was won or lost. Wakes all waiters even if the role stays, since the ballot may be new.
    pub fn set_leading(&self, leads: bool) {
        if leads && !self.is_split() {
            assert!(!self.is_suspended(), "a replica resumes applying before it leads");
            self.role.set(Role::Leader);
        } else if self.leads() {
            self.role.set(Role::Follower);
            self.tenure.end(self.applied());
        }
        self.waiters.wake_all();
    }

    pub fn suspend_apply(&self) {
        self.apply.set(ApplyState::Suspended);
    }

    /// Returns whether applying was suspended.
    pub fn resume_apply(&self) -> bool {
        self.apply.replace(ApplyState::Applying) == ApplyState::Suspended
    }

    /// Stops writing and applying, without failing the writes that wait.
    pub fn drain(&self) {
        if !self.is_halted() {
            self.log.replace(LogState::Draining);
        }
    }

    /// Stops writing and applying, and ends the writes that wait. The first error is kept, because it is the cause.
    pub fn halt(&self, error: WriteError) {
        if !matches!(*self.log.borrow(), LogState::Halted(_)) {
            self.log.replace(LogState::Halted(error));
        }
        self.waiters.wake_all();
    }

    /// Records that the split entry is applied.
    pub fn begin_split(&self) {
        if self.split.get() == SplitState::Unsplit {
            self.split.set(SplitState::AwaitingChildren);
        }
    }

    /// Records that no children are left to start on this shard.
    pub fn finish_split(&self) {
        assert!(self.is_split(), "children start only after the split entry is applied");
        assert!(self.is_halted() && !self.leads(), "children start only after the parent has stopped");
        self.split.set(SplitState::Finished);
        self.waiters.wake_all();
    }

    pub fn mark_removed(&self) {
        self.member.set(MemberState::Removed);
    }

    pub fn close(&self) {
        self.open.set(OpenState::Closed);
        self.waiters.wake_all();
    }
}

/// Queries.
impl Lifecycle {
    #[inline]
    pub fn applied(&self) -> Slot {
        self.applied.get()
    }

    #[inline]
    pub fn leads(&self) -> bool {
        self.role.get() == Role::Leader
    }

    /// The number of the current tenure as leader, or of the next one: how often this replica has lost leadership.
    #[inline]
    pub fn tenure(&self) -> u64 {
        self.tenure.number()
    }

    pub fn is_suspended(&self) -> bool {
        self.apply.get() == ApplyState::Suspended
    }

    /// Whether the log has stopped, with or without an error.
    #[inline]
    pub fn is_halted(&self) -> bool {
        matches!(*self.log.borrow(), LogState::Draining | LogState::Halted(_))
    }

    /// Why the log has stopped, if known.
    pub fn halted_by(&self) -> Option<WriteError> {
        match &*self.log.borrow() {
            LogState::Running | LogState::Draining => None,
            LogState::Halted(error) => Some(error.clone()),
        }
    }

    /// Whether the split entry is applied.
    pub fn is_split(&self) -> bool {
        self.split.get() != SplitState::Unsplit
    }

    pub fn is_split_finished(&self) -> bool {
        self.split.get() == SplitState::Finished
    }

    pub fn is_removed(&self) -> bool {
        self.member.get() == MemberState::Removed
    }

    pub fn is_closed(&self) -> bool {
        self.open.get() == OpenState::Closed
    }

    /// Whether it is closed or halted. Both are final, so its background tasks end.
    pub fn is_stopped(&self) -> bool {
        self.is_closed() || self.is_halted()
    }
}

/// Waiting.
impl Lifecycle {
    /// Waits until a proposal is chosen. No member can ever know that one will not be.
    pub async fn chosen(&self, proposal: Proposal) -> Result<(), WriteError> {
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
    pub fn outcome(&self, Proposal { slot, tenure }: Proposal) -> Option<Result<(), WriteError>> {
        if tenure != self.tenure() {
            // A slot applied after the tenure ended may hold another leader's entry.
            let was_applied = self.tenure.end_of(tenure).is_some_and(|applied| applied >= slot);
            return Some(if was_applied { Ok(()) } else { Err(WriteError::Unknown) });
        }
        if self.applied() >= slot {
            return Some(Ok(()));
        }
        let error = self.halted_by()?;
        Some(Err(if matches!(error, WriteError::Log(_)) { error } else { WriteError::Unknown }))
    }

    /// The queue of the writes that wait without a task, while there are any.
    #[inline]
    pub fn write_queue(&self) -> &RefCell<Option<QueueHandle>> {
        &self.waiters.write_queue
    }

    /// Waits for a condition that changes only with the applied slot, with `set_leading`, `halt`, `finish_split` or
    /// `close`, or before a call of [`Self::wake_watchers`]. The other transitions wake no task.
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
}
