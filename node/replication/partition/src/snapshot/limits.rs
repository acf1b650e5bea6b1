//! Rate and space limits for a core's incoming and outgoing snapshot transfers.
//!
//! All transfers share one rate limit. Below it they run as background work, which yields to requests.
//!
//! A transfer that runs out of disk space frees its pages, so space appears available again. The core remembers the
//! failure for a while, so that it is given no new replicas.

use crate::replication::backlog::BacklogCount;
use crate::snapshot::space::Replacements;
use evenkeel_host::{RateLimiter, Semaphore};
use std::cell::Cell;
use std::time::Duration;

/// Maximum concurrent incoming transfers per core.
pub(crate) const TRANSFERS_MAX: usize = 16;
/// Bytes in flight to one core, for each transfer that it allows: 6 MiB by default.
const WINDOW_BYTES: usize = 384 * 1024;
/// Unused rate is saved up for this long, so that late timers do not lower it.
const BURST: Duration = Duration::from_millis(10);
/// A core counts as full for this long after a transfer runs out of space. Placement picks another node within seconds,
/// or retries here occasionally if there is none.
const FULL_NS: u64 = 300_000_000_000;

/// A core's catch-up counters since it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransferCounts {
    /// Bytes of old log entries sent to lagging members.
    pub log_bytes: u64,
    /// Snapshot bytes sent, including retransmissions.
    pub snapshot_bytes: u64,
    /// The most unacknowledged bytes that one outgoing snapshot has had.
    pub in_flight_bytes_max: u64,
    /// Snapshots installed.
    pub installed: u64,
    /// Those of them that were incremental.
    pub incremental: u64,
    /// Incremental snapshots that did not match the local data.
    pub mismatches: u64,
}

/// The state that a core's snapshot transfers share.
pub(crate) struct Transfers {
    pub active: Semaphore,
    /// A replica's old and new tree coexist until the install. Only one lagging and one damaged replica do that at a
    /// time, which bounds the growth of the page file.
    pub lagging: Semaphore,
    pub damaged: Semaphore,
    pub backlogs: BacklogCount,
    pub replacements: Replacements,
    counts: Cell<TransferCounts>,
}

impl Default for Transfers {
    fn default() -> Transfers {
        Transfers {
            active: Semaphore::new(TRANSFERS_MAX),
            lagging: Semaphore::new(1),
            damaged: Semaphore::new(1),
            backlogs: BacklogCount::default(),
            replacements: Replacements::default(),
            counts: Cell::default(),
        }
    }
}

impl Transfers {
    /// One transfer's share of the window.
    pub fn window_bytes(&self, transfers_max: usize) -> u64 {
        (WINDOW_BYTES * transfers_max / self.active.users().clamp(1, transfers_max)) as u64
    }

    pub fn count(&self, change: impl FnOnce(&mut TransferCounts)) {
        let mut counts = self.counts.get();
        change(&mut counts);
        self.counts.set(counts);
    }

    pub fn counts(&self) -> TransferCounts {
        self.counts.get()
    }
}

/// Paces a core's snapshot transfers.
pub(crate) struct TransferPacer {
    pub rate: RateLimiter,
    /// Until then the core is full.
    full_until_ns: Cell<u64>,
    /// The core's free bytes when it first reported them after the failed transfer.
    insufficient_bytes: Cell<Option<u64>>,
}

impl Default for TransferPacer {
    fn default() -> TransferPacer {
        let rate = RateLimiter::with_burst(BURST);
        TransferPacer { rate, full_until_ns: Cell::new(0), insufficient_bytes: Cell::new(None) }
    }
}

impl TransferPacer {
    /// Records that a replica has caught up, or that its transfer ran out of space.
    pub fn record_end(&self, found_space: bool, now_ns: u64) {
        self.full_until_ns.set(if found_space { 0 } else { now_ns + FULL_NS });
        self.insufficient_bytes.set(None);
    }

    /// Whether a transfer recently ran out of space, with no success since, and the free space has not doubled.
    pub fn is_full(&self, free_bytes: u64, now_ns: u64) -> bool {
        let insufficient_bytes = self.insufficient_bytes.get().unwrap_or(free_bytes);
        self.insufficient_bytes.set(Some(insufficient_bytes));
        now_ns < self.full_until_ns.get() && free_bytes / 2 <= insufficient_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_space_clears_after_a_timeout_or_a_successful_transfer() {
        let pacer = TransferPacer::default();
        let is_full = |found_space, after_ns| {
            pacer.record_end(found_space, 5);
            pacer.is_full(100, 5 + after_ns)
        };
        let found = [is_full(false, FULL_NS - 1), is_full(false, FULL_NS), is_full(true, 0)];
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn out_of_space_clears_when_the_free_space_doubles() {
        let pacer = TransferPacer::default();
        assert!(!pacer.is_full(10, 0));
        pacer.record_end(false, 0);
        assert_eq!([100, 200, 202].map(|free_bytes| pacer.is_full(free_bytes, 1)), [true, true, false]);
        pacer.record_end(false, 2);
        assert!(pacer.is_full(202, 3));
    }
}
