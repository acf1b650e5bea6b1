//! The part of a drive that background I/O may take.
//!
//! The budget is a timeline on which shards reserve consecutive turns, so their bursts reach the drive one at a time. A turn
//! ends by the clock, so a stalled shard holds up no other. Requests never touch this state.

use std::num::NonZeroU64;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Without a configured rate, background work that is not urgent takes 1/N of the drive's time.
const DRIVE_PART: u64 = 2;
const MIB: u64 = 1 << 20;
/// One sample raises the estimated cost by at most 1/N and this much, so that a single stall does not throttle all jobs.
const RISE_PART: u64 = 8;
const RISE_NS_PER_MIB: u64 = 100_000;
/// A drive is assumed to write at least 10 MiB per second.
const NS_PER_MIB_MAX: u64 = 100_000_000;
/// The longest turn that an operation is charged afterwards.
const CHARGED_NS_MAX: u64 = 100_000_000;

/// The background I/O budget that the shards of one drive share.
#[derive(Debug, Default)]
pub struct DriveBudget {
    bytes_per_second: Option<NonZeroU64>,
    /// How long large writes take. It includes their wait behind requests, so the budget shrinks when those need the drive.
    measured_ns_per_mib: AtomicU64,
    /// When the last reserved turn ends.
    free_at_ns: AtomicU64,
}

impl DriveBudget {
    /// A fixed limit. With 0, the budget is half of the measured bandwidth instead, and urgent work may exceed it.
    pub fn new(bytes_per_second: u64) -> Self {
        DriveBudget { bytes_per_second: NonZeroU64::new(bytes_per_second), ..DriveBudget::default() }
    }

    /// Reserves a turn for `bytes`, and returns the time until it starts.
    pub(super) fn reserve_bytes(&self, now_ns: u64, bytes: u64, urgency: f64) -> u64 {
        let turn_ns = match self.bytes_per_second {
            Some(rate) => bytes * 1_000_000_000 / rate,
            None => DRIVE_PART * bytes * self.measured_ns_per_mib.load(Relaxed) / MIB,
        };
        self.reserve(now_ns, self.shorten(turn_ns, urgency))
    }

    /// Reserves a turn for an operation that has ended, and returns the time until the turn ends.
    pub(super) fn reserve_time(&self, now_ns: u64, took_ns: u64) -> u64 {
        let turn_ns = DRIVE_PART * took_ns;
        self.reserve(now_ns, turn_ns.min(CHARGED_NS_MAX)) + turn_ns
    }

    fn reserve(&self, now_ns: u64, turn_ns: u64) -> u64 {
        // Unused time is not saved up, because spending it would be a burst.
        self.free_at_ns.fetch_max(now_ns, Relaxed);
        self.free_at_ns.fetch_add(turn_ns, Relaxed) - now_ns
    }

    /// Shortens a turn or a wait, from an urgency of a half down to nothing at 1. Stalled writers are worse than a busy drive.
    pub(super) fn shorten(&self, duration_ns: u64, urgency: f64) -> u64 {
        if self.bytes_per_second.is_some() {
            return duration_ns;
        }
        (duration_ns as f64 * (2.0 - 2.0 * urgency).clamp(0.0, 1.0)) as u64
    }

    /// Records the duration of a large write. Of two concurrent samples, one may be lost.
    pub(super) fn observe(&self, bytes: u64, took_ns: u64) {
        let (old, sample) = (self.measured_ns_per_mib.load(Relaxed), took_ns.saturating_mul(MIB) / bytes);
        let new = old.midpoint(sample).min(old + old / RISE_PART + RISE_NS_PER_MIB);
        self.measured_ns_per_mib.store(new.min(NS_PER_MIB_MAX), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turns_ms(drive: &DriveBudget) -> [u64; 4] {
        [0.0, 0.5, 0.75, 1.0].map(|urgency| {
            let start_ns = drive.reserve_bytes(0, MIB, urgency);
            (drive.reserve(0, 0) - start_ns).div_ceil(1_000_000)
        })
    }

    #[test]
    fn urgent_work_exceeds_a_measured_budget_but_not_a_configured_one() {
        for (rate, expected) in [(0, [20, 20, 10, 0]), (200 * MIB, [5; 4])] {
            let drive = DriveBudget::new(rate);
            (0..100).for_each(|_| drive.observe(MIB, 10_000_000));
            assert_eq!(turns_ms(&drive), expected);
        }
    }

    #[test]
    fn one_stall_hardly_changes_the_budget() {
        let drive = DriveBudget::default();
        (0..100).for_each(|_| drive.observe(MIB, 10_000_000));
        drive.observe(MIB, 30_000_000_000);
        assert_eq!(turns_ms(&drive)[0], 23);
    }
}
