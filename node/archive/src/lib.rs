//! The archive: partition logs and snapshots in an object store.
//!
//! - [`evenkeel_archive_format`], re-exported here, has the format, its readers and retention.
//! - An [`Archiver`] archives one core's WAL. It reaches the store through a [`Courier`], whose [`Runner`] has its own
//!   thread. [`Patient`] adds retries for direct users of a store.
//!
//! The store is the only record of what is archived. Objects are immutable and named by their content, so duplicates
//! are harmless and no coordination is needed. Only [`Watermarks`] are overwritten.
//!
//! This crate has no sockets or clock of its own, and is independent of the kind of store.

mod archiver;
mod base;
mod breath;
mod catching_up;
mod closing;
mod collector;
mod comparing;
mod counts;
mod courier;
mod gap_check;
mod live;
mod referee;
mod restoring;
mod rooms;
mod runner;
mod settling;
mod stretch;
mod watermark;
mod wishes;

pub use archiver::{Archiver, Settings, Unfinished};
pub use counts::Counts;
pub use courier::{Courier, Rebuilding, courier};
pub use evenkeel_archive_format::*;
pub use referee::ArchiveReferee;
pub use runner::Runner;
pub use watermark::{Watermark, Watermarks};

/// Internals that `tests/node` checks against a real engine.
#[doc(hidden)]
pub mod testing {
    pub use crate::collector::{About, Collector, Keeps};
    pub use crate::stretch::{Behind, Stretch};
}
