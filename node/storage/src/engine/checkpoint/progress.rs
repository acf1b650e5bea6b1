//! Reports the progress of a flush to the throttle and to waiting writers.

use crate::engine::state::EngineState;
use crate::partitions::Progress;
use evenkeel_host::{Disk, Runtime};
use std::{cell::Cell, rc::Rc};

/// Progress is reported after this many bytes, or after 1/N of the memtable budget if that is less.
const REPORT_BYTES_MAX: u64 = 256 * 1024;
const REPORT_PART: u64 = 64;

/// Held from the start of a flush until it has freed its memtable.
pub(in crate::engine) struct FlushProgress<'a, D: Disk, R: Runtime> {
    state: &'a EngineState<D, R>,
    progress: Rc<Progress>,
    report_bytes: u64,
    reported_bytes: Cell<u64>,
}

impl<'a, D: Disk, R: Runtime> FlushProgress<'a, D, R> {
    /// Starts a flush of about `items` items, which take `bytes`.
    pub(in crate::engine) fn begin(state: &'a EngineState<D, R>, items: u64, bytes: u64) -> Self {
        let progress = Progress::of(items, bytes);
        let mut partitions = state.partitions.borrow_mut();
        partitions.begin_progress(&progress);
        let report_bytes = REPORT_BYTES_MAX.min(partitions.bytes_max() / REPORT_PART);
        state.flush_reported_ns.update(|reported_ns| reported_ns.or(Some(state.runtime.now_ns())));
        FlushProgress { state, progress, report_bytes, reported_bytes: Cell::new(0) }
    }

    /// Counts one flushed item.
    pub(in crate::engine) fn pass(&self) {
        self.progress.pass();
        if self.progress.flushed_bytes() >= self.reported_bytes.get() + self.report_bytes {
            self.measure();
            self.state.waiters.wake();
        }
    }

    /// A flush that is not urgent pauses on purpose, and says nothing about the rate that writers could have.
    fn measure(&self) {
        let now_ns = self.state.runtime.now_ns();
        let flushed_bytes = self.progress.flushed_bytes();
        let bytes = flushed_bytes - self.reported_bytes.replace(flushed_bytes);
        let since_ns = self.state.flush_reported_ns.replace(Some(now_ns)).unwrap_or(now_ns);
        if bytes > 0 && self.state.pressure() >= 1.0 {
            let budget = self.state.partitions.borrow().bytes_max();
            self.state.throttle.borrow_mut().measure(bytes, now_ns.saturating_sub(since_ns), budget);
        }
    }
}

impl<D: Disk, R: Runtime> Drop for FlushProgress<'_, D, R> {
    fn drop(&mut self) {
        self.measure();
        self.state.partitions.borrow_mut().end_progress(&self.progress);
        self.state.throttle.borrow_mut().end_flush(self.state.runtime.now_ns());
        // If the next flush is due already, the commit before it counts as part of its time.
        if !self.state.partitions.borrow().is_flush_due() {
            self.state.flush_reported_ns.set(None);
        }
        self.state.waiters.wake();
    }
}
