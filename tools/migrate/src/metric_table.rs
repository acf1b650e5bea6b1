//! Names and help texts of the forwarder's metrics.
//!
//! A test compares the help texts with `docs/metrics.md`.

use evenkeel_process::Metric;

pub const LAG: Metric = Metric::gauge(
    "evenkeel_forwarder_lag_seconds",
    "Age of the oldest record that is read but not delivered. It rises while a shard is blocked, and is 0 \
     when caught up or on standby.",
);
pub const FAILURES: Metric = Metric::counter(
    "evenkeel_forwarder_failures_total",
    "Failed deliveries to the handler, including retries.",
);
pub const DEAD_LETTERS: Metric =
    Metric::counter("evenkeel_forwarder_dead_letters_total", "Records moved to the dead-letter file.");

pub fn metrics() -> Vec<Metric> {
    vec![LAG, FAILURES, DEAD_LETTERS]
}
