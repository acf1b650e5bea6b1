//! Game days: planned fault injection on a live cluster, with client load, consistency checkers, an abort condition and
//! a report.
//!
//! This crate is independent of the tests' namespaces and machines.

mod brake;
mod clock;
mod course;
mod day;
mod faults;
pub mod gaps;
mod ground;
pub mod judge;
pub mod over_http;
mod plan;
mod random;
mod report;
mod steps;
mod turns;
mod watch;
pub mod workload;

pub use clock::Clock;
pub use day::{Day, GamedayError, run};
pub use plan::Plan;
pub use random::Random;
pub use steps::{Addresses, rehearse};

/// Formats an error.
fn said(error: impl std::fmt::Display) -> String {
    error.to_string()
}
