//! Canaries, which probe a cluster continuously as applications would and report visible failures; and the alarm
//! definitions and evaluator.
//!
//! - [`start`] runs a canary on a thread. `canary` has its tasks, `probe` its requests and checks, `attempts` the
//!   retries, `look` the periodic monitoring, and `duty` the choice of the reporting canary.
//! - [`ALARMS`] is the source of the Prometheus rules, the manual page and the canaries' own evaluation.
//!
//! This crate is independent of host management and fault injection.

mod alarms;
mod attempts;
mod canary;
mod cluster;
mod config;
mod duty;
mod events;
mod keys;
mod look;
mod metric_table;
mod noticed;
mod numbers;
mod prepare;
mod probe;
mod process;
mod routers;
mod scraped;
#[cfg(test)]
mod testing;
mod untold;
mod watched;
mod web;

pub use alarms::{ALARMS, Alarm, How, Over, Severity, Shown, Term, Value, When, prometheus_rules};
pub use config::{AlarmsSection, AuthenticationSection, CanaryConfig, CanarySection, ClusterSection};
pub use keys::KEYS;
pub use metric_table::metrics;
pub use noticed::Noticed;
pub use process::{CanaryHandle, check_files, start};
pub use scraped::Samples;
