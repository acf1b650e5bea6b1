//! A load thread: starts operations on schedule and reports results every second.
//!
//! All threads use the same interval boundaries, so their intervals can be merged one to one.

use crate::arrivals::ArrivalTimes;
use crate::backlog::Backlog;
use crate::in_flight::InFlightOperations;
use crate::interval::Interval;
use crate::operation::{Fault, FaultKind, Session, ThreadIndex};
use crate::pacer::Pacer;
use crate::plan::{Pace, Plan, Workload};
use crate::workload::Operations;
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

/// Interval between timeout checks.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
/// How long after the end of a stage its operations may still start. A generator that lags further drops the rest.
const LATE_MAX: Duration = Duration::from_millis(100);
/// Drain timeout of a stopped load, and its poll interval.
const STOPPED_WITHIN: Duration = Duration::from_secs(1);
const LAST_LOOKS_EVERY: Duration = Duration::from_millis(1);
/// What a thread needs besides its connections.
pub struct ThreadContext<'a> {
    pub plan: &'a Plan,
    pub share: ThreadIndex,
    pub operations: Operations,
    /// Set to stop the load early.
    pub stop: &'a AtomicBool,
    pub tell: Sender<Interval>,
}

/// A running load thread. Times are relative to the start of the load.
struct Thread<'a, S> {
    plan: &'a Plan,
    share: ThreadIndex,
    stop: &'a AtomicBool,
    tell: Sender<Interval>,
    flights: Rc<InFlightOperations<S>>,
    pacer: Pacer,
    began: Instant,
    /// The last clock reading.
    now: Duration,
    next_look: Duration,
    /// The next one-second boundary.
    second: Duration,
    /// Index and end time of the current stage.
    stretch: usize,
    end: Duration,
    backlog: Backlog,
    processor_time: Duration,
}

/// Executes one thread's share of the plan. Requires a runtime that can spawn local tasks.
///
/// # Errors
/// If the OS timer fails.
pub async fn carry_out<S: Session>(part: ThreadContext<'_>, session: S, began: Instant) -> io::Result<()> {
    let ThreadContext { plan, share, operations, stop, tell } = part;
    let persistence = match plan.workload {
        // A starting or growing target may reject writes for a while. The rest of the timeout is left for the last
        // attempt.
        Workload::Fill => plan.timeout * 5 / 6,
        Workload::Mix { .. } => Duration::ZERO,
    };
    let mut thread = Thread {
        plan,
        share,
        stop,
        tell,
        flights: InFlightOperations::new(session, operations, began, persistence),
        pacer: Pacer::new()?,
        began,
        now: Duration::ZERO,
        next_look: LOOK_EVERY,
        second: SECOND,
        stretch: 0,
        end: Duration::ZERO,
        backlog: Backlog::new(Duration::ZERO, 0, Duration::ZERO),
        processor_time: processor_time(),
    };
    thread.carry_out().await?;
    // An unreachable target never acknowledges the close.
    let _ = tokio::time::timeout(STOPPED_WITHIN, thread.flights.session().close()).await;
    Ok(())
}

impl<S: Session> Thread<'_, S> {
    async fn carry_out(&mut self) -> io::Result<()> {
        let plan = self.plan;
        for (place, stretch) in plan.stretches.iter().enumerate() {
            if place > 0 {
                self.hand_over(self.end, place);
            }
            let from = self.end;
            (self.stretch, self.end) = (place, from + stretch.lasts);
            self.backlog = Backlog::new(from, self.flights.count(), stretch.lasts);
            let goes_on = match stretch.pace {
                Pace::Closed => self.closed_loop().await?,
                Pace::Open { from_per_second, to_per_second } => {
                    let seed = plan.seed.wrapping_add(place as u64);
                    let starts = ArrivalTimes::new(plan.arrivals, seed, from_per_second)
                        .to(to_per_second, stretch.lasts)
                        .of_thread(self.share.thread, self.share.threads);
                    self.open_loop(starts.map(|due| from + due)).await?
                }
            };
            self.backlog.end(self.now.min(self.end));
            if !goes_on {
                break;
            }
        }
        self.finish().await
    }

    /// Keeps operations in flight until the stage ends. Returns whether the load continues.
    async fn closed_loop(&mut self) -> io::Result<bool> {
        self.flights.begin_loops(self.share.in_flight_max);
        let goes_on = self.wait_until(self.end, None).await?;
        // If the next stage is also a closed loop, the loops keep running.
        self.flights.end_loops();
        Ok(goes_on)
    }

    /// Starts an operation at each scheduled time in the stage. Returns whether the load continues.
    async fn open_loop(&mut self, starts: impl Iterator<Item = Duration>) -> io::Result<bool> {
        let end = self.end;
        let mut starts = starts.take_while(|due| *due < end).peekable();
        while let Some(due) = starts.next() {
            if !self.wait_until(due, starts.peek().copied()).await? {
                return Ok(false);
            }
            let unended = self.flights.count();
            self.backlog.note(due, unended);
            if unended >= self.share.in_flight_max as usize || self.now > end + LATE_MAX {
                self.backlog.overflow(due);
                self.flights.leave_out();
            } else if !self.flights.begin(Some(due)) {
                return Ok(false);
            }
        }
        self.wait_until(end, None).await
    }

    /// Waits until `moment`; `next` is the following deadline. Returns whether the load continues.
    async fn wait_until(&mut self, moment: Duration, next: Option<Duration>) -> io::Result<bool> {
        loop {
            let (until, next) =
                if self.next_look < moment { (self.next_look, Some(moment)) } else { (moment, next) };
            self.pacer.until(self.began + until, next.map(|next| self.began + next)).await?;
            self.now = self.began.elapsed();
            if self.now >= self.next_look {
                self.look();
            }
            if self.stop.load(Ordering::Relaxed) || self.flights.have_run_out() {
                return Ok(false);
            }
            if self.now >= moment {
                return Ok(true);
            }
        }
    }

    /// Cancels timed-out operations and reports completed seconds.
    fn look(&mut self) {
        // The check times include every one-second boundary, so none is missed.
        while self.next_look <= self.now {
            self.next_look += LOOK_EVERY;
        }
        self.give_up_late_ones();
        while self.second <= self.now && self.second < self.end {
            self.hand_over(self.second, self.stretch);
        }
    }

    fn give_up_late_ones(&self) {
        let timeout = self.plan.timeout;
        if let Some(until) = self.now.checked_sub(timeout) {
            self.flights.give_up(until, &unanswered("timeout", format!("no answer within {timeout:?}")));
        }
    }

    /// Reports the interval ending at `until`. Later completions belong to stage `next`.
    fn hand_over(&mut self, until: Duration, next: usize) {
        let processor_time = processor_time();
        let mut interval = self.flights.take(Interval::new(next, until));
        interval.until = until;
        let was_gone = self.was_gone();
        (interval.is_overloaded, interval.was_gone) = (was_gone == Some(false), was_gone == Some(true));
        interval.processor_time = processor_time.saturating_sub(self.processor_time);
        self.processor_time = processor_time;
        if self.second <= until {
            self.second += SECOND;
        }
        // The receiver is gone if another thread has failed.
        let _ = self.tell.send(interval);
    }

    /// If there is a backlog, whether an unresponsive target caused it; `None` if not yet known.
    fn was_gone(&self) -> Option<bool> {
        self.flights.was_gone(self.backlog.overloaded_since()?)
    }

    /// Drains in-flight operations into the last interval.
    async fn finish(&mut self) -> io::Result<()> {
        self.flights.end_loops();
        let (from, ended) = (self.now, self.now.min(self.end));
        while self.flights.count() > 0 {
            let is_stopped = self.stop.load(Ordering::Relaxed);
            let max_wait = if is_stopped { STOPPED_WITHIN } else { self.plan.timeout };
            if self.now >= from + max_wait {
                break;
            }
            self.pacer.until(self.began + self.now + LAST_LOOKS_EVERY, None).await?;
            self.now = self.began.elapsed();
            self.give_up_late_ones();
        }
        let left = unanswered("interrupted", "no answer before the load was ended".to_owned());
        self.flights.give_up(Duration::MAX, &left);
        // An overloaded target kept working during the drain, so that time counts towards its rate. Otherwise, a few
        // late responses must not lower the rate.
        let is_overloaded = self.was_gone() == Some(false);
        self.hand_over(if is_overloaded { self.now } else { ended }, self.stretch);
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
