//! Paces the zero-fill of a new segment file by the WAL's own progress.
//!
//! A spare file is wanted when a segment opens, and is not needed before two have been written. Each phase fills it during
//! a different third of the first one. That is three times the WAL's rate, whatever the drive could do.

use super::log::Log;
use crate::background::{BackgroundQueue, PHASES};
use crate::mutants;
use evenkeel_host::{Disk, FillPace, Runtime};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

/// A slower WAL is treated as if a segment lasted this long, so that an idle shard gets its spare file too.
const SEGMENT_TIME_MAX: Duration = Duration::from_secs(120);

/// The fill of one file.
pub(super) struct SegmentFill<'a, D: Disk, R> {
    log: &'a RefCell<Log<D>>,
    queue: &'a BackgroundQueue<R>,
    runtime: &'a R,
    /// The time and the WAL's position when the file was first wanted.
    began_ns: u64,
    began_at_bytes: u64,
    filled_bytes: Cell<u64>,
}

/// A fill that waits for the WAL to reach a position.
pub(crate) struct WaitingFill {
    due_at_bytes: u64,
    waker: Waker,
}

impl<'a, D: Disk, R: Runtime> SegmentFill<'a, D, R> {
    pub(super) fn new(log: &'a RefCell<Log<D>>, queue: &'a BackgroundQueue<R>, runtime: &'a R) -> Self {
        SegmentFill {
            log,
            queue,
            runtime,
            began_ns: runtime.now_ns(),
            began_at_bytes: log.borrow().ring.written_bytes(),
            filled_bytes: Cell::new(0),
        }
    }

    async fn until_due(&self, bytes: u64) {
        let segment_bytes = self.log.borrow().config().segment_bytes;
        let filled_bytes = self.filled_bytes.replace(self.filled_bytes.get() + bytes);
        let after_bytes = (self.queue.phase() * segment_bytes + filled_bytes) / PHASES;
        let due_at_bytes = self.began_at_bytes + after_bytes;
        let elapsed = Duration::from_nanos(self.runtime.now_ns().saturating_sub(self.began_ns));
        let max_wait =
            SEGMENT_TIME_MAX.mul_f64(after_bytes as f64 / segment_bytes as f64).saturating_sub(elapsed);
        let reached = poll_fn(|context| {
            let log = &mut *self.log.borrow_mut();
            if is_due(log, due_at_bytes) {
                return Poll::Ready(());
            }
            log.waiting_fill = Some(WaitingFill { due_at_bytes, waker: context.waker().clone() });
            Poll::Pending
        });
        self.runtime.within(max_wait, reached).await;
    }

    /// Without a spare file, it reaches 1 when half of the last segment is written.
    fn urgency(&self) -> f64 {
        let log = self.log.borrow();
        if log.closing() || log.awaited_file().is_some() {
            return 1.0;
        }
        let rest = log.ring.rest_bytes() as f64 / log.config().segment_bytes as f64;
        if log.ring.free_count() > 0 { 0.0 } else { 2.0 * (1.0 - rest) }
    }
}

impl<D: Disk, R: Runtime> FillPace for SegmentFill<'_, D, R> {
    async fn write<T>(&self, bytes: usize, write: impl Future<Output = T>) -> T {
        if !self.runtime.mutant_enabled(mutants::FILLED_AT_ONCE) {
            self.until_due(bytes as u64).await;
        }
        self.queue.admit_fill(bytes, &|| self.urgency()).await.measure(write).await
    }
}

fn is_due<D: Disk>(log: &Log<D>, due_at_bytes: u64) -> bool {
    log.ring.written_bytes() >= due_at_bytes || log.ring.needs_file_soon() || log.closing() || log.ended()
}

/// Wakes the waiting fill if its next slice is due.
pub(super) fn wake_if_due<D: Disk>(log: &RefCell<Log<D>>) {
    let due = {
        let log = &mut *log.borrow_mut();
        let is_due = log.waiting_fill.as_ref().is_some_and(|fill| is_due(log, fill.due_at_bytes));
        if is_due { log.waiting_fill.take() } else { None }
    };
    if let Some(fill) = due {
        fill.waker.wake();
    }
}
