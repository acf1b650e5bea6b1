//! Resamples the history into the points of charts. A point without data is `null`, never 0.

use super::history::{History, Timed, Track};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_process::samples::{INTERVAL, NodeUsage, Rates, Source, Summary, bucket_start_us};
use serde_json::{Value, json};

const POINTS_MAX: i64 = 150;

/// Equal steps of time; the last one contains the present.
struct Grid {
    from_ms: i64,
    step_ms: i64,
    count: usize,
    now_ms: i64,
}

#[derive(Clone, Default)]
struct Point {
    requests: Rates,
    internal: f32,
    rejected: f32,
    latency: SortedMap<u8, f32>,
    has_router: bool,
    /// The greatest replica, index and archive lag.
    lag_ms: [Option<u64>; 3],
}

impl Grid {
    fn new(minutes: u32, now_ms: i64) -> Grid {
        let range_ms = i64::from(minutes) * 60_000;
        let step_ms = (range_ms / POINTS_MAX).max(INTERVAL.as_millis() as i64);
        let count = range_ms / step_ms;
        Grid { from_ms: (now_ms / step_ms + 1 - count) * step_ms, step_ms, count: count as usize, now_ms }
    }

    /// For each step, the samples that overlap it, with weights that sum to 1. The latest sample extends to the present
    /// while it is current, so that totals do not dip while some process's next sample is due.
    fn spread<'a>(&self, track: &'a Track<Summary>) -> Vec<Vec<(&'a Summary, f32)>> {
        let mut steps = vec![Vec::new(); self.count];
        for (index, sample) in track.values().enumerate() {
            let is_extended = index + 1 == track.len() && sample.is_current(self.now_ms);
            let until_ms = if is_extended { self.now_ms + 1 } else { sample.until_ms };
            let first = ((sample.from_ms - self.from_ms) / self.step_ms).max(0);
            for (at, step) in (first..).zip(steps.iter_mut().skip(first as usize)) {
                let start_ms = self.from_ms + at * self.step_ms;
                let overlap_ms = until_ms.min(start_ms + self.step_ms) - sample.from_ms.max(start_ms);
                if overlap_ms <= 0 {
                    break;
                }
                step.push((&sample.figures, overlap_ms as f32));
            }
        }
        for step in &mut steps {
            let total: f32 = step.iter().map(|(_, weight)| weight).sum();
            for (_, weight) in step.iter_mut() {
                *weight /= total;
            }
        }
        steps
    }
}

impl Point {
    fn add(&mut self, summary: &Summary, weight: f32) {
        self.requests.add(summary.requests, weight);
        self.internal += summary.internal * weight;
        self.rejected += summary.rejected * weight;
        for (bucket, count) in &summary.latency {
            *self.latency.entry(*bucket).or_default() += *count as f32 * weight;
        }
        self.has_router |= summary.node.is_none();
        if let Some(node) = &summary.node {
            let replica = node.replica_lag_ms.values().copied().max().unwrap_or(0);
            let lag_ms =
                [(node.leaders > 0).then_some(replica), Some(node.index_lag_ms), node.archive_lag_ms];
            self.lag_ms = std::array::from_fn(|kind| self.lag_ms[kind].max(lag_ms[kind]));
        }
    }

    /// A latency quantile, interpolated within its bucket.
    fn quantile_us(&self, quantile: f32) -> Option<f32> {
        let mut rank = quantile * self.latency.values().sum::<f32>();
        for (&bucket, &count) in &self.latency {
            if rank <= count {
                let [from, until] = [0, 1].map(|next| bucket_start_us(usize::from(bucket) + next));
                return Some((from + (until - from) * rank / count).round());
            }
            rank -= count;
        }
        None
    }

    /// Without a router's sample, no requests at the nodes does not mean that there were none.
    fn has_requests(&self) -> bool {
        self.has_router || self.requests != Rates::default()
    }
}

/// Keeps three decimals, which shortens the JSON.
pub fn rounded(value: f32) -> f64 {
    (f64::from(value) * 1000.0).round() / 1000.0
}

/// The charts of the last `minutes`, and the latest figures of each node and router.
pub fn overview(history: &History, minutes: u32, now_ms: i64) -> Value {
    let grid = Grid::new(minutes, now_ms);
    let mut points = vec![Point::default(); grid.count];
    let mut cpu = SortedMap::new();
    for (source, track) in &history.summaries {
        for (at, step) in grid.spread(track).iter().enumerate().filter(|(_, step)| !step.is_empty()) {
            for (summary, weight) in step {
                points[at].add(summary, *weight);
            }
            if let Source::Node(id, _) = source {
                let shares =
                    step.iter().filter_map(|(summary, weight)| Some(summary.node.as_ref()?.cpu * weight));
                cpu.entry(*id).or_insert_with(|| vec![None; grid.count])[at] = Some(rounded(shares.sum()));
            }
        }
    }
    let rate = |of: fn(&Point) -> f32| -> Value {
        points.iter().map(|point| point.has_requests().then(|| rounded(of(point)))).collect()
    };
    let latency = |quantile| -> Value { points.iter().map(|point| point.quantile_us(quantile)).collect() };
    let lag = |kind: usize| -> Value { points.iter().map(|point| point.lag_ms[kind]).collect() };
    json!({
        "step_ms": grid.step_ms,
        "series": {
            "reads": rate(|point| point.requests.reads),
            "writes": rate(|point| point.requests.writes),
            "internal": rate(|point| point.internal),
            "failed": rate(|point| point.requests.failed),
            "throttled": rate(|point| point.requests.throttled),
            "rejected": rate(|point| point.rejected),
            "p50_us": latency(0.5),
            "p99_us": latency(0.99),
            "replica_lag_ms": lag(0),
            "index_lag_ms": lag(1),
            "archive_lag_ms": lag(2),
        },
        "cpu": cpu,
        "nodes": nodes(history, now_ms),
        "replica_lag_ms": replica_lags(history, now_ms),
        "routers": routers(history, now_ms),
    })
}

/// The last sample of each process, oldest first.
fn latest(history: &History) -> Vec<(&Source, &Timed<Summary>)> {
    let tracks = history.summaries.iter();
    let mut latest: Vec<_> =
        tracks.filter_map(|(source, track)| Some((source, track.values().next_back()?))).collect();
    latest.sort_indirect_by_key(|(_, sample)| sample.until_ms);
    latest
}

/// The usage of the nodes that have a current sample.
fn nodes(history: &History, now_ms: i64) -> SortedMap<u32, &NodeUsage> {
    let current = latest(history).into_iter().filter_map(|(source, sample)| match source {
        Source::Node(id, _) if sample.is_current(now_ms) => Some((*id, sample.figures.node.as_ref()?)),
        _ => None,
    });
    current.collect()
}

/// How far each node's replicas lag, according to their leaders.
fn replica_lags(history: &History, now_ms: i64) -> SortedMap<u32, u64> {
    let mut lags = SortedMap::new();
    for (&follower, &lag_ms) in nodes(history, now_ms).values().flat_map(|usage| &usage.replica_lag_ms) {
        lags.entry(follower).and_modify(|greatest| *greatest = lag_ms.max(*greatest)).or_insert(lag_ms);
    }
    lags
}

/// One row per router. A restarted router replaces its predecessor.
fn routers(history: &History, now_ms: i64) -> Vec<Value> {
    let mut rows = SortedMap::new();
    for (source, sample) in latest(history) {
        let Source::Router(name, _) = source else { continue };
        let mut point = Point::default();
        point.add(&sample.figures, 1.0);
        let row = json!({
            "name": name,
            "silent_ms": (!sample.is_current(now_ms)).then_some(now_ms - sample.until_ms),
            "requests": rounded(point.requests.reads + point.requests.writes),
            "failed": rounded(point.requests.failed),
            "p99_us": point.quantile_us(0.99),
        });
        rows.insert(name, row);
    }
    rows.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::health::StoredSample;
    use evenkeel_process::samples::{Sample, latency_bucket};

    /// Five samples of a router, the last of this age.
    fn samples(name: &str, age_ms: u64, writes: u16, latency_us: u64) -> Vec<StoredSample> {
        let summary = Summary {
            requests: Rates { writes: writes.into(), ..Rates::default() },
            latency: [(latency_bucket(latency_us) as u8, 2 * u64::from(writes))].into(),
            ..Summary::default()
        };
        let encode =
            |sequence| Sample::encode(&Source::Router(name.to_owned(), 1), sequence, INTERVAL, &summary);
        (0..5)
            .map(|sequence| StoredSample { age_ms: age_ms + (4 - sequence) * 2000, json: encode(sequence) })
            .collect()
    }

    #[test]
    fn routers_are_summed_once_and_silence_is_not_zero() {
        let mut history = History::default();
        for delay_ms in [40, 0, 5] {
            history.add(&samples("a", 100 - delay_ms, 95, 1000), &[], 0);
            history.add(&samples("b", 1700 - delay_ms, 5, 3_000_000), &[], 0);
        }
        history.add(&[StoredSample { age_ms: 0, json: r#"{"source":"Later"}"#.to_owned() }], &[], 0);
        let series = &overview(&history, 1, 0)["series"];
        assert_eq!(series["writes"].as_array().unwrap()[24..], [100.0; 6]);
        assert!(series["writes"][0].is_null() && series["replica_lag_ms"][29].is_null());
        let [p50, p99] = ["p50_us", "p99_us"].map(|name| series[name][29].as_f64().unwrap());
        assert!((896.0..1024.0).contains(&p50) && (2.6e6..3.2e6).contains(&p99), "{p50} {p99}");

        let later = overview(&history, 1, 20_000);
        assert!(
            later["series"]["writes"][29].is_null() && later["routers"][0]["silent_ms"] == 20_100,
            "{later}"
        );
        history.expire(3_600_000);
        assert!(history.summaries.is_empty());
    }

    #[test]
    fn errors_that_are_delivered_late_appear_when_they_happened() {
        let summary = Summary { requests: Rates { failed: 7.0, ..Rates::default() }, ..Summary::default() };
        let sample = Sample::new(&Source::Router("a".to_owned(), 1), 0, INTERVAL, summary);
        let json = Sample { delay_ms: Some(30_000), ..sample }.to_json();
        let mut history = History::default();
        history.add(&[StoredSample { age_ms: 10_000, json }], &[], 0);
        let failed = &overview(&history, 1, 0)["series"]["failed"];
        assert!(failed[8] == 7.0 && failed[23].is_null(), "{failed}");
    }
}
