//! How long an admitted request may keep its credit.
//!
//! A request that waits for an unavailable partition must not hold up the table's other partitions, so it returns its
//! credit early. But if the nodes are merely slow, each such return adds to their backlog, until no response is in time.
//! The two cases differ in whether any request still completes quickly.

use std::cell::Cell;
use std::time::Duration;

const HOLD_MIN: Duration = Duration::from_millis(250);
/// A costlier request takes longer on a healthy cluster too.
const HOLD_PER_MIB: Duration = Duration::from_millis(500);
const HOLD_MAX: Duration = Duration::from_secs(4);
/// A request is not stuck before it has taken this many times as long as the fastest recent one.
const STUCK_FACTOR: u32 = 4;
/// How many requests count as recent. Nodes that have just become slow get too much work until these are replaced.
const SAMPLES: usize = 4;

#[derive(Default)]
pub struct Hold {
    /// The latencies of the latest requests that did not fail, newest first.
    recent: Cell<[Option<Duration>; SAMPLES]>,
}

impl Hold {
    /// The time after which a request of this cost counts as stuck, however fast others are.
    pub fn least(cost_bytes: usize) -> Duration {
        (HOLD_PER_MIB * (cost_bytes >> 20) as u32).clamp(HOLD_MIN, HOLD_MAX)
    }

    pub fn record(&self, latency: Duration) {
        let mut recent = self.recent.get();
        recent.rotate_right(1);
        recent[0] = Some(latency);
        self.recent.set(recent);
    }

    /// Whether a request that has run for this long, and for at least [`Hold::least`], should return its credit.
    pub fn is_stuck(&self, elapsed: Duration) -> bool {
        elapsed >= HOLD_MAX.min(STUCK_FACTOR * self.fastest())
    }

    /// The shortest recent latency.
    pub fn fastest(&self) -> Duration {
        self.recent.get().into_iter().flatten().min().unwrap_or_default()
    }
}
