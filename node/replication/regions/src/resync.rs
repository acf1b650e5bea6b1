//! Sends all of a partition's items and tombstones, of every origin, to another replica.
//!
//! Rows at or below the receiver's floor are left out, because it has them. A new replica has no floor and gets
//! everything; the others get only what was written since the horizon stopped.

use crate::follower::Follower;
use crate::pipeline::{Batch, Source};
use crate::remote::CallError;
use crate::rows::merge_requests;
use crate::{add, mutants};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use std::future::pending;

/// The end of a page of the scan.
#[derive(Clone)]
pub(crate) struct ResyncCursor {
    /// `None` at the end of the partition.
    next: Option<Vec<u8>>,
    read_bytes: u64,
    rows: u64,
}

/// The scan as a pipeline's source.
pub(crate) struct Resync<'a, D: Disk, R: Runtime>(pub &'a Follower<D, R>);

impl<D: Disk, R: Runtime> Source for Resync<'_, D, R> {
    type Position = ResyncCursor;

    fn acknowledged(&self) -> ResyncCursor {
        ResyncCursor { next: self.0.resync.borrow().clone(), read_bytes: 0, rows: 0 }
    }

    fn acknowledge(&self, position: ResyncCursor) {
        add(&self.0.core.counts.resynced, position.rows);
        let former = self.0.resync.replace(position.next);
        assert!(former.is_some(), "a complete resync is not resumed");
        self.0.changed.notify();
    }

    async fn ready(&self, from: &ResyncCursor) {
        let Follower { core, limits, .. } = self.0;
        if from.next.is_none() {
            pending::<()>().await;
        }
        limits
            .resync_rate
            .charge(&core.runtime, from.read_bytes, || core.settings().resync_bytes_per_second)
            .await;
        core.runtime.yield_if_due().await;
    }

    async fn read(&self, from: &ResyncCursor, bytes_max: usize) -> Result<Batch<ResyncCursor>, String> {
        let Follower { core, partition, remote_floor, .. } = self.0;
        let key = from.next.as_deref().expect("a finished scan is never ready");
        let page = partition.global().scan(key, None, core.settings().batch_rows_max, bytes_max).await;
        let mut page = page.map_err(|error| format!("scanning for a resync: {error}"))?;
        let floor = remote_floor.get();
        page.rows.retain(|row| floor.0 == 0 || row.version.time > floor);
        if core.runtime.mutant_enabled(mutants::RESYNC_SKIPS_TOMBSTONES) {
            page.rows.retain(|row| row.item.is_some());
        }
        let next = ResyncCursor { next: page.next, read_bytes: page.bytes, rows: page.rows.len() as u64 };
        Ok((merge_requests(self.0.address, &page.rows, true), next))
    }

    async fn send(&self, request: Bytes) -> Result<(), CallError> {
        self.0.send_rows(request).await
    }
}
