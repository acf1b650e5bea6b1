//! The CPU share of flushes and checkpoints. A [`Slicer`] yields to requests after each time slice. A [`Pacer`] also pauses
//! between bursts of slices, the less the more urgent its work is.

use evenkeel_host::{Disk, Runtime, Slicer, Urgency};
use std::{cell::Cell, rc::Rc, time::Duration};

/// Work between two pauses.
const BURST_NS: u64 = 300_000;
/// When nothing is urgent, a pause is this many times as long as the burst before it.
const PAUSE_TO_BURST: f64 = 3.0;
const PAUSE_NS_MAX: u64 = 10 * BURST_NS;
/// Shortest pause. A core that has nothing else to do falls asleep, and takes longer than this to wake up.
const PAUSE_NS_MIN: u64 = 20_000;
/// Memtable entries freed between clock checks.
pub(crate) const FREED_AT_ONCE: usize = 64;

/// The pacer of one background job.
pub(crate) struct Pacer<D, R> {
    disk: D,
    runtime: R,
    slicer: Slicer<R>,
    since_ns: Cell<u64>,
    pressure: Pressure,
}

/// The memtable usage above which flushes are due. Near their capacity, writers add as much during a flush as it frees, and
/// both must fit beside the reserves.
pub(crate) fn due(budget: u64) -> u64 {
    budget / 8 * 3
}

/// The same for the WAL's files.
pub(crate) fn wal_due(files_max: u64) -> u64 {
    files_max / 2
}

/// The usage above which writers are slowed to the rate of the flushes.
pub(crate) fn urgent(budget: u64) -> u64 {
    budget - budget / 4
}

/// Flush urgency. It rises from 0 at `due` to 1 a quarter of the budget later.
pub(crate) fn pressure(used: u64, due: u64, budget: u64) -> f64 {
    used.saturating_sub(due) as f64 / (budget / 4).max(1) as f64
}

/// Current urgency of background work, from 0 (none) to 1 (full speed).
pub(crate) type Pressure = Rc<dyn Fn() -> f64>;

impl<D: Disk, R: Runtime> Pacer<D, R> {
    pub(crate) fn new(disk: D, runtime: R, pressure: Pressure) -> Self {
        let since_ns = Cell::new(runtime.now_ns());
        Pacer { disk, slicer: Slicer::new(&runtime, Urgency::High), runtime, since_ns, pressure }
    }

    /// Frees memtable entries in small batches.
    pub(crate) async fn free(&self, mut entries: impl Iterator<Item = ()>) {
        while entries.by_ref().take(FREED_AT_ONCE).count() > 0 {
            self.yield_if_due().await;
        }
    }

    /// Yields or pauses if the slice is used up. Call it often: no other task runs between calls.
    pub(crate) async fn yield_if_due(&self) {
        self.disk.submit_reads();
        let runtime = &self.runtime;
        let worked_ns = runtime.now_ns().saturating_sub(self.since_ns.get());
        if worked_ns >= BURST_NS {
            let pause_ns = worked_ns as f64 * PAUSE_TO_BURST * (1.0 - (self.pressure)()).max(0.0);
            let pause_ns = (pause_ns as u64).min(PAUSE_NS_MAX);
            if pause_ns >= PAUSE_NS_MIN {
                runtime.sleep(Duration::from_nanos(pause_ns)).await;
            }
            self.since_ns.set(runtime.now_ns());
        }
        let waited_ns = self.slicer.yield_under(&*self.pressure).await;
        self.since_ns.update(|since_ns| since_ns + waited_ns);
    }
}
