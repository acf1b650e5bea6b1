//! Overload detection from the backlog of unfinished operations.
//!
//! A brief stall also builds a backlog, which the target drains later. So, as in CoDel (RFC 8289), the signal is the
//! minimum backlog per time window: if that grows, the target is overloaded.

use std::time::Duration;

/// Long enough for a failover to complete and its backlog to drain.
const WINDOW: Duration = Duration::from_secs(5);
/// A final partial window counts if it has at least this fraction of the full length.
const LAST_WINDOW_PART: f64 = 0.8;
/// The target is overloaded if a window leaves more operations over than are scheduled in this time, so high latency
/// alone is not overload.
const BACKLOG_MAX: Duration = Duration::from_millis(100);

/// Tracks the number of unfinished operations.
#[derive(Debug)]
pub struct Backlog {
    window: Duration,
    /// Start of the current window.
    from: Duration,
    /// Operations scheduled in the current window.
    due: u64,
    /// Minimum backlog of the current and the previous window.
    min: usize,
    previous_min: usize,
    overloaded_since: Option<Duration>,
}

impl Backlog {
    /// Starts tracking at `from` with `outstanding` operations in flight. Short loads get shorter windows, because
    /// detection needs two.
    pub fn new(from: Duration, outstanding: usize, lasts: Duration) -> Backlog {
        let window = WINDOW.min(lasts / 2);
        Backlog { window, from, due: 0, min: outstanding, previous_min: outstanding, overloaded_since: None }
    }

    /// Records a scheduled operation and the backlog at that time.
    pub fn record(&mut self, due: Duration, outstanding: usize) {
        if due >= self.from + self.window {
            self.end_window(due);
        }
        self.due += 1;
        self.min = self.min.min(outstanding);
    }

    /// Records an operation that was skipped.
    pub fn overflow(&mut self, due: Duration) {
        self.overloaded_since.get_or_insert(due);
    }

    /// Records the end of the schedule.
    pub fn end(&mut self, at: Duration) {
        if at >= self.from + self.window.mul_f64(LAST_WINDOW_PART) {
            self.end_window(at);
        }
    }

    /// When overload began, even if it has since ended.
    pub fn overloaded_since(&self) -> Option<Duration> {
        self.overloaded_since
    }

    /// Evaluates the current window and starts the next.
    fn end_window(&mut self, at: Duration) {
        let left_over = self.min.saturating_sub(self.previous_min) as f64;
        let per_second = self.due as f64 / (at - self.from).as_secs_f64();
        if left_over > (per_second * BACKLOG_MAX.as_secs_f64()).ceil() {
            self.overloaded_since.get_or_insert(self.from);
        }
        (self.from, self.due) = (at, 0);
        (self.previous_min, self.min) = (self.min, usize::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers 1,000 operations per second to a target that completes `done_per_ms`.
    fn overloaded_since(seconds: u64, done_per_ms: impl Fn(u64) -> f64) -> Option<u64> {
        let (mut backlog, mut outstanding) = (Backlog::new(Duration::ZERO, 0, Duration::MAX), 0.0f64);
        for ms in 0..seconds * 1_000 {
            backlog.record(Duration::from_millis(ms), outstanding as usize);
            outstanding = (outstanding + 1.0 - done_per_ms(ms)).max(0.0);
        }
        backlog.end(Duration::from_millis(seconds * 1_000 - 1));
        backlog.overloaded_since().map(|since| since.as_secs())
    }

    #[test]
    fn a_target_that_falls_behind_is_overloaded() {
        assert_eq!(overloaded_since(10, |_| 0.9), Some(5));
        assert_eq!(overloaded_since(60, |ms| if ms < 30_000 { 1.0 } else { 0.9 }), Some(35));
        assert_eq!(overloaded_since(60, |_| 1.0), None);
    }

    #[test]
    fn a_brief_stall_is_not_overload() {
        for still_from in (0..20_000u64).step_by(500) {
            let still = still_from..still_from + 2_500;
            let done = |ms: u64| if still.contains(&ms) { 0.0 } else { 3.0 };
            assert_eq!(overloaded_since(30, done), None, "from {still_from} ms on");
        }
    }

    #[test]
    fn dropped_operations_mean_overload() {
        let mut backlog = Backlog::new(Duration::ZERO, 0, Duration::MAX);
        backlog.overflow(Duration::from_secs(2));
        backlog.overflow(Duration::from_secs(3));
        assert_eq!(backlog.overloaded_since(), Some(Duration::from_secs(2)));
    }

    #[test]
    fn a_short_load_is_judged_by_its_second_half() {
        // The initial backlog, and completions per millisecond.
        let is_overloaded = |(before, done_per_ms): (usize, f64)| {
            let (from, mut outstanding) = (Duration::from_secs(7), before as f64);
            let mut backlog = Backlog::new(from, before, Duration::from_secs(1));
            for ms in 0..1_000 {
                backlog.record(from + Duration::from_millis(ms), outstanding as usize);
                outstanding = (outstanding + 1.0 - done_per_ms).max(0.0);
            }
            backlog.end(from + Duration::from_secs(1));
            backlog.overloaded_since().is_some()
        };
        assert_eq!(
            [(0, 0.5), (700, 0.5), (700, 1.0), (700, 1.1)].map(is_overloaded),
            [true, true, false, false]
        );
    }

    #[test]
    fn high_latency_alone_is_not_overload() {
        let mut backlog = Backlog::new(Duration::ZERO, 0, Duration::from_secs(1));
        // After 90 ms, completions match arrivals.
        (0..1_000).for_each(|ms| backlog.record(Duration::from_millis(ms), ms.min(90) as usize));
        backlog.end(Duration::from_secs(1));
        assert_eq!(backlog.overloaded_since(), None);
    }
}
