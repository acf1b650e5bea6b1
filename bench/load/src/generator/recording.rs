//! What a load has seen: latencies over time, how punctual it was, and what went wrong.
//!
//! Memory is bounded however long a load lasts. When there are too many turns, each two of them become one, and turns
//! are twice as long from then on.

use super::Ended;
use crate::Backlog;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Most turns that are kept.
const TURNS_MAX: usize = 1024;
/// Longest latency that is recorded exactly; longer ones count as this.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// Significant digits of latencies, so that they are right to 1 %.
const DIGITS: u8 = 2;
/// The code of operations that were due while too many others were in flight.
const NOT_BEGUN: &str = "not begun";

/// What became of all operations of a load. Each belongs to the turn in which it was due.
#[derive(Debug)]
pub struct Recording {
    began: Instant,
    kinds: &'static [&'static str],
    turn: Duration,
    /// By time; in each turn one for each kind.
    turns: Vec<Vec<Latencies>>,
    lateness: Latencies,
    faults: BTreeMap<&'static str, Faults>,
    backlog: Backlog,
}

/// Operations that went wrong in the same way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Faults {
    /// How many.
    pub count: u64,
    /// What the first of them said.
    pub first: String,
}

/// The figures of some operations, times in milliseconds.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Figures {
    /// Operations that succeeded; the percentiles are theirs.
    pub successes: u64,
    /// Operations that did not.
    pub failures: u64,
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The 99.9th percentile.
    pub p999_ms: f64,
    /// The longest time that an operation took, whether it succeeded or not.
    pub longest_ms: f64,
}

impl Recording {
    /// Nothing seen yet. All times count from `began`; the figures of a turn are kept together.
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

    /// How long a turn is by now.
    pub fn turn(&self) -> Duration {
        self.turn
    }

    /// The figures of one kind for each turn, with its beginning.
    pub fn over_time(&self, kind: usize) -> impl Iterator<Item = (Duration, Figures)> {
        self.beginnings().map(move |(from, turn)| (from, turn[kind].figures()))
    }

    /// The figures of one kind for all turns that begin in this period.
    pub fn figures(&self, kind: usize, period: Range<Duration>) -> Figures {
        let mut all = Latencies::new();
        let turns = self.beginnings().filter(|(from, _)| period.contains(from));
        turns.for_each(|(_, turn)| all.add(&turn[kind]));
        all.figures()
    }

    /// How much later than they were due operations began. This is part of their latencies.
    pub fn lateness(&self) -> Figures {
        self.lateness.figures()
    }

    /// What went wrong, by the code of the fault.
    pub fn faults(&self) -> &BTreeMap<&'static str, Faults> {
        &self.faults
    }

    /// Since when operations have come faster than the target ends them, if they have.
    pub fn overloaded_since(&self) -> Option<Duration> {
        self.backlog.overloaded_since()
    }

    /// An operation is due while so many others have not ended.
    pub(super) fn due(&mut self, due: Duration, unended: usize) {
        self.backlog.note(due, unended);
    }

    /// An operation that is due is left out, because there is no room for it.
    pub(super) fn leave_out(&mut self, due: Duration) {
        self.backlog.overflow(due);
        self.fault(NOT_BEGUN, "too many others were in flight");
    }

    /// An operation has begun, this much later than it was due.
    pub(super) fn begin(&mut self, lateness: Duration) {
        self.lateness.success(lateness);
    }

    /// An operation has ended, so long after it was due.
    pub fn end(&mut self, due: Duration, took: Duration, Ended { kind, result }: Ended) {
        let latencies = &mut self.turn_of(due)[kind];
        match result {
            Ok(()) => latencies.success(took),
            Err(fault) => {
                latencies.failure(took);
                self.fault(fault.code, &fault.message);
            }
        }
    }

    /// No further operation will be due.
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

    /// Makes one turn of each two.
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

    fn ended(kind: usize) -> Ended {
        Ended { kind, result: Ok(()) }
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
        recording.end(ms(0), ms(5_000), Ended { kind: 0, result: fault("full") });
        recording.end(ms(0), ms(1), Ended { kind: 0, result: fault("busy") });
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
        // One that was due long ago ends late.
        recording.end(SECOND, ms(9_999_999), ended(0));
        assert_eq!(recording.turn(), 4 * SECOND);
        let counts: Vec<u64> = recording.over_time(0).map(|(_, turn)| turn.successes).collect();
        assert_eq!((counts.len(), counts[0], counts[1]), (3 * TURNS_MAX / 4, 5, 4));
        assert_eq!(recording.figures(0, ms(0)..SECOND * 4 * turns).successes, u64::from(3 * turns + 1));
    }
}
