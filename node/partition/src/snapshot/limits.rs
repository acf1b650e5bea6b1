//! The pace at which a core copies content, to and from other cores, and whether there is room for it.
//!
//! Copies of all partitions take turns, one piece a turn. How late a core wakes up is how long its requests wait. So
//! the pauses between turns get longer as soon as the core wakes up late, and shorter while it has little to do. Even
//! the longest pause lets a core copy some 16 MB a second.
//!
//! A copy for which the disk has no room gives its pages back, and then there seems to be room again. So the core
//! remembers it for a while: otherwise the same copy would be begun here again and again.

use evenkeel_host::Runtime;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Most copies that a core makes at the same time: each holds about a megabyte of pieces and pages in memory.
const COPIES_MAX: usize = 16;

/// Shortest time between two turns.
const PAUSE_NS_MIN: u64 = 200_000;
/// Longest time between two turns.
const PAUSE_NS_MAX: u64 = 8_000_000;
/// A core that wakes up later than this has requests waiting.
const LATE_NS: u64 = 300_000;
/// A core is full for so long after a copy has found no room. Another node is chosen within seconds; if there is none,
/// copies are tried here again, but not all the time.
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

/// The turns of one core.
pub(crate) struct Pace {
    /// When the next turn may begin.
    next_ns: Cell<u64>,
    pause_ns: Cell<u64>,
    /// Until then the core is full.
    full_until_ns: Cell<u64>,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { next_ns: Cell::new(0), pause_ns: Cell::new(PAUSE_NS_MIN), full_until_ns: Cell::new(0) }
    }
}

impl Pace {
    /// Waits for the turn to deal with one piece.
    pub async fn turn<R: Runtime>(&self, runtime: &R) {
        let now_ns = runtime.now_ns();
        let at_ns = self.next_ns.get().max(now_ns + PAUSE_NS_MIN);
        self.next_ns.set(at_ns + self.pause_ns.get());
        runtime.sleep(Duration::from_nanos(at_ns - now_ns)).await;
        self.adapt(runtime.now_ns().saturating_sub(at_ns));
    }

    /// A copy has ended: in its place, or because the disk has no room for it.
    pub fn note_end(&self, found_room: bool, now_ns: u64) {
        self.full_until_ns.set(if found_room { 0 } else { now_ns + FULL_NS });
    }

    /// Whether a copy has found no room lately, and none has since.
    pub fn is_full(&self, now_ns: u64) -> bool {
        now_ns < self.full_until_ns.get()
    }

    /// The core has woken up so late.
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
        let pace = Pace::default();
        (0..20).for_each(|_| pace.adapt(1_000_000));
        assert_eq!(pace.pause_ns.get(), PAUSE_NS_MAX);
        (0..200).for_each(|_| pace.adapt(50_000));
        assert_eq!(pace.pause_ns.get(), PAUSE_NS_MIN);
    }

    #[test]
    fn a_core_is_full_for_a_while_after_a_copy_has_found_no_room_or_until_one_does() {
        let pace = Pace::default();
        let is_full = |found_room, after_ns| {
            pace.note_end(found_room, 5);
            pace.is_full(5 + after_ns)
        };
        let found = [is_full(false, FULL_NS - 1), is_full(false, FULL_NS), is_full(true, 0)];
        assert_eq!(found, [true, false, false]);
    }

    #[test]
    fn all_copies_of_a_core_share_its_turns() {
        let (runtime, disk, pace) = (TestRuntime::new(1), MemoryDisk::automatic(), Pace::default());
        let turns = async {
            for _ in 0..10 {
                pace.turn(&runtime).await;
            }
        };
        runtime.block_on(&disk, turns);
        assert_eq!(runtime.now_ns(), 10 * PAUSE_NS_MIN);
    }
}
