//! Merges rows from another region: under the key's latch, the greater version wins.
//!
//! A merged row feeds the local indexes and the stream, and is not sent on. No valid row is rejected for good, because it
//! would block its sender's feed for ever.

use super::GlobalReplica;
use super::versions::Versioning;
use crate::error::{NotReady, WriteError};
use crate::gate::{WriteClass, WriteDemand};
use crate::hub::steps::Cost;
use crate::mutants;
use crate::partition::encoding::checked;
use crate::partition::entry_size::{BATCH_BYTES_MAX, WriteSize, check_item_key};
use crate::partition::multi_write::{ExtraRows, Write};
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime, Slicer, Urgency};
use evenkeel_model::changes::Cause;
use evenkeel_model::cold::SortedSet;
use evenkeel_model::global::{ReplicaId, Version};
use evenkeel_model::system_rows::is_item;
use evenkeel_model::{ItemError, Timestamp};
use evenkeel_storage::limits::FRAME_BYTES;
use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

/// Maximum concurrent reads per batch.
pub(super) const READ_CONCURRENCY: usize = 16;
/// Maximum keys latched together. Local writes of them wait, and their old items are in memory.
const LATCHED_MAX: usize = 32;
/// Item bytes per group of rows, unless one is larger. With both images in the changes, they fill an ordinary WAL frame.
const GROUP_BYTES_MAX: usize = FRAME_BYTES / 4;
/// A batch waits for its entries after this many groups or item bytes, which leaves room for local writes.
const PENDING_GROUPS_MAX: usize = 32;
const PENDING_BYTES_MAX: usize = FRAME_BYTES;
/// How often a group waits for a busy log. A retry by the sender would cost a round trip between regions.
const BUSY_WAITS_MAX: usize = 2 * LATCHED_MAX;
const BUSY_PAUSE: Duration = Duration::from_millis(1);
/// How long a group waits for a flush to make room, for the same reason.
const CONGESTION_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a batch waits for transaction locks before its sender must retry.
const LOCK_WAITS_MAX: usize = 8;
/// Later version times come from no clock, and would leave no room for a greater one.
const TIME_MAX: Timestamp = Timestamp(u64::MAX / 2);

/// Rows from another region.
#[derive(Clone, Debug)]
pub struct RemoteBatch<'a> {
    pub global_table: u128,
    /// The sender's membership epoch.
    pub epoch: u64,
    pub sender: ReplicaId,
    /// In any order; keys may repeat.
    pub rows: Vec<RemoteRow<'a>>,
}

/// An item or a tombstone from another region.
#[derive(Clone, Copy, Debug)]
pub struct RemoteRow<'a> {
    /// The item's encoded key.
    pub key: &'a [u8],
    pub version: Version,
    /// The item in either format; `None` for a tombstone.
    pub item: Option<&'a [u8]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// Rows that won.
    pub applied: u64,
    /// Rows that lost to a newer write of another replica.
    pub conflicts: u64,
}

/// Why a batch was not merged completely. Sending it again is safe.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MergeError {
    /// The batch is of another epoch or global table, or its sender is not a member.
    #[error("the sender's membership differs from epoch {own} of this replica; retry when both agree")]
    Epoch {
        /// The partition's epoch; 0 if it has none.
        own: u64,
    },
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// A merge in progress.
struct Merge<'a> {
    batch: &'a RemoteBatch<'a>,
    tenure: u64,
    merged: Merged,
    /// Rows that wait for a transaction.
    locked: Vec<RemoteRow<'a>>,
    /// Why a row was left out, if one did not fit on a disk.
    no_space: Option<WriteError>,
}

impl<D: Disk, R: Runtime> GlobalReplica<'_, D, R> {
    /// Applies the rows that are newer than the stored ones and the floor. On return, each row or whatever supersedes it is
    /// durable.
    ///
    /// # Errors
    /// See [`MergeError`]. If a row is invalid or belongs to another partition, none is applied. If rows do not fit on a
    /// disk, the others are applied.
    pub async fn merge(self, batch: &RemoteBatch<'_>) -> Result<Merged, MergeError> {
        self.partition.count_request();
        let slicer = Slicer::new(&self.hub().runtime, Urgency::Low);
        let mut items = Vec::with_capacity(batch.rows.len());
        for rows in batch.rows.chunks(LATCHED_MAX) {
            slicer.yield_if_due().await;
            let mut spent = Cost::default();
            for row in rows {
                self.hub().take_turn_in_loop(&mut spent, Cost::of_all(row.item)).await;
                items.push(self.checked_item(row)?);
            }
        }
        // Groups and entries are sized by the items as they will be stored.
        let rows =
            batch.rows.iter().zip(&items).map(|(row, item)| RemoteRow { item: item.as_deref(), ..*row });
        let rows: Vec<RemoteRow<'_>> = rows.collect();
        self.partition.lead().await?;
        let tenure = self.partition.lifecycle.tenure();
        let transactions = self.partition.transactions();
        self.floor_for(batch)?;
        transactions.load_locks().await.map_err(WriteError::from_read)?;
        let mut merge =
            Merge { batch, tenure, merged: Merged::default(), locked: Vec::new(), no_space: None };
        self.merge_rows(&rows, &mut merge).await?;
        for _ in 0..LOCK_WAITS_MAX {
            let Some(first) = merge.locked.first() else { break };
            // No latch is held here: the commit needs it.
            transactions.until_unlocked(first.key).await?;
            self.merge_rows(&std::mem::take(&mut merge.locked), &mut merge).await?;
        }
        if !merge.locked.is_empty() {
            return Err(WriteError::Conflict.into());
        }
        // A row may have lost to a write that is not chosen yet.
        transactions.all_chosen(tenure).await?;
        match merge.no_space {
            Some(error) => Err(error.into()),
            None => Ok(merge.merged),
        }
    }

    /// Validates a row, and returns its item in this partition's format.
    fn checked_item<'r>(self, row: &RemoteRow<'r>) -> Result<Option<Cow<'r, [u8]>>, WriteError> {
        self.partition.check_key(row.key)?;
        check_item_key(row.key)?;
        if !is_item(row.key)
            || row.version.time > TIME_MAX
            || row.item.is_some() && row.version.expired().is_some()
        {
            return Err(
                ItemError::Malformed("a replicated row has an invalid key or version".to_owned()).into()
            );
        }
        let Some(item) = row.item else { return Ok(None) };
        let (item, _) = checked(item, self.partition.item_format())?;
        Ok(Some(item))
    }

    /// The floor, if the batch is of the current membership. There is none before the first horizon.
    fn floor_for(self, batch: &RemoteBatch<'_>) -> Result<Option<Timestamp>, MergeError> {
        let state = self.proposed().ok_or(MergeError::Epoch { own: 0 })?;
        let is_member = state.config.global_table == batch.global_table
            && state.links().any(|link| (link.peer, link.epoch) == (batch.sender, batch.epoch));
        if !is_member && !self.mutant_enabled(mutants::EPOCH_IGNORED) {
            return Err(MergeError::Epoch { own: state.config.epoch });
        }
        Ok(Some(state.floor()).filter(|floor| floor.0 > 0 && !self.mutant_enabled(mutants::FLOOR_IGNORED)))
    }

    /// Merges rows in groups of distinct keys, so that the stream gets every version that arrives in order.
    async fn merge_rows<'r>(
        self,
        mut rows: &[RemoteRow<'r>],
        merge: &mut Merge<'r>,
    ) -> Result<(), MergeError> {
        let size = |row: &RemoteRow<'_>| row.item.map_or(0, <[u8]>::len);
        let mut pending_groups = 0;
        let mut pending_bytes = 0;
        while !rows.is_empty() {
            let mut keys = SortedSet::new();
            let mut bytes = 0;
            let fitting = rows.iter().take(LATCHED_MAX).take_while(|row| {
                bytes += size(row);
                bytes <= GROUP_BYTES_MAX && keys.insert(row.key)
            });
            let (group, rest) = rows.split_at(fitting.count().max(1));
            self.merge_what_fits(group, merge).await?;
            rows = rest;
            pending_groups += 1;
            pending_bytes += group.iter().map(size).sum::<usize>();
            if pending_groups >= PENDING_GROUPS_MAX || pending_bytes >= PENDING_BYTES_MAX {
                self.partition.transactions().all_chosen(merge.tenure).await?;
                pending_groups = 0;
                pending_bytes = 0;
            }
            self.hub().runtime.yield_if_due().await;
        }
        Ok(())
    }

    /// Merges a group, or on a full disk its rows one by one: tombstones free space, and must not wait for the puts.
    async fn merge_what_fits<'r>(
        self,
        rows: &[RemoteRow<'r>],
        merge: &mut Merge<'r>,
    ) -> Result<(), MergeError> {
        let conflicts = merge.merged.conflicts;
        let locked_count = merge.locked.len();
        match self.merge_when_admitted(rows, merge).await {
            Err(MergeError::Write(error)) if error.is_disk_full() => {}
            result => return result,
        }
        // The next attempts find these rows again.
        merge.merged.conflicts = conflicts;
        merge.locked.truncate(locked_count);
        for row in rows.chunks(1) {
            match Box::pin(self.merge_when_admitted(row, merge)).await {
                Err(MergeError::Write(error)) if error.is_disk_full() => merge.no_space = Some(error),
                result => result?,
            }
        }
        Ok(())
    }

    async fn merge_when_admitted<'r>(
        self,
        rows: &[RemoteRow<'r>],
        merge: &mut Merge<'r>,
    ) -> Result<(), MergeError> {
        let conflicts = merge.merged.conflicts;
        let locked_count = merge.locked.len();
        let bytes =
            rows.iter().map(|row| row.key.len() + row.item.map_or(0, <[u8]>::len)).sum::<usize>() as u64;
        let demand =
            WriteDemand::new(WriteClass::Heavy, bytes, self.hub().runtime.now_ns(), CONGESTION_TIMEOUT);
        for _ in 0..BUSY_WAITS_MAX {
            self.partition.until_admitted(&demand).await?;
            match self.merge_group(rows, merge).await {
                Err(MergeError::Write(WriteError::NotReady(_))) => {}
                Err(MergeError::Write(error)) if self.partition.shortage_of(&error).is_some() => {}
                result => return result,
            }
            // The next attempt finds these rows again.
            merge.merged.conflicts = conflicts;
            merge.locked.truncate(locked_count);
            self.partition.transactions().all_chosen(merge.tenure).await?;
            self.hub().runtime.sleep(BUSY_PAUSE).await;
        }
        Err(WriteError::NotReady(NotReady::MergeContended).into())
    }

    async fn merge_group<'r>(self, rows: &[RemoteRow<'r>], merge: &mut Merge<'r>) -> Result<(), MergeError> {
        let keys: Vec<Rc<[u8]>> = rows.iter().map(|row| Rc::from(row.key)).collect();
        let _latches = self.partition.latches.hold_all(&keys).await;
        let reads = keys.into_iter().zip(rows).map(|(key, row)| self.read_stored(key, *row));
        let stored = at_most(READ_CONCURRENCY, reads).await;
        self.hub().take_turn(Cost::of_all(rows.iter().filter_map(|row| row.item))).await;
        // Nothing is awaited from here to the proposals.
        let floor = self.floor_for(merge.batch)?;
        let keeps_ties = self.mutant_enabled(mutants::VERSION_TIE_KEPT);
        let mut writes = Vec::new();
        for (row, stored) in rows.iter().zip(stored) {
            let (stored, write) = stored?;
            match stored {
                _ if Some(row.version.time) <= floor => {}
                Some(stored) if stored == row.version => {}
                Some(stored) if stored > row.version || keeps_ties && stored.time == row.version.time => {
                    merge.merged.conflicts += u64::from(stored.replica != row.version.replica);
                }
                _ if self.partition.locks.holds(row.key)
                    && !self.mutant_enabled(mutants::MERGE_IGNORES_LOCK) =>
                {
                    merge.locked.push(*row);
                }
                _ => writes.push(Write { item: row.item.map(<[u8]>::to_vec), ..write }),
            }
        }
        Ok(self.propose_merged(&writes, merge)?)
    }

    /// The stored version of a latched key, and the write that would replace it, still without its item.
    async fn read_stored(
        self,
        key: Rc<[u8]>,
        row: RemoteRow<'_>,
    ) -> Result<(Option<Version>, Write), WriteError> {
        let before = self.partition.newest(&key).await.map_err(WriteError::from_read)?.image;
        let tombstone =
            if before.is_none() || row.item.is_none() { self.tombstone(&key).await? } else { None };
        let stored = before.as_deref().map(Version::of).transpose()?.or(tombstone);
        let tombstone = tombstone.map(|tombstone| tombstone.time);
        let versioning = Some(Versioning { version: row.version, is_local: false, tombstone, expired: None });
        Ok((stored, Write { key, before, item: None, cause: Cause::Request, versioning }))
    }

    /// Proposes writes in as few entries as hold them.
    fn propose_merged(self, mut writes: &[Write], merge: &mut Merge<'_>) -> Result<(), WriteError> {
        while let Some(first) = writes.first() {
            // A lagging index throttles remote writes like local ones.
            self.partition.changelog().check_write(&first.key)?;
            self.engine().admits_new_write(self.id())?;
            let mut bytes = 0;
            let fits = |Write { key, before, item, .. }: &&Write| {
                bytes += self.partition.entry_bytes(WriteSize::of(key, before.as_deref(), item.as_deref()));
                bytes <= BATCH_BYTES_MAX
            };
            let (entry, rest) = writes.split_at(writes.iter().take_while(fits).count().max(1));
            self.partition.propose_many(entry, ExtraRows::default(), merge.tenure)?;
            merge.merged.applied += entry.len() as u64;
            writes = rest;
        }
        Ok(())
    }
}
