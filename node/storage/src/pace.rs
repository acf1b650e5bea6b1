//! Pacing of background work: time slices separated by pauses. Higher urgency shortens the pauses; at maximum urgency
//! the work only yields.

use evenkeel_host::{Disk, Runtime};
use std::{cell::Cell, rc::Rc, time::Duration};

/// Length of a time slice: the longest that other tasks wait.
const SLICE_NS: u64 = 300_000;
/// When nothing is urgent, a pause is this many times as long as the slice before it.
const PAUSE_TO_SLICE: f64 = 3.0;
/// Longest pause.
const PAUSE_NS_MAX: u64 = 10 * SLICE_NS;
/// Shortest pause. A core that has nothing else to do falls asleep, and takes longer than this to wake up.
const PAUSE_NS_MIN: u64 = 20_000;
/// Maximum task hops between an IO completion and its waiters.
const HOPS: usize = 3;

/// The pacer of one background job.
pub(crate) struct Pacer<D, R> {
    disk: D,
    runtime: R,
    since_ns: Cell<u64>,
    pressure: Pressure,
}

/// The usage above which flushes are due.
pub(crate) fn due(budget: u64) -> u64 {
    budget / 2
}

/// The usage above which flushes run at full speed and the remaining budget is released as they progress.
pub(crate) fn hurried(budget: u64) -> u64 {
    budget - budget / 4
}

/// Flush urgency for this budget.
pub(crate) fn pressure(used: u64, budget: u64) -> f64 {
    let (due, hurried) = (due(budget), hurried(budget));
    used.saturating_sub(due) as f64 / (hurried - due).max(1) as f64
}

/// Current urgency of background work, from 0 (none) to 1 (full speed).
pub(crate) type Pressure = Rc<dyn Fn() -> f64>;

impl<D: Disk, R: Runtime> Pacer<D, R> {
    /// Starts pacing a job.
    pub(crate) fn new(disk: D, runtime: R, pressure: Pressure) -> Self {
        let since_ns = Cell::new(runtime.now_ns());
        Pacer { disk, runtime, since_ns, pressure }
    }

    /// Yields or pauses if the slice is used up. Call it often: no other task runs between calls.
    pub(crate) async fn yield_if_due(&self) {
        self.disk.pass_on();
        let worked_ns = self.runtime.now_ns().saturating_sub(self.since_ns.get());
        if worked_ns >= SLICE_NS {
            let pause_ns = worked_ns as f64 * PAUSE_TO_SLICE * (1.0 - (self.pressure)()).max(0.0);
            let pause_ns = (pause_ns as u64).min(PAUSE_NS_MAX);
            if pause_ns >= PAUSE_NS_MIN {
                self.runtime.sleep(Duration::from_nanos(pause_ns)).await;
            } else {
                for _ in 0..HOPS {
                    self.disk.give_way().await;
                }
            }
            self.since_ns.set(self.runtime.now_ns());
        }
    }
}
