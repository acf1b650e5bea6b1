//! Metric definitions. Handles, the help text in `/metrics` and the test of `docs/metrics.md` all derive from one
//! definition per metric.

use metrics::{Counter, Gauge, Label, counter, gauge};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// Monotonic, except across restarts.
    Counter,
    Gauge,
    /// A distribution of durations in seconds.
    Histogram,
}

impl MetricKind {
    /// Its name in Prometheus.
    pub fn name(self) -> &'static str {
        match self {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// Its name, with the unit.
    pub name: &'static str,
    pub kind: MetricKind,
    /// Help text for operators.
    pub help: &'static str,
}

impl Metric {
    pub const fn counter(name: &'static str, help: &'static str) -> Metric {
        Metric { name, kind: MetricKind::Counter, help }
    }

    pub const fn gauge(name: &'static str, help: &'static str) -> Metric {
        Metric { name, kind: MetricKind::Gauge, help }
    }

    /// Defines a histogram, which a [`HistogramHandle`](crate::HistogramHandle) publishes.
    pub const fn histogram(name: &'static str, help: &'static str) -> Metric {
        Metric { name, kind: MetricKind::Histogram, help }
    }

    /// Its `HELP` and `TYPE` lines.
    pub(crate) fn header(&self) -> String {
        let Metric { name, kind, help } = self;
        format!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name())
    }

    /// The handle of this counter with these labels.
    ///
    /// # Panics
    /// If it is not a counter.
    pub fn register_counter(&self, labels: Vec<Label>) -> Counter {
        assert_eq!(self.kind, MetricKind::Counter, "{}", self.name);
        counter!(description: self.help, self.name, labels)
    }

    /// The handle of this gauge with these labels.
    ///
    /// # Panics
    /// If it is not a gauge.
    pub fn register_gauge(&self, labels: Vec<Label>) -> Gauge {
        assert_eq!(self.kind, MetricKind::Gauge, "{}", self.name);
        gauge!(description: self.help, self.name, labels)
    }
}
