//! The deadlines of all replicas on a core, served by one timer task.

use crate::hub::elections::{Candidate, Elections};
use crate::hub::timer_queue::TimerQueue;
use crate::replication::CommitNotices;
use evenkeel_model::PartitionId;
use evenkeel_paxos::Time;
use std::cell::{Cell, RefCell};
use std::task::{Context, Waker};

/// Maximum groups ticked before yielding.
const GROUPS_PER_TURN: usize = 64;
/// Maximum sleep of the timer task. A new deadline wakes it earlier.
const SLEEP_NS_MAX: u64 = 3_600_000_000_000;

pub(crate) struct Timers {
    /// Consensus timeouts.
    deadlines: RefCell<TimerQueue>,
    /// When leaders write their next consistency check point.
    checks: RefCell<TimerQueue>,
    elections: RefCell<Elections>,
    notices: RefCell<CommitNotices>,
    /// When the timer task runs next, and how to wake it earlier.
    planned: Cell<Time>,
    task_waker: RefCell<Option<Waker>>,
    closed: Cell<bool>,
}

impl Timers {
    pub fn new() -> Timers {
        Timers {
            deadlines: RefCell::default(),
            checks: RefCell::default(),
            elections: RefCell::default(),
            notices: RefCell::default(),
            planned: Cell::new(Time(u64::MAX)),
            task_waker: RefCell::default(),
            closed: Cell::default(),
        }
    }

    pub fn set_round_trip(&self, round_trip_ns: u64) {
        self.elections.borrow_mut().round_trip_ns = round_trip_ns;
    }

    /// A peer has become reachable, so elections that lacked a quorum may succeed.
    pub fn retry_elections(&self) {
        self.elections.borrow_mut().on_peer_up();
    }

    /// Schedules a commit notice to a group's followers.
    pub fn schedule_notice(&self, now: Time, id: PartitionId) {
        let at = self.notices.borrow_mut().add(now, id);
        self.wake_by(at);
    }

    /// A batch of groups whose commit notices are due.
    pub fn due_notices(&self, now: Time) -> Vec<PartitionId> {
        self.notices.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Moves a group's deadline from `before` to `at`.
    pub fn set_deadline(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.deadlines.borrow_mut().set(id, before, at);
        if let Some(at) = at {
            self.wake_by(at);
        }
    }

    /// A batch of groups whose deadlines have passed.
    pub fn due(&self, now: Time) -> Vec<PartitionId> {
        self.deadlines.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Like [`Timers::set_deadline`], for a group's next consistency point.
    pub fn set_check(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.checks.borrow_mut().set(id, before, at);
        if let Some(at) = at {
            self.wake_by(at);
        }
    }

    /// A batch of groups whose consistency points are due.
    pub fn due_checks(&self, now: Time) -> Vec<PartitionId> {
        self.checks.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Whether a group may proceed with an election. If not, [`Timers::due_elections`] returns it later.
    pub fn may_campaign(&self, candidate: Candidate) -> bool {
        self.elections.borrow_mut().may_proceed(candidate)
    }

    /// A batch of groups that may start elections now.
    pub fn due_elections(&self, now: Time) -> Vec<PartitionId> {
        self.elections.borrow_mut().begin(now, GROUPS_PER_TURN)
    }

    /// Ends the election of a group that has a leader or is gone, so that another may start.
    pub fn end_election(&self, id: PartitionId, now: impl FnOnce() -> Time) {
        if self.elections.borrow_mut().end(id) {
            self.wake_by(now());
        }
    }

    /// The timer task's next deadline.
    pub fn next_due(&self, now: Time, support: Option<Time>) -> Time {
        let deadline = self.deadlines.borrow().next();
        let check = self.checks.borrow().next();
        let election = self.elections.borrow().due();
        let notice = self.notices.borrow().next();
        let all = [deadline, check, election, notice, support].into_iter().flatten();
        let next = all.fold(now.after(SLEEP_NS_MAX), Time::min);
        self.planned.set(next);
        next
    }

    pub fn wake_by(&self, at: Time) {
        if at < self.planned.get() {
            self.planned.set(at);
            self.wake_task();
        }
    }

    pub fn set_waker(&self, context: &Context<'_>) {
        *self.task_waker.borrow_mut() = Some(context.waker().clone());
    }

    /// Whether any deadline is earlier than `planned`.
    pub fn is_before(&self, planned: Time) -> bool {
        self.closed.get() || self.planned.get() < planned
    }

    fn wake_task(&self) {
        if let Some(task_waker) = self.task_waker.borrow().as_ref() {
            task_waker.wake_by_ref();
        }
    }

    /// The core stops.
    pub fn close(&self) {
        self.closed.set(true);
        self.wake_task();
    }

    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }
}
