//! Finds space for a snapshot in a page file that cannot grow.
//!
//! A replica's old tree stays until the install. A snapshot that is no larger may borrow from the
//! [margin](super::margin), because the install repays it. Otherwise a replica that is full could never learn that
//! its items were deleted.

use super::checkpoint::TreeWriter;
use crate::background::IoClass;
use crate::limits::FLUSH_POLL_INTERVAL;
use crate::tree;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::time::Duration;

/// A snapshot borrows at most 1/N of the space that flushes do not need. Deletes need the rest meanwhile.
const BORROWED_PART: u64 = 2;
/// The longest wait for the pages of a dropped tree.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// The bytes that a partition's snapshot may take although the margin is then short.
    pub async fn snapshot_allowance(&self, id: PartitionId) -> u64 {
        if !self.state.margin().is_capped() {
            return 0;
        }
        // The catalogue is needed to delete tables, so it may also grow.
        let repaid_bytes = if id == PartitionId::CATALOGUE { u64::MAX } else { self.tree_bytes(id).await };
        self.state.pages.free_released().await;
        repaid_bytes.min(self.state.margin().beyond_flushes() / BORROWED_PART)
    }

    /// The bytes that dropping a partition's tree would free; 0 if it is shared or corrupt. Reads its inner pages.
    pub async fn tree_bytes(&self, id: PartitionId) -> u64 {
        let pages = &self.state.pages;
        let _pin = pages.pin_partition(id);
        let Some(root) = self.rewritable_root(id) else { return 0 };
        // The batch is never finished, so it frees nothing.
        let mut batch = pages.batch();
        pages.background().run_as(IoClass::Snapshot, tree::release(pages, &mut batch, &root)).await;
        batch.released_bytes()
    }

    /// The free bytes beyond the margin, which any snapshot may take.
    pub fn surplus_bytes(&self) -> u64 {
        let margin = self.state.margin();
        margin.free().saturating_sub(margin.bytes())
    }

    /// Releases the pages of dropped trees, and waits a limited time until `bytes` are free.
    pub async fn until_free(&self, bytes: u64) {
        // Commit even if `bytes` are free already: the snapshot may have grown since it was measured, and its metadata
        // needs space too. The checkpoint task retries a failed commit.
        let _ = self.committer.commit_checkpoint().await;
        let until_ns = self.state.runtime.now_ns() + RELEASE_TIMEOUT.as_nanos() as u64;
        loop {
            self.state.pages.free_released().await;
            if self.state.margin().beyond_flushes() >= bytes || self.state.runtime.now_ns() >= until_ns {
                return;
            }
            self.state.runtime.sleep(FLUSH_POLL_INTERVAL).await;
        }
    }
}
