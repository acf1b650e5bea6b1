//! Exports what the `metrics` facade records as Prometheus text.
//!
//! Tables come and go, so a series about a table lasts only as long as a handle to it, and for one more scrape.

use crate::histogram::{Series, render_label};
use crate::metric::MetricKind;
use evenkeel_model::cold::SortedMap;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

/// The labels that name a table.
const TABLE_LABELS: [&str; 2] = ["table", "table_id"];
/// Without scrapes, a family is pruned when it reaches a power of two of at least this many series.
const PRUNED_SERIES_MIN: usize = 2048;

/// Stores the series of the `metrics` facade. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct MetricsRecorder {
    /// Locked only to register and to list series.
    families: Arc<Mutex<SortedMap<String, Family>>>,
}

#[derive(Clone, Debug)]
struct Family {
    kind: MetricKind,
    help: SharedString,
    /// By rendered labels. A gauge holds the bits of an `f64`. Copied on write, so that a scrape holds the lock briefly.
    series: Arc<BTreeMap<String, Arc<AtomicU64>>>,
    histograms: BTreeMap<String, Arc<Series>>,
    is_per_table: bool,
}

impl Family {
    /// Removes the series about tables that have no handle.
    fn prune(&mut self) {
        let is_unused = |value: &Arc<AtomicU64>| Arc::strong_count(value) == 1;
        if self.is_per_table && self.series.values().any(is_unused) {
            // A scrape in progress shares the map, and a copy would count as a handle of every series.
            if let Some(series) = Arc::get_mut(&mut self.series) {
                series.retain(|_, value| !is_unused(value));
            }
        }
    }
}

impl MetricsRecorder {
    /// Renders all series, ordered by name and labels.
    pub fn render(&self) -> String {
        let families = self.families.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut text = String::new();
        for (name, Family { kind, help, series, histograms, .. }) in families {
            text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name()));
            for (labels, value) in series.iter() {
                let value = value.load(Relaxed);
                text.push_str(&match kind {
                    MetricKind::Gauge => format!("{name}{labels} {}\n", f64::from_bits(value)),
                    _ => format!("{name}{labels} {value}\n"),
                });
            }
            for (labels, series) in &histograms {
                series.render(&mut text, &name, labels);
            }
            text.push('\n');
        }
        for family in self.families.lock().unwrap_or_else(PoisonError::into_inner).values_mut() {
            family.prune();
        }
        text
    }

    fn with_family<T>(&self, name: &str, kind: MetricKind, change: impl FnOnce(&mut Family) -> T) -> T {
        let mut families = self.families.lock().unwrap_or_else(PoisonError::into_inner);
        let empty = || Family {
            kind,
            help: "".into(),
            series: Arc::default(),
            histograms: BTreeMap::new(),
            is_per_table: false,
        };
        change(families.entry(name.to_owned()).or_insert_with(empty))
    }

    fn register(&self, key: &Key, kind: MetricKind) -> Arc<AtomicU64> {
        let labels: String = key.labels().map(render_label).collect();
        let labels = labels.strip_suffix(',').map_or_else(String::new, |labels| format!("{{{labels}}}"));
        self.with_family(key.name(), kind, |family| match family.series.get(&labels) {
            Some(value) => value.clone(),
            None => {
                family.is_per_table |= key.labels().any(|label| TABLE_LABELS.contains(&label.key()));
                if family.series.len() >= PRUNED_SERIES_MIN && family.series.len().is_power_of_two() {
                    family.prune();
                }
                Arc::make_mut(&mut family.series).entry(labels).or_default().clone()
            }
        })
    }
}

impl Recorder for MetricsRecorder {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.with_family(name.as_str(), MetricKind::Counter, |family| family.help = help);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.with_family(name.as_str(), MetricKind::Gauge, |family| family.help = help);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.with_family(name.as_str(), MetricKind::Histogram, |family| family.help = help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.register(key, MetricKind::Counter))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.register(key, MetricKind::Gauge))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let labels = key.labels().map(render_label).collect();
        self.with_family(key.name(), MetricKind::Histogram, |family| {
            Histogram::from_arc(family.histograms.entry(labels).or_default().clone())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metric;
    use metrics::Label;

    #[test]
    fn observations_of_the_facade_are_exported() {
        let recorder = MetricsRecorder::default();
        for seconds in [0.25, 0.5, 99.0] {
            metrics::with_local_recorder(&recorder, || metrics::histogram!("t").record(seconds));
        }
        let text = recorder.render();
        for line in ["# TYPE t histogram", r#"t_bucket{le="0.25"} 1"#, "t_sum 99.75", "t_count 3"] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }

    #[test]
    fn a_series_about_a_table_ends_with_its_handles() {
        let recorder = MetricsRecorder::default();
        let puts = Metric::counter("puts_total", "Puts.");
        let register = |table: String| {
            metrics::with_local_recorder(&recorder, || {
                puts.register_counter(vec![Label::new("table", table)])
            })
        };
        let _kept = register("kept".to_owned());
        metrics::with_local_recorder(&recorder, || metrics::counter!("starts_total").increment(1));
        for table in 0..3 * PRUNED_SERIES_MIN {
            register(table.to_string()).increment(1);
        }
        let series = || -> Vec<String> {
            recorder.render().lines().filter(|line| line.starts_with(['p', 's'])).map(str::to_owned).collect()
        };
        assert!((3..=PRUNED_SERIES_MIN + 1).contains(&series().len()), "the last counts are scraped once");
        assert_eq!(series(), [r#"puts_total{table="kept"} 0"#, "starts_total 1"]);
    }

    #[test]
    fn handles_share_their_series_and_labels_are_escaped() {
        let recorder = MetricsRecorder::default();
        metrics::with_local_recorder(&recorder, || {
            let puts = Metric::counter("puts_total", "Puts.");
            for table in ["b", "a\\\"\n", "b"] {
                puts.register_counter(vec![Label::new("table", table), Label::new("core", "0")]).increment(2);
            }
            Metric::gauge("offset_seconds", "Offset.").register_gauge(Vec::new()).set(-0.5);
        });
        let expected = r#"# HELP offset_seconds Offset.
# TYPE offset_seconds gauge
offset_seconds -0.5

# HELP puts_total Puts.
# TYPE puts_total counter
puts_total{table="a\\\"\n",core="0"} 2
puts_total{table="b",core="0"} 4

"#;
        assert_eq!(recorder.render(), expected);
    }
}
