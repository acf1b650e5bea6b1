//! The archive: the logs and contents of partitions in an object store.
//!
//! - [`evenkeel_archive_format`], re-exported here, has the format, its readers and retention.
//! - An [`Archiver`] sees to what a core does about its log. It speaks to the store by a [`Courier`], whose [`Runner`] has a
//!   thread of its own. [`Patient`] is for those that ask a store themselves.
//!
//! The store is the only memory of what is archived. Objects never change, and their names tell what is in them. So two
//! that hold the same do no harm, and nothing has to be agreed on. Only [`Watermarks`] are overwritten.
//!
//! This crate knows no socket, no clock of its own, and not which store it is.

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
