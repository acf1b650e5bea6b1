//! Load generation and measurement for key-value stores.
//!
//! - [`operation`]: operations, and the two traits that a target implements.
//! - [`plan`]: rate, duration and workload. `names` parses the command-line syntax of workloads, keys and sizes.
//! - [`workload`]: generates a plan's operations.
//! - [`Starts`], [`Pacer`], [`Backlog`]: scheduling and overload detection.
//! - [`run()`]: executes a plan. [`serve()`] does so for another process.
//! - [`interval`]: the results of a time interval.
//! - [`closed_loop`], [`generator`]: drive the custom operations of experiments, which have no plan.
//! - [`items`], [`plain`], [`steps`], [`exchange`]: the data and requests that all compared systems share.
//!
//! It depends on no system under test: `bench/peers` and `bench/replicated-peers` use it too.

mod backlog;
pub mod closed_loop;
mod draw;
pub mod exchange;
mod flights;
pub mod generator;
mod heard;
pub mod interval;
pub mod items;
pub mod machine;
#[cfg(test)]
mod memory;
mod names;
pub mod operation;
mod pacer;
pub mod plain;
pub mod plan;
pub mod random;
pub mod run;
mod serve;
mod starts;
pub mod steps;
pub mod tally;
mod thread;
pub mod workload;

pub use backlog::Backlog;
pub use interval::{Faults, Interval, Latencies};
pub use operation::{Dataset, Fault, FaultKind, Kind, Operation, Session, Share, Sizes, Target};
pub use pacer::Pacer;
pub use plan::{Arrivals, Keys, Pace, Plan, Stretch, Workload};
pub use run::{LoadError, run};
pub use serve::serve;
pub use starts::Starts;
