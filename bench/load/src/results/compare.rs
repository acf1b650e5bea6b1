//! Decides whether one load's results are worse than another's.
//!
//! The samples are seconds or rounds. Their medians show a small, lasting change despite noise, but ignore a stall or
//! errors in a few of them. So the figures of the whole run are judged as well.
//!
//! A percentile that reaches failed operations is only a lower bound. Where that allows no verdict, the same percentile of
//! the successes' service time is compared too.

pub use super::ratio::Verdict;

use super::ratio::{Ratio, paired, unpaired, unpaired_by};
use super::{Figures, Step, median};
use crate::Kind;
use evenkeel_model::cold::{SortedMap, SortedSet};

/// A single stall is never significant among samples, yet must not pass. A latency that grows by this factor and by this
/// time is therefore worse in any case. The time is above the pauses of a shared machine or disk.
const GROSS_LATENCY_FACTOR: f64 = 1.5;
const GROSS_LATENCY_US: f64 = 100_000.0;
/// The same for a rate that falls to this share.
const GROSS_RATE_SHARE: f64 = 0.8;
/// Fewer operations allow no verdict on errors or on the percentiles of a whole run.
const OPERATIONS_MIN: u64 = 100;
/// A percentile also needs this many operations beyond it.
const TAIL_OPERATIONS_MIN: f64 = 10.0;
/// With this many successes, random arrivals move a rate by a few percent.
const RATE_OPERATIONS_MIN: u64 = 1_000;
/// Standard errors by which error ratios must differ. It is above the usual 1.96, because errors come in bursts.
const STANDARD_ERRORS_MIN: f64 = 3.0;

/// The seconds or rounds of the baseline, and those of the other run.
pub type Samples<'a> = [Vec<&'a SortedMap<Kind, Figures>>; 2];

/// One metric of both runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The operation kind, metric and unit.
    pub name: String,
    /// The baseline's value, and the other's.
    pub values: [f64; 2],
    /// Whether each value is only a lower bound.
    pub is_lower_bound: [bool; 2],
    /// The difference, with its confidence interval if it has one.
    pub change: String,
    pub verdict: Verdict,
}

impl Row {
    /// Withdraws a verdict that the true value behind a lower bound could overturn.
    fn allow_for_bounds(self) -> Row {
        let [before, after] = self.values;
        let is_direction_known = match self.is_lower_bound {
            [false, false] => return self,
            [false, true] => after > before,
            [true, false] => after < before,
            [true, true] => false,
        };
        if is_direction_known && self.verdict != Verdict::Same {
            return self;
        }
        Row { change: String::new(), verdict: Verdict::Unknown, ..self }
    }
}

/// A compared metric.
struct Measure {
    name: &'static str,
    /// The share of operations beyond a percentile; `None` for the rate.
    tail: Option<f64>,
    of: fn(&Figures) -> f64,
    /// For a percentile that includes failures, its counterpart among the successes.
    of_successes: Option<&'static Measure>,
}

static MEASURES: [Measure; 4] = [
    Measure { name: "per second", tail: None, of: |figures| figures.per_second, of_successes: None },
    Measure {
        name: "p50 us",
        tail: Some(0.5),
        of: |figures| figures.intended.p50_us,
        of_successes: Some(&SERVICE_TIMES[0]),
    },
    Measure {
        name: "p99 us",
        tail: Some(0.01),
        of: |figures| figures.intended.p99_us,
        of_successes: Some(&SERVICE_TIMES[1]),
    },
    Measure {
        name: "p99.9 us",
        tail: Some(0.001),
        of: |figures| figures.intended.p999_us,
        of_successes: Some(&SERVICE_TIMES[2]),
    },
];

static SERVICE_TIMES: [Measure; 3] = [
    Measure {
        name: "service p50 us",
        tail: Some(0.5),
        of: |figures| figures.service.p50_us,
        of_successes: None,
    },
    Measure {
        name: "service p99 us",
        tail: Some(0.01),
        of: |figures| figures.service.p99_us,
        of_successes: None,
    },
    Measure {
        name: "service p99.9 us",
        tail: Some(0.001),
        of: |figures| figures.service.p999_us,
        of_successes: None,
    },
];

/// Compares the median samples, ignoring changes within `threshold` (0.05 for 5 %). Paired samples cancel drift.
pub fn typical(samples: &Samples<'_>, is_paired: bool, threshold: f64) -> Vec<Row> {
    let row = |kind: Kind, measure: &Measure| {
        let (ratio, [before, after]) = if is_paired {
            let pairs = samples[0].iter().zip(&samples[1]);
            let pairs = pairs
                .filter_map(|(before, after)| measure.value(before, kind).zip(measure.value(after, kind)));
            let pairs: Vec<(f64, f64)> = pairs.collect();
            let (before, after) = pairs.iter().copied().unzip();
            (paired(&pairs), [before, after])
        } else {
            let values = measure.values(samples, kind);
            (unpaired(&values[0], &values[1]), values)
        };
        Some(Row {
            name: format!("{kind} {}", measure.name),
            values: [median(before).filter(|before| *before > 0.0)?, median(after)?],
            is_lower_bound: samples.each_ref().map(|side| measure.is_median_lower_bound(side, kind)),
            change: ratio.to_string(),
            verdict: ratio.verdict(measure.tail.is_none(), threshold),
        })
    };
    rows(samples, row)
}

/// Compares the figures and the errors of all operations, of which `samples` are the parts.
pub fn whole_run(steps: [&Step; 2], samples: &Samples<'_>, threshold: f64) -> Vec<Row> {
    let row = |kind: Kind, measure: &Measure| {
        let [before, after] = steps.map(|step| measure.value(&step.operations, kind));
        let values = [before.filter(|before| *before > 0.0)?, after?];
        let ratio = values[1] / values[0];
        let direction =
            Ratio { median: ratio, low: ratio, high: ratio }.verdict(measure.tail.is_none(), threshold);
        // Unlike the median, the mean notices a change in a minority of the samples.
        let is_significant = || {
            let [before, after] = measure.values(samples, kind);
            unpaired_by(mean, &before, &after).verdict(measure.tail.is_none(), threshold) == direction
        };
        let is_clear = direction == Verdict::Same
            || measure.has_enough(steps, kind) && (measure.is_gross(steps, values) || is_significant());
        Some(Row {
            name: format!("{kind} {}, whole run", measure.name),
            values,
            is_lower_bound: steps.map(|step| measure.is_lower_bound(&step.operations, kind)),
            change: format!("{:+.1} %", (ratio - 1.0) * 100.0),
            verdict: if is_clear { direction } else { Verdict::Unclear },
        })
    };
    rows(samples, row).into_iter().chain(errors(steps, threshold)).collect()
}

/// Compares the shares of operations that did not succeed, with a two-proportion z-test.
fn errors(steps: [&Step; 2], threshold: f64) -> Option<Row> {
    let counts = steps.map(Step::errors);
    let [(errors_before, all_before), (errors_after, all_after)] = counts;
    if all_before == 0 || all_after == 0 {
        return None;
    }
    let [before, after] = counts.map(|(errors, all)| errors as f64 / all as f64);
    let pooled = (errors_before + errors_after) as f64 / (all_before + all_after) as f64;
    let variance = pooled * (1.0 - pooled) * (1.0 / all_before as f64 + 1.0 / all_after as f64);
    let excess = (after - before).abs() - threshold * before;
    let verdict = if excess <= 0.0 {
        Verdict::Same
    } else if all_before.min(all_after) < OPERATIONS_MIN || excess < STANDARD_ERRORS_MIN * variance.sqrt() {
        Verdict::Unclear
    } else if after > before {
        Verdict::Worse
    } else {
        Verdict::Better
    };
    let change = format!("{errors_after} of {all_after}, from {errors_before} of {all_before}");
    let values = [before * 100.0, after * 100.0];
    Some(Row { name: "errors %".to_owned(), values, is_lower_bound: [false; 2], change, verdict })
}

/// A row for every measure of every kind that occurs. One without a verdict is followed by that of the successes.
fn rows(samples: &Samples<'_>, row: impl Fn(Kind, &Measure) -> Option<Row>) -> Vec<Row> {
    let kinds: SortedSet<Kind> = samples.iter().flatten().flat_map(|sample| sample.keys().copied()).collect();
    let mut rows = Vec::new();
    for kind in kinds {
        for measure in &MEASURES {
            let Some(of_all) = row(kind, measure).map(Row::allow_for_bounds) else { continue };
            let is_unknown = of_all.verdict == Verdict::Unknown;
            rows.push(of_all);
            if is_unknown {
                rows.extend(measure.of_successes.and_then(|measure| row(kind, measure)));
            }
        }
    }
    rows
}

fn mean(values: Vec<f64>) -> Option<f64> {
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

impl Measure {
    /// Without operations there is a rate, but no latency.
    fn value(&self, operations: &SortedMap<Kind, Figures>, kind: Kind) -> Option<f64> {
        let figures = operations.get(&kind).filter(|figures| {
            if self.includes_failures() { figures.has_latencies() } else { figures.successes > 0 }
        });
        figures.map(self.of).or(self.tail.is_none().then_some(0.0))
    }

    fn includes_failures(&self) -> bool {
        self.of_successes.is_some()
    }

    fn is_lower_bound(&self, operations: &SortedMap<Kind, Figures>, kind: Kind) -> bool {
        self.includes_failures()
            && operations.get(&kind).is_some_and(|figures| figures.is_lower_bound((self.of)(figures)))
    }

    /// Whether the true values behind the samples' lower bounds could raise their median.
    fn is_median_lower_bound(&self, samples: &[&SortedMap<Kind, Figures>], kind: Kind) -> bool {
        let least = samples.iter().filter_map(|sample| self.value(sample, kind));
        let most = samples.iter().filter_map(|sample| {
            if self.is_lower_bound(sample, kind) { Some(f64::INFINITY) } else { self.value(sample, kind) }
        });
        median(most.collect()) > median(least.collect())
    }

    fn values(&self, samples: &Samples<'_>, kind: Kind) -> [Vec<f64>; 2] {
        samples.each_ref().map(|side| side.iter().filter_map(|sample| self.value(sample, kind)).collect())
    }

    fn has_enough(&self, steps: [&Step; 2], kind: Kind) -> bool {
        let count = |of: fn(&Figures) -> u64| steps.map(|step| step.operations.get(&kind).map_or(0, of));
        let successes = count(|figures| figures.successes);
        let covered = if self.includes_failures() { count(Figures::scheduled) } else { successes };
        match self.tail {
            None => successes.iter().any(|count| *count >= RATE_OPERATIONS_MIN),
            Some(tail) => covered
                .iter()
                .all(|count| *count >= OPERATIONS_MIN && *count as f64 * tail >= TAIL_OPERATIONS_MIN),
        }
    }

    fn is_gross(&self, steps: [&Step; 2], values: [f64; 2]) -> bool {
        let greater = usize::from(values[1] > values[0]);
        let (low, high) = (values[1 - greater], values[greater]);
        if self.tail.is_none() {
            return low < high * GROSS_RATE_SHARE;
        }
        // A stall of the load machine is not the target's.
        let high = high - steps[greater].machine_stalls.longest_us as f64;
        high > low * GROSS_LATENCY_FACTOR && high > low + GROSS_LATENCY_US
    }
}
