//! The operations that one thread has in flight, each in a task, and what becomes of them.
//!
//! No operation has a timer of its own. Whoever holds them [gives up](Flights::give_up) those that take too long.

use crate::heard::Heard;
use crate::interval::Interval;
use crate::operation::{Fault, FaultKind, Kind, Operation, Session};
use crate::workload::Operations;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::sleep;

/// A closed loop waits so long after a failure. Otherwise a target that is gone would keep a processor busy.
const PAUSE: Duration = Duration::from_millis(10);
/// The longest pause before an operation is tried again. Shorter ones come first, so that a busy system gets less to do.
const FURTHER_PAUSE_MAX: Duration = Duration::from_millis(160);
const NO_PANIC: &str = "an operation says what went wrong and does not panic";

/// All times count from the beginning of the load.
pub struct Flights<S> {
    session: S,
    began: Instant,
    operations: RefCell<Operations>,
    /// How long an operation that fails is tried again, unless it is refused for good.
    persistence: Duration,
    /// By their numbers, and so by when they began.
    in_flight: RefCell<BTreeMap<u64, Flight>>,
    /// The number of the next operation.
    next: Cell<u64>,
    heard: Heard,
    /// What has ended since it was taken the last time.
    interval: RefCell<Interval>,
    /// Closed loops that go on, and whether they are to.
    loops: Cell<u32>,
    is_closed: Cell<bool>,
}

/// An operation that has not ended.
struct Flight {
    kind: Kind,
    /// When it was due, and when it began.
    due: Duration,
    began: Duration,
    /// Whether it belongs to a closed loop.
    is_in_loop: bool,
    task: AbortHandle,
}

impl<S: Session> Flights<S> {
    /// Nothing is in flight yet.
    pub fn new(session: S, operations: Operations, began: Instant, persistence: Duration) -> Rc<Flights<S>> {
        Rc::new(Flights {
            session,
            began,
            operations: RefCell::new(operations),
            persistence,
            in_flight: RefCell::default(),
            next: Cell::new(0),
            heard: Heard::default(),
            interval: RefCell::new(Interval::new(0, Duration::ZERO)),
            loops: Cell::new(0),
            is_closed: Cell::new(false),
        })
    }

    /// The connections.
    pub fn session(&self) -> &S {
        &self.session
    }

    /// How many have not ended.
    pub fn count(&self) -> usize {
        self.in_flight.borrow().len()
    }

    /// Whether the target was gone at a moment when operations had piled up; nothing as long as that is not clear.
    pub fn was_gone(&self, at: Duration) -> Option<bool> {
        // If nothing is in flight, no answer is to come.
        let now = if self.count() == 0 { Duration::MAX } else { self.began.elapsed() };
        self.heard.was_gone(at, now)
    }

    /// Begins the next operation, if there is one left. In an open loop it was due at some moment.
    pub fn begin(self: &Rc<Self>, due: Option<Duration>) -> bool {
        let Some(operation) = self.operations.borrow_mut().next() else { return false };
        let (number, kind, began) = (self.next.get(), operation.kind(), self.began.elapsed());
        self.next.set(number + 1);
        self.heard.ask(began);
        let task = spawn_local(Rc::clone(self).carry_out(number, operation, due)).abort_handle();
        let flight = Flight { kind, due: due.unwrap_or(began), began, is_in_loop: due.is_none(), task };
        self.in_flight.borrow_mut().insert(number, flight);
        true
    }

    /// Keeps so many operations in flight from now on: each that ends is followed by the next one.
    pub fn begin_loops(self: &Rc<Self>, count: u32) {
        self.is_closed.set(true);
        while self.loops.get() < count && self.begin(None) {
            self.loops.set(self.loops.get() + 1);
        }
    }

    /// From now on nothing follows what ends.
    pub fn end_loops(&self) {
        self.is_closed.set(false);
    }

    /// Whether all loops have ended by themselves, because no operation was left.
    pub fn have_run_out(&self) -> bool {
        self.is_closed.get() && self.loops.get() == 0
    }

    /// Notes an operation that is due and does not begin.
    pub fn leave_out(&self) {
        self.interval.borrow_mut().left_out += 1;
    }

    /// Takes what has ended, and begins another interval.
    pub fn take(&self, next: Interval) -> Interval {
        self.interval.replace(next)
    }

    /// Gives up all operations that began at this moment or before.
    pub fn give_up(self: &Rc<Self>, until: Duration, why: &Fault) {
        while let Some(flight) = self.take_first(until) {
            assert!(!flight.task.is_finished(), "{NO_PANIC}");
            flight.task.abort();
            let now = self.began.elapsed();
            let (intended, service) = (now.saturating_sub(flight.due), now.saturating_sub(flight.began));
            self.interval.borrow_mut().end(flight.kind, intended, service, Err(why.clone()));
            if flight.is_in_loop {
                self.follow();
            }
        }
    }

    fn take_first(&self, until: Duration) -> Option<Flight> {
        let mut in_flight = self.in_flight.borrow_mut();
        let first = in_flight.first_entry().filter(|first| first.get().began <= until)?;
        Some(first.remove())
    }

    async fn carry_out(self: Rc<Self>, number: u64, operation: Operation, due: Option<Duration>) {
        let began = self.began.elapsed();
        let due_at = due.unwrap_or(began);
        self.interval.borrow_mut().begin(began.saturating_sub(due_at));
        // In a box: a task is copied several times as it is made, and a session's futures may have kilobytes.
        let result = Box::pin(self.persist(&operation, began)).await;
        let ended = self.began.elapsed();
        let has_failed = result.is_err();
        self.in_flight.borrow_mut().remove(&number);
        if result.as_ref().err().is_none_or(|fault| fault.kind != FaultKind::Unanswered) {
            self.heard.answer(ended, self.count() > 0);
        }
        let (intended, service) = (ended.saturating_sub(due_at), ended.saturating_sub(began));
        self.interval.borrow_mut().end(operation.kind(), intended, service, result);
        if due.is_none() {
            if has_failed {
                sleep(PAUSE).await;
            }
            self.follow();
        }
    }

    /// Tries an operation again while it fails, if the load is to be persistent and the next try may succeed.
    async fn persist(&self, operation: &Operation, began: Duration) -> Result<(), Fault> {
        let has_time = || self.began.elapsed().saturating_sub(began) < self.persistence;
        let mut pause = PAUSE;
        loop {
            match self.session.carry_out(operation).await {
                Err(fault) if fault.kind != FaultKind::Final && has_time() => sleep(pause).await,
                settled => return settled,
            }
            pause = (2 * pause).min(FURTHER_PAUSE_MAX);
        }
    }

    /// Lets a closed loop go on, or end.
    fn follow(self: &Rc<Self>) {
        if !(self.is_closed.get() && self.begin(None)) {
            self.loops.set(self.loops.get() - 1);
        }
    }
}
