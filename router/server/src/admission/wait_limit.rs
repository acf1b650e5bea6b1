//! How long requests may wait, learned from the clients that give up.

use std::cell::Cell;
use std::ops::RangeInclusive;

/// Each client that gives up lowers the limit by a quarter, towards this part of its own wait.
const TIMED_OUT_WAIT_DIVISOR: u64 = 4;
/// The limit then rises again by a second in this many.
const RECOVERY_DIVISOR: u64 = 20;
/// It is restored at once after a pause of this length.
const IDLE_US: u64 = 1_000_000;

/// Times are monotonic microseconds.
pub struct WaitLimit {
    range_us: RangeInclusive<u64>,
    /// The limit that the last client to give up has left, and when it did.
    lowered_us: Cell<u64>,
    lowered_at_us: Cell<u64>,
    last_arrival_us: Cell<u64>,
}

impl WaitLimit {
    /// A limit that starts at the end of this range.
    pub fn new(range_us: RangeInclusive<u64>) -> WaitLimit {
        WaitLimit {
            lowered_us: Cell::new(*range_us.end()),
            range_us,
            lowered_at_us: Cell::new(0),
            last_arrival_us: Cell::new(0),
        }
    }

    pub fn at(&self, now_us: u64) -> u64 {
        let recovered_us = now_us.saturating_sub(self.lowered_at_us.get()) / RECOVERY_DIVISOR;
        (self.lowered_us.get() + recovered_us).min(*self.range_us.end())
    }

    pub fn record_arrival(&self, now_us: u64) {
        if now_us > self.last_arrival_us.replace(now_us) + IDLE_US {
            self.lowered_us.set(*self.range_us.end());
        }
    }

    /// Records that a client has given up on a request that waited for this long. The time to serve the request is left
    /// out, because no limit can shorten it.
    pub fn record_timeout(&self, waited_us: u64, now_us: u64) {
        let limit_us = self.at(now_us);
        let target_us = (waited_us / TIMED_OUT_WAIT_DIVISOR).max(*self.range_us.start());
        self.lowered_us.set(target_us.clamp(limit_us * 3 / 4, limit_us));
        self.lowered_at_us.set(now_us);
    }
}
