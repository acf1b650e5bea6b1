//! Sends a partition's local writes to another replica, in log order.

use crate::add;
use crate::follower::{FeedCursor, Follower};
use crate::pipeline::{Batch, Source};
use crate::remote::CallError;
use crate::rows::merge_requests;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime, Slicer, Urgency};
use std::cell::Cell;
use std::time::Duration;

/// Once the feed is exhausted, the next batch collects writes for this long.
const LINGER_NS: u64 = 5_000_000;

/// The feed as a pipeline's source.
pub(crate) struct Feed<'a, D: Disk, R: Runtime> {
    follower: &'a Follower<D, R>,
    slicer: Slicer<R>,
    next_read_ns: Cell<u64>,
}

impl<'a, D: Disk, R: Runtime> Feed<'a, D, R> {
    pub fn new(follower: &'a Follower<D, R>) -> Self {
        Feed {
            follower,
            slicer: Slicer::new(&follower.core.runtime, Urgency::Low),
            next_read_ns: Cell::new(0),
        }
    }
}

impl<D: Disk, R: Runtime> Source for Feed<'_, D, R> {
    type Position = FeedCursor;

    fn acknowledged(&self) -> FeedCursor {
        self.follower.sent.get()
    }

    fn acknowledge(&self, position: FeedCursor) {
        let Follower { core, partition, sent, changed, .. } = self.follower;
        add(&core.counts.sent, position.rows);
        if let Some(oldest) = position.oldest {
            core.counts.lag.record(partition.wall_ns().saturating_sub(oldest.0));
        }
        let is_in_order = sent.replace(position).slot <= position.slot
            || core.runtime.mutant_enabled(crate::mutants::BACKLOG_DROPPED_WITHOUT_ROUND);
        assert!(is_in_order, "batches are acknowledged in order");
        changed.notify();
    }

    async fn ready(&self, from: &FeedCursor) {
        let Follower { core, partition, applied, .. } = self.follower;
        applied.until(|| partition.applied() > from.slot).await;
        match self.next_read_ns.get().saturating_sub(core.runtime.now_ns()) {
            0 => self.slicer.yield_if_due().await,
            wait_ns => core.runtime.sleep(Duration::from_nanos(wait_ns)).await,
        }
    }

    async fn read(&self, from: &FeedCursor, bytes_max: usize) -> Result<Batch<FeedCursor>, String> {
        let Follower { core, partition, inherited, .. } = self.follower;
        let global = partition.global();
        let applied = partition.applied();
        let mut next = FeedCursor { slot: applied, rows: 0, oldest: None, ..*from };
        let mut rows = Vec::new();
        if global.outgoing_end() > from.slot {
            let page = self.follower.outgoing(from.slot, core.settings().batch_rows_max, bytes_max).await;
            let page = page.map_err(|error| format!("reading the change log: {error}"))?;
            let bytes = from.bytes + if page.upto > *inherited { page.bytes } else { 0 };
            next = FeedCursor { slot: page.upto, bytes, rows: page.rows.len() as u64, oldest: page.oldest };
            rows = page.rows;
        }
        assert!(from.slot <= next.slot, "a feed is read in log order");
        if global.outgoing_end() <= next.slot {
            next.bytes = global.outgoing_bytes();
        }
        if next.slot >= applied {
            self.next_read_ns.set(core.runtime.now_ns() + LINGER_NS);
        } else {
            // A backlog drains faster without intermediate versions, which the other region's stream then skips.
            rows.sort_unstable_by(|one, other| one.key.cmp(&other.key).then(other.version.cmp(&one.version)));
            rows.dedup_by(|older, newest| older.key == newest.key);
        }
        self.slicer.yield_if_due().await;
        Ok((merge_requests(self.follower.address, &rows, false), next))
    }

    async fn send(&self, request: Bytes) -> Result<(), CallError> {
        self.follower.send_rows(request).await
    }
}
