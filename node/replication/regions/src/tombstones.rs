//! Sends tombstones ahead of the puts that a full region rejects.
//!
//! The feed and the resync stop at such a put, while the deletes that would free space for it come later. Merging is
//! commutative, so those can go first. They also defeat the older puts of their keys, which then need no space. No position
//! advances here: the feed and the resync repeat the tombstones later.

use crate::follower::Follower;
use crate::mutants;
use crate::pipeline::BATCH_BYTES;
use crate::remote::CallError;
use crate::rows::merge_requests;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_partition::VersionedRow;
use std::error::Error;
use std::time::Duration;

/// The region may have had no space for some tombstones either, so all are sent again after this many intervals.
const RESTART_INTERVALS: u64 = 30;
/// That also waits for this multiple of the time that sending them took, which bounds the cost of a large backlog.
const RESTART_FACTOR: u32 = 10;

/// How far the tombstones have been sent.
struct Lookahead {
    feed: Slot,
    /// `None` at the end of the partition, or without a resync.
    resync: Option<Vec<u8>>,
    started_ns: u64,
    /// The time spent sending since then.
    busy: Duration,
}

impl<D: Disk, R: Runtime> Follower<D, R> {
    /// Sends the new tombstones after each rejection for lack of space, for as long as it is polled.
    pub async fn send_tombstones_ahead(&self) {
        let runtime = &self.core.runtime;
        let since = |start_ns: u64| Duration::from_nanos(runtime.now_ns() - start_ns);
        let is_mutant = runtime.mutant_enabled(mutants::TOMBSTONES_WAIT_BEHIND_PUTS);
        let mut lookahead = self.start_lookahead();
        loop {
            self.changed.until(|| self.was_full.get() && !is_mutant).await;
            let restart_after = self.core.settings().intervals(RESTART_INTERVALS);
            if since(lookahead.started_ns) >= restart_after.max(RESTART_FACTOR * lookahead.busy) {
                lookahead = self.start_lookahead();
            }
            let began_ns = runtime.now_ns();
            // The pipelines report what is wrong with the region, and their next rejection leads here again.
            let _ = Box::pin(self.advance_lookahead(&mut lookahead)).await;
            lookahead.busy += since(began_ns);
            self.was_full.set(false);
        }
    }

    fn start_lookahead(&self) -> Lookahead {
        Lookahead {
            feed: self.sent.get().slot,
            resync: self.resync.borrow().clone(),
            started_ns: self.core.runtime.now_ns(),
            busy: Duration::ZERO,
        }
    }

    async fn advance_lookahead(&self, lookahead: &mut Lookahead) -> Result<(), Box<dyn Error>> {
        let Follower { core, partition, limits, .. } = self;
        let rows_max = core.settings().batch_rows_max;
        let end = partition.global().outgoing_end().min(partition.applied());
        lookahead.feed = lookahead.feed.max(self.sent.get().slot);
        while lookahead.feed < end {
            let _permit = limits.feed.acquire(BATCH_BYTES).await;
            let page = self.outgoing(lookahead.feed, rows_max, BATCH_BYTES).await?;
            self.send_tombstones(page.rows).await?;
            lookahead.feed = page.upto;
        }
        if self.resync.borrow().is_none() {
            lookahead.resync = None;
        }
        while let Some(from) = &lookahead.resync {
            let permit = limits.resync.acquire(BATCH_BYTES).await;
            let page = partition.global().scan(from, None, rows_max, BATCH_BYTES).await?;
            self.send_tombstones(page.rows).await?;
            drop(permit);
            lookahead.resync = page.next;
            limits
                .resync_rate
                .charge(&core.runtime, page.bytes, || core.settings().resync_bytes_per_second)
                .await;
        }
        Ok(())
    }

    async fn send_tombstones(&self, mut rows: Vec<VersionedRow>) -> Result<(), CallError> {
        rows.retain(|row| row.item.is_none());
        // As part of a resync they count no conflicts, which their repetition would count again.
        for request in merge_requests(self.address, &rows, true) {
            match self.send_rows(request).await {
                // The region has applied those that fit, and later ones may free more space.
                Ok(()) | Err(CallError::Full(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.core.runtime.yield_if_due().await;
        Ok(())
    }
}
