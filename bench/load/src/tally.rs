//! Statistics of a phase: latencies of successes, and failure counts.
//!
//! Every attempt is counted up front and ends as exactly one success, error or incorrect response; [`PhaseResult::faults`]
//! checks this.

use crate::machine::CpuUsage;
use crate::results::Percentiles;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::time::{Duration, Instant};

/// Longer latencies are clamped to this.
const LATENCY_NS_MAX: u64 = 60_000_000_000;

/// Latencies of one kind of operation.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Latencies {
    pub count: u64,
    pub per_second: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub max_us: f64,
}

/// The latency histogram of one operation kind. It has its full size from the start, so that recording never allocates.
#[derive(Debug)]
pub(crate) struct LatencyRecorder(Histogram<u64>);

impl Default for LatencyRecorder {
    fn default() -> LatencyRecorder {
        let made = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3);
        LatencyRecorder(made.expect("the bounds are in order and three digits are supported"))
    }
}

impl LatencyRecorder {
    pub fn record(&mut self, began: Instant) {
        self.0.saturating_record(u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX));
    }

    pub fn add(&mut self, other: &LatencyRecorder) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    /// `None` if nothing was recorded.
    pub fn summary(&self, took: Duration) -> Option<Latencies> {
        let (count, Percentiles { p50_us, p99_us, p999_us, max_us, .. }) =
            (self.0.len(), Percentiles::of(&self.0));
        let per_second = count as f64 / took.as_secs_f64();
        (count > 0).then_some(Latencies { count, per_second, p50_us, p99_us, p999_us, max_us })
    }
}

/// Counts of one phase.
#[derive(Debug, Default)]
pub struct Tally {
    latencies: LatencyRecorder,
    attempts: u64,
    errors: u64,
    wrong: u64,
    first_fault: Option<String>,
}

impl Tally {
    pub fn attempt(&mut self) {
        self.attempts += 1;
    }

    /// Records a correct response to an operation started at `began`.
    pub fn success(&mut self, began: Instant) {
        self.latencies.record(began);
    }

    pub fn error(&mut self, reason: impl Display) {
        self.errors += 1;
        self.first_fault.get_or_insert_with(|| reason.to_string());
    }

    /// Records a response that differs from what was written.
    pub fn wrong(&mut self, reason: impl Display) {
        self.wrong += 1;
        self.first_fault.get_or_insert_with(|| reason.to_string());
    }

    /// Counts and times an operation. Its error is returned too.
    pub async fn time<T, E: Display>(
        &mut self,
        operation: impl AsyncFnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        self.attempt();
        let began = Instant::now();
        operation().await.inspect(|_| self.success(began)).inspect_err(|error| self.error(error))
    }

    /// Summarizes the phase.
    pub fn measure(self, took: Duration, busy: Option<CpuUsage>) -> PhaseResult {
        let Latencies { count, per_second, p50_us, p99_us, p999_us, max_us } =
            self.latencies.summary(took).unwrap_or_default();
        PhaseResult {
            p50_us,
            p99_us,
            p999_us,
            max_us,
            per_second,
            successes: count,
            errors: self.errors,
            wrong: self.wrong,
            attempts: self.attempts,
            first_fault: self.first_fault,
            busy,
        }
    }
}

/// Results of one phase of one round.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PhaseResult {
    pub p50_us: f64,
    pub p99_us: f64,
    #[serde(default)]
    pub p999_us: f64,
    pub max_us: f64,
    /// Successes per second, from the first start to the last completion.
    pub per_second: f64,
    pub successes: u64,
    pub errors: u64,
    /// Operations with an incorrect response.
    pub wrong: u64,
    /// Operations begun.
    pub attempts: u64,
    /// The first failure or incorrect response.
    pub first_fault: Option<String>,
    /// CPU utilization during the phase.
    pub busy: Option<CpuUsage>,
}

impl PhaseResult {
    /// Problems that invalidate the results.
    pub fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        if self.successes == 0 {
            faults.push("no operation succeeded".to_owned());
        }
        if self.errors + self.wrong > 0 {
            let first = self.first_fault.as_deref().unwrap_or_default();
            faults.push(format!("{} errors, {} wrong answers, first: {first}", self.errors, self.wrong));
        }
        if self.attempts != self.successes + self.errors + self.wrong {
            faults.push(format!("{} operations began, {} ended", self.attempts, self.ended()));
        }
        if !(self.per_second.is_finite() && self.p50_us > 0.0 && self.p50_us <= self.p99_us) {
            faults.push(format!("figures out of order: {self:?}"));
        }
        faults
    }

    /// Returns the results, or the first of their [faults](PhaseResult::faults).
    pub fn checked(self) -> Result<PhaseResult, String> {
        self.faults().into_iter().next().map_or(Ok(self), Err)
    }

    fn ended(&self) -> u64 {
        self.successes + self.errors + self.wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(change: impl FnOnce(&mut Tally)) -> PhaseResult {
        let mut tally = Tally::default();
        for _ in 0..10 {
            tally.attempt();
            tally.success(Instant::now());
        }
        change(&mut tally);
        tally.measure(Duration::from_secs(2), None)
    }

    #[test]
    fn successes_only_are_measured_and_every_attempt_must_end() {
        let sound = measured(|_| {});
        assert_eq!((sound.per_second, sound.faults()), (5.0, Vec::new()));
        let failed = measured(|tally| {
            tally.attempt();
            tally.error("refused");
        });
        assert_eq!((failed.successes, failed.errors), (10, 1));
        assert!(failed.faults()[0].contains("first: refused"), "{:?}", failed.faults());
        let wrong = measured(|tally| {
            tally.attempt();
            tally.wrong("another item");
        });
        assert_eq!((wrong.wrong, wrong.faults().len()), (1, 1));
        let lost = measured(Tally::attempt);
        assert_eq!(lost.faults(), ["11 operations began, 10 ended"]);
        let nothing = Tally::default().measure(Duration::from_secs(1), None);
        assert_eq!(nothing.faults()[0], "no operation succeeded");
    }
}
