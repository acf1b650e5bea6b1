//! A canary's counters, exported as metrics and used by its own alarms.

use crate::metric_table::{ALARMS_LOST, ATTEMPTS, DURATION, REQUESTS, WRONG_ANSWERS};
use crate::scrape::Samples;
use evenkeel_availability::READS;
use evenkeel_model::cold::SortedMap;
use evenkeel_process::{Histogram, HistogramHandle, Metric};
use metrics::Label;
use std::net::SocketAddr;
use std::time::Duration;

/// Series limit. Only churn in router addresses makes the count grow.
const SERIES_MAX: usize = 1000;

/// Names and values of labels.
type Labels = Vec<(&'static str, String)>;

/// Counters, by metric and labels.
#[derive(Debug)]
pub struct Counters {
    counts: SortedMap<(&'static str, Labels), u64>,
    latency: Histogram,
    latency_handle: HistogramHandle,
}

impl Counters {
    /// Initializes all known series to 0, so that the first failure is an increase.
    pub fn new() -> Counters {
        let mut counters = Counters {
            counts: SortedMap::new(),
            latency: Histogram::default(),
            latency_handle: HistogramHandle::new(DURATION, &[]),
        };
        for way in ["read", "write"] {
            for outcome in ["done", "lost", "throttled"] {
                counters.operation(way, outcome, 0);
            }
        }
        counters.wrong(0);
        counters.alarms_lost(0);
        counters
    }

    fn add(&mut self, metric: Metric, labels: Labels, more: u64) {
        let shown = labels.iter().map(|(name, value)| Label::new(*name, value.clone())).collect();
        let place = (metric.name, labels);
        if self.counts.len() < SERIES_MAX || self.counts.contains_key(&place) {
            metric.register_counter(shown).increment(more);
            *self.counts.entry(place).or_default() += more;
        }
    }

    fn operation(&mut self, way: &str, outcome: &str, count: u64) {
        let labels = vec![("way", way.to_owned()), ("outcome", outcome.to_owned())];
        self.add(REQUESTS, labels, count);
    }

    /// Counts an operation's outcome: done, lost or throttled.
    pub fn ended(&mut self, way: usize, outcome: &str) {
        self.operation(if way == READS { "read" } else { "write" }, outcome, 1);
    }

    /// Records a latency.
    pub fn took(&mut self, took: Duration) {
        self.latency.record(took.as_nanos() as u64);
        self.latency_handle.publish(self.latency.snapshot());
    }

    /// Counts an attempt at a router.
    pub fn attempted(&mut self, router: SocketAddr, is_done: bool) {
        for (outcome, count) in [("done", u64::from(is_done)), ("failed", u64::from(!is_done))] {
            let labels = vec![("router", router.to_string()), ("outcome", outcome.to_owned())];
            self.add(ATTEMPTS, labels, count);
        }
    }

    /// Counts incorrect responses.
    pub fn wrong(&mut self, count: u64) {
        self.add(WRONG_ANSWERS, Vec::new(), count);
    }

    /// Counts undelivered alarms.
    pub fn alarms_lost(&mut self, count: u64) {
        self.add(ALARMS_LOST, Vec::new(), count);
    }

    /// All counters as samples for the evaluator.
    pub fn samples(&self, instance: &str) -> Samples {
        let mut samples = Samples::default();
        for ((metric, labels), count) in &self.counts {
            let own = labels.iter().map(|(name, value)| (*name, value.as_str()));
            let labels: Vec<(&str, &str)> = own.chain([("instance", instance)]).collect();
            samples.add(metric, &labels, *count as f64);
        }
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_availability::WRITES;

    #[test]
    fn failure_counters_start_at_zero() {
        let mut counters = Counters::new();
        let lost = |counters: &Counters| {
            let samples = counters.samples("db1");
            assert!(samples.has(REQUESTS.name) && samples.has(WRONG_ANSWERS.name));
            samples.sum(REQUESTS.name, &[("outcome", "lost"), ("instance", "db1")])
        };
        assert_eq!(lost(&counters), 0.0);
        counters.ended(WRITES, "lost");
        counters.attempted(SocketAddr::from(([127, 0, 0, 1], 8000)), true);
        counters.took(Duration::from_micros(60));
        assert_eq!(lost(&counters), 1.0);
        let samples = counters.samples("db1");
        let sum = |metric: Metric, labels: &[(&str, &str)]| samples.sum(metric.name, labels);
        assert!(samples.has(ATTEMPTS.name) && sum(ATTEMPTS, &[("outcome", "failed")]) == 0.0);
        let latency = counters.latency.snapshot();
        assert_eq!((latency.count(), latency.sum_ns), (1, 60_000));
    }
}
