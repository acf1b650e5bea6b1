//! Chooses the form of new pages, by the adopted format version and the size of the shard.

use super::checkpoint::TreeWriter;
use crate::{
    pace::Pacer,
    space::Batch,
    tree::{Flush, Limits, RewriteBudget, TreeLayout},
    wal::frame::RUNS_FROM,
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    pub(super) fn layout(&self, partition: PartitionId) -> TreeLayout {
        let items = self.state.partitions.borrow().tree_counts().items;
        let limits = if self.state.log_version() >= RUNS_FROM {
            self.state.limits.scaled(self.stored_bytes(), items, self.state.pages.cache_bytes_max())
        } else {
            Limits { compressed_leaf_bytes: None, ..self.state.limits }
        };
        TreeLayout { partition, limits, is_run: false }
    }

    /// A flush that spends at most about `rewrite_bytes` on rewriting pages.
    pub(super) fn tree_flush<'a>(
        &'a self,
        id: PartitionId,
        batch: &'a mut Batch<D, R>,
        pace: &'a Pacer<D, R>,
        rewrite_bytes: Option<u64>,
    ) -> Flush<'a, D, R> {
        let (layout, budget) = (self.layout(id), self.state.partitions.borrow().bytes_max());
        // Memtables are not compressed, so they are compared with the size of the items.
        let plain_bytes = self.stored_bytes().max(self.state.partitions.borrow().tree_counts().bytes);
        let is_large = plain_bytes >= budget.saturating_mul(layout.limits.runs.size_ratio_min);
        let has_format = self.state.log_version() >= RUNS_FROM;
        // Only with runs can a flush avoid rewriting the base.
        let budget = rewrite_bytes.filter(|_| has_format).map_or(RewriteBudget::UNLIMITED, RewriteBudget::of);
        Flush {
            pages: &self.state.pages,
            batch,
            layout,
            pace,
            starts_runs: is_large && has_format,
            purged: None,
            budget,
        }
    }

    fn stored_bytes(&self) -> u64 {
        self.state.pages.used().used_blocks * BLOCK_BYTES as u64
    }
}
