//! Game days: planned fault injection on a live cluster, with client load, consistency checkers, an abort condition and
//! a report.
//!
//! This crate is independent of the tests' namespaces and machines.

mod abort;
pub mod checker;
mod day;
mod execution;
mod faults;
pub mod gaps;
pub mod http_transport;
mod intervals;
mod plan;
mod preflight;
mod report;
mod steps;
mod watch;
pub mod workload;

pub use day::{GameDay, GamedayError, run};
pub use evenkeel_load::history::Clock;
pub use evenkeel_load::random::Random;
pub use plan::Plan;
pub use steps::{Addresses, list_commands};

fn to_text(error: impl std::fmt::Display) -> String {
    error.to_string()
}
