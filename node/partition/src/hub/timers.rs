//! The deadlines of all replicas on a core, served by one timer task.

use crate::hub::alarms::Alarms;
use crate::hub::elections::{Elections, Seeker};
use crate::replication::Notices;
use evenkeel_model::PartitionId;
use evenkeel_paxos::Time;
use std::cell::{Cell, RefCell};
use std::task::{Context, Waker};

/// Most groups that are told the time before other tasks of the core get their turn.
const GROUPS_PER_TURN: usize = 64;
/// Longest sleep of the timekeeping task: it is woken if something comes up.
const REST_NS: u64 = 3_600_000_000_000;

pub(crate) struct Timers {
    /// Consensus timeouts.
    alarms: RefCell<Alarms>,
    /// When leaders write their next consistency check point.
    marks: RefCell<Alarms>,
    elections: RefCell<Elections>,
    notices: RefCell<Notices>,
    /// When the timer task runs next, and how to wake it earlier.
    planned: Cell<Time>,
    keeper: RefCell<Option<Waker>>,
    closed: Cell<bool>,
}

impl Timers {
    pub fn new() -> Timers {
        let (alarms, marks, elections, notices, keeper, closed) = Default::default();
        Timers { alarms, marks, elections, notices, planned: Cell::new(Time(u64::MAX)), keeper, closed }
    }

    /// A peer has become reachable, so elections that lacked a quorum may succeed.
    pub fn retry_elections(&self) {
        self.elections.borrow_mut().hope();
    }

    /// The followers of a group may have to be told soon what it has chosen.
    pub fn notice_soon(&self, now: Time, id: PartitionId) {
        let at = self.notices.borrow_mut().add(now, id);
        self.look_by(at);
    }

    /// Some of the groups whose followers may have to be told now.
    pub fn noticing(&self, now: Time) -> Vec<PartitionId> {
        self.notices.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Sets a group's alarm to `at`, in place of the one it had set to `before`.
    pub fn set_alarm(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.alarms.borrow_mut().set(id, before, at);
        at.into_iter().for_each(|at| self.look_by(at));
    }

    /// Some of the groups whose time has come.
    pub fn due(&self, now: Time) -> Vec<PartitionId> {
        self.alarms.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Sets when a group has to mark its log, as [`Timers::set_alarm`] does.
    pub fn set_mark(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.marks.borrow_mut().set(id, before, at);
        at.into_iter().for_each(|at| self.look_by(at));
    }

    /// Some of the groups that have to mark their logs now.
    pub fn marking(&self, now: Time) -> Vec<PartitionId> {
        self.marks.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Whether a group may go on to look for a leader. If not, [`Timers::electing`] names it later.
    pub fn may_seek(&self, seeker: Seeker) -> bool {
        self.elections.borrow_mut().may_go_on(seeker)
    }

    /// Some of the groups that may look for a leader now.
    pub fn electing(&self, now: Time) -> Vec<PartitionId> {
        self.elections.borrow_mut().begin(now, GROUPS_PER_TURN)
    }

    /// A group has a leader, or is gone: another one may look for its own.
    pub fn settle(&self, id: PartitionId, now: impl FnOnce() -> Time) {
        if self.elections.borrow_mut().end(id) {
            self.look_by(now());
        }
    }

    /// When the timekeeping task has something to do next.
    pub fn next_due(&self, now: Time, support: Option<Time>) -> Time {
        let (alarm, mark) = (self.alarms.borrow().next(), self.marks.borrow().next());
        let (election, notice) = (self.elections.borrow().due(), self.notices.borrow().next());
        let all = [alarm, mark, election, notice, support].into_iter().flatten();
        let next = all.fold(now.after(REST_NS), Time::min);
        self.planned.set(next);
        next
    }

    pub fn look_by(&self, at: Time) {
        if at < self.planned.get() {
            self.planned.set(at);
            self.wake_keeper();
        }
    }

    pub fn set_keeper(&self, context: &Context<'_>) {
        *self.keeper.borrow_mut() = Some(context.waker().clone());
    }

    /// Whether something is due earlier than the time it was planned for.
    pub fn is_before(&self, planned: Time) -> bool {
        self.closed.get() || self.planned.get() < planned
    }

    fn wake_keeper(&self) {
        if let Some(keeper) = self.keeper.borrow().as_ref() {
            keeper.wake_by_ref();
        }
    }

    /// The core stops.
    pub fn close(&self) {
        self.closed.set(true);
        self.wake_keeper();
    }

    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }
}
