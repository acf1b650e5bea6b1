//! Canaries, which probe a cluster continuously as applications would and report visible failures; and the alarm
//! definitions and evaluator.
//!
//! - [`start`] runs a canary on a thread. `canary` has its tasks, `probe` its requests and checks, `attempts` the
//!   retries, `poll` the periodic monitoring, and `election` the choice of the reporting canary.
//! - [`ALARMS`] is the source of the Prometheus rules, the manual page and the canaries' own evaluation.
//!
//! This crate is independent of host management and fault injection.

mod alarms;
mod attempts;
mod canary;
mod cluster;
mod config;
mod counters;
mod election;
mod endpoints;
mod events;
mod failover;
mod findings;
mod keys;
mod metric_table;
mod observations;
mod poll;
mod prepare;
mod probe;
mod process;
mod routers;
mod scrape;
mod spool;
#[cfg(test)]
mod testing;
mod web;

pub use alarms::{
    ALARMS, Aggregation, Alarm, DisplayUnit, Severity, Term, Threshold, TimeRange, Value, prometheus_rules,
};
pub use config::{
    AlarmsSection, AuthenticationSection, CanaryConfig, CanarySection, ClusterSection, RegionSection,
};
pub use keys::KEYS;
pub use metric_table::metrics;
pub use observations::Observations;
pub use process::{CanaryHandle, check_files, start};
pub use scrape::Samples;
