//! Recorded responses, queried for the rates, gaps and latencies of any period.
//!
//! Times are relative to the start of the scenario.

use crate::pace::{self, Success};
use crate::plot::Series;
use evenkeel_load::results::Percentiles;
use std::ops::Range;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The responses to a group of clients, in arrival order.
#[derive(Default, Debug)]
pub struct Responses {
    done: Vec<Success>,
    throttled: u64,
    failed: u64,
    first_failure: Option<String>,
}

impl Responses {
    /// Records a success.
    pub fn add(&mut self, success: Success) {
        self.done.push(success);
    }

    pub fn throttle(&mut self) {
        self.throttled += 1;
    }

    /// Records any other failure.
    pub fn fail(&mut self, reason: String) {
        self.failed += 1;
        self.first_failure.get_or_insert(reason);
    }

    /// Appends later responses.
    pub fn followed_by(mut self, later: Responses) -> Responses {
        self.done.extend(later.done);
        self.throttled += later.throttled;
        self.failed += later.failed;
        self.first_failure = self.first_failure.or(later.first_failure);
        self
    }

    pub fn throttled(&self) -> u64 {
        self.throttled
    }

    /// A line suffix that describes other failures; empty if there are none.
    pub fn failures(&self) -> String {
        match &self.first_failure {
            None => String::new(),
            Some(first) => format!("; {} failed, first: {}", self.failed, first.trim()),
        }
    }

    fn of(&self, period: &Range<Duration>) -> impl Iterator<Item = &Success> {
        self.done.iter().filter(move |success| period.contains(&success.at))
    }

    /// Successes in a period.
    pub fn count(&self, period: &Range<Duration>) -> f64 {
        self.of(period).count() as f64
    }

    /// Successes per second in a period.
    pub fn per_second(&self, period: &Range<Duration>) -> f64 {
        self.count(period) / (period.end - period.start).as_secs_f64()
    }

    /// The longest gap between successes in a period.
    pub fn longest_gap(&self, period: &Range<Duration>) -> Duration {
        let times = self.of(period).map(|success| success.at - period.start);
        pace::longest_gap(times, period.end - period.start).lasted
    }

    /// p99 latency of a period in milliseconds; `None` without successes.
    pub fn p99_ms(&self, period: &Range<Duration>) -> Option<f64> {
        Some(Percentiles::of_times(self.of(period).map(|success| success.took))?.p99_us / 1000.0)
    }

    /// Successes in each full second.
    pub fn rates(&self, name: &str) -> Series {
        let last = self.done.last().map_or(Duration::ZERO, |success| success.at);
        let points = pace::steps(&self.done, SECOND, Duration::from_secs(last.as_secs())).rates;
        Series { name: name.to_owned(), points }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// One request every `every_us`. Its latency in microseconds equals its time in milliseconds.
    pub fn steady(from_ms: u64, until_ms: u64, every_us: usize) -> Responses {
        let mut answers = Responses::default();
        for at_us in (from_ms * 1_000..until_ms * 1_000).step_by(every_us) {
            answers.add(Success {
                at: Duration::from_micros(at_us),
                took: Duration::from_micros(at_us / 1_000),
            });
        }
        answers
    }

    #[test]
    fn each_period_has_its_own_figures() {
        let answers = steady(0, 2_000, 10_000).followed_by(steady(2_500, 4_000, 10_000));
        assert_eq!(
            (answers.count(&(ms(0)..ms(1_000))), answers.per_second(&(ms(0)..ms(500)))),
            (100.0, 100.0)
        );
        assert_eq!(answers.longest_gap(&(ms(100)..ms(1_000))), ms(10));
        assert_eq!(answers.longest_gap(&(ms(1_000)..ms(3_000))), ms(510));
        assert_eq!(answers.longest_gap(&(ms(3_000)..ms(5_000))), ms(1_010), "to the end of the period");
        assert_eq!(format!("{:.3}", answers.p99_ms(&(ms(0)..ms(1_000))).unwrap()), "0.980");
        assert_eq!(answers.p99_ms(&(ms(5_000)..ms(6_000))), None);
        let rates = answers.rates("").points;
        assert_eq!((rates[0], rates[4], rates.last()), ((0.0, 100.0), (2.0, 50.0), Some(&(3.0, 50.0))));
    }

    #[test]
    fn throttles_are_not_reported_as_failures() {
        let mut answers = steady(0, 100, 10_000);
        answers.throttle();
        assert_eq!((answers.throttled(), answers.failures()), (1, String::new()));
        answers.fail("503\n".to_owned());
        answers.fail("lost".to_owned());
        assert_eq!(answers.failures(), "; 2 failed, first: 503");
    }
}
