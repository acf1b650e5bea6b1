//! Bulk load: writes sorted items straight to pages, bypassing WAL and memtable.
//!
//! The result becomes a new partition ([`crate::TreeWriter::load`]) or replaces an existing one's data
//! ([`PreparedSnapshot::install`](super::PreparedSnapshot::install)), atomically with a checkpoint commit. Until then it is invisible,
//! and a crash leaves its blocks free.

use super::checkpoint::TreeWriter;
use super::checkpoint::error::CheckpointError;
use super::state::write_state;
use super::{KeyAndImage, Position};
use crate::background::IoClass;
use crate::{
    space::{Batch, LogPosition, ManifestRow, RootReference},
    tree::{self, LoadFault},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, Timestamp};
use std::rc::Rc;

/// Lowest urgency of a load, as [`Pacer`](crate::pace::Pacer) defines it: the load pauses for half of the time.
const LOAD_PRESSURE: f64 = 2.0 / 3.0;

/// A partition to be loaded.
#[derive(Clone, Copy, Debug)]
pub struct NewPartition<'a> {
    pub id: PartitionId,
    pub generation: Generation,
    /// The caller's description of the partition.
    pub meta: &'a [u8],
    /// The caller's state at the base, returned by recovery.
    pub state: &'a [u8],
    /// The last entry included in the data; the log continues after it.
    pub base: Position,
    /// The greatest timestamp up to there.
    pub timestamp: Timestamp,
    /// The greatest ballot promised.
    pub promised: Ballot,
}

/// A loaded tree that belongs to no partition yet. Dropping it frees its pages.
pub struct Content<D: Disk, R: Runtime> {
    pub(super) batch: Batch<D, R>,
    pub(super) root: Option<RootReference>,
}

/// A partition was not loaded. Unless a variant says otherwise, nothing of it exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    #[error("partition {id} already exists")]
    Exists { id: PartitionId },
    #[error("key {} is not greater than the previous key", key.escape_ascii())]
    OutOfOrder { key: Box<[u8]> },
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The partition exists, but the checkpoint commit failed. It stays sealed until the next one is durable.
    #[error("the load of partition {id} is not durable yet: {reason}")]
    NotDurable { id: PartitionId, reason: CheckpointError },
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    /// Creates a partition from the items that `next` yields in ascending key order; durable on return. Cancelling
    /// before the last item leaves nothing behind. Paced like a flush.
    pub async fn load(
        &self,
        partition: NewPartition<'_>,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<(), LoadError> {
        self.check_absent(partition.id)?;
        let content = self.load_content(partition.id, next).await?;
        self.create_loaded(partition, content).await
    }

    /// Creates a partition from a [loaded](Self::load_content) tree; durable on return. It may be created even if the
    /// future is dropped.
    pub async fn create_loaded(
        &self,
        partition: NewPartition<'_>,
        content: Content<D, R>,
    ) -> Result<(), LoadError> {
        let NewPartition { id, generation, meta, state, base, timestamp, promised } = partition;
        let Content { mut batch, root } = content;
        let state = write_state(&mut batch, state).await.map_err(CheckpointError::from)?;
        let finished = batch.finish().await.map_err(CheckpointError::from)?;
        self.check_absent(id)?;
        // It has no WAL records yet.
        let log = {
            let log = self.state.log.borrow();
            LogPosition { segment: log.ring.current(), frame: log.newest_frame() }
        };
        let row = ManifestRow {
            id,
            generation,
            kind: MemberKind::Storage,
            meta: meta.into(),
            state,
            applied: base.slot,
            promised,
            timestamp,
            checksum: base.checksum,
            log,
            root,
            is_damaged: false,
        };
        self.state.partitions.borrow_mut().insert_sealed(row);
        self.committer.add_finished(finished);
        self.committer.commit_checkpoint().await.map_err(|reason| LoadError::NotDurable { id, reason })
    }

    /// Builds a tree from the items that `next` yields in ascending key order. Paced like a flush, but pauses at most
    /// half the time, since the caller is waiting.
    ///
    /// # Errors
    /// A key is out of order, or the page file is full or has failed.
    pub async fn load_content(
        &self,
        id: PartitionId,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<Content<D, R>, LoadError> {
        self.load_content_with(id, 0, next).await
    }

    /// The same, but the first [`allowance_bytes`](Self::snapshot_allowance) may come from the margin.
    pub async fn load_content_with(
        &self,
        id: PartitionId,
        allowance_bytes: u64,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<Content<D, R>, LoadError> {
        let mut batch = self.state.pages.batch();
        batch.use_margin_for(allowance_bytes);
        self.build(id, batch, next).await
    }

    /// The bytes that [`load_content`](Self::load_content) would write. Takes no space.
    ///
    /// # Errors
    /// A key is out of order.
    pub async fn measure_content(
        &self,
        id: PartitionId,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<u64, LoadError> {
        let mut batch = self.state.pages.batch();
        batch.measure_only();
        Ok(self.build(id, batch, next).await?.batch.measured_bytes())
    }

    async fn build(
        &self,
        id: PartitionId,
        mut batch: Batch<D, R>,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<Content<D, R>, LoadError> {
        let layout = self.layout(id);
        let state = Rc::clone(&self.state);
        let pace = self.state.pace(move || state.pressure().max(LOAD_PRESSURE));
        let load = tree::load(&mut batch, layout, &pace, next);
        let root =
            self.state.pages.background().run_as(IoClass::Snapshot, load).await.map_err(
                |fault| match fault {
                    LoadFault::OutOfOrder(key) => LoadError::OutOfOrder { key: Box::from(&*key) },
                    LoadFault::Space(error) => CheckpointError::from(error).into(),
                },
            )?;
        Ok(Content { batch, root })
    }

    fn check_absent(&self, id: PartitionId) -> Result<(), LoadError> {
        let partitions = self.state.partitions.borrow();
        let is_here = partitions.get(id).is_some() || partitions.is_split_pending(id);
        if is_here { Err(LoadError::Exists { id }) } else { Ok(()) }
    }
}
