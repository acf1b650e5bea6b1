//! Load on a system that keeps items, and what it measures.
//!
//! - [`operation`]: what is asked, and the two traits by which a system is asked.
//! - [`plan`]: how much, for how long, and of what. Commands name workloads, keys and sizes as `names` reads them.
//! - [`workload`]: the operations that are drawn for a plan.
//! - [`Starts`], [`Pacer`], [`Backlog`]: when operations begin, and whether they come too fast.
//! - [`run()`]: carries out a plan. [`serve()`] does so for another program.
//! - [`interval`]: what has ended in a stretch of time.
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
