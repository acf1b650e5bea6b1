//! A load thread: starts operations on schedule and reports results every second.
//!
//! Real clients do not wait for each other, so an open loop measures latency from the scheduled start. A closed loop
//! records a stall as just one slow operation (coordinated omission).
//!
//! For the same reason, the in-flight limit delays operations instead of dropping them. Their queue is the part of the
//! schedule that is overdue, so it takes no memory.
//!
//! A stage does not wait for the operations of the previous one, so that threads and machines stay on one schedule.
//!
//! All threads use the same interval boundaries, so their intervals can be merged one to one.

use crate::arrivals::ArrivalTimes;
use crate::backlog::Backlog;
use crate::in_flight::InFlightOperations;
use crate::interval::{Inherited, Interval};
use crate::operation::{Fault, FaultKind, Session, ThreadIndex};
use crate::pacer::Pacer;
use crate::plan::{Pace, Plan, Workload};
use crate::random::mix;
use crate::recording::Recording;
use crate::workload::Operations;
use rustix::time::{ClockId, clock_gettime};
use std::cell::RefCell;
use std::io;
use std::iter::once;
use std::mem;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

/// Interval between timeout checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
/// How long after the end of a stage its operations may still start. A generator that lags further skips the rest.
const LATE_MAX: Duration = Duration::from_millis(100);
/// Drain timeout of a stopped load, and its poll interval.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// What a thread needs besides its connections.
pub struct ThreadContext<'a> {
    pub plan: &'a Plan,
    pub share: ThreadIndex,
    pub operations: Operations,
    /// Set to stop the load early.
    pub stop: &'a AtomicBool,
    pub intervals: Sender<Interval>,
}

/// A running load thread. Times are relative to the start of the load.
struct Thread<'a, S> {
    plan: &'a Plan,
    share: ThreadIndex,
    stop: &'a AtomicBool,
    intervals: Sender<Interval>,
    pending: Rc<InFlightOperations<S>>,
    /// How long operations in flight may take once the load is stopped.
    drain_max: Duration,
    /// How long an operation waits at the in-flight limit before it is skipped.
    queue_max: Duration,
    pacer: Pacer,
    began: Instant,
    /// The last clock reading.
    now: Duration,
    next_poll: Duration,
    /// The next one-second boundary.
    second: Duration,
    /// Index and end time of the current stage.
    stage: usize,
    end: Duration,
    backlog: Backlog,
    /// Operations that were skipped after their stage had ended, which delays the next stage.
    overrun: Inherited,
    processor_time: Duration,
}

/// Executes one thread's share of the plan. Requires a runtime that can spawn local tasks.
///
/// # Errors
/// If the OS timer fails.
pub async fn execute<S: Session>(
    part: ThreadContext<'_>,
    session: S,
    began: Instant,
    recording: Option<Rc<RefCell<Recording>>>,
) -> io::Result<()> {
    let ThreadContext { plan, share, operations, stop, intervals } = part;
    let retry_for = match plan.workload {
        // A starting or growing target may reject writes for a while. The rest of the timeout is left for the last
        // attempt.
        Workload::Fill => plan.timeout * 5 / 6,
        Workload::Mix { .. } => Duration::ZERO,
    };
    let mut thread = Thread {
        plan,
        share,
        stop,
        intervals,
        // The end of an experiment is not an interrupt, and must not fail operations.
        drain_max: if recording.is_some() { plan.timeout } else { DRAIN_TIMEOUT },
        // An experiment has no timeout, and reports reaching the limit as a fault.
        queue_max: if recording.is_some() { Duration::ZERO } else { plan.timeout },
        pending: InFlightOperations::new(session, operations, began, plan.timeout, retry_for, recording),
        pacer: Pacer::new()?,
        began,
        now: Duration::ZERO,
        next_poll: POLL_INTERVAL,
        second: SECOND,
        stage: 0,
        end: Duration::ZERO,
        backlog: Backlog::new(Duration::ZERO, 0, Duration::ZERO),
        overrun: Inherited::default(),
        processor_time: processor_time(),
    };
    thread.execute().await?;
    thread.pending.record(|recording| recording.overloaded_since = thread.backlog.overloaded_since());
    // An unreachable target never acknowledges the close.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, thread.pending.session().close()).await;
    Ok(())
}

impl<S: Session> Thread<'_, S> {
    async fn execute(&mut self) -> io::Result<()> {
        let plan = self.plan;
        for (place, stage) in plan.stages.iter().enumerate() {
            if place > 0 {
                self.report_interval(self.end, place);
                self.pending.inherit(mem::take(&mut self.overrun));
            }
            let from = self.end;
            (self.stage, self.end) = (place, from + stage.lasts);
            self.backlog = Backlog::new(from, self.pending.count(), stage.lasts);
            let continues = match stage.pace {
                Pace::Closed => self.closed_loop().await?,
                Pace::Open { from_per_second, to_per_second } => {
                    let seed = mix(plan.seed.rotate_left(32) ^ place as u64);
                    let starts = ArrivalTimes::new(plan.arrivals, seed, from_per_second)
                        .to(to_per_second, stage.lasts)
                        .of_thread(self.share.thread, self.share.threads);
                    let per_second = (from_per_second + to_per_second) / 2.0 / f64::from(self.share.threads);
                    self.open_loop(starts.map(|due| from + due), per_second).await?
                }
            };
            self.backlog.end(self.now.min(self.end));
            if !continues {
                break;
            }
        }
        self.finish().await
    }

    /// Keeps operations in flight until the stage ends. Returns whether the load continues.
    async fn closed_loop(&mut self) -> io::Result<bool> {
        self.pending.begin_loops(self.share.in_flight_max);
        let continues = self.wait_until(self.end, None).await?;
        // If the next stage is also a closed loop, the loops keep running.
        self.pending.end_loops();
        Ok(continues)
    }

    /// Starts an operation at each scheduled time in the stage, whose mean rate is `per_second`. Returns whether the load
    /// continues.
    async fn open_loop(
        &mut self,
        starts: impl Iterator<Item = Duration>,
        per_second: f64,
    ) -> io::Result<bool> {
        let end = self.end;
        let mut starts = starts.take_while(|due| *due < end).peekable();
        while let Some(due) = starts.next() {
            let deadline = (due + self.queue_max).min(end + LATE_MAX);
            let continues =
                self.wait_until(due, starts.peek().copied()).await? && self.wait_for_slot(deadline).await?;
            let waited = self.now.saturating_sub(due);
            let queued = waited.min(self.queue_max);
            if !continues {
                // An interrupt must not hide a queue, but the usual scheduling lag is not one.
                if queued > LATE_MAX {
                    let overdue = once(due).chain(starts).map_while(|due| self.now.checked_sub(due));
                    overdue.for_each(|waited| self.pending.skip(waited));
                }
                return Ok(false);
            }
            self.backlog.record(due, self.pending.count() + (queued.as_secs_f64() * per_second) as usize);
            if self.is_full() || self.now > end + LATE_MAX {
                self.backlog.overflow(due);
                self.pending.skip(waited);
                if let Some(lasted) = self.now.checked_sub(end) {
                    self.overrun.add(Inherited { operations: 1, lasted });
                }
            } else if !self.pending.begin(Some(due)) {
                return Ok(false);
            }
        }
        self.wait_until(end, None).await
    }

    fn is_full(&self) -> bool {
        self.pending.count() >= self.share.in_flight_max as usize
    }

    /// Waits until another operation may start, at most until `deadline`. Returns whether the load continues.
    async fn wait_for_slot(&mut self, deadline: Duration) -> io::Result<bool> {
        if !self.is_full() || self.now >= deadline {
            return Ok(true);
        }
        let (pending, limit) = (Rc::clone(&self.pending), self.share.in_flight_max as usize);
        let continues = tokio::select! {
            biased;
            () = pending.until_below(limit) => true,
            continues = self.wait_until(deadline, None) => continues?,
        };
        self.now = self.began.elapsed();
        Ok(continues)
    }

    /// Waits until `moment`; `next` is the following deadline. Returns whether the load continues.
    async fn wait_until(&mut self, moment: Duration, next: Option<Duration>) -> io::Result<bool> {
        loop {
            let (until, next) =
                if self.next_poll < moment { (self.next_poll, Some(moment)) } else { (moment, next) };
            self.pacer.until(self.began + until, next.map(|next| self.began + next)).await?;
            self.now = self.began.elapsed();
            if self.now >= self.next_poll {
                self.poll();
            }
            if self.stop.load(Ordering::Relaxed) || self.pending.is_exhausted() {
                return Ok(false);
            }
            if self.now >= moment {
                return Ok(true);
            }
        }
    }

    /// Cancels timed-out operations and reports completed seconds.
    fn poll(&mut self) {
        // The check times include every one-second boundary, so none is missed.
        while self.next_poll <= self.now {
            self.next_poll += POLL_INTERVAL;
        }
        self.cancel_timed_out();
        while self.second <= self.now && self.second < self.end {
            self.report_interval(self.second, self.stage);
        }
    }

    fn cancel_timed_out(&self) {
        let timeout = self.plan.timeout;
        if let Some(until) = self.now.checked_sub(timeout) {
            self.pending.cancel_until(until, &unanswered("timeout", format!("no answer within {timeout:?}")));
        }
    }

    /// Reports the interval ending at `until`. Operations that start later belong to stage `next`.
    fn report_interval(&mut self, until: Duration, next: usize) {
        let processor_time = processor_time();
        let mut interval = self.pending.take(Interval::new(next, until));
        interval.until = until;
        let was_gone = self.was_gone();
        (interval.is_overloaded, interval.was_gone) = (was_gone == Some(false), was_gone == Some(true));
        interval.processor_time = processor_time.saturating_sub(self.processor_time);
        self.processor_time = processor_time;
        if self.second <= until {
            self.second += SECOND;
        }
        // The receiver is gone if another thread has failed.
        let _ = self.intervals.send(interval);
    }

    /// If there is a backlog, whether an unresponsive target caused it; `None` if not yet known.
    fn was_gone(&self) -> Option<bool> {
        self.pending.was_gone(self.backlog.overloaded_since()?)
    }

    /// Drains in-flight operations into the last interval.
    async fn finish(&mut self) -> io::Result<()> {
        self.pending.end_loops();
        let (from, ended) = (self.now, self.now.min(self.end));
        while self.pending.count() > 0 {
            let is_stopped = self.stop.load(Ordering::Relaxed);
            let max_wait = if is_stopped { self.drain_max } else { self.plan.timeout };
            if self.now >= from + max_wait {
                break;
            }
            self.pacer.until(self.began + self.now + DRAIN_POLL_INTERVAL, None).await?;
            self.now = self.began.elapsed();
            self.cancel_timed_out();
        }
        let left = unanswered("interrupted", "no answer before the load was ended".to_owned());
        self.pending.cancel_until(Duration::MAX, &left);
        // An overloaded target kept working during the drain, so that time counts towards its rate. Otherwise, a few
        // late responses must not lower the rate.
        let is_overloaded = self.was_gone() == Some(false);
        self.report_interval(if is_overloaded { self.now } else { ended }, self.stage);
        Ok(())
    }
}

fn unanswered(code: &str, message: String) -> Fault {
    Fault { kind: FaultKind::Unanswered, code: code.to_owned(), message }
}

/// This thread's CPU time.
fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
