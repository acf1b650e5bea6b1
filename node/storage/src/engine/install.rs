//! Snapshot installation: replaces a partition's data with another replica's snapshot at a later slot.
//!
//! ```text
//! load_content ── prepare ── install: tree and log in memory, sealed ── flip ── durable ── the owner is told
//!                (no merges from here on ──────────────────────────────────────────────────────────────►)
//! ```
//!
//! The snapshot is written straight to pages, bypassing memtable and WAL. A checkpoint commit installs it atomically:
//! the manifest has the new tree and slot, and replay skips WAL records for earlier slots. The partition accepts no
//! records until that is durable. It is not checkpointed until the caller has been notified, so that the tree and the
//! caller's state refer to the same slot.
//!
//! The caller obtains the snapshot and ensures that its slot is chosen.

use super::{
    Content, Engine, Position,
    checkpoint::{CheckpointError, Trim, UnderWay, write_state},
    logging::move_pending,
};
use crate::{
    limits::MERGE_LOOKED_AFTER,
    mistakes,
    space::{Finished, InventoryRow, RootReference, StateReference},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot, Timestamp};

/// A durable snapshot ready to install. Blocks flushes of the partition while it exists; dropping it frees its pages.
pub struct Prepared<D: Disk, R: Runtime> {
    root: Option<RootReference>,
    state: Option<StateReference>,
    finished: Finished<D, R>,
    under_way: UnderWay<D, R>,
}

/// An installed snapshot. Blocks checkpoints of the partition while it exists.
pub struct Installed<D: Disk, R: Runtime> {
    under_way: UnderWay<D, R>,
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Prepares a snapshot and the caller's matching state for installation. Does all the slow work, and waits for any
    /// flush in progress.
    ///
    /// # Errors
    /// The partition is unknown, or the page file is full or has failed. [`CheckpointError::UnderWay`] if an earlier
    /// partition with this id awaits its physical split ([cut](Self::cut)). Nothing has changed.
    pub async fn prepare(
        &self,
        id: PartitionId,
        content: Content<D, R>,
        state: &[u8],
    ) -> Result<Prepared<D, R>, CheckpointError> {
        let Content { mut batch, root } = content;
        let (under_way, replaced) = self.hold_merges(id).await?;
        // The partition may be dropped meanwhile.
        let _pin = self.inner.pages.pin();
        if let Some(old) = replaced.as_ref().and_then(|replaced| replaced.root) {
            self.release_tree(&mut batch, &old).await;
        }
        if let Some(old) = replaced.and_then(|replaced| replaced.state) {
            self.release_state(&mut batch, old);
        }
        let state = write_state(&mut batch, state).await?;
        let finished = batch.finish().await?;
        Ok(Prepared { root, state, finished, under_way })
    }

    /// Waits for a partition's running flush and blocks new ones. Returns the last flush's manifest row.
    async fn hold_merges(
        &self,
        id: PartitionId,
    ) -> Result<(UnderWay<D, R>, Option<InventoryRow>), CheckpointError> {
        loop {
            {
                let mut partitions = self.inner.partitions.borrow_mut();
                if partitions.is_uncut(id) {
                    return Err(CheckpointError::UnderWay { id });
                }
                let partition = partitions.get_mut(id).ok_or(CheckpointError::Gone { id })?;
                if partition.may_be_merged() {
                    partition.content.begin_merge();
                    let under_way = UnderWay { engine: self.clone(), id, life: partition.standing.life() };
                    return Ok((under_way, partition.content.checkpoint().cloned()));
                }
            }
            self.inner.runtime.sleep(MERGE_LOOKED_AFTER).await;
        }
    }
}

impl<D: Disk, R: Runtime> Prepared<D, R> {
    /// Replaces the partition's data with the snapshot at `base`, which becomes the applied position. Only log entries
    /// that chain to `base` are kept. `timestamp` is the highest up to `base`. The partition accepts no records until
    /// the change is [durable](Installed::until_durable).
    ///
    /// # Errors
    /// The partition was dropped, or the WAL has stopped. Nothing has changed.
    ///
    /// # Panics
    /// If the partition has applied past `base`, or `base` is slot 0.
    pub fn install(self, base: Position, timestamp: Timestamp) -> Result<Installed<D, R>, CheckpointError> {
        let Prepared { root, state, finished, mut under_way } = self;
        let (engine, id) = (under_way.engine.clone(), under_way.id);
        let mut partitions = engine.inner.partitions.borrow_mut();
        let mut log = engine.inner.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Err(reason.into());
        }
        let present = partitions.get(id).filter(|present| present.standing.life() == under_way.life);
        let present = present.ok_or(CheckpointError::Gone { id })?;
        assert!(base.slot >= present.tail.applied().slot.max(Slot(1)), "content never goes back");
        let logged_bytes = present.tail.logged_bytes();
        // All existing records now precede the next frame. Only those that chain to the base stay valid.
        log.end_frame();
        let frame = log.newest_frame();
        let (mut segment, mut moved_frame) = (0, 0);
        let life = partitions.renew(id, frame, |partition| {
            partition.begin(base, timestamp, frame, root);
            move_pending(&mut log, id, partition);
            moved_frame = partition.tail.moved_frame();
            let row = InventoryRow { root, state, ..partition.row(id, log.ring.current(), frame) };
            segment = row.log.segment;
            partition.content.set_checkpoint(row);
        });
        under_way.life = life;
        drop((partitions, log));
        engine.forget_bad_pages(id);
        let upkeep = &engine.inner.upkeep;
        upkeep.add_trim(Trim { id, life, segment, moved_frame, logged_bytes });
        upkeep.add_finished(finished);
        Ok(Installed { under_way })
    }
}

impl<D: Disk, R: Runtime> Installed<D, R> {
    /// Resolves when a checkpoint has made the snapshot durable, or the partition is dropped.
    ///
    /// # Errors
    /// The commit failed. The snapshot is in place and the partition stays sealed; the call may be retried.
    pub async fn until_durable(&self) -> Result<(), CheckpointError> {
        let UnderWay { engine, id, life } = &self.under_way;
        if engine.inner.runtime.errs(mistakes::INSTALLED_UNFLIPPED) {
            engine.inner.partitions.borrow_mut().set_listed(&[*life]);
            return Ok(());
        }
        let is_sealed = || engine.inner.partitions.borrow().is_sealed(*id, *life);
        while is_sealed() {
            engine.flip_unless(|| !is_sealed()).await?;
        }
        Ok(())
    }
}
