//! Busy-polling during page reads.
//!
//! Sleeping and waking costs about as much as a page read on a fast device, so an idle core polls for completions while
//! a read is in flight. If the read takes longer than a fast device would, the core sleeps until it completes.
//!
//! A deep queue of reads, as in a flush, waits for the device's throughput rather than its latency. Polling would then
//! only burn CPU time, and one wake-up serves many reads.

use crate::cycles::Cycles;
use std::{cell::Cell, rc::Rc};

/// Time for which a read keeps a core awake.
const AWAKE_NS: u64 = 100_000;
/// With more reads in flight, the core does not poll until all have completed.
const POLLED_READS_MAX: u32 = 8;

/// A core's in-flight reads.
#[derive(Debug, Default)]
pub struct Reads {
    in_flight: Cell<u32>,
    is_deep: Cell<bool>,
    /// When the core first became idle after the newest read started.
    idle_since: Cell<Option<Cycles>>,
}

/// Marks a read as in flight until dropped.
#[derive(Debug)]
pub struct BusyPollGuard(Rc<Reads>);

impl Reads {
    /// Records the start of a read.
    pub fn begin(self: &Rc<Self>) -> BusyPollGuard {
        let others = self.in_flight.replace(self.in_flight.get() + 1);
        self.is_deep.update(|is_deep| is_deep && others > 0 || others >= POLLED_READS_MAX);
        self.idle_since.set(None);
        BusyPollGuard(Rc::clone(self))
    }

    /// Number of reads in flight.
    pub fn in_flight(&self) -> u32 {
        self.in_flight.get()
    }

    /// Whether an idle core should keep polling.
    pub fn keep_awake(&self) -> bool {
        let since = self.idle_since.get().unwrap_or_else(Cycles::now);
        self.idle_since.set(Some(since));
        self.in_flight.get() > 0 && !self.is_deep.get() && since.elapsed_ns() < AWAKE_NS
    }
}

impl Drop for BusyPollGuard {
    fn drop(&mut self) {
        self.0.in_flight.set(self.0.in_flight.get() - 1);
    }
}
