//! `evenkeel bench knee`: the highest rate at which a percentile of latencies stays under a limit.

use super::plan::LoadArguments;
use super::{Subject, describe};
use crate::error::BenchError;
use crate::target::{TargetArguments, stop_on_signal};
use clap::Args;
use evenkeel_load::{Interval, Pace, Plan};
use evenkeel_model::text::duration;
use std::fmt;
use std::time::Duration;

/// The search ends when a passing and a failing rate are within this fraction.
const RESOLUTION: f64 = 0.05;
/// Lowest and highest rates that are tried.
const RATE_MIN: f64 = 1.0;
const RATE_MAX: f64 = 10_000_000.0;
/// A rate fails if the error ratio exceeds this, or reaches into the target percentile.
const ERROR_RATIO_MAX: f64 = 0.01;

/// Arguments of `evenkeel bench knee`.
#[derive(Args, Clone, Debug)]
pub struct KneeArguments {
    /// Latency percentile to test.
    #[arg(long, value_name = "PERCENT", default_value_t = 99.0, value_parser = percentile)]
    percentile: f64,
    /// Latency limit for each operation type, measured from the scheduled start.
    #[arg(long, value_name = "TIME", default_value = "5ms", value_parser = duration::parse)]
    limit: Duration,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    load: LoadArguments,
}

fn percentile(text: &str) -> Result<f64, String> {
    let given = text.parse().ok().filter(|given: &f64| *given > 0.0 && *given <= 100.0);
    given.ok_or_else(|| "must be between 0 and 100".to_owned())
}

/// Runs the search and prints each rate's result.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if no rate keeps the limit.
pub fn run(arguments: &KneeArguments, program: &str) -> Result<(), BenchError> {
    let KneeArguments { percentile, limit, target, load } = arguments;
    let plan = load.plan(1)?;
    let mut search = Search::new(only_rate(&plan)?);
    let subject = Subject::new(target.target.clone(), target.access.clone(), stop_on_signal()?);
    if !subject.fill(load, &plan)? {
        return Ok(());
    }
    let target = crate::target::about(&target.target, &target.access);
    crate::unoptimised::warn(target.iter().chain([&program.to_owned()]));
    println!("{:>12} {:>12} {:>9}", "per second", format!("p{percentile} us"), "failed");
    let found = loop {
        let mut tried = Trial::default();
        let plan = at_rate(&plan, search.rate);
        subject.measure(&plan, |interval| {
            if plan.stages[interval.stage].is_measured {
                tried.take(&interval);
            }
            Ok(())
        })?;
        if subject.is_stopped() {
            println!("ended early");
            return Ok(());
        }
        let verdict = tried.verdict(*percentile, *limit);
        println!("{:>12.0} {verdict}", search.rate);
        if let Some(found) = search.record(verdict.fault.is_none()) {
            break found;
        }
    };
    let passed = format!("p{percentile} of each operation within {limit:?}");
    match found {
        SearchResult::Rate(rate) => println!("\n{rate:.0} operations per second keep the {passed}"),
        SearchResult::Nothing => {
            return Err(BenchError::Check { faults: vec![format!("no rate keeps the {passed}")] });
        }
    }
    Ok(())
}

/// The rate to begin with.
fn only_rate(plan: &Plan) -> Result<f64, BenchError> {
    let mut measured = plan.stages.iter().filter(|stage| stage.is_measured);
    match (measured.next().map(|stage| stage.pace), measured.next()) {
        (Some(Pace::Open { from_per_second, to_per_second }), None) if from_per_second == to_per_second => {
            Ok(from_per_second.clamp(RATE_MIN, RATE_MAX))
        }
        _ => {
            let reason = "give one rate to begin with; the others are searched".to_owned();
            Err(BenchError::Argument { flag: "--rate", reason })
        }
    }
}

fn at_rate(plan: &Plan, rate: f64) -> Plan {
    let mut plan = plan.clone();
    for stage in &mut plan.stages {
        stage.pace = Pace::fixed(rate);
    }
    plan
}

/// The results at one rate.
#[derive(Default)]
struct Trial(Option<Interval>);

/// Whether a rate passes.
struct Verdict {
    /// The percentile of the slowest kind of operation.
    slowest: Duration,
    error_ratio: f64,
    /// The reason for failing.
    fault: Option<String>,
}

impl Trial {
    fn take(&mut self, interval: &Interval) {
        match &mut self.0 {
            Some(total) => total.add(interval),
            None => self.0 = Some(interval.clone()),
        }
    }

    fn verdict(&self, percentile: f64, limit: Duration) -> Verdict {
        let Some(total) = &self.0 else {
            return Verdict {
                slowest: Duration::ZERO,
                error_ratio: 1.0,
                fault: Some("nothing completed".to_owned()),
            };
        };
        let of = |times_ns: &hdrhistogram::Histogram<u64>| times_ns.value_at_percentile(percentile);
        let slowest = total.latencies.iter().map(|(kind, all)| (of(&all.intended_ns), kind)).max();
        let (slowest_ns, kind) = slowest.map_or((0, String::new()), |(ns, kind)| (ns, kind.to_string()));
        let slowest = Duration::from_nanos(slowest_ns);
        let successes: u64 = total.latencies.values().map(|all| all.service_ns.len()).sum();
        let all = total.ended() + total.left_out;
        let error_ratio = 1.0 - successes as f64 / all.max(1) as f64;
        let fault = if total.is_overloaded {
            Some("OVERLOADED".to_owned())
        } else if error_ratio > ERROR_RATIO_MAX.min(1.0 - percentile / 100.0) {
            Some(total.faults.iter().next().map_or("too few succeeded".to_owned(), describe))
        } else if slowest > limit {
            Some(format!("{kind} takes too long"))
        } else {
            None
        };
        Verdict { slowest, error_ratio, fault }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (us, percent) = (self.slowest.as_secs_f64() * 1e6, self.error_ratio * 100.0);
        write!(f, "{us:>12.0} {percent:>7.1} %  {}", self.fault.as_deref().unwrap_or("holds"))
    }
}

/// How the search has ended.
#[derive(Clone, Copy, PartialEq, Debug)]
enum SearchResult {
    Rate(f64),
    Nothing,
}

/// The search state machine. The caller measures each rate and reports the verdict.
#[derive(Debug)]
struct Search {
    /// The rate to be tried next.
    rate: f64,
    /// Passing rates in ascending order, and the lowest failing rate.
    passed: Vec<f64>,
    failed: Option<f64>,
    /// Whether this trial confirms a rate that may have passed by chance.
    is_last: bool,
}

impl Search {
    fn new(rate: f64) -> Search {
        Search { rate, passed: Vec::new(), failed: None, is_last: false }
    }

    /// Records a trial. Returns the result once the search is complete.
    fn record(&mut self, holds: bool) -> Option<SearchResult> {
        let rate = self.rate;
        if holds && self.is_last {
            return Some(SearchResult::Rate(rate));
        }
        if holds {
            self.passed.push(rate);
        } else {
            self.passed.retain(|passed| *passed < rate);
            self.failed = Some(rate);
        }
        self.is_last = false;
        self.rate = match (self.passed.last().copied(), self.failed) {
            (Some(passed), None) if passed < RATE_MAX => (passed * 2.0).min(RATE_MAX),
            (Some(passed), Some(failed)) if failed > passed * (1.0 + RESOLUTION) => (passed + failed) / 2.0,
            (Some(passed), _) => {
                self.is_last = true;
                passed
            }
            (None, _) => rate / 2.0,
        };
        (self.rate < RATE_MIN).then_some(SearchResult::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_load::{Fault, FaultKind, Kind};

    /// Searches with `holds` deciding by trial number and rate. Also returns the number of trials.
    fn search(first: f64, holds: impl Fn(usize, f64) -> bool) -> (usize, SearchResult) {
        let mut search = Search::new(first);
        for number in 1..100 {
            let rate = search.rate;
            assert!((RATE_MIN..=RATE_MAX).contains(&rate), "{search:?}");
            if let Some(found) = search.record(holds(number, rate)) {
                return (number, found);
            }
        }
        panic!("it does not end: {search:?}");
    }

    #[test]
    fn the_knee_is_found_from_below_and_from_above() {
        for knee in [2.0, 7.0, 999.0, 1_000.0, 64_321.0, 5e6] {
            let (tries, found) = search(1_000.0, |_, rate| rate <= knee);
            let SearchResult::Rate(rate) = found else { panic!("{knee}: {found:?}") };
            assert!((knee * 0.95..=knee).contains(&rate) && tries < 30, "{knee}: {rate} in {tries} tries");
        }
        assert_eq!(search(1_000.0, |_, _| false).1, SearchResult::Nothing);
        assert_eq!(search(1_000.0, |_, _| true).1, SearchResult::Rate(RATE_MAX));
    }

    #[test]
    fn a_rate_that_held_by_chance_is_not_the_result() {
        // The fourth trial, at 8,000, passes by chance.
        let (tries, found) = search(1_000.0, |number, rate| rate <= 5_000.0 || number == 4);
        let SearchResult::Rate(rate) = found else { panic!("{found:?}") };
        assert!((4_750.0..=5_000.0).contains(&rate) && tries < 20, "{rate} in {tries} tries");
    }

    #[test]
    fn a_rate_holds_if_every_kind_of_operation_is_fast_and_hardly_any_fails() {
        let tried = |kind: Kind, slow_ms: u64, failures: u64| {
            let mut total = Interval::new(0, Duration::ZERO);
            let ms = Duration::from_millis;
            (0..1_000).for_each(|_| total.end(Kind::Get, ms(1), ms(1), Ok(())));
            (0..100).for_each(|_| total.end(kind, ms(slow_ms), ms(1), Ok(())));
            for _ in 0..failures {
                let (code, message) = ("busy".to_owned(), "come again".to_owned());
                let fault = Fault { kind: FaultKind::Refused, code, message };
                total.end(Kind::Get, ms(1), ms(1), Err(fault));
            }
            total
        };
        let at = |percentile: f64, total: Interval| {
            Trial(Some(total)).verdict(percentile, Duration::from_millis(5)).fault
        };
        let fault = |total: Interval| at(99.0, total);
        assert_eq!(fault(tried(Kind::Put, 4, 10)), None);
        assert_eq!(fault(tried(Kind::Put, 6, 0)), Some("put takes too long".to_owned()));
        assert_eq!(fault(tried(Kind::Put, 4, 100)), Some("busy: come again".to_owned()));
        assert_eq!(at(99.9, tried(Kind::Put, 4, 10)), Some("busy: come again".to_owned()));
        assert_eq!(
            fault(Interval { is_overloaded: true, ..tried(Kind::Put, 4, 0) }),
            Some("OVERLOADED".to_owned())
        );
        assert!(Trial::default().verdict(99.0, Duration::ZERO).fault.is_some());
    }
}
