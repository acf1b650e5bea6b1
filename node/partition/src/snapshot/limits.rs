//! Rate and space limits for a core's incoming and outgoing snapshot transfers.
//!
//! All transfers take turns, one piece at a time. Timer lag indicates how long requests are queueing, so the delay
//! between pieces grows when the core wakes late and shrinks while it is idle. The longest delay still allows about 16
//! MB per second.
//!
//! A transfer that runs out of disk space frees its pages, so space appears available again. The core remembers the
//! failure for a while, to avoid restarting the same transfer repeatedly.

use evenkeel_host::Runtime;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Maximum concurrent transfers per core. Each holds about a megabyte of pieces and pages in memory.
const COPIES_MAX: usize = 16;

/// Minimum delay between pieces.
const PAUSE_NS_MIN: u64 = 200_000;
/// Maximum delay between pieces.
const PAUSE_NS_MAX: u64 = 8_000_000;
/// A core that wakes up later than this has requests waiting.
const LATE_NS: u64 = 300_000;
/// A core counts as full for this long after a transfer runs out of space. Placement picks another node within seconds,
/// or retries here occasionally if there is none.
const FULL_NS: u64 = 300_000_000_000;

/// The snapshots that a core is receiving.
#[derive(Default)]
pub(crate) struct Transfers {
    /// Each transfer holds a clone.
    active: Rc<()>,
    installed: Cell<u64>,
}

impl Transfers {
    /// A permit for one more transfer, unless there are too many.
    pub fn begin(&self) -> Option<Rc<()>> {
        (Rc::strong_count(&self.active) <= COPIES_MAX).then(|| self.active.clone())
    }

    /// The window of one transfer. All of them share 2 MiB, half of what a link queues.
    pub fn window_bytes(&self) -> u64 {
        2 * 1024 * 1024 / (Rc::strong_count(&self.active) - 1).max(1) as u64
    }

    pub fn record_install(&self) {
        self.installed.update(|count| count + 1);
    }

    pub fn installed(&self) -> u64 {
        self.installed.get()
    }
}

/// Paces a core's snapshot transfers.
pub(crate) struct TransferPacer {
    /// When the next piece may start.
    next_ns: Cell<u64>,
    pause_ns: Cell<u64>,
    /// Until then the core is full.
    full_until_ns: Cell<u64>,
}

impl Default for TransferPacer {
    fn default() -> TransferPacer {
        TransferPacer {
            next_ns: Cell::new(0),
            pause_ns: Cell::new(PAUSE_NS_MIN),
            full_until_ns: Cell::new(0),
        }
    }
}

impl TransferPacer {
    /// Waits until the next piece may be processed.
    pub async fn turn<R: Runtime>(&self, runtime: &R) {
        let now_ns = runtime.now_ns();
        let at_ns = self.next_ns.get().max(now_ns + PAUSE_NS_MIN);
        self.next_ns.set(at_ns + self.pause_ns.get());
        runtime.sleep(Duration::from_nanos(at_ns - now_ns)).await;
        self.adapt(runtime.now_ns().saturating_sub(at_ns));
    }

    /// Records that a transfer was installed or ran out of space.
    pub fn note_end(&self, found_room: bool, now_ns: u64) {
        self.full_until_ns.set(if found_room { 0 } else { now_ns + FULL_NS });
    }

    /// Whether a transfer recently ran out of space, with no success since.
    pub fn is_full(&self, now_ns: u64) -> bool {
        now_ns < self.full_until_ns.get()
    }

    /// Adapts the delay to the observed timer lag.
    fn adapt(&self, late_ns: u64) {
        let pause_ns = self.pause_ns.get();
        let pause_ns = if late_ns > LATE_NS { pause_ns * 3 / 2 } else { pause_ns - pause_ns / 16 };
        self.pause_ns.set(pause_ns.clamp(PAUSE_NS_MIN, PAUSE_NS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn copies_are_slow_while_a_core_is_busy_and_fast_when_it_is_idle() {
        let pace = TransferPacer::default();
        (0..20).for_each(|_| pace.adapt(1_000_000));
        assert_eq!(pace.pause_ns.get(), PAUSE_NS_MAX);
        (0..200).for_each(|_| pace.adapt(50_000));
        assert_eq!(pace.pause_ns.get(), PAUSE_NS_MIN);
    }

    #[test]
    fn a_core_is_full_for_a_while_after_a_copy_has_found_no_room_or_until_one_does() {
        let pace = TransferPacer::default();
        let is_full = |found_room, after_ns| {
            pace.note_end(found_room, 5);
            pace.is_full(5 + after_ns)
        };
        let found = [is_full(false, FULL_NS - 1), is_full(false, FULL_NS), is_full(true, 0)];
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn all_copies_of_a_core_share_its_turns() {
        let (runtime, disk, pace) = (TestRuntime::new(1), MemoryDisk::automatic(), TransferPacer::default());
        let turns = async {
            for _ in 0..10 {
                pace.turn(&runtime).await;
            }
        };
        runtime.block_on(&disk, turns);
        assert_eq!(runtime.now_ns(), 10 * PAUSE_NS_MIN);
    }
}
