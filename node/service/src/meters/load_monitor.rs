//! A core's cached clock and CPU headroom.
//!
//! Under load a timer samples the clock so that requests need not: the cached time is precise enough for one-second
//! buckets. When requests are rarer than ticks, as with canaries, the timer would cost more than they do. Each request
//! then reads the clock itself, and the core counts as having headroom.

use crate::headroom::NodeHeadroom;
use evenkeel_admission::{Headroom, TimerLag};
use evenkeel_host::Runtime;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The timer's period. Its lateness measures the core's headroom.
const TICK_INTERVAL: Duration = Duration::from_millis(20);
/// Ticks per round. The timer keeps running while a round has at least as many requests.
const ROUND_TICKS: u32 = 50;
const ROUND_US: u64 = TICK_INTERVAL.as_micros() as u64 * ROUND_TICKS as u64;
/// How late a tick is expected to be at most.
const TICK_MARGIN_NS: u64 = 1_000_000;

/// A core's cached clock and headroom estimate.
pub struct LoadMonitor<R> {
    runtime: R,
    now_us: Cell<u64>,
    lag: Cell<TimerLag>,
    /// The cores of the node, and which of them this one is.
    rooms: Arc<NodeHeadroom>,
    core: usize,
    room: Cell<Headroom>,
    is_running: Cell<bool>,
    /// Requests in this round.
    requests: Cell<u32>,
    /// When the round began, while the timer does not run.
    round_from_us: Cell<u64>,
}

impl<R: Runtime> LoadMonitor<R> {
    /// Its timer does not run yet.
    pub fn new(runtime: R, rooms: Arc<NodeHeadroom>, core: usize) -> Rc<LoadMonitor<R>> {
        let now_us = Cell::new(runtime.now_ns() / 1000);
        let lag = Cell::new(TimerLag::new(now_us.get()));
        let (room, is_running, requests, round_from_us) = Default::default();
        Rc::new(LoadMonitor { runtime, now_us, lag, rooms, core, room, is_running, requests, round_from_us })
    }

    /// Monotonic microseconds, at most 20 ms stale.
    pub fn now_us(self: &Rc<Self>) -> u64 {
        self.wake();
        self.now_us.get()
    }

    /// Records activity.
    pub fn wake(self: &Rc<Self>) {
        self.requests.set(self.requests.get().saturating_add(1));
        if !self.is_running.get() {
            self.refresh_or_start();
        }
    }

    /// Reads the clock.
    pub fn refresh(&self) -> u64 {
        let now_us = self.runtime.now_ns() / 1000;
        self.now_us.set(now_us);
        if !self.is_running.get() {
            // The core was nearly idle until now.
            self.record(0, now_us);
        }
        now_us
    }

    /// The combined headroom of this core and its node.
    pub fn room(&self) -> Headroom {
        self.room.get()
    }

    /// A future time just after the next tick. Under load, only ticks refill the buckets and change the headroom.
    pub fn next_sample_ns(&self) -> u64 {
        let due_ns = self.now_us.get() * 1000 + TICK_INTERVAL.as_nanos() as u64;
        due_ns.max(self.runtime.now_ns()) + TICK_MARGIN_NS
    }

    fn refresh_or_start(self: &Rc<Self>) {
        let now_us = self.refresh();
        if now_us >= self.round_from_us.get() + ROUND_US {
            self.round_from_us.set(now_us);
            self.requests.set(1);
        }
        if self.requests.get() >= ROUND_TICKS {
            self.is_running.set(true);
            let watch = Rc::clone(self);
            self.runtime.spawn(async move { watch.run().await });
        }
    }

    async fn run(&self) {
        let mut now_us = self.now_us.get();
        while self.requests.take() >= ROUND_TICKS {
            for _ in 0..ROUND_TICKS {
                let due_us = now_us + TICK_INTERVAL.as_micros() as u64;
                self.runtime.sleep(TICK_INTERVAL).await;
                now_us = self.refresh();
                self.record(now_us.saturating_sub(due_us), now_us);
            }
        }
        self.is_running.set(false);
    }

    fn record(&self, late_us: u64, now_us: u64) {
        let mut lag = self.lag.get();
        lag.record(late_us, now_us);
        self.lag.set(lag);
        self.rooms.set(self.core, lag.room());
        self.room.set(lag.room().max(self.rooms.of_node()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn the_timer_runs_while_requests_are_frequent() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let rooms = Arc::new(NodeHeadroom::new(2));
        let watch = LoadMonitor::new(runtime.clone(), rooms.clone(), 0);
        let ask_often = || (0..ROUND_TICKS).for_each(|_| watch.wake());
        runtime.pass(&disk, Duration::from_secs(5));
        assert!(!watch.is_running.get(), "no requests");
        assert_eq!(watch.now_us(), 5_000_000, "it has looked at once");
        ask_often();
        runtime.pass(&disk, Duration::from_millis(510));
        assert_eq!((watch.now_us(), watch.room()), (5_500_000, Headroom::Plenty));
        ask_often();
        runtime.pass(&disk, Duration::from_secs(1));
        assert!(watch.is_running.get(), "many have asked in the round before");
        runtime.pass(&disk, Duration::from_secs(2));
        assert!(!watch.is_running.get(), "no requests for more than a second");
        assert_eq!(watch.now_us(), 8_510_000);
        ask_often();
        rooms.set(1, Headroom::None);
        runtime.pass(&disk, Duration::from_millis(50));
        assert_eq!(watch.room(), Headroom::None, "both cores share one machine");
    }

    #[test]
    fn rare_requests_read_the_clock_and_start_no_timer() {
        let runtime = TestRuntime::new(1);
        let disk = MemoryDisk::automatic();
        let rooms = Arc::new(NodeHeadroom::new(2));
        let watch = LoadMonitor::new(runtime.clone(), rooms.clone(), 0);
        for request in 1..=200 {
            runtime.pass(&disk, Duration::from_millis(25));
            assert_eq!((watch.now_us(), watch.is_running.get()), (request * 25_000, false));
        }
        rooms.set(1, Headroom::None);
        watch.wake();
        assert_eq!(watch.room(), Headroom::None, "they hear of the other core all the same");
    }
}
