//! The results of an [experiment](crate::experiment): latency by scheduled start, scheduling lag and errors.
//!
//! Memory is bounded: when there are too many time buckets, adjacent pairs are merged and the bucket width doubles.

use crate::{Fault, Kind};
use evenkeel_model::cold::SortedMap;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::ops::Range;
use std::time::Duration;

/// Maximum number of time buckets.
const BUCKETS_MAX: usize = 1024;
/// Longer latencies are clamped to this.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// Significant digits, for 1 % precision.
const DIGITS: u8 = 2;
/// Error code of operations dropped at the in-flight limit.
const DROPPED: &str = "not begun";

/// Results of all operations, bucketed by scheduled time.
#[derive(Debug)]
pub struct Recording {
    width: Duration,
    /// Indexed by time bucket, then by kind.
    buckets: Vec<SortedMap<Kind, Latencies>>,
    lateness: Latencies,
    faults: SortedMap<String, Faults>,
    /// When arrivals began to outpace completions, if ever.
    pub overloaded_since: Option<Duration>,
}

/// Failures with the same code.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Faults {
    pub count: u64,
    /// The first error message.
    pub first: String,
}

/// Summary statistics, with times in milliseconds.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Figures {
    /// Successful operations. The percentiles cover only these.
    pub successes: u64,
    pub failures: u64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    /// Maximum latency, including failed operations.
    pub longest_ms: f64,
}

impl Default for Recording {
    fn default() -> Recording {
        let (buckets, lateness, faults) = Default::default();
        Recording { width: Duration::from_secs(1), buckets, lateness, faults, overloaded_since: None }
    }
}

impl Recording {
    /// The current bucket width.
    pub fn width(&self) -> Duration {
        self.width
    }

    /// Start time and statistics of each bucket, for one kind.
    pub fn over_time(&self, kind: Kind) -> impl Iterator<Item = (Duration, Figures)> {
        self.starts()
            .map(move |(from, bucket)| (from, bucket.get(&kind).cloned().unwrap_or_default().figures()))
    }

    /// Statistics of one kind over the buckets that start in `period`.
    pub fn figures(&self, kind: Kind, period: Range<Duration>) -> Figures {
        let mut all = Latencies::default();
        let buckets = self.starts().filter(|(from, _)| period.contains(from));
        buckets.filter_map(|(_, bucket)| bucket.get(&kind)).for_each(|latencies| all.add(latencies));
        all.figures()
    }

    /// Scheduling lag, which is included in the latencies.
    pub fn lateness(&self) -> Figures {
        self.lateness.figures()
    }

    /// Failures by error code.
    pub fn faults(&self) -> &SortedMap<String, Faults> {
        &self.faults
    }

    /// Records an operation dropped at the in-flight limit.
    pub(super) fn record_drop(&mut self) {
        self.fault(DROPPED, "too many others were in flight");
    }

    /// Records an operation's scheduling lag.
    pub(super) fn begin(&mut self, lateness: Duration) {
        self.lateness.success(lateness);
    }

    /// Records a completion, `took` after its scheduled time.
    pub fn end(&mut self, kind: Kind, due: Duration, took: Duration, result: &Result<(), Fault>) {
        let latencies = self.bucket_of(due).entry(kind).or_default();
        match result {
            Ok(()) => latencies.success(took),
            Err(fault) => {
                latencies.failure(took);
                self.fault(&fault.code, &fault.message);
            }
        }
    }

    fn fault(&mut self, code: &str, message: &str) {
        let faults = self
            .faults
            .entry(code.to_owned())
            .or_insert_with(|| Faults { count: 0, first: message.to_owned() });
        faults.count += 1;
    }

    fn starts(&self) -> impl Iterator<Item = (Duration, &SortedMap<Kind, Latencies>)> {
        (0u32..).zip(&self.buckets).map(move |(number, bucket)| (self.width * number, bucket))
    }

    fn bucket_of(&mut self, due: Duration) -> &mut SortedMap<Kind, Latencies> {
        let mut number = self.number(due);
        while number >= BUCKETS_MAX {
            self.halve();
            number = self.number(due);
        }
        self.buckets.resize_with(self.buckets.len().max(number + 1), SortedMap::new);
        &mut self.buckets[number]
    }

    fn number(&self, due: Duration) -> usize {
        usize::try_from(due.as_nanos() / self.width.as_nanos()).unwrap_or(usize::MAX)
    }

    /// Merges adjacent pairs of buckets.
    fn halve(&mut self) {
        self.width *= 2;
        let mut buckets = std::mem::take(&mut self.buckets).into_iter();
        while let Some(mut both) = buckets.next() {
            for (kind, second) in buckets.next().unwrap_or_default() {
                both.entry(kind).or_default().add(&second);
            }
            self.buckets.push(both);
        }
    }
}

/// The latencies of some operations.
#[derive(Clone, Debug)]
struct Latencies {
    successes_us: Histogram<u64>,
    failures: u64,
    longest: Duration,
}

impl Default for Latencies {
    fn default() -> Latencies {
        let successes_us = Histogram::new(DIGITS).expect("so few digits are supported");
        Latencies { successes_us, failures: 0, longest: Duration::ZERO }
    }
}

impl Latencies {
    fn success(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).min(LATENCY_US_MAX);
        self.successes_us.record(us).expect("the histogram grows with its values");
        self.longest = self.longest.max(took);
    }

    fn failure(&mut self, took: Duration) {
        self.failures += 1;
        self.longest = self.longest.max(took);
    }

    fn add(&mut self, other: &Latencies) {
        self.successes_us.add(&other.successes_us).expect("the histogram grows with its values");
        self.failures += other.failures;
        self.longest = self.longest.max(other.longest);
    }

    fn figures(&self) -> Figures {
        let percentile = |quantile| self.successes_us.value_at_quantile(quantile) as f64 / 1_000.0;
        Figures {
            successes: self.successes_us.len(),
            failures: self.failures,
            p50_ms: percentile(0.5),
            p99_ms: percentile(0.99),
            p999_ms: percentile(0.999),
            longest_ms: self.longest.as_secs_f64() * 1_000.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultKind;

    const SECOND: Duration = Duration::from_secs(1);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn operations_are_bucketed_by_kind_and_scheduled_time() {
        let mut recording = Recording::default();
        // It ends in the fourth second.
        recording.end(Kind::Put, ms(900), ms(2_500), &Ok(()));
        recording.end(Kind::Put, ms(1_000), ms(3), &Ok(()));
        recording.end(Kind::Get, ms(1_999), ms(5), &Ok(()));
        let longest =
            |kind| recording.over_time(kind).map(|(_, bucket)| bucket.longest_ms).collect::<Vec<_>>();
        assert_eq!((longest(Kind::Get), longest(Kind::Put)), (vec![0.0, 5.0], vec![2_500.0, 3.0]));
        let puts = |period| recording.figures(Kind::Put, period).successes;
        assert_eq!((puts(ms(0)..ms(1_000)), puts(ms(1)..ms(9_000)), puts(ms(0)..ms(9_000))), (1, 1, 2));
    }

    #[test]
    fn percentiles_are_of_successes_and_the_longest_time_is_of_all() {
        let mut recording = Recording::default();
        (1..=1_000).for_each(|took| recording.end(Kind::Get, ms(0), ms(took), &Ok(())));
        let fault = |message: &str| {
            Err(Fault { kind: FaultKind::Refused, code: "refused".into(), message: message.into() })
        };
        recording.end(Kind::Get, ms(0), ms(5_000), &fault("full"));
        recording.end(Kind::Get, ms(0), ms(1), &fault("busy"));
        let Figures { successes, failures, p50_ms, p99_ms, p999_ms, longest_ms } =
            recording.figures(Kind::Get, ms(0)..SECOND);
        assert_eq!((successes, failures, longest_ms), (1_000, 2, 5_000.0));
        for (found, wanted) in [(p50_ms, 500.0), (p99_ms, 990.0), (p999_ms, 999.0)] {
            assert!((wanted..=wanted * 1.01).contains(&found), "{found} instead of {wanted}");
        }
        assert_eq!(recording.faults()["refused"], Faults { count: 2, first: "full".to_owned() });
    }

    #[test]
    fn long_runs_widen_buckets_without_losing_operations() {
        let mut recording = Recording::default();
        let buckets = BUCKETS_MAX as u32;
        (0..3 * buckets).for_each(|second| recording.end(Kind::Get, SECOND * second, ms(1), &Ok(())));
        // An operation scheduled long ago completes late.
        recording.end(Kind::Get, SECOND, ms(9_999_999), &Ok(()));
        assert_eq!(recording.width(), 4 * SECOND);
        let counts: Vec<u64> = recording.over_time(Kind::Get).map(|(_, bucket)| bucket.successes).collect();
        assert_eq!((counts.len(), counts[0], counts[1]), (3 * BUCKETS_MAX / 4, 5, 4));
        assert_eq!(
            recording.figures(Kind::Get, ms(0)..SECOND * 4 * buckets).successes,
            u64::from(3 * buckets + 1)
        );
    }
}
