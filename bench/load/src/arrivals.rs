//! The schedule of an open loop.

use crate::distributions::exponential;
use crate::plan::Arrivals;
use crate::random::{Random, mix};
use std::time::Duration;

/// An infinite sequence of start times, relative to the start of the load.
#[derive(Clone, Debug)]
pub struct ArrivalTimes {
    per_second: f64,
    /// Rate increase per second.
    rise: f64,
    /// The generator of random intervals; `None` for even arrivals.
    random: Option<Random>,
    /// Cumulative operation count across all threads, at the last start time (the next one for even arrivals).
    count: f64,
    /// Number of threads that share the schedule.
    threads: u32,
}

impl ArrivalTimes {
    /// A schedule with a mean rate of `per_second`. The seed determines random intervals.
    pub fn new(arrivals: Arrivals, seed: u64, per_second: f64) -> ArrivalTimes {
        assert!(per_second.is_finite() && per_second > 0.0, "{per_second} operations per second");
        let random = match arrivals {
            Arrivals::Even => None,
            Arrivals::Poisson => Some(Random(seed)),
        };
        ArrivalTimes { per_second, rise: 0.0, random, count: 0.0, threads: 1 }
    }

    /// Ramps the rate linearly to `per_second` over `within`.
    pub fn to(self, per_second: f64, within: Duration) -> ArrivalTimes {
        assert!(per_second.is_finite() && per_second > 0.0, "{per_second} operations per second");
        ArrivalTimes { rise: (per_second - self.per_second) / within.as_secs_f64(), ..self }
    }

    /// One of n threads' share: every n-th start, or random arrivals at 1/n of the rate.
    pub fn of_thread(self, thread: u32, threads: u32) -> ArrivalTimes {
        let random = self.random.map(|Random(seed)| Random(mix(seed.wrapping_add(u64::from(thread)))));
        let count = if random.is_none() { f64::from(thread) } else { 0.0 };
        ArrivalTimes { random, count, threads, ..self }
    }

    /// The time at which the integral of the rate, `per_second + rise * time`, reaches `count`.
    fn time_at(&self, count: f64) -> Duration {
        // A falling rate eventually reaches 0; after that, times only need to keep increasing.
        let root = (self.per_second.powi(2) + 2.0 * self.rise * count).max(0.0).sqrt();
        Duration::from_secs_f64(2.0 * count / (self.per_second + root))
    }
}

impl Iterator for ArrivalTimes {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        let threads = f64::from(self.threads);
        if let Some(random) = &mut self.random {
            self.count += exponential(random) * threads;
            return Some(self.time_at(self.count));
        }
        let due = self.time_at(self.count);
        self.count += threads;
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn even_starts_do_not_drift() {
        let mut starts = ArrivalTimes::new(Arrivals::Even, 0, 3_000.0);
        assert_eq!(starts.next(), Some(Duration::ZERO));
        assert_eq!(starts.next(), Some(Duration::from_secs_f64(1.0 / 3_000.0)));
        // The start an hour later; two have been taken.
        assert_eq!(starts.nth(3_000 * 3_600 - 2), Some(Duration::from_secs(3_600)));
    }

    #[test]
    fn random_arrivals_are_ordered_on_rate_and_seeded() {
        let starts = |seed| ArrivalTimes::new(Arrivals::Poisson, seed, 1_000.0).take(100_000);
        let times: Vec<Duration> = starts(7).collect();
        assert!(times.is_sorted());
        let seconds = times[times.len() - 1].as_secs_f64();
        assert!((98.0..102.0).contains(&seconds), "100,000 starts took {seconds} s");
        // A fraction 1/e of exponential intervals exceeds the mean.
        let long = times.windows(2).filter(|pair| pair[1] - pair[0] > Duration::from_millis(1)).count();
        assert!((36_000..37_600).contains(&long), "{long} intervals are longer than the mean");
        assert!(starts(7).eq(times.iter().copied()) && !starts(8).eq(times.iter().copied()));
    }

    #[test]
    fn a_ramp_has_as_many_starts_as_its_mean_rate() {
        for (from, to) in [(100.0, 900.0), (900.0, 100.0), (1_000.0, 0.001)] {
            let starts = ArrivalTimes::new(Arrivals::Even, 0, from).to(to, SECOND * 10);
            let halves = [SECOND * 5, SECOND * 10].map(|end| {
                let starts = starts.clone().take(20_000);
                starts.take_while(|due| *due < end).count() as f64
            });
            let first = (from * 3.0 + to) / 4.0 * 5.0;
            let wanted = [first, (from + to) * 5.0];
            assert!(
                halves.iter().zip(wanted).all(|(found, wanted)| (found - wanted).abs() <= 2.0),
                "{halves:?}"
            );
            assert!(starts.take(20_000).is_sorted());
        }
    }

    #[test]
    fn threads_share_the_starts_of_a_load() {
        let shared = |arrivals| {
            let of_thread =
                |thread| ArrivalTimes::new(arrivals, 7, 1_000.0).of_thread(thread, 3).take(10_000);
            let mut times: Vec<Duration> = (0..3).flat_map(of_thread).collect();
            times.sort();
            times
        };
        assert!(
            shared(Arrivals::Even).into_iter().eq(ArrivalTimes::new(Arrivals::Even, 7, 1_000.0).take(30_000))
        );
        let random = shared(Arrivals::Poisson);
        let seconds = random[15_000].as_secs_f64();
        assert!((14.0..16.0).contains(&seconds), "15,000 starts took {seconds} s");
        assert!(random.windows(2).all(|pair| pair[0] < pair[1]), "threads have different starts");
    }
}
