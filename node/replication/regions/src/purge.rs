//! Purges the tombstones that every replica has, and counts the others.

use crate::add;
use crate::leader::Leader;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_partition::{Job, WriteError};

/// Purging trails the floor by this many intervals, so that comparisons at the floor rarely have to retry.
const DELAY_INTERVALS: u64 = 3;
/// Maximum tombstones purged per log entry.
const ROWS_MAX: usize = 256;
/// Counting stops here.
const COUNT_MAX: usize = 1_000_000;
/// A count is not repeated for this long per tombstone, which bounds its cost during an outage.
const RECOUNT_NS_PER_ROW: u64 = 2_000_000;

impl<D: Disk, R: Runtime> Leader<D, R> {
    /// Purges for as long as it is polled. It sleeps while the log does not grow.
    pub(crate) async fn purge(&self) {
        let partition = &self.partition;
        let runtime = &self.core.runtime;
        let retry = partition.health().retry(Job::Trim, partition.row().id);
        let mut recount_ns = 0;
        loop {
            let applied = partition.applied();
            let floor = partition.global().state().map(|state| state.floor()).unwrap_or_default();
            runtime.sleep(self.core.settings().intervals(DELAY_INTERVALS)).await;
            match Box::pin(self.purge_and_count(floor, &mut recount_ns)).await {
                Ok(()) => {
                    retry.succeeded();
                    self.applied.until(|| partition.applied() > applied).await;
                }
                Err(error) => retry.failed(format!("purging tombstones: {error}")),
            }
        }
    }

    async fn purge_and_count(&self, upto: Timestamp, recount_ns: &mut u64) -> Result<(), WriteError> {
        let global = self.partition.global();
        let runtime = &self.core.runtime;
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            runtime.yield_if_due().await;
            let purged = global.purge(self.tenure, &from, upto, ROWS_MAX).await?;
            add(&self.core.counts.purged, purged.count as u64);
            self.tombstones.set(self.tombstones.get().saturating_sub(purged.count as u64));
            next = purged.next;
        }
        if runtime.now_ns() >= *recount_ns {
            self.tombstones.set(global.count_tombstones(COUNT_MAX).await? as u64);
            *recount_ns = runtime.now_ns() + self.tombstones.get() * RECOUNT_NS_PER_ROW;
        }
        Ok(())
    }
}
