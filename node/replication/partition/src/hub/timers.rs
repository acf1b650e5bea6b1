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
const REST_NS: u64 = 3_600_000_000_000;

pub(crate) struct Timers {
    /// Consensus timeouts.
    alarms: RefCell<TimerQueue>,
    /// When leaders write their next consistency check point.
    marks: RefCell<TimerQueue>,
    elections: RefCell<Elections>,
    notices: RefCell<CommitNotices>,
    /// When the timer task runs next, and how to wake it earlier.
    planned: Cell<Time>,
    map_updater: RefCell<Option<Waker>>,
    closed: Cell<bool>,
}

impl Timers {
    pub fn new() -> Timers {
        let (alarms, marks, elections, notices, map_updater, closed) = Default::default();
        Timers { alarms, marks, elections, notices, planned: Cell::new(Time(u64::MAX)), map_updater, closed }
    }

    pub fn set_round_trip(&self, round_trip_ns: u64) {
        self.elections.borrow_mut().round_trip_ns = round_trip_ns;
    }

    /// A peer has become reachable, so elections that lacked a quorum may succeed.
    pub fn retry_elections(&self) {
        self.elections.borrow_mut().hope();
    }

    /// Schedules a commit notice to a group's followers.
    pub fn notice_soon(&self, now: Time, id: PartitionId) {
        let at = self.notices.borrow_mut().add(now, id);
        self.look_by(at);
    }

    /// A batch of groups whose commit notices are due.
    pub fn noticing(&self, now: Time) -> Vec<PartitionId> {
        self.notices.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Moves a group's deadline from `before` to `at`.
    pub fn set_alarm(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.alarms.borrow_mut().set(id, before, at);
        at.into_iter().for_each(|at| self.look_by(at));
    }

    /// A batch of groups whose deadlines have passed.
    pub fn due(&self, now: Time) -> Vec<PartitionId> {
        self.alarms.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Like [`Timers::set_alarm`], for a group's next consistency point.
    pub fn set_mark(&self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        self.marks.borrow_mut().set(id, before, at);
        at.into_iter().for_each(|at| self.look_by(at));
    }

    /// A batch of groups whose consistency points are due.
    pub fn marking(&self, now: Time) -> Vec<PartitionId> {
        self.marks.borrow_mut().take(now, GROUPS_PER_TURN)
    }

    /// Whether a group may proceed with an election. If not, [`Timers::electing`] returns it later.
    pub fn may_seek(&self, seeker: Candidate) -> bool {
        self.elections.borrow_mut().may_proceed(seeker)
    }

    /// A batch of groups that may start elections now.
    pub fn electing(&self, now: Time) -> Vec<PartitionId> {
        self.elections.borrow_mut().begin(now, GROUPS_PER_TURN)
    }

    /// Ends the election of a group that has a leader or is gone, so that another may start.
    pub fn settle(&self, id: PartitionId, now: impl FnOnce() -> Time) {
        if self.elections.borrow_mut().end(id) {
            self.look_by(now());
        }
    }

    /// The timer task's next deadline.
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
        *self.map_updater.borrow_mut() = Some(context.waker().clone());
    }

    /// Whether any deadline is earlier than `planned`.
    pub fn is_before(&self, planned: Time) -> bool {
        self.closed.get() || self.planned.get() < planned
    }

    fn wake_keeper(&self) {
        if let Some(map_updater) = self.map_updater.borrow().as_ref() {
            map_updater.wake_by_ref();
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
