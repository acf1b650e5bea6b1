//! One thread's in-flight operations, one task each, and their results.
//!
//! There are no per-operation timers: the owner [gives up](InFlightOperations::cancel_until) on operations that time out.

use crate::interval::{Inherited, Interval, keep_longest};
use crate::operation::{Fault, FaultKind, Kind, Operation, Session};
use crate::recording::Recording;
use crate::stall_detector::StallDetector;
use crate::workload::Operations;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::sleep;

/// Backoff after a failure in a closed loop, to avoid spinning on an unreachable target.
const BACKOFF: Duration = Duration::from_millis(10);
/// Maximum retry backoff. The backoff grows to relieve a busy target.
const BACKOFF_MAX: Duration = Duration::from_millis(160);
const NO_PANIC: &str = "an operation says what went wrong and does not panic";

/// All times are relative to the start of the load.
pub struct InFlightOperations<S> {
    session: S,
    began: Instant,
    operations: RefCell<Operations>,
    /// The per-operation timeout.
    timeout: Duration,
    /// How long retryable failures are retried.
    retry_for: Duration,
    /// Keyed by sequence number, and so ordered by start time.
    in_flight: RefCell<BTreeMap<u64, InFlightOperation>>,
    /// The task that waits for an operation to end.
    waiter: Cell<Option<Waker>>,
    /// The number of the next operation.
    next: Cell<u64>,
    stalls: StallDetector,
    /// Results since the last `take`.
    interval: RefCell<Interval>,
    /// When the current stage began.
    stage_from: Cell<Duration>,
    recording: Option<Rc<RefCell<Recording>>>,
    /// The number of running closed loops, and whether they should continue.
    loops: Cell<u32>,
    is_closed: Cell<bool>,
}

/// An in-flight operation.
struct InFlightOperation {
    kind: Kind,
    /// The stage in which it was due.
    stage: usize,
    /// Scheduled and actual start time.
    due: Duration,
    began: Duration,
    /// Whether it belongs to a closed loop.
    is_in_loop: bool,
    task: AbortHandle,
}

impl<S: Session> InFlightOperations<S> {
    pub fn new(
        session: S,
        operations: Operations,
        began: Instant,
        timeout: Duration,
        retry_for: Duration,
        recording: Option<Rc<RefCell<Recording>>>,
    ) -> Rc<InFlightOperations<S>> {
        Rc::new(InFlightOperations {
            session,
            began,
            operations: RefCell::new(operations),
            timeout,
            retry_for,
            in_flight: RefCell::default(),
            waiter: Cell::new(None),
            next: Cell::new(0),
            stalls: StallDetector::default(),
            interval: RefCell::new(Interval::new(0, Duration::ZERO)),
            stage_from: Cell::new(Duration::ZERO),
            recording,
            loops: Cell::new(0),
            is_closed: Cell::new(false),
        })
    }

    /// The connections.
    pub fn session(&self) -> &S {
        &self.session
    }

    pub fn count(&self) -> usize {
        self.in_flight.borrow().len()
    }

    /// Waits until fewer than `limit` operations are in flight. Only one task may wait.
    pub async fn until_below(&self, limit: usize) {
        poll_fn(|context| {
            if self.count() < limit {
                return Poll::Ready(());
            }
            self.waiter.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    fn wake_waiter(&self) {
        if let Some(waiter) = self.waiter.take() {
            waiter.wake();
        }
    }

    /// Whether the backlog at `at` was due to an unresponsive target; `None` if not yet known.
    pub fn was_gone(&self, at: Duration) -> Option<bool> {
        // With nothing in flight, no further response can arrive.
        let now = if self.count() == 0 { Duration::MAX } else { self.began.elapsed() };
        self.stalls.was_gone(at, now)
    }

    /// Starts the next operation, if any. `due` is its scheduled time in an open loop.
    pub fn begin(self: &Rc<Self>, due: Option<Duration>) -> bool {
        let Some(operation) = self.operations.borrow_mut().next() else { return false };
        let (number, kind, began) = (self.next.get(), operation.kind(), self.began.elapsed());
        self.next.set(number + 1);
        self.stalls.on_request(began);
        let stage = self.interval.borrow().stage;
        let task = spawn_local(Rc::clone(self).execute(number, stage, operation, due)).abort_handle();
        let is_in_loop = due.is_none();
        let flight = InFlightOperation { kind, stage, due: due.unwrap_or(began), began, is_in_loop, task };
        self.in_flight.borrow_mut().insert(number, flight);
        true
    }

    /// Starts closed loops that keep `count` operations in flight.
    pub fn begin_loops(self: &Rc<Self>, count: u32) {
        self.is_closed.set(true);
        while self.loops.get() < count && self.begin(None) {
            self.loops.set(self.loops.get() + 1);
        }
    }

    /// Stops the loops after their current operations.
    pub fn end_loops(&self) {
        self.is_closed.set(false);
    }

    /// Whether all loops have exhausted the workload.
    pub fn is_exhausted(&self) -> bool {
        self.is_closed.get() && self.loops.get() == 0
    }

    /// Gives up a scheduled operation that has waited this long for its start.
    pub fn skip(&self, waited: Duration) {
        self.interval.borrow_mut().skip(self.operations.borrow_mut().skip_one(), waited);
        self.record(Recording::record_drop);
    }

    /// Records work of earlier stages that took time from the current one.
    pub fn inherit(&self, inherited: Inherited) {
        self.interval.borrow_mut().inherited.add(inherited);
    }

    /// Updates the recording, if this load is an experiment's.
    pub fn record(&self, update: impl FnOnce(&mut Recording)) {
        if let Some(recording) = &self.recording {
            update(&mut recording.borrow_mut());
        }
    }

    /// Returns the current interval and replaces it with `next`.
    pub fn take(&self, next: Interval) -> Interval {
        let stage = self.interval.borrow().stage;
        if next.stage != stage {
            self.stage_from.set(next.from);
        }
        let (mut interval, now) = (self.interval.replace(next), self.began.elapsed());
        let in_flight = self.in_flight.borrow();
        let own = in_flight.values().filter(|flight| flight.stage == stage);
        let ages = own.map(|flight| (flight.kind, now.saturating_sub(flight.due)));
        keep_longest(&mut interval.oldest_in_flight, ages);
        interval
    }

    /// Cancels all operations started at or before `until`.
    pub fn cancel_until(self: &Rc<Self>, until: Duration, why: &Fault) {
        while let Some(flight) = self.take_first(until) {
            assert!(!flight.task.is_finished(), "{NO_PANIC}");
            flight.task.abort();
            self.wake_waiter();
            let now = self.began.elapsed();
            let (intended, service) = (now.saturating_sub(flight.due), now.saturating_sub(flight.began));
            self.attribute(flight.stage, now).end(flight.kind, intended, service, Err(why.clone()));
            if flight.is_in_loop {
                self.continue_loop();
            }
        }
    }

    /// Attributes a completion at `now` to the stage in which the operation was due. Returns where to record it.
    fn attribute(&self, stage: usize, now: Duration) -> RefMut<'_, Interval> {
        let mut interval = self.interval.borrow_mut();
        if stage != interval.stage {
            let lasted = now.saturating_sub(self.stage_from.get());
            interval.inherited.add(Inherited { operations: 1, lasted });
            let until = now.saturating_sub(interval.from);
            interval.of_stage(stage).until = until;
        }
        RefMut::map(interval, |interval| interval.of_stage(stage))
    }

    fn take_first(&self, until: Duration) -> Option<InFlightOperation> {
        let mut in_flight = self.in_flight.borrow_mut();
        let first = in_flight.first_entry().filter(|first| first.get().began <= until)?;
        Some(first.remove())
    }

    async fn execute(self: Rc<Self>, number: u64, stage: usize, operation: Operation, due: Option<Duration>) {
        let began = self.began.elapsed();
        let due_at = due.unwrap_or(began);
        self.record(|recording| recording.begin(began.saturating_sub(due_at)));
        self.interval.borrow_mut().of_stage(stage).begin(began.saturating_sub(due_at));
        // Boxed: spawning copies the task several times, and a session's futures can be kilobytes large.
        let result = Box::pin(self.execute_with_retries(&operation, began)).await;
        let ended = self.began.elapsed();
        let has_failed = result.is_err();
        self.in_flight.borrow_mut().remove(&number);
        self.wake_waiter();
        if result.as_ref().err().is_none_or(|fault| fault.kind != FaultKind::Unanswered) {
            self.stalls.on_response(ended, self.count() > 0);
        }
        let (intended, service) = (ended.saturating_sub(due_at), ended.saturating_sub(began));
        self.record(|recording| recording.end(operation.kind(), due_at, intended, &result));
        // A failure did not succeed within the timeout. At its own latency, a quick rejection would improve the percentiles.
        let intended = if has_failed { intended.max(self.timeout) } else { intended };
        self.attribute(stage, ended).end(operation.kind(), intended, service, result);
        if due.is_none() {
            if has_failed {
                sleep(BACKOFF).await;
            }
            self.continue_loop();
        }
    }

    /// Executes an operation, retrying retryable failures if retries are enabled.
    async fn execute_with_retries(&self, operation: &Operation, began: Duration) -> Result<(), Fault> {
        let has_time = || self.began.elapsed().saturating_sub(began) < self.retry_for;
        let mut pause = BACKOFF;
        loop {
            match self.session.execute(operation).await {
                Err(fault) if fault.kind != FaultKind::Final && has_time() => sleep(pause).await,
                settled => return settled,
            }
            pause = (2 * pause).min(BACKOFF_MAX);
        }
    }

    /// Continues or ends a closed loop.
    fn continue_loop(self: &Rc<Self>) {
        if !(self.is_closed.get() && self.begin(None)) {
            self.loops.set(self.loops.get() - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{Memory, Response, plan};
    use crate::plan::Pace;
    use tokio::task::LocalSet;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test]
    async fn an_operation_counts_in_the_stage_in_which_it_was_due() {
        let target = Memory::new(|number| if number == 0 { Response::Never } else { Response::Soon });
        let operations = Operations::of_threads(&plan(Pace::Closed, SECOND)).remove(0);
        // The load is in its sixth second, and its stages began after 0, 1 and 2 s.
        let began = Instant::now() - 5 * SECOND;
        let pending = InFlightOperations::new(target, operations, began, SECOND, Duration::ZERO, None);
        let load = async {
            for stage in 0..2 {
                pending.begin(Some(SECOND * stage));
                let ended = pending.take(Interval::new(stage as usize + 1, SECOND * (stage + 1)));
                assert_eq!(ended.ended(), 0);
            }
            pending.begin(Some(2 * SECOND));
            pending.until_below(2).await;
            let first = pending.take(Interval::new(2, 3 * SECOND));
            let timeout =
                Fault { kind: FaultKind::Unanswered, code: "timeout".to_owned(), message: String::new() };
            pending.cancel_until(Duration::MAX, &timeout);
            [first, pending.take(Interval::new(2, 4 * SECOND))]
        };
        let [mut total, second] = LocalSet::new().run_until(load).await;
        assert!(second.late[&2].until >= 2 * SECOND, "{second:?}");
        total.add(&second);
        let counts = |interval: &Interval| (interval.begun, interval.ended(), interval.faults.len());
        let late: Vec<_> = total.late_by_stage().map(|(stage, late)| (stage, counts(late))).collect();
        assert_eq!((counts(&total), late), ((1, 1, 0), vec![(1, (1, 1, 0)), (0, (1, 1, 1))]));
        assert!(total.oldest_in_flight.is_empty(), "the operation that hung is not this stage's");
        assert!(total.inherited.operations == 2 && total.inherited.lasted >= 3 * SECOND, "{total:?}");
    }
}
