//! The default rates of the scrub and of backfills.
//!
//! Each has a part of the drive's bandwidth, which the shards that are doing that work divide equally. An idle shard takes no
//! share, so a single busy one gets as much as its CPU should spend.

use super::BackgroundQueue;
use evenkeel_host::Runtime;
use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Stands for a rate that is not configured. It is beyond the integers of TOML.
pub const DEFAULT_RATE: u64 = 1 << 63;

const MIB: u64 = 1 << 20;
/// The bandwidth of a default cloud volume. On a slower drive, the drive's budget is the tighter limit.
const BANDWIDTH_MIN: u64 = 125 * MIB;
/// A shard is busy if it has requested its rate in this period or the previous one.
const PERIOD_NS: u64 = 4_000_000_000;
/// The low bits of a period's record count its shards.
const COUNT_BITS: u32 = 20;

/// Work that has a default rate.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum PacedWork {
    Scrub,
    Backfill,
}

impl PacedWork {
    /// The rate of each of the `shards` that are busy on a drive.
    fn default_rate(self, bandwidth: u64, shards: u64) -> u64 {
        let bandwidth = bandwidth.max(BANDWIDTH_MIN);
        match self {
            PacedWork::Scrub => (bandwidth / 8 / shards).min(4 * MIB),
            PacedWork::Backfill => (bandwidth / 4 / shards).min(16 * MIB),
        }
    }
}

/// Counts a drive's busy shards, for each kind of work, in even and in odd periods.
#[derive(Debug, Default)]
pub(super) struct BusyShards([[AtomicU64; 2]; 2]);

/// The last period in which a shard was counted, for each kind of work.
#[derive(Default)]
pub(super) struct CountedPeriods([Cell<u64>; 2]);

impl BusyShards {
    /// Counts the caller as busy, and returns the number of busy shards.
    fn join(&self, kind: PacedWork, counted: &CountedPeriods, now_ns: u64) -> u64 {
        // Period 0 means never.
        let period = now_ns / PERIOD_NS + 1;
        let record = |period: u64| &self.0[kind as usize][(period % 2) as usize];
        if counted.0[kind as usize].replace(period) != period {
            record(period).fetch_max(period << COUNT_BITS, Relaxed);
            record(period).fetch_add(1, Relaxed);
        }
        let shards = |period: u64| {
            record(period).load(Relaxed).saturating_sub(period << COUNT_BITS) % (1 << COUNT_BITS)
        };
        shards(period).max(shards(period - 1)).max(1)
    }
}

impl<R: Runtime> BackgroundQueue<R> {
    /// The bytes per second that this shard may read now: `configured`, or its share if that is [`DEFAULT_RATE`]. A job
    /// calls this for each step, which marks the shard as busy.
    pub fn rate(&self, kind: PacedWork, configured: u64) -> u64 {
        if configured != DEFAULT_RATE {
            return configured;
        }
        let drive = self.drive.borrow();
        kind.default_rate(
            drive.bandwidth(),
            drive.busy_shards.join(kind, &self.counted_periods, self.now_ns()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DriveBudget;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use std::{sync::Arc, time::Duration};

    #[test]
    fn busy_shards_divide_the_default_rate_of_their_drive() {
        let runtime = TestRuntime::new(1);
        let drive = Arc::new(DriveBudget::default());
        let shards: Vec<_> = (0..64).map(|_| BackgroundQueue::new(runtime.clone())).collect();
        for shard in &shards {
            shard.share(Arc::clone(&drive), 0);
        }
        let total = |kind, busy: usize, configured| {
            let mut total = 0;
            for _ in 0..10 {
                runtime.pass(&MemoryDisk::automatic(), Duration::from_secs(1));
                total = shards[..busy].iter().map(|shard| shard.rate(kind, configured)).sum::<u64>();
            }
            total
        };
        assert_eq!(total(PacedWork::Scrub, 64, DEFAULT_RATE), BANDWIDTH_MIN / 8);
        assert_eq!(total(PacedWork::Scrub, 1, DEFAULT_RATE), 4 * MIB);
        assert_eq!(total(PacedWork::Backfill, 32, DEFAULT_RATE), BANDWIDTH_MIN / 4);
        assert_eq!(total(PacedWork::Backfill, 1, DEFAULT_RATE), 16 * MIB);
        assert_eq!(total(PacedWork::Scrub, 64, 4 * MIB), 256 * MIB, "a configured rate is per shard");
    }

    #[test]
    fn a_fast_drive_gives_every_shard_the_full_rate() {
        assert_eq!(PacedWork::Scrub.default_rate(4096 * MIB, 64), 4 * MIB);
        assert_eq!(PacedWork::Backfill.default_rate(4096 * MIB, 64), 16 * MIB);
    }
}
