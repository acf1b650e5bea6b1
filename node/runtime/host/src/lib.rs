//! A shard's host interfaces: a disk ([`Disk`]), tasks, clocks and random numbers ([`Runtime`]), and an object store
//! ([`Objects`]). [`join`] runs several futures concurrently in one task. A [`Semaphore`] and a [`RateLimiter`] limit
//! the tasks of one core. A [`Histogram`] counts latencies.
//!
//! `node/runtime/driver` and `node/archive/objects` implement them on Linux. The in-memory versions (feature `memory`) tear, lose and
//! corrupt writes and run on virtual time, so everything above this crate can be tested deterministically from a seed.
//!
//! This crate does not interpret stored data.

pub mod containment;
pub mod disk;
pub mod histogram;
pub mod join;
#[cfg(feature = "memory")]
pub mod memory;
pub mod objects;
pub mod queue;
pub mod random;
mod rate_limiter;
pub mod runtime;
pub mod semaphore;
mod slicer;

pub use disk::{
    BLOCK_BYTES, BURST_BYTES, Disk, DiskError, FileId, FillPace, SECTOR_BYTES, SystemError, Unpaced,
};
pub use histogram::{Histogram, HistogramSnapshot};
pub use objects::{ObjectError, ObjectInfo, ObjectListing, Objects};
pub use rate_limiter::RateLimiter;
pub use runtime::{Mutant, Runtime, Urgency};
pub use semaphore::Semaphore;
pub use slicer::Slicer;
