//! Chaos: runs six nodes in three zones and a router, each on a machine of its own, while processes are killed and
//! stopped, links cut, disks slowed down, damaged (pages and logs of running nodes) and emptied, and nodes lost for
//! good, drained and added. Checks that clients never saw anything that a correct store cannot show, that their usual
//! retries were enough while two copies of a partition were whole, and that no two were ever in one zone.
//!
//! The faults come from a seed, but their effects on real processes differ from run to run. When they end,
//! everything must become whole by itself: every partition takes writes, every key can be read, and there are three
//! whole copies of everything, none of which lags. Then the history of all clients is judged, and each error and long
//! wait needs an excuse among the faults ([`client_impact`]). Other times are reported, never judged.
//!
//! It runs inside namespaces that `tests/cluster/chaos/run.sh` makes.

pub mod client_impact;
mod decommission;
mod disk;
pub mod faults;
mod machines;
mod members;
pub mod network;
pub mod quorum;
mod report;
mod run;
pub mod schedule;

pub use machines::SMALL_STORAGE;
pub use run::{Options, run};

use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum ChaosError {
    #[error("NOT RUN: {0}")]
    NotRun(String),
    #[error("NOT RUN to its end: {what}: {reason}")]
    System { what: String, reason: String },
    #[error("NOT RUN to its end: {0}")]
    Launch(#[from] evenkeel_local::LocalError),
    /// A process does not start or end as it should.
    #[error("{what}: {reason}")]
    Stuck { what: String, reason: String },
    #[error("everything was healed, and after {after:?} {what}")]
    NoRecovery { what: String, after: Duration },
    /// Clients or processes saw something wrong; it was printed.
    #[error("{count} {}", if *.count == 1 { "violation" } else { "violations" })]
    Violations { count: usize },
}
