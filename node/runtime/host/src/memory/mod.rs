//! Deterministic in-memory disk, object store and executor, for tests and the simulator.
//!
//! The disk tracks written, cached and durable data in 512-byte sectors, so a test can cut power at any point and
//! choose which sectors survive. The executor runs on virtual time and advances only when driven.
//!
//! Nothing here is optimised, reads a real clock or uses unseeded randomness.

mod allocations;
mod disk;
mod drive;
mod executor;
mod faults;
mod media;
mod objects;
mod operations;
#[cfg(test)]
mod tests;

pub use crate::random::Random;
pub use allocations::{CountingAllocator, allocations, peak_bytes};
pub use disk::{MemoryBuffer, MemoryDisk};
pub use drive::{DriveCounts, DriveProfile, MemoryDrive};
pub use executor::TestRuntime;
pub use faults::{CERTAIN_PPM, Damage, DamageKind, FaultCounts, Faults};
pub use media::SECTOR_BYTES;
pub use objects::{MemoryObjects, StoreCalls, StoreFaults};
pub use operations::Append;

/// The seeds of a random test: the one in `EVENKEEL_SEED`, the range `a..b` in `EVENKEEL_SEEDS`, or the
/// first `count`.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |text: &str| text.parse::<u64>().expect("a seed is a number");
    if let Ok(seed) = std::env::var("EVENKEEL_SEED") {
        return number(&seed)..number(&seed) + 1;
    }
    match std::env::var("EVENKEEL_SEEDS") {
        Ok(range) => {
            let (first, end) = range.split_once("..").expect("EVENKEEL_SEEDS is a range a..b");
            number(first)..number(end)
        }
        Err(_) => 0..count,
    }
}
