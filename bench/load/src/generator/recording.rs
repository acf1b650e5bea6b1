//! Results of a load: latency over time, scheduling lag and errors.
//!
//! Memory is bounded: when there are too many time buckets, adjacent pairs are merged and the bucket width doubles.

use super::Completion;
use crate::Backlog;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Maximum number of time buckets.
const TURNS_MAX: usize = 1024;
/// Longer latencies are clamped to this.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// Significant digits, for 1 % precision.
const DIGITS: u8 = 2;
/// Error code of operations dropped at the in-flight limit.
const NOT_BEGUN: &str = "not begun";

/// Results of all operations, bucketed by scheduled time.
#[derive(Debug)]
pub struct Recording {
    began: Instant,
    kinds: &'static [&'static str],
    turn: Duration,
    /// Indexed by time bucket, then by kind.
    turns: Vec<Vec<Latencies>>,
    lateness: Latencies,
    faults: BTreeMap<&'static str, Faults>,
    backlog: Backlog,
}

/// Failures with the same code.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Faults {
    /// Number of failures.
    pub count: u64,
    /// The first error message.
    pub first: String,
}

/// Summary statistics, with times in milliseconds.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Figures {
    /// Successful operations. The percentiles cover only these.
    pub successes: u64,
    /// Failed operations.
    pub failures: u64,
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// Maximum latency, including failed operations.
    pub longest_ms: f64,
}

impl Recording {
    /// Creates an empty recording. Times are relative to `began`; `turn` is the initial bucket width.
    pub fn new(began: Instant, kinds: &'static [&'static str], turn: Duration) -> Recording {
        assert!(turn > Duration::ZERO, "a turn has a length");
        Recording {
            began,
            kinds,
            turn,
            turns: Vec::new(),
            lateness: Latencies::new(),
            faults: BTreeMap::new(),
            backlog: Backlog::new(Duration::ZERO, 0, Duration::MAX),
        }
    }

    /// When the load began.
    pub fn began(&self) -> Instant {
        self.began
    }

    /// The current bucket width.
    pub fn turn(&self) -> Duration {
        self.turn
    }

    /// Start time and statistics of each bucket, for one kind.
    pub fn over_time(&self, kind: usize) -> impl Iterator<Item = (Duration, Figures)> {
        self.beginnings().map(move |(from, turn)| (from, turn[kind].figures()))
    }

    /// Statistics of one kind over the buckets that start in `period`.
    pub fn figures(&self, kind: usize, period: Range<Duration>) -> Figures {
        let mut all = Latencies::new();
        let turns = self.beginnings().filter(|(from, _)| period.contains(from));
        turns.for_each(|(_, turn)| all.add(&turn[kind]));
        all.figures()
    }

    /// Scheduling lag, which is included in the latencies.
    pub fn lateness(&self) -> Figures {
        self.lateness.figures()
    }

    /// Failures by error code.
    pub fn faults(&self) -> &BTreeMap<&'static str, Faults> {
        &self.faults
    }

    /// When arrivals began to outpace completions, if ever.
    pub fn overloaded_since(&self) -> Option<Duration> {
        self.backlog.overloaded_since()
    }

    /// Records a scheduled operation and the backlog at that time.
    pub(super) fn due(&mut self, due: Duration, unended: usize) {
        self.backlog.note(due, unended);
    }

    /// Records an operation dropped at the in-flight limit.
    pub(super) fn leave_out(&mut self, due: Duration) {
        self.backlog.overflow(due);
        self.fault(NOT_BEGUN, "too many others were in flight");
    }

    /// Records an operation's scheduling lag.
    pub(super) fn begin(&mut self, lateness: Duration) {
        self.lateness.success(lateness);
    }

    /// Records a completion, `took` after its scheduled time.
    pub fn end(&mut self, due: Duration, took: Duration, Completion { kind, result }: Completion) {
        let latencies = &mut self.turn_of(due)[kind];
        match result {
            Ok(()) => latencies.success(took),
            Err(fault) => {
                latencies.failure(took);
                self.fault(fault.code, &fault.message);
            }
        }
    }

    /// Records the end of the schedule.
    pub(super) fn close(&mut self) {
        self.backlog.end(self.began.elapsed());
    }

    fn fault(&mut self, code: &'static str, message: &str) {
        let faults =
            self.faults.entry(code).or_insert_with(|| Faults { count: 0, first: message.to_owned() });
        faults.count += 1;
    }

    fn beginnings(&self) -> impl Iterator<Item = (Duration, &Vec<Latencies>)> {
        (0u32..).zip(&self.turns).map(move |(number, turn)| (self.turn * number, turn))
    }

    fn turn_of(&mut self, due: Duration) -> &mut Vec<Latencies> {
        let mut number = self.number(due);
        while number >= TURNS_MAX {
            self.halve();
            number = self.number(due);
        }
        while self.turns.len() <= number {
            self.turns.push(self.kinds.iter().map(|_| Latencies::new()).collect());
        }
        &mut self.turns[number]
    }

    fn number(&self, due: Duration) -> usize {
        usize::try_from(due.as_nanos() / self.turn.as_nanos()).unwrap_or(usize::MAX)
    }

    /// Merges adjacent pairs of buckets.
    fn halve(&mut self) {
        self.turn *= 2;
        let mut turns = std::mem::take(&mut self.turns).into_iter();
        while let Some(mut both) = turns.next() {
            for (sum, second) in both.iter_mut().zip(turns.next().iter().flatten()) {
                sum.add(second);
            }
            self.turns.push(both);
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

impl Latencies {
    fn new() -> Latencies {
        let successes_us = Histogram::new(DIGITS).expect("so few digits are supported");
        Latencies { successes_us, failures: 0, longest: Duration::ZERO }
    }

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
    use crate::generator::Fault;

    const SECOND: Duration = Duration::from_secs(1);

    fn recording() -> Recording {
        Recording::new(Instant::now(), &["get", "put"], SECOND)
    }

    fn ended(kind: usize) -> Completion {
        Completion { kind, result: Ok(()) }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_operation_belongs_to_its_kind_and_to_the_turn_in_which_it_was_due() {
        let mut recording = recording();
        // It ends in the fourth second.
        recording.end(ms(900), ms(2_500), ended(1));
        recording.end(ms(1_000), ms(3), ended(1));
        recording.end(ms(1_999), ms(5), ended(0));
        let longest = |kind| recording.over_time(kind).map(|(_, turn)| turn.longest_ms).collect::<Vec<_>>();
        assert_eq!((longest(0), longest(1)), (vec![0.0, 5.0], vec![2_500.0, 3.0]));
        let puts = |period| recording.figures(1, period).successes;
        assert_eq!((puts(ms(0)..ms(1_000)), puts(ms(1)..ms(9_000)), puts(ms(0)..ms(9_000))), (1, 1, 2));
    }

    #[test]
    fn percentiles_are_of_successes_and_the_longest_time_is_of_all() {
        let mut recording = recording();
        (1..=1_000).for_each(|took| recording.end(ms(0), ms(took), ended(0)));
        let fault = |message: &str| Err(Fault { code: "refused", message: message.to_owned() });
        recording.end(ms(0), ms(5_000), Completion { kind: 0, result: fault("full") });
        recording.end(ms(0), ms(1), Completion { kind: 0, result: fault("busy") });
        let Figures { successes, failures, p50_ms, p99_ms, p999_ms, longest_ms } =
            recording.figures(0, ms(0)..SECOND);
        assert_eq!((successes, failures, longest_ms), (1_000, 2, 5_000.0));
        for (found, wanted) in [(p50_ms, 500.0), (p99_ms, 990.0), (p999_ms, 999.0)] {
            assert!((wanted..=wanted * 1.01).contains(&found), "{found} instead of {wanted}");
        }
        assert_eq!(recording.faults()["refused"], Faults { count: 2, first: "full".to_owned() });
    }

    #[test]
    fn a_long_load_has_longer_turns_and_loses_no_operation() {
        let mut recording = recording();
        let turns = TURNS_MAX as u32;
        (0..3 * turns).for_each(|second| recording.end(SECOND * second, ms(1), ended(0)));
        // An operation scheduled long ago completes late.
        recording.end(SECOND, ms(9_999_999), ended(0));
        assert_eq!(recording.turn(), 4 * SECOND);
        let counts: Vec<u64> = recording.over_time(0).map(|(_, turn)| turn.successes).collect();
        assert_eq!((counts.len(), counts[0], counts[1]), (3 * TURNS_MAX / 4, 5, 4));
        assert_eq!(recording.figures(0, ms(0)..SECOND * 4 * turns).successes, u64::from(3 * turns + 1));
    }
}
