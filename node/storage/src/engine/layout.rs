//! Chooses the form of new pages, by the adopted format version and the size of the shard.

use super::Engine;
use crate::{
    error::ReadError,
    pace::Pacer,
    space::Batch,
    tree::{self, Flush, Limits, TreeLayout},
    wal::frame::RUNS_FROM,
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;

impl<D: Disk, R: Runtime> Engine<D, R> {
    pub(super) fn layout(&self, partition: PartitionId) -> TreeLayout {
        let limits = match self.log_version() >= RUNS_FROM {
            true => self.inner.limits.scaled(self.stored_bytes(), self.inner.pages.cache_bytes_max()),
            false => Limits { compressed_leaf_bytes: None, ..self.inner.limits },
        };
        TreeLayout { partition, limits, is_run: false }
    }

    pub(super) fn tree_flush<'a>(
        &'a self,
        id: PartitionId,
        batch: &'a mut Batch<D, R>,
        pace: &'a Pacer<D, R>,
    ) -> Flush<'a, D, R> {
        let (layout, budget) = (self.layout(id), self.inner.partitions.borrow().bytes_max());
        let is_large = self.stored_bytes() >= budget.saturating_mul(layout.limits.runs.size_ratio_min);
        let starts_runs = is_large && self.log_version() >= RUNS_FROM;
        Flush { pages: &self.inner.pages, batch, layout, pace, starts_runs, purged: None }
    }

    fn stored_bytes(&self) -> u64 {
        self.inner.pages.used().used_blocks * BLOCK_BYTES as u64
    }

    /// The number of sorted runs in front of a partition's tree.
    pub async fn run_count(&self, id: PartitionId) -> Result<usize, ReadError> {
        let tree =
            self.pin_tree(id, self.inner.partitions.borrow().get(id).ok_or(ReadError::Unknown { id })?);
        let Some(tree) = tree else { return Ok(0) };
        Ok(tree::run_count(&self.inner.pages, tree.root).await?)
    }
}
