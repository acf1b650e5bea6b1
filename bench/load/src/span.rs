//! The loop of every worker that has one operation in flight: when its operations start, and when it stops.
//!
//! It needs no runtime, so tasks on tokio, tasks on a core and blocking threads all use it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::{Duration, Instant};

/// A measurement period. Its clones stop together.
#[derive(Clone)]
pub struct Span {
    pub start: Instant,
    lasts: Duration,
    is_stopped: Arc<AtomicBool>,
    operations_min: u64,
    operations_max: u64,
    share: Option<Share>,
}

/// One worker's part of a rate.
#[derive(Clone, Copy)]
struct Share {
    per_second: f64,
    worker: u32,
    workers: u32,
}

impl Span {
    /// A period that starts now.
    pub fn new(lasts: Duration) -> Span {
        let (start, is_stopped) = (Instant::now(), Arc::default());
        Span { start, lasts, is_stopped, operations_min: 0, operations_max: u64::MAX, share: None }
    }

    /// The same in seconds.
    pub fn of(seconds: f64) -> Span {
        Span::new(Duration::from_secs_f64(seconds))
    }

    /// A period that lasts until it is stopped.
    pub fn endless() -> Span {
        Span::new(Duration::MAX)
    }

    /// Ends also when this flag is set.
    pub fn stopped_by(self, is_stopped: Arc<AtomicBool>) -> Span {
        Span { is_stopped, ..self }
    }

    /// A worker does this many operations even if the period is over.
    pub fn at_least(self, operations_min: u64) -> Span {
        Span { operations_min, ..self }
    }

    /// A worker stops after this many operations.
    pub fn at_most(self, operations_max: u64) -> Span {
        Span { operations_max, ..self }
    }

    /// Evenly spaced operations; `None` for a closed loop. A worker that falls behind catches up.
    pub fn paced(self, per_second: Option<f64>) -> Span {
        self.paced_in_turn(per_second, 0, 1)
    }

    /// The same for one of several workers that take turns to reach the rate.
    pub fn paced_in_turn(self, per_second: Option<f64>, worker: u32, workers: u32) -> Span {
        Span { share: per_second.map(|per_second| Share { per_second, worker, workers }), ..self }
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub fn is_over(&self) -> bool {
        self.is_over_at(Instant::now())
    }

    /// Calls `operate` until the period is over or it fails. Returns the number of operations.
    ///
    /// `operate` gets the time from which its latency counts: the scheduled one if the worker was still busy then, and
    /// otherwise the present, because timers fire late.
    pub async fn repeat<E>(
        &self,
        sleep: impl AsyncFn(Duration),
        mut operate: impl AsyncFnMut(Instant) -> Result<(), E>,
    ) -> Result<u64, E> {
        for done in 0..self.operations_max {
            let mut now = Instant::now();
            let mut since = self.due(done).unwrap_or(now);
            if since > now {
                sleep(since - now).await;
                now = Instant::now();
                since = now;
            }
            if done >= self.operations_min && self.is_over_at(now) {
                return Ok(done);
            }
            operate(since).await?;
        }
        Ok(self.operations_max)
    }

    /// [`Span::repeat`] for operations that block this thread.
    pub fn repeat_blocking<E>(&self, mut operate: impl FnMut() -> Result<(), E>) -> Result<u64, E> {
        let work = pin!(self.repeat(async |time| thread::sleep(time), async |_| operate()));
        match work.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => unreachable!("blocking calls do not yield"),
        }
    }

    /// The scheduled start of the operation that follows `done` others, if there is a rate.
    fn due(&self, done: u64) -> Option<Instant> {
        let Share { per_second, worker, workers } = self.share?;
        let turn = done * u64::from(workers) + u64::from(worker);
        Some(self.start + Duration::from_secs_f64(turn as f64 / per_second))
    }

    fn is_over_at(&self, now: Instant) -> bool {
        self.is_stopped.load(Ordering::Relaxed) || now - self.start >= self.lasts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(span: &Span) -> Result<u64, ()> {
        span.repeat_blocking(|| Ok(()))
    }

    #[test]
    fn a_worker_stops_at_the_first_limit_but_not_before_its_minimum() {
        assert_eq!(count(&Span::new(Duration::ZERO)), Ok(0));
        assert_eq!(count(&Span::new(Duration::ZERO).at_least(3)), Ok(3));
        assert_eq!(count(&Span::endless().at_most(5)), Ok(5));
        assert_eq!(Span::endless().repeat_blocking(|| Err("full")), Err("full"));
        let span = Span::endless();
        let stop = || {
            span.stop();
            Ok::<(), ()>(())
        };
        assert_eq!(span.clone().repeat_blocking(stop), Ok(1));
    }

    /// The times from which the latencies of three operations count.
    async fn starts(span: Span) -> Vec<Duration> {
        let (start, mut starts) = (span.start, Vec::new());
        let record = async |since: Instant| {
            starts.push(since - start);
            Ok::<(), ()>(())
        };
        span.at_most(3).repeat(tokio::time::sleep, record).await.unwrap();
        starts
    }

    #[tokio::test]
    async fn latency_includes_waiting_for_a_busy_worker() {
        let late = Span { start: Instant::now() - Duration::from_secs(10), ..Span::endless() };
        assert_eq!(starts(late.paced_in_turn(Some(1.0), 1, 4)).await, [1, 5, 9].map(Duration::from_secs));
    }

    #[tokio::test]
    async fn no_operation_starts_before_its_turn() {
        let starts = starts(Span::endless().paced(Some(200.0))).await;
        assert!(
            starts[1] >= Duration::from_millis(5) && starts[2] >= Duration::from_millis(10),
            "{starts:?}"
        );
    }
}
