//! Freezing fixes the state that a partition's next flush will write.
//!
//! ```text
//! apply … ── mark ── freeze ── apply … ──────────────► the next flush ends at the mark
//! apply …                            ── checkpoint ──► or, without one, where the partition is
//! ```
//!
//! A flush normally writes the state at its start. The caller can instead set a consistency point (mark) at which the
//! next flush must end. Replicas that mark the same slot get trees with equal contents there, whatever other flushes
//! memory pressure forces, so their hashes can be compared for free. A mark freezes the state immediately, even during
//! a flush, and is flushed next. Further marks before that flush are skipped, as are marks found during WAL replay.
//!
//! The caller chooses the slots and compares the hashes.

use super::checkpoint::TreeWriter;
use super::checkpoint::error::CheckpointError;
use super::consistency_trees::ConsistencyTree;
use super::damage::ContentVersion;
use super::records::move_pending;
use crate::partition::frozen::{ConsistencyPoint, Frozen};
use crate::space::RootReference;
use crate::{
    mutants,
    partition::{Content, Partition},
    wal::log::Log,
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::rc::Rc;

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// Pins the tree of each of a partition's future consistency points until the next one. Ends with
    /// `unpin_consistency_trees`.
    pub fn pin_consistency_trees(&self, id: PartitionId) {
        self.consistency_trees.borrow_mut().entry(id).or_default();
    }

    /// The latest consistency point's tree since pinning was requested.
    pub fn consistency_tree(&self, id: PartitionId) -> Option<Rc<ConsistencyTree<D, R>>> {
        self.consistency_trees.borrow().get(&id)?.clone()
    }

    /// Stops pinning a partition's consistency point trees.
    pub fn unpin_consistency_trees(&self, id: PartitionId) {
        self.consistency_trees.borrow_mut().remove(&id);
    }

    /// Pins the tree just flushed at a consistency point, if requested.
    pub(super) fn pin_if_wanted(
        &self,
        of: ContentVersion,
        point: ConsistencyPoint,
        root: Option<RootReference>,
    ) {
        let id = of.id;
        if let Some(kept) = self.consistency_trees.borrow_mut().get_mut(&id) {
            let pages = self.state.pages.clone();
            *kept = Some(Rc::new(ConsistencyTree { point, root, of, pin: pages.pin_partition(id), pages }));
        }
    }

    /// Sets a consistency point: the partition's next flush, due immediately, ends at the currently applied slot with
    /// `state`.
    ///
    /// # Errors
    /// The point is skipped: an earlier one is not flushed yet, the partition is sealed or awaits its physical split
    /// ([`split_tree`](crate::TreeWriter::split_tree)), or too many memtable snapshots are pinned.
    pub fn set_consistency_point(&self, id: PartitionId, state: &[u8]) -> Result<(), CheckpointError> {
        let result = self.freeze_at_point(id, state);
        match &result {
            Ok(()) => self.schedule.add_pending_point(id),
            Err(_) => self.skip_consistency_point(),
        }
        self.schedule.wake_flusher();
        result
    }

    fn freeze_at_point(&self, id: PartitionId, state: &[u8]) -> Result<(), CheckpointError> {
        let mut partitions = self.state.partitions.borrow_mut();
        let mut log = self.state.log.borrow_mut();
        let result = partitions.counted(id, |partition| {
            let status = &partition.status;
            if partition.content.has_pending_point() || status.is_sealed() || status.part_of().is_some() {
                return Err(CheckpointError::InProgress { id });
            }
            let frozen = freeze(&mut log, id, partition, state)?;
            partition.content.set_pending_point(Frozen { is_consistency_point: true, ..frozen });
            Ok(())
        });
        result.unwrap_or(Err(CheckpointError::Gone { id }))
    }

    /// Counts a consistency point that the caller skipped.
    pub fn skip_consistency_point(&self) {
        self.state.count(|counts| counts.consistency_points_skipped += 1);
    }

    /// The partition's last flushed consistency point since startup.
    pub fn last_consistency_point(&self, id: PartitionId) -> Option<ConsistencyPoint> {
        self.state.partitions.borrow().get(id)?.content.last_point()
    }

    /// Whether a flush that may end at a consistency point is due or in progress.
    pub fn may_reach_consistency_point(&self, id: PartitionId) -> bool {
        let partitions = self.state.partitions.borrow();
        let may = |content: &Content| content.has_pending_point() || content.is_flushing();
        partitions.get(id).is_some_and(|partition| may(&partition.content))
    }

    /// The state that a flush starting now would write: the pending consistency point's, if any.
    pub(super) fn frozen(
        &self,
        log: &mut Log<D>,
        id: PartitionId,
        partition: &mut Partition,
        state: &[u8],
    ) -> Result<Frozen, CheckpointError> {
        let Some(mut pending) = partition.content.take_pending_point() else {
            let runtime = &self.state.runtime;
            let superseded = if runtime.mutant_enabled(mutants::SUPERSEDED_RECORDS_REPLAYED) {
                Some(partition.row(id, log.ring.current(), log.newest_frame()).log.frame)
            } else {
                None
            };
            let mut frozen = freeze(log, id, partition, state)?;
            if let Some(frame) = superseded {
                frozen.checkpoint.log.frame = frame;
            }
            if runtime.mutant_enabled(mutants::REWRITE_NOT_AWAITED) {
                frozen.moved_frame = 0;
            }
            return Ok(frozen);
        };
        if self.state.runtime.mutant_enabled(mutants::CONSISTENCY_POINT_OVERRUN) {
            pending.memtable = partition.content.pin(partition.tail.applied().slot)?;
        }
        Ok(pending)
    }
}

/// Freezes a partition's current state.
pub(super) fn freeze<D: Disk>(
    log: &mut Log<D>,
    id: PartitionId,
    partition: &mut Partition,
    state: &[u8],
) -> Result<Frozen, CheckpointError> {
    let memtable = partition.content.pin(partition.tail.applied().slot)?;
    move_pending(log, id, partition);
    Ok(Frozen {
        memtable,
        memtable_bytes: partition.content.memtable().bytes(),
        checkpoint: partition.row(id, log.ring.current(), log.newest_frame()),
        moved_frame: partition.tail.moved_frame(),
        logged_bytes: partition.tail.logged_bytes(),
        state: Rc::from(state),
        is_consistency_point: false,
        isolation: partition.status.isolation.clone(),
    })
}
