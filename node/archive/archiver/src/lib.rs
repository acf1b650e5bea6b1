//! The archive: partition logs and snapshots in an object store.
//!
//! - [`evenkeel_archive_format`], re-exported here, has the format, its readers and retention.
//! - An [`Archiver`] archives one core's WAL. It reaches the store through a [`StoreProxy`], whose [`StoreWorker`] has its own
//!   thread. [`RetryStore`] adds retries for direct users of a store.
//!
//! The store is the only record of what is archived. Objects are immutable and named by their content, so duplicates
//! are harmless and no coordination is needed within a [timeline](timelines). Only [`Watermarks`] are overwritten.
//!
//! This crate has no sockets or clock of its own, and is independent of the kind of store.

mod accepted_loss;
mod archiver;
mod backup_index;
mod buffer_pool;
mod catch_up;
mod claim;
mod collector;
mod context;
mod conversion;
mod counts;
mod divergence;
mod duty_cycle;
mod earlier_timeline;
mod gap_check;
mod log_run;
mod record_buffer;
mod repair;
mod restorable;
mod restore;
mod shutdown;
mod snapshot_writer;
mod snapshots;
mod staleness;
mod store_proxy;
mod store_worker;
mod survey;
mod timeline_steps;
mod upload;
mod verification;
mod verifier;
mod waiters;
mod watermark;

pub use archiver::Archiver;
pub use context::{ArchiverError, Settings};
pub use counts::Counts;
pub use evenkeel_archive_format::*;
pub use store_proxy::{RebuildStream, StoreProxy};
pub use store_worker::{StoreWorker, store_proxy};
pub use verifier::ArchiveVerifier;
pub use watermark::{Watermark, Watermarks};

/// Internals that `tests/node` checks against a real engine.
#[doc(hidden)]
pub mod testing {
    pub use crate::collector::{Buffering, Collector, PartitionInfo};
    pub use crate::log_run::{LogRun, Suffix};
}
