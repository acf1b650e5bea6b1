//! A shard's number of sorted runs.

use super::Engine;
use evenkeel_host::{Disk, Runtime};

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The runs of all partitions, and the most that one has, as of the last [`count_runs`](Self::count_runs).
    pub fn run_totals(&self) -> (u64, u64) {
        self.inner.state.partitions.borrow_mut().run_counts().totals()
    }

    /// Reads the stack pages that are new since the last call.
    pub async fn count_runs(&self) {
        let partitions = &self.inner.state.partitions;
        let slicer = self.inner.state.pages.slicer();
        let next = || partitions.borrow_mut().run_counts().pop_stale();
        while let Some((id, stack)) = next() {
            // Reads and the scrub report an unreadable page.
            if let Ok(count) = self.reader().run_count(id).await {
                partitions.borrow_mut().run_counts().record(id, stack, count as u64);
            }
            slicer.yield_if_due().await;
        }
    }
}
