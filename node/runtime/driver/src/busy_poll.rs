//! Busy-polling during page reads.
//!
//! Sleeping and waking costs about as much as a page read on a fast device, so an idle core polls for completions while
//! a read is in flight. If the read takes longer than a fast device would, the core sleeps until it completes.

use crate::cycles::Cycles;
use std::{cell::Cell, rc::Rc};

/// Time for which a read keeps a core awake.
const AWAKE_NS: u64 = 100_000;

/// A core's in-flight reads.
#[derive(Debug, Default)]
pub struct Reads {
    in_flight: Cell<u32>,
    /// When the core first became idle after the newest read started.
    idle_since: Cell<Option<Cycles>>,
}

/// Marks a read as in flight until dropped.
#[derive(Debug)]
pub struct BusyPollGuard(Rc<Reads>);

impl Reads {
    /// Records the start of a read.
    pub fn begin(self: &Rc<Self>) -> BusyPollGuard {
        self.in_flight.set(self.in_flight.get() + 1);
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
        self.in_flight.get() > 0 && since.elapsed_ns() < AWAKE_NS
    }
}

impl Drop for BusyPollGuard {
    fn drop(&mut self) {
        self.0.in_flight.set(self.0.in_flight.get() - 1);
    }
}
