//! Load generation and measurement for key-value stores.
//!
//! - [`operation`]: operations, and the two traits that a target implements.
//! - [`plan`]: rate, duration and workload. `names` parses the command-line syntax of workloads, keys and sizes.
//! - [`workload`]: generates a plan's operations.
//! - [`ArrivalTimes`], [`Pacer`], [`Backlog`]: scheduling and overload detection.
//! - [`run()`]: executes a plan. [`serve()`] does so for another process.
//! - [`interval`]: the results of a time interval. [`results`] summarizes, merges and compares them.
//! - [`experiment`], [`recording`]: the same generator on the calling thread, beside a scenario.
//! - [`Span`]: the loop of a worker with one operation in flight. [`tally`] counts its outcomes.
//! - [`closed_loop`]: such workers that own a connection or a share of the keys, and verify their responses.
//! - [`open_loop`]: the same workers at a fixed rate.
//! - [`steady`], [`cgroup`]: the workload with more data than memory, and the limit on that memory.
//! - [`history`]: the workload of linearizability checks.
//! - [`values`], [`items`], [`templates`], [`steps`], [`exchange`]: the data and requests that all compared systems share.
//!
//! It depends on no client or server: `bench/peers` and `bench/replicated-peers` use it too.

mod arrivals;
mod backlog;
pub mod bursts;
pub mod cgroup;
pub mod closed_loop;
pub mod device;
mod distributions;
pub mod exchange;
pub mod experiment;
pub mod history;
mod in_flight;
pub mod interval;
pub mod items;
pub mod machine;
#[cfg(test)]
mod memory;
mod names;
pub mod open_loop;
pub mod operation;
mod pacer;
pub mod plan;
mod probe;
pub mod recording;
pub mod results;
pub mod run;
mod serve;
mod span;
mod stall_detector;
pub mod steady;
pub mod steps;
pub mod tally;
pub mod templates;
mod thread;
pub mod values;
pub mod workload;

pub use arrivals::ArrivalTimes;
pub use backlog::Backlog;
pub use evenkeel_host::random;
pub use interval::{Faults, Inherited, Interval, Latencies};
pub use operation::{Dataset, Fault, FaultKind, Kind, Operation, Session, Sizes, Target, ThreadIndex};
pub use pacer::Pacer;
pub use plan::{Arrivals, Keys, Pace, Plan, Stage, Workload};
pub use probe::MachineStalls;
pub use run::{LoadError, run};
pub use serve::serve;
pub use span::Span;
pub use values::Shape;
