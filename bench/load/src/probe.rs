//! Detects stalls of the machine that generates the load, which would otherwise pass for the target's latency.
//!
//! A thread that does nothing but sleep wakes late only if the hypervisor paused the machine or no CPU was free.

use serde::{Deserialize, Serialize};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The probe's sleep. A shorter one would keep the CPUs from idling, and so improve the latencies that it accompanies.
const PERIOD: Duration = Duration::from_millis(5);
/// A wake-up this late is a stall, so every stall of 10 ms is found.
const STALL_MIN: Duration = Duration::from_millis(5);

/// The times that the machine stood still.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MachineStalls {
    pub count: u64,
    pub total_us: u64,
    pub longest_us: u64,
}

impl MachineStalls {
    /// Merges those of another period or machine.
    pub fn add(&mut self, other: MachineStalls) {
        self.count += other.count;
        self.total_us += other.total_us;
        self.longest_us = self.longest_us.max(other.longest_us);
    }
}

/// When the machine was last seen running, and its stalls since they were last taken.
#[derive(Debug, Default)]
pub struct Probe(Mutex<(Option<Instant>, MachineStalls)>);

impl Probe {
    /// The body of the probe's thread. Returns when the channel is closed.
    pub fn run(&self, until_closed: &Receiver<()>) {
        drop(self.observe(Instant::now()));
        while until_closed.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
            drop(self.observe(Instant::now()));
        }
    }

    /// The stalls since the last call. They include one that has just ended, even if the probe has not woken yet.
    pub fn take(&self, now: Instant) -> MachineStalls {
        std::mem::take(&mut self.observe(now).1)
    }

    fn observe(&self, now: Instant) -> MutexGuard<'_, (Option<Instant>, MachineStalls)> {
        let mut state = self.0.lock().expect("nothing panics while it is locked");
        let (seen, stalls) = &mut *state;
        let late = now.saturating_duration_since(seen.unwrap_or(now) + PERIOD);
        if late >= STALL_MIN {
            let us = late.as_micros() as u64;
            stalls.add(MachineStalls { count: 1, total_us: us, longest_us: us });
        }
        *seen = (*seen).max(Some(now));
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_wake_ups_are_stalls_and_each_is_taken_once() {
        let (probe, began) = (Probe::default(), Instant::now());
        let at = |ms| began + Duration::from_millis(ms);
        [0, 5, 14, 49, 54].into_iter().for_each(|ms| drop(probe.observe(at(ms))));
        assert_eq!(probe.take(at(259)), MachineStalls { count: 2, total_us: 230_000, longest_us: 200_000 });
        drop(probe.observe(at(260)));
        assert_eq!(probe.take(at(261)), MachineStalls::default());
    }
}
