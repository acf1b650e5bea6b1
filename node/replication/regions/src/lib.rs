//! The data plane of global tables: what a partition's leader does for the table's other replicas.
//!
//! ```text
//! Leader ─┬─ Follower per peer ─┬─ feed, resync ── MergeRows ───► Leader::merge in the other region
//!         ├─ purge              └─ verifier ────── DigestRange ─► Leader::digest
//!         └─ report ─► control plane
//! ```
//!
//! The backlog stays in the partition's change log. Memory and rates are limited per core and remote region, so an
//! unreachable region holds nothing that another one needs.
//!
//! Remote calls go through [`Environment`]. This crate knows nothing of sockets, routes or membership changes.

mod digest;
mod error;
mod feed;
mod follower;
mod handlers;
mod leader;
mod merges;
pub mod mutants;
mod notes;
mod pipeline;
mod purge;
mod remote;
mod report;
mod resync;
mod rows;
mod shared;
mod signal;
mod tombstones;
mod verifier;

pub use error::RequestError;
pub use leader::{Leader, Replicator};
pub use remote::{CallError, Environment, Reply, SENDER_BYTES_MAX};

use evenkeel_host::histogram::Histogram;
use std::cell::Cell;
use std::time::Duration;

/// Limits and periods of replication between regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The longest retry delay. Timeouts and the periods of saving progress and purging are multiples of it.
    pub interval_ms: u64,
    /// The pause between two comparisons of a partition with another replica.
    pub verify_interval_ms: u64,
    /// A larger backlog of one partition for one replica is replaced by a resync.
    pub backlog_bytes_max: u64,
    /// An older backlog is replaced by a resync.
    pub backlog_ms_max: u64,
    /// The read rate of resyncs and requested comparisons, per core and remote region.
    pub resync_bytes_per_second: u64,
    /// The read rate of continuous verification, per core and remote region; 0 disables it.
    pub verify_bytes_per_second: u64,
    /// Maximum rows read for one batch.
    pub batch_rows_max: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            interval_ms: 1000,
            verify_interval_ms: 300_000,
            backlog_bytes_max: 4 << 30,
            backlog_ms_max: 24 * 3_600_000,
            resync_bytes_per_second: 16 << 20,
            verify_bytes_per_second: 1 << 20,
            batch_rows_max: 512,
        }
    }
}

impl Settings {
    fn intervals(&self, count: u64) -> Duration {
        Duration::from_millis(self.interval_ms.saturating_mul(count))
    }
}

/// A core's counters since startup.
#[derive(Debug, Default)]
pub struct Counts {
    /// Rows of feeds that other regions have acknowledged.
    pub sent: Cell<u64>,
    /// Rows of resyncs that other regions have acknowledged.
    pub resynced: Cell<u64>,
    /// Bytes of all acknowledged batches.
    pub sent_bytes: Cell<u64>,
    /// Failed attempts to send a batch.
    pub failures: Cell<u64>,
    /// Rows of other regions that were applied here.
    pub merged: Cell<u64>,
    pub purged: Cell<u64>,
    /// Items compared with other regions.
    pub verified: Cell<u64>,
    /// Time from the oldest write of a batch until its acknowledgement.
    pub lag: Histogram,
}

fn add(counter: &Cell<u64>, count: u64) {
    counter.set(counter.get().saturating_add(count));
}
