//! Exports the histograms of cores as Prometheus histograms in seconds.
//!
//! The `metrics` facade accepts only single observations, each an atomic update. On the request path a core counts in
//! its own [`Histogram`](crate::Histogram) and periodically adds the increase to a shared series.

use crate::metric::{Metric, MetricKind};
use evenkeel_host::histogram::{BOUNDS_US, BUCKETS, HistogramSnapshot};
use evenkeel_model::cold::SortedMap;
use metrics::{GaugeFn, HistogramFn, Label};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// A metric and its series, by their rendered labels.
type Family = (Metric, BTreeMap<String, Arc<Series>>);

/// Process-wide, like the recorder of counters and gauges. Locked only to register and to list series.
static FAMILIES: Mutex<SortedMap<&str, Family>> = Mutex::new(SortedMap::new());

#[derive(Debug, Default)]
pub(crate) struct Series {
    /// Not cumulative, so that a scrape during an update still sees a valid histogram.
    buckets: [AtomicU64; BUCKETS],
    /// The bits of an `f64`.
    sum_seconds: AtomicU64,
}

impl Series {
    /// Appends its samples. Each label has a trailing comma.
    pub(crate) fn render(&self, text: &mut String, name: &str, labels: &str) {
        let mut count = 0;
        for (bucket, bound) in self.buckets.iter().zip(bucket_bounds()) {
            count += bucket.load(Relaxed);
            text.push_str(&format!("{name}_bucket{{{labels}le=\"{bound}\"}} {count}\n"));
        }
        let labels = labels.strip_suffix(',').map_or_else(String::new, |labels| format!("{{{labels}}}"));
        let sum = f64::from_bits(self.sum_seconds.load(Relaxed));
        text.push_str(&format!("{name}_sum{labels} {sum}\n{name}_count{labels} {count}\n"));
    }
}

impl HistogramFn for Series {
    fn record(&self, seconds: f64) {
        let index = BOUNDS_US.partition_point(|bound_us| (*bound_us as f64 / 1e6) < seconds);
        self.buckets[index].fetch_add(1, Relaxed);
        self.sum_seconds.increment(seconds);
    }
}

/// Publishes one histogram. Handles with the same metric and labels add up to one series.
#[derive(Debug)]
pub struct HistogramHandle {
    series: Arc<Series>,
    published: Cell<HistogramSnapshot>,
}

/// Removes the series about tables that have no handle, because tables come and go.
fn prune(family: &mut BTreeMap<String, Arc<Series>>) {
    family.retain(|labels, series| !labels.starts_with("table=") || Arc::strong_count(series) > 1);
}

impl HistogramHandle {
    /// Registers the series of `metric` with these labels.
    ///
    /// # Panics
    /// If the metric is not a histogram.
    pub fn new(metric: Metric, labels: &[Label]) -> HistogramHandle {
        assert_eq!(metric.kind, MetricKind::Histogram, "{}", metric.name);
        let labels = labels.iter().map(render_label).collect();
        let mut families = FAMILIES.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, family) = families.entry(metric.name).or_insert((metric, BTreeMap::new()));
        prune(family);
        HistogramHandle { series: family.entry(labels).or_default().clone(), published: Cell::default() }
    }

    /// Adds what the histogram has recorded since the last call.
    pub fn publish(&self, now: HistogramSnapshot) {
        let before = self.published.replace(now);
        if before == now {
            return;
        }
        for (index, bucket) in self.series.buckets.iter().enumerate() {
            bucket.fetch_add(now.buckets[index] - before.buckets[index], Relaxed);
        }
        self.series.sum_seconds.increment(now.sum_ns.wrapping_sub(before.sum_ns) as f64 / 1e9);
    }
}

/// The upper bounds of all buckets, as values of the label `le`.
fn bucket_bounds() -> impl Iterator<Item = String> {
    BOUNDS_US.into_iter().map(|bound_us| (bound_us as f64 / 1e6).to_string()).chain(["+Inf".to_owned()])
}

/// Renders all histograms of this process as Prometheus text.
pub fn render_histograms() -> String {
    let families = {
        let mut families = FAMILIES.lock().unwrap_or_else(PoisonError::into_inner);
        for (_, family) in families.values_mut() {
            prune(family);
        }
        families.clone()
    };
    let mut text = String::new();
    for (name, (metric, family)) in families {
        text.push_str(&metric.header());
        for (labels, series) in &family {
            series.render(&mut text, name, labels);
        }
    }
    text
}

/// A label with a trailing comma.
pub(crate) fn render_label(label: &Label) -> String {
    let value = label.value().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{}=\"{value}\",", label.key())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Histogram;

    #[test]
    fn cores_add_up_to_cumulative_buckets_in_seconds() {
        let metric = Metric::histogram("t_seconds", "Help.");
        let _empty = HistogramHandle::new(metric, &[]);
        for durations_ms in [[0, 250], [500, 11_000]] {
            let handle = HistogramHandle::new(metric, &[Label::new("kind", "a\"")]);
            let histogram = Histogram::default();
            for duration_ms in durations_ms {
                histogram.record(duration_ms * 1_000_000);
                handle.publish(histogram.snapshot());
                handle.publish(histogram.snapshot());
            }
        }
        let text = render_histograms();
        let buckets = [("0.00001", 1), ("0.1", 1), ("0.25", 2), ("0.5", 3), ("10", 3), ("+Inf", 4)];
        let buckets =
            buckets.map(|(le, count)| format!(r#"t_seconds_bucket{{kind="a\"",le="{le}"}} {count}"#));
        let others = [
            "# TYPE t_seconds histogram",
            "t_seconds_count 0",
            r#"t_seconds_sum{kind="a\""} 11.75"#,
            r#"t_seconds_count{kind="a\""} 4"#,
        ];
        for expected in buckets.iter().map(String::as_str).chain(others) {
            assert_eq!(text.lines().filter(|line| *line == expected).count(), 1, "{expected}\n{text}");
        }
    }
}
