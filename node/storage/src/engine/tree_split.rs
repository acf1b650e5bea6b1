//! Physical split (cut): gives each child partition that shares its parent's tree a tree of its own.
//!
//! ```text
//! freeze all children ── split the tree ── flush each memtable into its piece ── new roots in memory ── commit
//! ```
//!
//! Splitting the tree copies one root-to-leaf path per split, regardless of size. Most of the work is flushing the
//! memtable, paced like any checkpoint. The checkpoint commit replaces the parent's manifest row with the children's.
//! Until then nothing changes on disk, and recovery recreates the same children.
//!
//! A child may itself be split meanwhile. Its children then share its new tree.

use super::checkpoint::error::CheckpointError;
use super::checkpoint::progress::FlushProgress;
use super::checkpoint::schedule::Trim;
use super::checkpoint::{FlushGuard, TreeWriter};
use super::damage::ContentVersion;
use super::freeze::freeze;
use super::state::write_state;
use crate::background::IoClass;
use crate::partition::frozen::Frozen;
use crate::{
    Activity,
    attribution::attributed,
    limits::FLUSH_RETRY_NS,
    memtable,
    space::{Batch, FinishedBatch, ManifestRow, Pin, RootReference},
    tree,
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::rc::Rc;

/// A parent partition awaiting its physical split, and the children that share its tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingTreeSplit {
    /// The partition that was split.
    pub parent: PartitionId,
    /// The children, in key order.
    pub parts: Vec<PartitionId>,
}

/// The starting state of a physical split in progress.
struct ActiveTreeSplit<D: Disk, R: Runtime> {
    parent: PartitionId,
    incarnation: u64,
    parts: Vec<Part>,
    /// Approximate number of items in their memtables.
    items: u64,
    tree: Option<RootReference>,
    /// The manifest row that the children's rows replace.
    replaced: Option<ManifestRow>,
    /// Pins the pages being read, even if all children are dropped.
    pin: Pin<D, R>,
}

struct Part {
    of: ContentVersion,
    frozen: Frozen,
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// The partitions ready for a physical split ([`split_tree`](Self::split_tree)), oldest split first. While there
    /// are any, [checkpoints are due](crate::Schedule::checkpoints_due). One with unreadable pages is skipped for a few
    /// seconds.
    pub fn pending_tree_splits(&self) -> Vec<PendingTreeSplit> {
        self.state.partitions.borrow_mut().report_pending_splits(self.state.runtime.now_ns())
    }

    /// Physically splits a partition: gives each child its own tree with everything applied at the time of the call.
    /// `states` are the caller's states for the children, in the order of [`PendingTreeSplit::parts`]. That list must be current,
    /// so fetch it before each call. Durable after the next checkpoint commit ([`commit_checkpoint`](crate::Committer::commit_checkpoint)).
    ///
    /// # Errors
    /// Nothing has changed. [`CheckpointError::InProgress`] if the list is stale or a child is busy;
    /// [`CheckpointError::Gone`] if a child was dropped meanwhile.
    ///
    /// # Panics
    /// If there is not one state per child.
    pub fn split_tree(
        self: &Rc<Self>,
        parent: PartitionId,
        states: &[Rc<[u8]>],
    ) -> impl Future<Output = Result<(), CheckpointError>> + use<D, R> {
        let begun = self.begin_split(parent, states).map(|splitting| {
            let guard = |id, incarnation| FlushGuard { writer: self.clone(), id, incarnation };
            let part_guards: Vec<_> =
                splitting.parts.iter().map(|part| guard(part.of.id, part.of.incarnation)).collect();
            let parent_guard = guard(splitting.parent, splitting.incarnation);
            (splitting, parent_guard, part_guards)
        });
        async move {
            let (splitting, parent_guard, _part_guards) = begun?;
            let writer = &parent_guard.writer;
            let incarnation = parent_guard.incarnation;
            // The parent is gone, so work on the shared tree is attributed to its first child.
            let queue = writer.state.pages.background();
            let split = attributed(
                splitting.parts[0].of.id,
                Activity::Flushes,
                queue.run_as(IoClass::Flush, writer.run_split(splitting)),
            )
            .await;
            if split.as_ref().is_err_and(|error| error.unreadable().is_some()) {
                let until_ns = writer.state.runtime.now_ns().saturating_add(FLUSH_RETRY_NS);
                writer.state.partitions.borrow_mut().defer_split(incarnation, until_ns);
            }
            writer.after_flush(&split).await;
            split
        }
    }

    fn begin_split(
        &self,
        parent: PartitionId,
        states: &[Rc<[u8]>],
    ) -> Result<ActiveTreeSplit<D, R>, CheckpointError> {
        let now_ns = self.state.runtime.now_ns();
        let mut partitions = self.state.partitions.borrow_mut();
        let mut log = self.state.log.borrow_mut();
        let Some((incarnation, ids)) = partitions.take_reported(parent, now_ns) else {
            return Err(if partitions.is_split_pending(parent) {
                CheckpointError::InProgress { id: parent }
            } else {
                CheckpointError::Gone { id: parent }
            });
        };
        assert_eq!(states.len(), ids.len(), "there is a state for each part");
        let mut parts = Vec::with_capacity(ids.len());
        let mut items = 0;
        let mut tree = None;
        for (&id, state) in ids.iter().zip(states) {
            let part = partitions.counted(id, |partition| {
                items += partition.content.memtable().len();
                tree = partition.content.tree();
                let frozen = freeze(&mut log, id, partition, state)?;
                Ok::<Part, CheckpointError>(Part { of: ContentVersion::of(id, partition), frozen })
            });
            parts.push(part.expect("a part that has ended is on no list")?);
        }
        let replaced = partitions.begin_split(incarnation);
        Ok(ActiveTreeSplit { parent, incarnation, parts, items, tree, replaced, pin: self.state.pages.pin() })
    }

    async fn run_split(&self, splitting: ActiveTreeSplit<D, R>) -> Result<(), CheckpointError> {
        let id = splitting.parent;
        let mut batch = self.state.pages.batch();
        batch.set_owner(id);
        let memtable_bytes = splitting.parts.iter().map(|part| part.frozen.memtable_bytes).sum();
        let plan = self.planner.plan(id, memtable_bytes, &mut batch).await?;
        let budget_per_part = plan.budget.map(|bytes| bytes / splitting.parts.len() as u64);
        let split = self.write_split(splitting, batch, budget_per_part).await;
        self.planner.record(id, plan, &split);
        split
    }

    async fn write_split(
        &self,
        mut splitting: ActiveTreeSplit<D, R>,
        mut batch: Batch<D, R>,
        budget: Option<u64>,
    ) -> Result<(), CheckpointError> {
        let pages = &self.state.pages;
        let limits = self.layout(splitting.parent).limits;
        let state = Rc::clone(&self.state);
        let pace = self.state.pace(move || state.pressure());
        let ranges: Vec<_> =
            splitting.parts.iter().map(|part| (part.of.id, part.frozen.memtable.bounds().clone())).collect();
        let cut = tree::split_tree(pages, &mut batch, limits, splitting.tree, &ranges).await;
        let pieces = cut.inspect_err(|error| {
            for part in &splitting.parts {
                self.damage.on_error(part.of, error);
            }
        })?;
        for piece in pieces.unowned {
            self.state.release_tree(&mut batch, &piece).await;
        }
        let bytes = splitting.parts.iter().map(|part| part.frozen.memtable_bytes).sum();
        let progress = FlushProgress::begin(&self.state, splitting.items, bytes);
        for (part, piece) in splitting.parts.iter_mut().zip(pieces.of_children) {
            let spill = self.spill_if_quarantined(&mut batch, part.of, &mut part.frozen, &pace);
            if attributed(part.of.id, Activity::Flushes, spill).await? {
                part.frozen.checkpoint.root = piece;
                continue;
            }
            let of = part.of;
            let Frozen { memtable, checkpoint, state, .. } = &mut part.frozen;
            let flush = self.tree_flush(of.id, &mut batch, &pace, budget);
            let on_change_flushed = || progress.pass();
            let flushed =
                attributed(of.id, Activity::Flushes, flush.run(piece, memtable, &on_change_flushed)).await;
            checkpoint.root = flushed.inspect_err(|error| self.damage.on_error(of, error))?;
            checkpoint.state = write_state(&mut batch, state).await?;
        }
        if let Some(replaced) = &splitting.replaced {
            // All data may have been replaced since that row was written.
            if let Some(old) = replaced.root.filter(|old| Some(*old) != splitting.tree) {
                self.state.release_tree(&mut batch, &old).await;
            }
            if let Some(old) = replaced.state {
                self.state.release_state(&mut batch, old);
            }
        }
        let finished = batch.finish().await?;
        let flushed = self.end_split(splitting, finished)?;
        drop(progress);
        pace.free(flushed.into_iter().flat_map(memtable::Pinned::free)).await;
        Ok(())
    }

    /// Atomically installs the children's trees. Returns the flushed parts of their memtables.
    fn end_split(
        &self,
        splitting: ActiveTreeSplit<D, R>,
        finished: FinishedBatch<D, R>,
    ) -> Result<Vec<memtable::Pinned>, CheckpointError> {
        let ActiveTreeSplit { parent, incarnation: parent_incarnation, parts, tree, pin, .. } = splitting;
        drop(pin);
        let mut partitions = self.state.partitions.borrow_mut();
        if !partitions.has_children(parent_incarnation, parts.iter().map(|part| part.of.id)) {
            return Err(CheckpointError::Gone { id: parent });
        }
        let mut flushed = Vec::with_capacity(parts.len());
        for Part { of: ContentVersion { id, incarnation, .. }, frozen } in parts {
            let Frozen { memtable, memtable_bytes, checkpoint, moved_frame, logged_bytes, .. } = frozen;
            let segment = checkpoint.log.segment;
            self.schedule.add_trim(Trim { id, incarnation, segment, moved_frame, logged_bytes });
            if partitions.get(id).is_some_and(|partition| partition.status.incarnation() == incarnation) {
                partitions.counted(id, |partition| partition.unshare(&memtable, checkpoint));
            } else {
                let is_there = partitions.flushed_before_split(incarnation, tree, &memtable, checkpoint);
                assert!(is_there, "a part that was split meanwhile has children");
            }
            self.state.count(|counts| {
                counts.flushes += 1;
                counts.memtable_bytes += memtable_bytes;
            });
            flushed.push(memtable);
        }
        partitions.end_split(parent_incarnation);
        self.committer.add_finished(finished);
        Ok(flushed)
    }
}
