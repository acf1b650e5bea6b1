//! The queue of one priority: consecutive turns, on a clock that slows down while higher priorities have the drive.
//!
//! A turn ends by the clock, so a stalled shard holds up no other. A race between shards can move one turn, and no later ones.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A hold ends this soon after an overload. It covers the turns that 64 shards reserve ahead at the lowest configured rate.
const HOLD_NS_MAX: u64 = 4_000_000_000;

#[derive(Debug)]
pub(super) struct Timeline {
    /// While it is held, the clock runs at 1/N of its speed, so that work of a low priority still finishes.
    floor_part: u64,
    /// When the last reserved turn ends, on this timeline's clock.
    free_at_ns: AtomicU64,
    /// When higher priorities release the drive, in real time.
    held_until_ns: AtomicU64,
    /// The time before that during which they did not hold it.
    unheld_ns: AtomicU64,
}

impl Timeline {
    pub(super) fn new(floor_part: u64) -> Timeline {
        let zero = AtomicU64::default;
        Timeline { floor_part, free_at_ns: zero(), held_until_ns: zero(), unheld_ns: zero() }
    }

    fn clock_ns(&self, now_ns: u64) -> u64 {
        let since_hold_ns = now_ns.saturating_sub(self.held_until_ns.load(Relaxed));
        let unheld_ns = self.unheld_ns.load(Relaxed) + since_hold_ns;
        unheld_ns + now_ns.saturating_sub(unheld_ns) / self.floor_part
    }

    /// Reserves the next turn, and returns its start on this timeline's clock.
    pub(super) fn reserve(&self, now_ns: u64, turn_ns: u64) -> u64 {
        // Unused time is not saved up, because spending it would be a burst.
        self.free_at_ns.fetch_max(self.clock_ns(now_ns), Relaxed);
        self.free_at_ns.fetch_add(turn_ns, Relaxed)
    }

    /// Gives time to a higher priority. That postpones the turns that are already reserved too.
    pub(super) fn hold(&self, now_ns: u64, duration_ns: u64) {
        let released_ns = self.held_until_ns.fetch_max(now_ns, Relaxed);
        self.unheld_ns.fetch_add(now_ns.saturating_sub(released_ns), Relaxed);
        self.held_until_ns.fetch_add(duration_ns, Relaxed);
        self.held_until_ns.fetch_min(now_ns + HOLD_NS_MAX, Relaxed);
    }

    /// The real time until the clock shows `start_ns`, unless more holds follow.
    pub(super) fn wait_ns(&self, now_ns: u64, start_ns: u64) -> u64 {
        let left_ns = start_ns.saturating_sub(self.clock_ns(now_ns));
        let held_ns = self.held_until_ns.load(Relaxed).saturating_sub(now_ns);
        left_ns.saturating_mul(self.floor_part).min(left_ns + held_ns - held_ns / self.floor_part)
    }

    /// The share of the time that its floor takes from higher priorities; 0 if all its turns have ended.
    pub(super) fn floor_in_use(&self, now_ns: u64) -> f64 {
        let is_busy = self.free_at_ns.load(Relaxed) > self.clock_ns(now_ns);
        if is_busy { 1.0 / self.floor_part as f64 } else { 0.0 }
    }
}
