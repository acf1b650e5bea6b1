//! Bulk load: content that comes in key order, straight into pages.
//!
//! Neither log nor tables see the items. The content becomes that of a new partition ([`Engine::load`]) or replaces
//! that of an existing one ([`Prepared::install`](super::Prepared::install)). Either is done by a flip: completely or
//! not at all. Before the flip nobody can see the content, and a crash leaves free blocks.

use super::{Engine, KeyAndImage, Position, checkpoint::CheckpointError, checkpoint::write_state};
use crate::{
    space::{Batch, InventoryRow, LogPosition, RootReference},
    tree::{self, LoadFault, Place},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, Timestamp};

/// Lowest urgency of a load, as [`Pace`](crate::pace::Pace) defines it: the load pauses for half of the time.
const LOAD_PRESSURE: f64 = 2.0 / 3.0;

/// A partition to be loaded.
#[derive(Clone, Copy, Debug)]
pub struct NewPartition<'a> {
    /// Which one.
    pub id: PartitionId,
    /// Its life.
    pub generation: Generation,
    /// The owner's description of the partition.
    pub meta: &'a [u8],
    /// The owner's state as of the base, handed back by recovery.
    pub state: &'a [u8],
    /// The entry that the content includes last: the log continues behind it.
    pub base: Position,
    /// The greatest timestamp up to there.
    pub timestamp: Timestamp,
    /// The greatest ballot promised.
    pub promised: Ballot,
}

/// Items in a tree that belongs to no partition yet. Dropping it gives its pages back.
pub struct Content<D: Disk, R: Runtime> {
    pub(super) batch: Batch<D, R>,
    pub(super) root: Option<RootReference>,
}

/// A partition was not loaded. Unless a variant says otherwise, nothing of it exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// There is a partition with this id.
    #[error("partition {id} already exists")]
    Exists {
        /// The id.
        id: PartitionId,
    },
    /// A key does not follow the one before it.
    #[error("key {} is not greater than the previous key", key.escape_ascii())]
    OutOfOrder {
        /// The key.
        key: Box<[u8]>,
    },
    /// The page file takes no more data.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The partition exists, but the flip failed: it stays sealed until the next flip is durable.
    #[error("the load of partition {id} is not durable yet: {reason}")]
    NotDurable {
        /// The partition.
        id: PartitionId,
        /// Why the flip failed.
        reason: CheckpointError,
    },
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Makes a partition of the items that `next` yields in rising key order. It is durable when the call returns; before
    /// `next` has yielded the last one, dropping the future leaves nothing behind. The load pauses as merges do.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub async fn load(
        &self,
        partition: NewPartition<'_>,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<(), LoadError> {
        self.check_absent(partition.id)?;
        let content = self.load_content(partition.id, next).await?;
        self.create_loaded(partition, content).await
    }

    /// Makes a partition of content that is [loaded](Self::load_content). It is durable when the call returns. If that is
    /// dropped, the partition may come to be all the same.
    ///
    /// # Errors
    /// See [`LoadError`].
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
        // No record of the log belongs to it yet.
        let log = {
            let log = self.inner.log.borrow();
            LogPosition { segment: log.ring.current(), frame: log.newest_frame() }
        };
        let row = InventoryRow {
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
        self.inner.partitions.borrow_mut().insert_sealed(row);
        self.inner.upkeep.add_finished(finished);
        self.flip().await.map_err(|reason| LoadError::NotDurable { id, reason })
    }

    /// Writes the items that `next` yields in rising key order, for a partition. It pauses as merges do, but for half
    /// of the time at most, because somebody waits for it.
    ///
    /// # Errors
    /// A key is out of order, or the page file takes no more data.
    pub async fn load_content(
        &self,
        id: PartitionId,
        next: impl AsyncFnMut() -> Option<KeyAndImage>,
    ) -> Result<Content<D, R>, LoadError> {
        let mut batch = self.inner.pages.batch();
        let place = Place { partition: id, limits: self.inner.limits };
        let engine = self.clone();
        let pace = self.pace(move || engine.pressure().max(LOAD_PRESSURE));
        let root = tree::load(&mut batch, place, &pace, next).await.map_err(|fault| match fault {
            LoadFault::OutOfOrder(key) => LoadError::OutOfOrder { key: Box::from(&*key) },
            LoadFault::Space(error) => CheckpointError::from(error).into(),
        })?;
        Ok(Content { batch, root })
    }

    fn check_absent(&self, id: PartitionId) -> Result<(), LoadError> {
        let partitions = self.inner.partitions.borrow();
        let is_here = partitions.get(id).is_some() || partitions.is_uncut(id);
        if is_here { Err(LoadError::Exists { id }) } else { Ok(()) }
    }
}
