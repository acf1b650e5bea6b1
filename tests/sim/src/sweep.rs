//! Runs many seeds on as many threads as there are cores, each seed in one thread.

use crate::cluster::Core;
use crate::coverage::{Counts, REQUIRED};
use crate::run::{Plan, Report, run};
use std::fmt::Write;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

/// The results of a range of seeds.
#[derive(Clone, Default, Debug)]
pub struct Sweep {
    /// Seeds that passed.
    pub passed: u64,
    /// Operations of clients.
    pub operations: u64,
    /// Crashes of nodes.
    pub crashes: u64,
    pub steps: u64,
    /// Virtual time that passed.
    pub virtual_ns: u64,
    /// What happened, by name.
    pub seen: Counts,
    /// The events that a range must cover.
    required: &'static [&'static str],
    /// The least seed that failed, and why. No seed begins after one has failed.
    pub failure: Option<(u64, String)>,
}

/// Runs a range of seeds, each by this plan with its own seed.
pub fn sweep<C: Core>(seeds: Range<u64>, threads: usize, plan: &Plan) -> Sweep {
    sweep_with(seeds, threads, &REQUIRED, &|seed| {
        run::<C>(&Plan { seed, ..plan.clone() }).map_err(|failure| failure.to_string())
    })
}

/// Calls `run` for each seed of a range.
pub(crate) fn sweep_with(
    seeds: Range<u64>,
    threads: usize,
    required: &'static [&'static str],
    run: &(dyn Fn(u64) -> Result<Report, String> + Sync),
) -> Sweep {
    let (next, failed) = (AtomicU64::new(seeds.start), AtomicBool::new(false));
    let (results, received) = mpsc::channel();
    let mut sweep = Sweep { required, ..Sweep::default() };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let (results, next, failed, end) = (results.clone(), &next, &failed, seeds.end);
            scope.spawn(move || {
                while !failed.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        break;
                    }
                    let result = run(seed);
                    failed.fetch_or(result.is_err(), Ordering::Relaxed);
                    // The receiver waits for all threads, so it is there.
                    let _ = results.send((seed, result));
                }
            });
        }
        drop(results);
        for (seed, result) in received {
            sweep.add(seed, result);
        }
    });
    sweep
}

impl Sweep {
    fn add(&mut self, seed: u64, result: Result<Report, String>) {
        match result {
            Ok(report) => {
                self.passed += 1;
                self.operations += report.operations;
                self.crashes += report.crashes;
                self.steps += report.steps;
                self.virtual_ns += report.virtual_ns;
                self.seen.add(&report.seen);
            }
            Err(failure) => {
                let least = self.failure.take().filter(|(other, _)| *other < seed);
                self.failure = Some(least.unwrap_or((seed, failure)));
            }
        }
    }

    /// Whether no seed failed, and nothing required was missing.
    pub fn is_good(&self) -> bool {
        self.failure.is_none() && self.seen.missing(self.required).is_empty()
    }

    /// A summary for a person; faults come last. Events that never happened are listed only for a
    /// range.
    pub fn summary(&self, taken: Duration, is_range: bool) -> String {
        let Sweep { passed, operations, crashes, steps, .. } = self;
        let virtual_s = self.virtual_ns / 1_000_000_000;
        let per_second = *passed as f64 / taken.as_secs_f64().max(1e-9);
        let mut text = format!(
            "{passed} seeds passed, {per_second:.1} per second: {operations} operations, {crashes} crashes, \
             {steps} steps, {virtual_s} virtual seconds\n{}",
            self.seen
        );
        let missing = self.seen.missing(self.required);
        if is_range && !missing.is_empty() {
            let _ = writeln!(text, "never happened: {}", missing.join(", "));
        }
        if let Some((_, failure)) = &self.failure {
            let _ = writeln!(text, "{failure}");
        }
        text
    }
}
