//! Statistics of a load's steps and seconds, as result files store them. Fields are only added, and have defaults.

pub mod charts;
pub mod compare;
mod ratio;
mod slices;
#[cfg(test)]
mod tests;
pub mod text;

pub use slices::TimeSlices;

use crate::interval::{LATENCY_NS_MAX, keep_longest};
use crate::{Faults, Inherited, Interval, Kind, Latencies, MachineStalls};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Curve points per nine of percentile.
const POINTS_PER_NINE: f64 = 8.0;

/// A measured stage, with all operations that were due in it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Step {
    /// Mean offered operations per second; `None` in a closed loop.
    pub asked_per_second: Option<f64>,
    pub seconds: f64,
    /// Operations that were scheduled but never started.
    pub left_out: u64,
    /// Whether arrivals outpaced completions. Latencies then reflect queueing.
    pub is_overloaded: bool,
    /// Whether a backlog built up because the target was unresponsive. Latencies then reflect the outage.
    #[serde(default)]
    pub was_gone: bool,
    /// Operations of earlier stages that were in flight during this one. Its figures do not include them.
    #[serde(default)]
    pub inherited: Inherited,
    /// Scheduling lag: the generator's own error.
    pub lateness: Percentiles,
    /// Generator CPU time per operation, in microseconds.
    pub processor_us: f64,
    /// CPU time of all other local processes, per operation.
    #[serde(default)]
    pub others_processor_us: Option<f64>,
    pub operations: SortedMap<Kind, Figures>,
    /// Failures by error code.
    pub faults: SortedMap<String, Faults>,
    /// Full latency distributions, by operation kind.
    #[serde(default)]
    pub curves: SortedMap<Kind, Curves>,
    /// Stalls of the machine that generated the load.
    #[serde(default)]
    pub machine_stalls: MachineStalls,
    /// The workload, if the steps of the run have their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload: Option<String>,
    /// The histograms and counts behind the statistics, because percentiles cannot be merged. Older files lack them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raw: Option<Interval>,
}

/// Statistics of one operation kind.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Figures {
    pub successes: u64,
    pub throttled: u64,
    /// Operations that failed for other reasons.
    pub failed: u64,
    /// Operations that were scheduled but never started.
    #[serde(default)]
    pub skipped: u64,
    /// Successes per second.
    pub per_second: f64,
    /// Latency of all scheduled operations from their scheduled start.
    pub intended: Percentiles,
    /// Latencies in `intended` from this one on are lower bounds, because not every operation succeeded.
    #[serde(default)]
    pub at_least_from_us: Option<f64>,
    /// Latency of successes from their actual start.
    pub service: Percentiles,
}

/// A latency summary, in microseconds.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Percentiles {
    pub min_us: f64,
    pub mean_us: f64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub p9999_us: f64,
    pub max_us: f64,
}

/// Latency distributions of one operation kind. Each point is a quantile below 1 and its latency in microseconds.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Curves {
    /// Latency from the scheduled start.
    pub intended: Vec<(f64, f64)>,
    /// Latency from the actual start.
    pub service: Vec<(f64, f64)>,
}

/// A time bucket: one second, or more in long runs.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TimeSlice {
    /// When it began, in seconds from the beginning of the load.
    pub at_seconds: f64,
    pub seconds: f64,
    /// Index into the steps of the results; `None` for a warm-up.
    pub step: Option<usize>,
    pub operations: SortedMap<Kind, Figures>,
    /// The greatest age of an operation that was in flight at the end of a second, by kind.
    #[serde(default)]
    pub oldest_in_flight_us: SortedMap<Kind, f64>,
    /// Stalls of the machine that generated the load.
    #[serde(default)]
    pub machine_stalls: MachineStalls,
}

impl Step {
    /// Summarizes a stage's merged intervals.
    pub fn new(asked_per_second: Option<f64>, total: &Interval) -> Step {
        let seconds = seconds(total.from, total.until);
        let processor_us = total.processor_time.as_secs_f64() * 1e6 / total.ended().max(1) as f64;
        Step {
            asked_per_second,
            seconds,
            left_out: total.left_out,
            is_overloaded: total.is_overloaded,
            was_gone: total.was_gone,
            inherited: total.inherited,
            lateness: Percentiles::of(&total.lateness_ns),
            processor_us,
            others_processor_us: None,
            operations: figures(total),
            faults: total.faults.clone(),
            curves: total.latencies.iter().map(|(kind, latencies)| (*kind, Curves::of(latencies))).collect(),
            machine_stalls: total.machine_stalls,
            workload: None,
            raw: Some(Interval { late: SortedMap::new(), ..total.clone() }),
        }
    }

    /// The statistics of all operations of these steps, as if they took `seconds`. `None` if one has no histograms.
    pub fn pool<'a>(steps: impl IntoIterator<Item = &'a Step>, seconds: f64) -> Option<Step> {
        let mut total = Interval::new(0, Duration::ZERO);
        for step in steps {
            total.add(step.raw.as_ref()?);
        }
        total.until = Duration::try_from_secs_f64(seconds).ok()?;
        Some(Step::new(None, &total))
    }

    /// Merges the same step of generators that ran side by side. `None` if one has no histograms.
    pub fn merge(steps: &[&Step]) -> Option<Step> {
        let seconds = steps.iter().map(|step| step.seconds).reduce(f64::max)?;
        Some(Step {
            asked_per_second: steps.iter().map(|step| step.asked_per_second).sum(),
            workload: steps[0].workload.clone(),
            ..Step::pool(steps.iter().copied(), seconds)?
        })
    }

    /// The number of operations that did not succeed, and of all that were scheduled.
    pub fn errors(&self) -> (u64, u64) {
        let sum = |count: fn(&Figures) -> u64| self.operations.values().map(count).sum::<u64>();
        // Older files count skipped operations only for the whole step.
        let errors = sum(|figures| figures.failed + figures.throttled) + self.left_out;
        (errors, errors + sum(|figures| figures.successes))
    }
}

impl TimeSlice {
    /// Merges the buckets of generators that ran side by side. Buckets have no histograms, so each percentile is the
    /// greatest of the generators', which is an upper bound.
    pub fn merge<'a>(turns: impl IntoIterator<Item = &'a TimeSlice>) -> Vec<TimeSlice> {
        let mut merged: SortedMap<u64, TimeSlice> = SortedMap::new();
        for turn in turns {
            let at_ms = (turn.at_seconds * 1_000.0).round() as u64;
            merged.entry(at_ms).and_modify(|known| known.add(turn)).or_insert_with(|| turn.clone());
        }
        merged.into_values().collect()
    }

    fn add(&mut self, other: &TimeSlice) {
        self.seconds = self.seconds.max(other.seconds);
        for (kind, figures) in &other.operations {
            self.operations
                .entry(*kind)
                .and_modify(|known| known.add(figures))
                .or_insert_with(|| figures.clone());
        }
        keep_longest(&mut self.oldest_in_flight_us, other.oldest_in_flight_us.clone());
        self.machine_stalls.add(other.machine_stalls);
    }
}

/// An interval's statistics, by operation kind.
pub fn figures(interval: &Interval) -> SortedMap<Kind, Figures> {
    let seconds = seconds(interval.from, interval.until);
    let of_kind = |(kind, latencies): (&Kind, &Latencies)| (*kind, Figures::new(latencies, seconds));
    interval.latencies.iter().map(of_kind).collect()
}

/// Elapsed seconds; never zero, so it is safe as a divisor.
fn seconds(from: Duration, until: Duration) -> f64 {
    until.saturating_sub(from).as_secs_f64().max(1e-9)
}

impl Figures {
    /// Statistics of operations completed in `seconds`.
    pub fn new(latencies: &Latencies, seconds: f64) -> Figures {
        let successes = latencies.service_ns.len();
        Figures {
            successes,
            throttled: latencies.throttled,
            failed: latencies.failed,
            skipped: latencies.skipped,
            at_least_from_us: latencies.lower_bound_min.map(|least| {
                let ns = least.as_nanos().min(LATENCY_NS_MAX.into()) as u64;
                latencies.intended_ns.lowest_equivalent(ns) as f64 / 1_000.0
            }),
            per_second: successes as f64 / seconds,
            intended: Percentiles::of(&latencies.intended_ns),
            service: Percentiles::of(&latencies.service_ns),
        }
    }

    fn add(&mut self, other: &Figures) {
        self.successes += other.successes;
        self.throttled += other.throttled;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self.per_second += other.per_second;
        self.at_least_from_us =
            self.at_least_from_us.into_iter().chain(other.at_least_from_us).reduce(f64::min);
        self.intended = self.intended.max(other.intended);
        self.service = self.service.max(other.service);
    }

    /// The number of operations, whether they succeeded or not.
    pub fn scheduled(&self) -> u64 {
        self.successes + self.throttled + self.failed + self.skipped
    }

    /// Whether this latency of `intended` is only a lower bound.
    pub fn is_lower_bound(&self, time_us: f64) -> bool {
        self.at_least_from_us.is_some_and(|from_us| time_us >= from_us)
    }

    /// Whether `intended` has values. In older files, only successes have a latency.
    pub fn has_latencies(&self) -> bool {
        self.successes > 0 || self.at_least_from_us.is_some()
    }
}

impl Curves {
    fn of(latencies: &Latencies) -> Curves {
        Curves { intended: curve(&latencies.intended_ns), service: curve(&latencies.service_ns) }
    }
}

/// Samples the same number of points per nine, up to the slowest operation.
fn curve(times_ns: &Histogram<u64>) -> Vec<(f64, f64)> {
    let beyond = (0..).map(|point| 10f64.powf(-f64::from(point) / POINTS_PER_NINE));
    let point = |beyond: f64| (1.0 - beyond, times_ns.value_at_quantile(1.0 - beyond) as f64 / 1_000.0);
    beyond.take_while(|beyond| beyond * times_ns.len() as f64 >= 1.0).map(point).collect()
}

impl Percentiles {
    /// The percentiles of times in nanoseconds; all are 0 if there are none.
    pub fn of(times_ns: &Histogram<u64>) -> Percentiles {
        if times_ns.is_empty() {
            return Percentiles::default();
        }
        let us = |ns: u64| ns as f64 / 1_000.0;
        let percentile = |quantile| us(times_ns.value_at_quantile(quantile));
        Percentiles {
            min_us: us(times_ns.min()),
            mean_us: times_ns.mean() / 1_000.0,
            p50_us: percentile(0.5),
            p90_us: percentile(0.9),
            p99_us: percentile(0.99),
            p999_us: percentile(0.999),
            p9999_us: percentile(0.9999),
            max_us: us(times_ns.max()),
        }
    }

    /// The same for times that were kept one by one; `None` if there are none.
    pub fn of_times(times: impl IntoIterator<Item = Duration>) -> Option<Percentiles> {
        let mut times_ns = crate::interval::histogram();
        times.into_iter().for_each(|time| crate::interval::record(&mut times_ns, time));
        (!times_ns.is_empty()).then(|| Percentiles::of(&times_ns))
    }

    fn max(self, other: Percentiles) -> Percentiles {
        Percentiles {
            min_us: self.min_us.max(other.min_us),
            mean_us: self.mean_us.max(other.mean_us),
            p50_us: self.p50_us.max(other.p50_us),
            p90_us: self.p90_us.max(other.p90_us),
            p99_us: self.p99_us.max(other.p99_us),
            p999_us: self.p999_us.max(other.p999_us),
            p9999_us: self.p9999_us.max(other.p9999_us),
            max_us: self.max_us.max(other.max_us),
        }
    }
}

/// The median; `None` if empty.
pub fn median(mut figures: Vec<f64>) -> Option<f64> {
    figures.sort_indirect_by(f64::total_cmp);
    let upper = *figures.get(figures.len() / 2)?;
    let lower = figures[(figures.len() - 1) / 2];
    Some((lower + upper) / 2.0)
}
