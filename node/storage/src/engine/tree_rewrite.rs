//! Rewrites part of a partition's tree without changing an item.
//!
//! Unlike a flush, this writes neither the memtable nor the caller's state, which may not fit on a full disk. Only the
//! root in the partition's manifest row is replaced.

use super::checkpoint::error::CheckpointError;
use super::checkpoint::{FlushGuard, TreeWriter};
use super::damage::ContentVersion;
use crate::pace::Pacer;
use crate::partition::Partition;
use crate::space::{Batch, Pin, RootReference};
use crate::tree::{Flush, TreeError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::rc::Rc;

/// Lowest urgency of a rewrite on a full disk, as [`Pacer`] defines it: it pauses for half of the time.
const PRESSURE_MIN: f64 = 2.0 / 3.0;

/// A rewrite in progress. It may use the page file's margin, and blocks the partition's flushes.
pub(super) struct TreeRewrite<D: Disk, R: Runtime> {
    /// The tree that is rewritten.
    pub root: RootReference,
    of: ContentVersion,
    batch: Batch<D, R>,
    pace: Pacer<D, R>,
    _pin: Pin<D, R>,
    in_flight: FlushGuard<D, R>,
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// A partition's root, if it is intact and the one in its manifest row.
    pub(super) fn rewritable_root(&self, id: PartitionId) -> Option<RootReference> {
        let partitions = self.state.partitions.borrow();
        let Partition { content, status, .. } = partitions.get(id)?;
        let is_own = status.part_of().is_none() && content.checkpoint()?.root == content.tree();
        let is_intact = self.damage.damage(id).is_none() && !self.state.is_quarantined(id);
        if is_own && is_intact && !partitions.is_flush_held_back(id) { content.tree() } else { None }
    }

    /// Starts a rewrite, unless the partition has no such root or cannot be flushed now.
    pub(super) fn begin_rewrite(self: &Rc<Self>, id: PartitionId) -> Option<TreeRewrite<D, R>> {
        let root = self.rewritable_root(id)?;
        if !self.state.partitions.borrow().can_flush(id) {
            return None;
        }
        let of = self.state.partitions.borrow_mut().counted(id, |partition| {
            partition.content.begin_flush();
            ContentVersion::of(id, partition)
        })?;
        let in_flight = FlushGuard { writer: Rc::clone(self), id, incarnation: of.incarnation };
        let state = Rc::clone(&self.state);
        let mut batch = self.state.pages.batch();
        batch.set_owner(id);
        batch.use_margin();
        let least = if state.margin().is_capped() { PRESSURE_MIN } else { 0.0 };
        let pace = self.state.pace(move || state.pressure().max(least));
        Some(TreeRewrite { root, of, batch, pace, _pin: self.state.pages.pin_partition(id), in_flight })
    }
}

impl<D: Disk, R: Runtime> TreeRewrite<D, R> {
    /// The tree writer, which spends at most about `rewrite_bytes` on folds.
    pub fn flush(&mut self, rewrite_bytes: u64) -> Flush<'_, D, R> {
        self.in_flight.writer.tree_flush(self.of.id, &mut self.batch, &self.pace, Some(rewrite_bytes))
    }

    /// Records an unreadable page.
    pub fn on_error(&self, error: &TreeError) {
        self.in_flight.writer.damage.on_error(self.of, error);
    }

    /// Installs the new root, unless it takes over `growth_bytes_max` more than the old one. Returns whether it did.
    /// Durable after the next checkpoint commit.
    pub async fn install(
        self,
        root: Option<RootReference>,
        growth_bytes_max: u64,
    ) -> Result<bool, CheckpointError> {
        let finished = self.batch.finish().await?;
        let writer = &self.in_flight.writer;
        let id = self.of.id;
        if finished.growth_bytes() > growth_bytes_max {
            return Ok(false);
        }
        let mut partitions = writer.state.partitions.borrow_mut();
        // If it was split meanwhile, its children read the old tree.
        if !partitions.get(id).is_some_and(|partition| self.of.is_in(partition)) {
            return Err(CheckpointError::Gone { id });
        }
        partitions.counted(id, |partition| partition.content.rewritten(root));
        writer.committer.add_finished(finished);
        writer.schedule.want_checkpoint();
        Ok(true)
    }
}
