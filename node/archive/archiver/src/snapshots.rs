//! Takes snapshots: from the archive when restores would replay too much log or depend on an old parent partition, and
//! from the local replica when the archive cannot be continued.

use crate::context::ArchiveContext;
use crate::counts::add;
use crate::limits::{CONTENT_PAGE_BYTES, SNAPSHOTS_MAX, SNAPSHOTS_REQUESTED_MAX};
use crate::names::{Folder, GapName};
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use crate::snapshot_writer::{Destination, SnapshotWriter};
use crate::staleness::{LogsToReplay, overdue_bytes};
use bytes::Bytes;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::{Generation, PartitionId, Slot, Timestamp};
use evenkeel_partition::{Job, Partition};
use evenkeel_storage::{
    Activity, IoClass, KeyAndImage, Pinned, Position, ReadError, TooManyFrozen, attributed,
};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::sync::Semaphore;

/// The start of a gap that includes a partition's first entries. A gap from 0 would say that nothing was archived before.
pub(crate) const LOST_FROM_START: Timestamp = Timestamp(1_000_000);

pub(crate) struct Snapshots<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ArchiveContext<D, R>>,
    local_turns: Semaphore,
    /// Separate, because a backup may wait for a local snapshot, and the node's queue of rebuilds can be long.
    request_turns: Semaphore,
    /// Partitions that wait for one of `request_turns`.
    queued: RefCell<BTreeSet<PartitionId>>,
    in_flight: RefCell<BTreeSet<PartitionId>>,
    /// Partitions whose archive could not be read for a snapshot, until [`Repairs`](crate::repair::Repairs) takes them.
    pub unreadable: RefCell<SortedSet<(PartitionId, Generation)>>,
    /// Each partition's logs since its last snapshot.
    pub logs: LogsToReplay,
}

/// The gap before a snapshot of the local replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostInterval {
    /// None.
    Nothing,
    /// All earlier time, if nothing of the partition is archived yet. Otherwise another replica is uploading it, and no
    /// snapshot is taken.
    All,
    /// The time range that the archive lacks from this slot on. If it has the slot by now, no snapshot is taken.
    Missing(Slot),
    /// Everything since this time.
    Since(Timestamp),
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    /// The upload timed out.
    #[error("the archive is missing writes made before that time")]
    Unsent,
    #[error(transparent)]
    Pinned(#[from] TooManyFrozen),
    #[error(transparent)]
    Here(#[from] ReadError),
    #[error(transparent)]
    Archive(#[from] RebuildError),
    #[error("{}", evenkeel_partition::WriteError::HeldBack(Activity::Archive))]
    HeldBack,
}

impl From<ObjectError> for SnapshotError {
    fn from(error: ObjectError) -> SnapshotError {
        SnapshotError::Archive(error.into())
    }
}

/// An iterator over a partition's pinned content.
pub(crate) struct Content<D: Disk, R: Runtime> {
    pinned: Pinned<D, R>,
    /// Where the next page begins, if there is one.
    next: Option<Vec<u8>>,
    page: std::vec::IntoIter<KeyAndImage>,
}

impl<D: Disk, R: Runtime> Content<D, R> {
    /// Begins with the first item.
    pub fn new(pinned: Pinned<D, R>) -> Content<D, R> {
        Content { pinned, next: Some(Vec::new()), page: Vec::new().into_iter() }
    }

    /// The next item, in the order of keys.
    pub async fn next(&mut self, context: &ArchiveContext<D, R>) -> Result<Option<KeyAndImage>, ReadError> {
        loop {
            context.runtime.yield_if_due().await;
            if let Some(item) = self.page.next() {
                return Ok(Some(item));
            }
            let Some(lower) = self.next.take() else { return Ok(None) };
            let read = self.pinned.items_from(&lower, CONTENT_PAGE_BYTES);
            let page = context.engine.background().run_as(IoClass::Archive, read).await?;
            let last = page.items.last().filter(|_| page.more);
            self.next = last.map(|(key, _)| [&key[..], &[0]].concat());
            self.page = page.items.into_iter();
        }
    }
}

impl<D: Disk, R: Runtime> Snapshots<D, R> {
    pub(crate) fn new(context: Rc<ArchiveContext<D, R>>) -> Rc<Self> {
        Rc::new(Self {
            local_turns: Semaphore::new(SNAPSHOTS_MAX),
            request_turns: Semaphore::new(SNAPSHOTS_REQUESTED_MAX),
            queued: RefCell::default(),
            in_flight: RefCell::default(),
            unreadable: RefCell::default(),
            logs: LogsToReplay::default(),
            context,
        })
    }

    /// Queues a snapshot from the archive if the last one is stale.
    pub(crate) fn renew_snapshot(self: &Rc<Self>, id: PartitionId, generation: Generation) {
        if !self.is_due(id, generation) || !self.queued.borrow_mut().insert(id) {
            return;
        }
        let snapshots = Rc::clone(self);
        self.context.spawn(attributed(id, Activity::Archive, async move {
            let _turn = snapshots.request_turns.acquire().await.expect("it is never closed");
            snapshots.queued.borrow_mut().remove(&id);
            if snapshots.is_due(id, generation) {
                snapshots.in_flight.borrow_mut().insert(id);
                let result = snapshots.extend(id, generation).await;
                snapshots.conclude(id, result);
            }
        }));
    }

    fn is_due(&self, id: PartitionId, generation: Generation) -> bool {
        self.logs.are_stale(id, self.context.engine.counts(id).bytes, self.context.runtime.wall_ns())
            && self.context.led_here(id, generation).is_some()
            && !self.context.engine.is_held_back(id, Activity::Archive)
            && !self.is_in_flight(id)
    }

    /// Whether a snapshot of a partition is being taken here.
    pub(crate) fn is_in_flight(&self, id: PartitionId) -> bool {
        self.in_flight.borrow().contains(&id)
    }

    /// Starts a snapshot of the local replica, if it is the leader and no snapshot is in progress.
    pub(crate) fn start_local(self: &Rc<Self>, id: PartitionId, generation: Generation, lost: LostInterval) {
        if self.context.engine.is_held_back(id, Activity::Archive) || !self.in_flight.borrow_mut().insert(id)
        {
            return;
        }
        let snapshots = Rc::clone(self);
        self.context.spawn(attributed(id, Activity::Archive, async move {
            let result = snapshots.snapshot_local(id, generation, lost).await;
            snapshots.conclude(id, result);
        }));
    }

    fn conclude(&self, id: PartitionId, result: Result<(), SnapshotError>) {
        self.context.shard.health().record(Job::ArchiveSnapshot, id, &result);
        if let Err(error) = result {
            add(&self.context.counts.failures, 1);
            tracing::warn!(partition = id.0, "cannot upload a snapshot: {error}");
        }
        self.in_flight.borrow_mut().remove(&id);
        self.context.log.borrow_mut().expedite(id);
    }

    /// Builds a snapshot from the archive.
    async fn extend(&self, id: PartitionId, generation: Generation) -> Result<(), SnapshotError> {
        let Some(partition) = self.context.led_here(id, generation) else { return Ok(()) };
        let wanted = self.context.wanted(partition.row(), RebuildLimit::End);
        // The replica may be dropped during the wait.
        drop(partition);
        let overdue_bytes = overdue_bytes(id, self.context.engine.counts(id).bytes);
        match self.context.store_proxy.extend(wanted, overdue_bytes).await {
            Ok(_) => {
                self.logs.forget(id);
                Ok(())
            }
            Err(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => {
                self.unreadable.borrow_mut().insert((id, generation));
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn snapshot_local(
        &self,
        id: PartitionId,
        generation: Generation,
        lost: LostInterval,
    ) -> Result<(), SnapshotError> {
        let _turn = self.local_turns.acquire().await.expect("it is never closed");
        let Some(partition) = self.context.led_here(id, generation) else { return Ok(()) };
        let lost_from = match lost {
            LostInterval::Nothing => None,
            LostInterval::Since(time) => Some(time),
            LostInterval::All | LostInterval::Missing(_) => {
                let folder = self.context.folder(partition.row().table, id);
                // A log is stored only after what precedes it. Listed first, so that a concurrent start is no loss.
                let has_logs =
                    !self.context.store_proxy.list(folder.logs(), String::new()).await?.objects.is_empty();
                match (self.reach(folder).await?, lost) {
                    (ArchivedExtent::Upto(..) | ArchivedExtent::Unknown, LostInterval::All) => return Ok(()),
                    // A snapshot or upload that was under way when the hole was found has closed it.
                    (ArchivedExtent::Upto(end, _), LostInterval::Missing(slot))
                        if end.slot >= slot
                            && !self.context.runtime.mutant_enabled(crate::mutants::CLOSED_HOLE_RESEEDED) =>
                    {
                        return Ok(());
                    }
                    (ArchivedExtent::Upto(end, time), _) => {
                        Some(self.last_restorable(folder, end, time).await?)
                    }
                    _ if has_logs => Some(LOST_FROM_START),
                    _ => Some(Timestamp(0)),
                }
            }
        };
        let at = self.store_content(&partition, Destination::Snapshots, lost_from).await?;
        self.context.log.borrow_mut().record_archived(id, at);
        self.logs.clear(id);
        Ok(())
    }

    /// The last time that can be restored if the entries after `end`, whose time is `end_time`, are lost. The outcomes
    /// of open transactions are lost with them.
    pub(crate) async fn last_restorable(
        &self,
        folder: Folder,
        end: Position,
        end_time: Timestamp,
    ) -> Result<Timestamp, RebuildError> {
        let watermarks = self.context.stored_watermarks(folder.partition).await?;
        let closed = watermarks
            .iter()
            .filter(|watermark| watermark.slot <= end.slot)
            .map(|watermark| watermark.time)
            .max();
        let wanted = RebuildRequest::all(folder, RebuildLimit::Slot(end.slot));
        match self.context.store_proxy.oldest_unresolved(wanted, closed.unwrap_or_default()).await {
            Ok(_) if self.context.runtime.mutant_enabled(crate::mutants::GAP_IGNORES_PREPARED) => {
                Ok(end_time)
            }
            Ok(oldest) => Ok(oldest.map_or(end_time, |prepared| Timestamp(prepared.0.saturating_sub(1)))),
            // Damaged objects must not prevent the snapshot that replaces them.
            Err(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => Ok(end_time),
            Err(error) => Err(error),
        }
    }

    /// Uploads the local replica's content and returns its last entry. Records a gap from `lost_from` on.
    pub(crate) async fn store_content(
        &self,
        partition: &Partition<D, R>,
        target: Destination,
        lost_from: Option<Timestamp>,
    ) -> Result<Position, SnapshotError> {
        let row = partition.row();
        let folder = self.context.folder(row.table, row.id);
        let (pinned, at, time) = partition.content()?;
        let put = async |name: String, object: Bytes| self.context.put(name, object).await;
        let writer = self.context.runtime.random();
        let mut base = SnapshotWriter::new(folder, row.generation, at.slot, writer, target, put, || {
            self.context.runtime.yield_if_due()
        });
        let mut content = Content::new(pinned);
        while let Some((key, image)) = content.next(&self.context).await? {
            base.add(&key, &image).await?;
        }
        // Store the gap before the snapshot, so that a crash in between leaves no unrecorded gap.
        if let Some(from) = lost_from.filter(|from| *from < time) {
            self.record_gap(folder, from, time).await?;
        }
        base.finish(at, time, false).await?;
        Ok(at)
    }

    /// Stores a gap, and reports it unless it only marks the start of the archive.
    pub(crate) async fn record_gap(
        &self,
        folder: Folder,
        from: Timestamp,
        to: Timestamp,
    ) -> Result<(), ObjectError> {
        let gap = GapName { from, to, partition: folder.partition };
        self.context.put(gap.in_folder(folder), Bytes::new()).await?;
        if from > Timestamp(0) {
            add(&self.context.counts.gaps, 1);
            let (from_ms, to_ms) = gap.span();
            tracing::error!(
                partition = folder.partition.0,
                from_ms,
                to_ms,
                "the archive has lost a part of the log"
            );
        }
        Ok(())
    }

    /// How far the archive of a partition goes.
    pub(crate) async fn reach(&self, folder: Folder) -> Result<ArchivedExtent, RebuildError> {
        let mut until = RebuildLimit::End;
        loop {
            let missing = match self.context.store_proxy.plan(RebuildRequest::all(folder, until)).await {
                Ok(plan) => {
                    self.context.succeeded();
                    self.logs.note(folder.partition, &plan);
                    return Ok(ArchivedExtent::Upto(plan.end, plan.time));
                }
                Err(RebuildError::Missing(missing)) => missing,
                Err(error) => return Err(error),
            };
            until = match missing {
                // Later entries exist. A replica with the missing ones may close the gap.
                MissingData::Entries { from, .. } if until == RebuildLimit::End => {
                    RebuildLimit::Slot(Slot(from.0 - 1))
                }
                MissingData::NotYet { upto, .. } if until == RebuildLimit::End => RebuildLimit::Slot(upto),
                MissingData::Earlier { partition, .. } if partition == folder.partition => {
                    return Ok(ArchivedExtent::Nothing);
                }
                _ => return Ok(ArchivedExtent::Unknown),
            };
        }
    }
}

/// How far the archive of a partition goes without a gap.
pub(crate) enum ArchivedExtent {
    /// Up to this entry, and the greatest timestamp by then.
    Upto(Position, Timestamp),
    /// Nowhere.
    Nothing,
    /// Nothing of its parent is archived.
    Unknown,
}
