//! The stall detector: finds polls that hold a core too long, and tells them from time off the CPU.
//!
//! The thread's CPU time takes a system call to read, so it is sampled only after the core has been awake for a quarter
//! of the threshold, and after a long poll.

use std::time::Duration;

/// Assumed upper bound on the CPU time of falling asleep and waking up.
const SLEEP_CPU_NS_MAX: u64 = 50_000;

/// One poll of a task that took longer than the threshold.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stall {
    /// The task's name, or the module that spawned it.
    pub task: String,
    /// How long the poll took.
    pub duration: Duration,
    /// Whether the task computed for that long. Otherwise the thread was descheduled, stopped or blocked.
    pub is_on_cpu: bool,
}

pub struct StallDetector {
    threshold_ns: u64,
    /// The thread's CPU time at the last sample.
    sampled_ns: u64,
    /// Upper bound on the CPU time used since.
    awake_ns: u64,
}

impl StallDetector {
    pub fn new(threshold: Duration, cpu_ns: u64) -> Self {
        let threshold_ns = u64::try_from(threshold.as_nanos()).unwrap_or(u64::MAX);
        StallDetector { threshold_ns, sampled_ns: cpu_ns, awake_ns: 0 }
    }

    /// Accounts for time between polls.
    pub fn record_gap(&mut self, gap_ns: u64) {
        self.awake_ns += gap_ns.min(SLEEP_CPU_NS_MAX);
    }

    /// Accounts for a poll. `cpu_ns` reads the thread's CPU time.
    pub fn record_poll(&mut self, task: &str, poll_ns: u64, cpu_ns: impl FnOnce() -> u64) -> Option<Stall> {
        let before_ns = self.awake_ns;
        self.awake_ns = before_ns.saturating_add(poll_ns);
        if self.awake_ns < self.threshold_ns / 4 {
            return None;
        }
        let now_ns = cpu_ns();
        let least_ns = (now_ns - self.sampled_ns).saturating_sub(before_ns);
        (self.sampled_ns, self.awake_ns) = (now_ns, 0);
        (poll_ns >= self.threshold_ns).then(|| Stall {
            task: display_name(task),
            duration: Duration::from_nanos(poll_ns),
            // The estimate may be a quarter of the threshold too low.
            is_on_cpu: least_ns >= self.threshold_ns / 4 * 3,
        })
    }
}

/// Turns the path of a source file into that of its module, and keeps other names.
fn display_name(task: &str) -> String {
    let Some((directory, file)) = task.rsplit_once("/src/") else { return task.to_owned() };
    let package = directory.rsplit('/').next().unwrap_or_default();
    let path = format!("{package}/{file}");
    path.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib").replace('/', "::")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn a_task_is_blamed_only_for_its_own_cpu_time() {
        for (cpu_ms, is_on_cpu) in [(0, false), (6, false), (10, true), (50, true)] {
            let mut detector = StallDetector::new(Duration::from_millis(10), 0);
            assert_eq!(detector.record_poll("other", 9 * MS, || 9 * MS), None);
            detector.record_gap(1000 * MS);
            assert_eq!(detector.record_poll("other", 2 * MS, || unreachable!("sampled just now")), None);
            let stall = detector.record_poll("node/server/src/links/mod.rs", 50 * MS, || (11 + cpu_ms) * MS);
            let task = "server::links".to_owned();
            let duration = Duration::from_millis(50);
            assert_eq!(stall, Some(Stall { task, duration, is_on_cpu }));
        }
    }
}
