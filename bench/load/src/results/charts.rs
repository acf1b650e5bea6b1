//! The data of a load's charts, independent of how they are drawn.

use super::{Figures, Step, TimeSlice};
use crate::Kind;
use evenkeel_model::cold::SortedSet;

/// A named line and its points.
pub type Line = (String, Vec<(f64, f64)>);

/// A kind's value in a bucket, given its figures and the age of its oldest operation in flight.
type Reading<'a> = dyn Fn(Option<&Figures>, Option<f64>) -> Option<f64> + 'a;

/// One of several stacked charts.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct Panel {
    pub title: String,
    /// The unit of the y-axis.
    pub unit: &'static str,
    pub is_logarithmic: bool,
    pub lines: Vec<Line>,
}

impl Panel {
    fn linear(title: &str, unit: &'static str, lines: Vec<Line>) -> Panel {
        Panel { title: title.to_owned(), unit, is_logarithmic: false, lines }
    }

    fn latency(title: &str, unit: &'static str, lines: Vec<Line>) -> Panel {
        Panel { is_logarithmic: true, ..Panel::linear(title, unit, lines) }
    }
}

/// Throughput, errors, latencies and the load machine's stalls, against seconds.
///
/// Operations count in the bucket in which they end, so a bucket within an outage has none. Its rate is 0, and its
/// latency is the age of the oldest operation in flight.
pub fn over_time(turns: &[TimeSlice]) -> Vec<Panel> {
    let kinds = turns.iter().flat_map(|turn| turn.operations.keys().chain(turn.oldest_in_flight_us.keys()));
    let kinds: SortedSet<Kind> = kinds.copied().collect();
    let by_kind = |value: &Reading<'_>| -> Vec<Line> {
        let of_kind = |kind: &Kind| {
            line(kind.name(), turns, |turn| {
                value(turn.operations.get(kind), turn.oldest_in_flight_us.get(kind).copied())
            })
        };
        kinds.iter().map(of_kind).collect()
    };
    let percentile = |title, of: fn(&Figures) -> f64| {
        Panel::latency(title, "us", by_kind(&|figures, oldest_us| figures.map(of).or(oldest_us)))
    };
    let errors = |name, count: fn(&Figures) -> u64| {
        line(name, turns, |turn| Some(turn.operations.values().map(count).sum::<u64>() as f64 / turn.seconds))
    };
    let errors = vec![
        errors("failed", |figures| figures.failed),
        errors("throttled", |figures| figures.throttled),
        errors("skipped", |figures| figures.skipped),
    ];
    let rates = by_kind(&|figures, _| Some(figures.map_or(0.0, |figures| figures.per_second)));
    // If only some partitions stall, the percentiles stay flat until those respond.
    let slowest = by_kind(&|figures, oldest_us| {
        figures.map(|figures| figures.intended.max_us).into_iter().chain(oldest_us).reduce(f64::max)
    });
    let stalls = line("longest", turns, |turn| Some(turn.machine_stalls.longest_us as f64 / 1_000.0));
    vec![
        Panel::linear("successes per second", "per second", rates),
        Panel::linear("errors per second", "per second", errors),
        percentile("p50", |figures| figures.intended.p50_us),
        percentile("p99", |figures| figures.intended.p99_us),
        percentile("p99.9", |figures| figures.intended.p999_us),
        Panel::latency("slowest operation, including those in flight", "us", slowest),
        Panel::linear("longest stall of the load machine", "ms", vec![stalls]),
    ]
}

/// A value holds for its whole bucket. A slope between buckets would shorten an outage.
fn line(name: &str, turns: &[TimeSlice], value: impl Fn(&TimeSlice) -> Option<f64>) -> Line {
    let level = |turn: &TimeSlice| {
        value(turn).map(|value| [(turn.at_seconds, value), (turn.at_seconds + turn.seconds, value)])
    };
    (name.to_owned(), turns.iter().filter_map(level).flatten().collect())
}

/// For each operation kind, the p50 and p99 of each workload against offered load. These are figures 5 and 6 of Elhemali
/// et al., "Amazon DynamoDB" (USENIX ATC 2022).
pub fn against_load(steps: &[Step]) -> Vec<Panel> {
    let kinds: SortedSet<Kind> = steps.iter().flat_map(|step| step.operations.keys().copied()).collect();
    let workloads: SortedSet<&String> = steps.iter().filter_map(|step| step.workload.as_ref()).collect();
    let panel = |kind: Kind| {
        let line = |workload: &String, name: &str, of: fn(&Figures) -> f64| {
            let steps = steps.iter().filter(|step| step.workload.as_ref() == Some(workload));
            let point =
                |step: &Step| Some((step.asked_per_second?, of(step.operations.get(&kind)?) / 1_000.0));
            (format!("{workload} {name}"), steps.filter_map(point).collect())
        };
        let lines = workloads.iter().flat_map(|workload| {
            [
                line(workload, "p50", |figures| figures.intended.p50_us),
                line(workload, "p99", |figures| figures.intended.p99_us),
            ]
        });
        Panel::latency(&format!("{kind} latency"), "ms", lines.collect())
    };
    kinds.into_iter().map(panel).collect()
}
