//! Logs and counts the stalls that a core's detector finds.

use evenkeel_driver::{Core, Stall};
use evenkeel_process::Metric;
use metrics::Label;
use std::cell::RefCell;
use std::time::{Duration, Instant};

pub const TASK_STALLS: Metric = Metric::counter(
    "evenkeel_task_stalls_total",
    "Times that a task held its core beyond the stall threshold, by task; off_cpu if the thread was not running.",
);

pub const THRESHOLD_DEFAULT: Duration = Duration::from_millis(10);
/// The `task` label of stalls during which the thread was descheduled, stopped or blocked.
const OFF_CPU: &str = "off_cpu";
/// Minimum time between the lines of one [`LogLimiter`].
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Reports the calling core's stalls from now on. A threshold of zero disables that.
pub fn report_stalls(core: &Core, threshold: Duration, labels: &[Label]) {
    let labels = labels.to_vec();
    let limiter = RefCell::new(LogLimiter::default());
    let name: Vec<_> = labels.iter().map(|label| format!("{} {}", label.key(), label.value())).collect();
    let name = name.join(" ");
    let counter = move |task: &str| {
        TASK_STALLS.register_counter([&labels[..], &[Label::new("task", task.to_owned())]].concat())
    };
    let off_cpu = counter(OFF_CPU);
    if threshold.is_zero() {
        return;
    }
    core.observe_stalls(threshold, move |Stall { task, duration, is_on_cpu, .. }| {
        if !is_on_cpu {
            return off_cpu.increment(1);
        }
        counter(&task).increment(1);
        if let Some(suppressed) = limiter.borrow_mut().admit(Instant::now()) {
            let microseconds = duration.as_micros() as u64;
            tracing::warn!(task, core = name, microseconds, suppressed, "a task stalled its core");
        }
    });
}

/// Admits one log line per [`LOG_INTERVAL`].
#[derive(Default)]
pub struct LogLimiter {
    logged: Option<Instant>,
    suppressed: u64,
}

impl LogLimiter {
    /// If a line may be logged now, returns how many were suppressed before it.
    pub fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.logged.is_some_and(|logged| now - logged < LOG_INTERVAL) {
            self.suppressed += 1;
            return None;
        }
        self.logged = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_rate_limited_and_count_those_left_out() {
        let mut limiter = LogLimiter::default();
        let start = Instant::now();
        let admitted = [0, 1, 9, 10, 30].map(|second| limiter.admit(start + Duration::from_secs(second)));
        assert_eq!(admitted, [Some(0), None, None, Some(2), Some(0)]);
    }
}
