//! Chooses the form of new pages, by the size of the shard.

use super::Counts;
use super::checkpoint::TreeWriter;
use crate::{
    pace::Pacer,
    partitions::Partitions,
    space::{Batch, Pages},
    tree::{Flush, Limits, RewriteBudget, TreeLayout},
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;

/// What the form of new pages depends on.
pub(super) struct LayoutPolicy<'a, D: Disk, R: Runtime> {
    pages: &'a Pages<D, R>,
    limits: Limits,
    tree_counts: Counts,
    memtable_bytes_max: u64,
}

impl<'a, D: Disk, R: Runtime> LayoutPolicy<'a, D, R> {
    pub fn new(pages: &'a Pages<D, R>, limits: Limits, partitions: &Partitions) -> Self {
        LayoutPolicy {
            pages,
            limits,
            tree_counts: partitions.tree_counts(),
            memtable_bytes_max: partitions.bytes_max(),
        }
    }

    fn layout(&self, partition: PartitionId) -> TreeLayout {
        let limits =
            self.limits.scaled(self.stored_bytes(), self.tree_counts.items, self.pages.cache_bytes_max());
        TreeLayout { partition, limits, is_run: false }
    }

    /// A flush that spends at most about `rewrite_bytes` on rewriting pages.
    pub fn flush(
        &self,
        id: PartitionId,
        batch: &'a mut Batch<D, R>,
        pace: &'a Pacer<D, R>,
        rewrite_bytes: Option<u64>,
    ) -> Flush<'a, D, R> {
        let layout = self.layout(id);
        // Memtables are not compressed, so they are compared with the size of the items.
        let plain_bytes = self.stored_bytes().max(self.tree_counts.bytes);
        let budget = rewrite_bytes.map_or(RewriteBudget::UNLIMITED, RewriteBudget::of);
        Flush {
            pages: self.pages,
            batch,
            layout,
            pace,
            shard_ratio: plain_bytes / self.memtable_bytes_max,
            may_be_blind: false,
            purged: None,
            budget,
        }
    }

    fn stored_bytes(&self) -> u64 {
        self.pages.used().used_blocks * BLOCK_BYTES as u64
    }
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    fn layout_policy(&self) -> LayoutPolicy<'_, D, R> {
        let state = &self.state;
        LayoutPolicy::new(&state.pages, state.limits, &state.partitions.borrow())
    }

    pub(super) fn layout(&self, partition: PartitionId) -> TreeLayout {
        self.layout_policy().layout(partition)
    }

    /// See [`LayoutPolicy::flush`].
    pub(super) fn tree_flush<'a>(
        &'a self,
        id: PartitionId,
        batch: &'a mut Batch<D, R>,
        pace: &'a Pacer<D, R>,
        rewrite_bytes: Option<u64>,
    ) -> Flush<'a, D, R> {
        self.layout_policy().flush(id, batch, pace, rewrite_bytes)
    }
}
