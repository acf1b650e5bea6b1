//! Snapshot installation: replaces a partition's data with another replica's snapshot at a later slot.
//!
//! ```text
//! load_content ── prepare ── install: tree and log in memory, sealed ── commit ── durable ── owner notified
//!                (no flushes from here on ────────────────────────────────────────────────────────────►)
//! ```
//!
//! The snapshot is written straight to pages, bypassing memtable and WAL. A checkpoint commit installs it atomically:
//! the manifest has the new tree and slot, and replay skips WAL records for earlier slots. The partition accepts no
//! records until that is durable. It is not checkpointed until the caller has been notified, so that the tree and the
//! caller's state refer to the same slot.
//!
//! The caller obtains the snapshot and ensures that its slot is chosen.

use super::checkpoint::error::CheckpointError;
use super::checkpoint::schedule::Trim;
use super::checkpoint::{FlushGuard, TreeWriter};
use super::records::move_pending;
use super::state::write_state;
use super::{Content, Position};
use crate::{
    background::IoClass,
    limits::FLUSH_POLL_INTERVAL,
    mutants,
    space::{FinishedBatch, ManifestRow, RootReference, StateReference},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot, Timestamp};
use std::rc::Rc;

/// A durable snapshot ready to install. Blocks flushes of the partition while it exists; dropping it frees its pages.
pub struct PreparedSnapshot<D: Disk, R: Runtime> {
    root: Option<RootReference>,
    state: Option<StateReference>,
    finished: FinishedBatch<D, R>,
    in_flight: FlushGuard<D, R>,
}

/// An installed snapshot. Blocks checkpoints of the partition while it exists.
pub struct InstalledSnapshot<D: Disk, R: Runtime> {
    in_flight: FlushGuard<D, R>,
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// Prepares a snapshot and the caller's matching state for installation. Does all the slow work, and waits for any
    /// flush in progress.
    ///
    /// # Errors
    /// The partition is unknown, or the page file is full or has failed. [`CheckpointError::InProgress`] if an earlier
    /// partition with this id awaits its physical split ([`split_tree`](crate::TreeWriter::split_tree)). Nothing has
    /// changed.
    pub async fn prepare(
        self: &Rc<Self>,
        id: PartitionId,
        content: Content<D, R>,
        state: &[u8],
    ) -> Result<PreparedSnapshot<D, R>, CheckpointError> {
        let Content { mut batch, root } = content;
        let (in_flight, replaced) = self.block_flushes(id).await?;
        // The partition may be dropped meanwhile.
        let _pin = self.state.pages.pin_partition(id);
        batch.set_owner(id);
        if let Some(old) = replaced.as_ref().and_then(|replaced| replaced.root) {
            // Flushes of the partition wait for this, so it must not wait behind other snapshots.
            let release = self.state.release_tree(&mut batch, &old);
            self.state.pages.background().run_as(IoClass::Checkpoint, release).await;
        }
        if let Some(old) = replaced.and_then(|replaced| replaced.state) {
            self.state.release_state(&mut batch, old);
        }
        // As in a flush. Otherwise not even an empty snapshot could replace the tree that fills the disk.
        batch.use_margin();
        let state = write_state(&mut batch, state).await?;
        let finished = batch.finish().await?;
        Ok(PreparedSnapshot { root, state, finished, in_flight })
    }

    /// Waits for a partition's running flush and blocks new ones. Returns the last flush's manifest row.
    async fn block_flushes(
        self: &Rc<Self>,
        id: PartitionId,
    ) -> Result<(FlushGuard<D, R>, Option<ManifestRow>), CheckpointError> {
        loop {
            {
                let mut partitions = self.state.partitions.borrow_mut();
                if partitions.is_split_pending(id) {
                    return Err(CheckpointError::InProgress { id });
                }
                let partition = partitions.get_mut(id).ok_or(CheckpointError::Gone { id })?;
                if partition.can_flush() {
                    partition.content.begin_flush();
                    let in_flight =
                        FlushGuard { writer: self.clone(), id, incarnation: partition.status.incarnation() };
                    return Ok((in_flight, partition.content.checkpoint().cloned()));
                }
            }
            self.state.runtime.sleep(FLUSH_POLL_INTERVAL).await;
        }
    }
}

impl<D: Disk, R: Runtime> PreparedSnapshot<D, R> {
    /// Replaces the partition's data with the snapshot at `base`, which becomes the applied position. Only log entries
    /// that chain to `base` are kept. `timestamp` is the highest up to `base`. The partition accepts no records until
    /// the change is [durable](InstalledSnapshot::until_durable).
    ///
    /// # Errors
    /// The partition was dropped, or the WAL has stopped. Nothing has changed.
    ///
    /// # Panics
    /// If the partition has applied past `base`, or `base` is slot 0.
    pub fn install(
        self,
        base: Position,
        timestamp: Timestamp,
    ) -> Result<InstalledSnapshot<D, R>, CheckpointError> {
        let PreparedSnapshot { root, state, finished, mut in_flight } = self;
        let writer = in_flight.writer.clone();
        let id = in_flight.id;
        let mut partitions = writer.state.partitions.borrow_mut();
        let mut log = writer.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Err(reason.into());
        }
        let present =
            partitions.get(id).filter(|present| present.status.incarnation() == in_flight.incarnation);
        let present = present.ok_or(CheckpointError::Gone { id })?;
        assert!(base.slot >= present.tail.applied().slot.max(Slot(1)), "content never goes back");
        assert!(present.content.is_flushing(), "flushes have been blocked since the snapshot was prepared");
        let logged_bytes = present.tail.logged_bytes();
        // All existing records now precede the next frame. Only those that chain to the base stay valid.
        log.end_frame();
        let frame = log.newest_frame();
        let mut segment = 0;
        let mut moved_frame = 0;
        let incarnation = partitions.renew(id, frame, |partition| {
            let memtable = partition.content.retire_memtable();
            partition.begin(base, timestamp, frame, root);
            writer.state.free_in_background(memtable);
            move_pending(&mut log, id, partition);
            moved_frame = partition.tail.moved_frame();
            let row = ManifestRow { root, state, ..partition.row(id, log.ring.current(), frame) };
            segment = row.log.segment;
            partition.content.set_checkpoint(row);
        });
        in_flight.incarnation = incarnation;
        drop((partitions, log));
        writer.scrubber.forget_bad_pages(id);
        writer.schedule.add_trim(Trim { id, incarnation, segment, moved_frame, logged_bytes });
        writer.committer.add_finished(finished);
        Ok(InstalledSnapshot { in_flight })
    }
}

impl<D: Disk, R: Runtime> InstalledSnapshot<D, R> {
    /// Resolves when a checkpoint has made the snapshot durable, or the partition is dropped.
    ///
    /// # Errors
    /// The commit failed. The snapshot is in place and the partition stays sealed; the call may be retried.
    pub async fn until_durable(&self) -> Result<(), CheckpointError> {
        let FlushGuard { writer, id, incarnation } = &self.in_flight;
        if writer.state.runtime.mutant_enabled(mutants::INSTALLED_UNCOMMITTED) {
            writer.state.partitions.borrow_mut().set_listed(&[*incarnation]);
            return Ok(());
        }
        let is_sealed = || writer.state.partitions.borrow().is_sealed(*id, *incarnation);
        while is_sealed() {
            writer.committer.commit_unless(|| !is_sealed()).await?;
        }
        Ok(())
    }
}
