//! The two ways to advance disks and virtual time.

use super::{Cluster, Topic};
use evenkeel_host::Runtime;
use evenkeel_host::memory::MemoryDisk;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

pub trait Schedule {
    fn new_disk() -> MemoryDisk;
}

/// Disk writes complete at once, and conditions are polled. This is cheap enough for hours of virtual time.
pub struct Ordered {
    pub poll_interval: Duration,
    /// The timeout of `wait_for`.
    pub timeout: Duration,
    /// Whether the first core's disk also completes writes that no task awaits, before time advances.
    pub drains_first_disk: bool,
}

impl Schedule for Ordered {
    fn new_disk() -> MemoryDisk {
        MemoryDisk::automatic()
    }
}

impl<T: Topic> Cluster<T, Ordered> {
    /// Runs a future along with all other tasks.
    pub fn run<R>(&self, future: impl Future<Output = R>) -> R {
        let drained = self.disks.values().next().filter(|_| self.schedule.drains_first_disk);
        self.runtime.block_on(&drained.cloned().unwrap_or_else(MemoryDisk::automatic), future)
    }

    pub fn pass(&self, duration: Duration) {
        self.run(self.runtime.sleep(duration));
    }

    /// Runs until a condition holds or the timeout expires. Returns the elapsed time.
    pub fn until(&self, max_wait: Duration, holds: impl Fn(&Self) -> bool) -> Option<Duration> {
        let mut elapsed = Duration::ZERO;
        while elapsed <= max_wait {
            if holds(self) {
                return Some(elapsed);
            }
            self.pass(self.schedule.poll_interval);
            elapsed += self.schedule.poll_interval;
        }
        None
    }

    #[track_caller]
    pub fn wait_for(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let last_poll = self.schedule.timeout - self.schedule.poll_interval;
        assert!(self.until(last_poll, holds).is_some(), "{what} does not come true");
    }
}

/// Disk writes and timers interleave at random, and conditions are checked after each, so a test can stop between any two.
pub struct Shuffled {
    /// No time passes while a disk has anything to do.
    pub instant_disks: bool,
}

impl Schedule for Shuffled {
    fn new_disk() -> MemoryDisk {
        MemoryDisk::held()
    }
}

impl<T: Topic> Cluster<T, Shuffled> {
    /// Runs the ready tasks, then completes a write or advances time.
    pub fn turn(&mut self) {
        self.runtime.run_ready();
        let up = self.disks.iter().filter(|(core, _)| self.is_up(**core)).map(|(_, disk)| disk);
        let busy: Vec<&MemoryDisk> = up.filter(|disk| !disk.in_flight().is_empty()).collect();
        if !busy.is_empty() && (self.schedule.instant_disks || !self.random.once_in(4)) {
            let disk = busy[self.random.below(busy.len() as u64) as usize];
            let flying = disk.in_flight();
            disk.complete(flying[self.random.below(flying.len() as u64) as usize]);
        } else {
            assert!(self.runtime.next_timer(), "support is sent for ever");
        }
    }

    /// Runs until `over` holds or the timeout expires. Returns whether it held.
    pub fn until(&mut self, max_wait: Duration, mut over: impl FnMut(&Self) -> bool) -> bool {
        let end_ns = self.runtime.now_ns() + max_wait.as_nanos() as u64;
        while self.runtime.now_ns() < end_ns {
            self.runtime.run_ready();
            if over(self) {
                return true;
            }
            self.turn();
        }
        false
    }

    pub fn pass(&mut self, duration: Duration) {
        self.until(duration, |_| false);
    }

    /// Runs a future along with all other tasks, with a timeout.
    pub fn run<R: 'static>(
        &mut self,
        max_wait: Duration,
        future: impl Future<Output = R> + 'static,
    ) -> Option<R> {
        let result: Rc<RefCell<Option<R>>> = Rc::default();
        let slot = result.clone();
        self.runtime.spawn(async move { *slot.borrow_mut() = Some(future.await) });
        self.until(max_wait, |_| result.borrow().is_some());
        result.take()
    }
}
