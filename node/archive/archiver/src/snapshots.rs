//! Takes snapshots: from the archive when restores would replay too much log or depend on an old parent partition, and
//! from the local replica when the archive cannot be continued.

use crate::context::ArchiveContext;
use crate::counts::add;
use crate::limits::{
    CHILD_SNAPSHOT_AGE, CONTENT_PAGE_BYTES, SNAPSHOT_LOG_BYTES, SNAPSHOT_LOG_OBJECTS, SNAPSHOTS_MAX,
};
use crate::names::{Folder, GapName};
use crate::plan::Plan;
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use crate::snapshot_writer::{Destination, SnapshotWriter};
use bytes::Bytes;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::{Generation, PartitionId, Slot, Timestamp};
use evenkeel_partition::{Job, Partition};
use evenkeel_storage::{IoClass, KeyAndImage, Pinned, Position, ReadError, TooManyFrozen, attributed};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use tokio::sync::Semaphore;

pub(crate) struct Snapshots<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ArchiveContext<D, R>>,
    turns: Semaphore,
    in_flight: RefCell<BTreeSet<PartitionId>>,
    /// Each partition's logs since its last snapshot.
    pub logs: LogsToReplay,
}

#[derive(Default)]
pub(crate) struct LogsToReplay(RefCell<HashMap<PartitionId, RestoreLogs>>);

impl LogsToReplay {
    /// Records the plan that restores the entire partition.
    pub(crate) fn note(&self, id: PartitionId, plan: &Plan) {
        let is_own = |folder: &Folder| folder.partition == id;
        let of_parent = plan.chain.iter().filter(|(folder, _)| !is_own(folder));
        let chain = RestoreLogs {
            bytes: plan.log_bytes,
            objects: plan.chain.len(),
            has_own: plan.chain.last().is_some_and(|(folder, _)| is_own(folder)),
            parent_until: of_parent.map(|(_, log)| log.time).max(),
        };
        self.0.borrow_mut().insert(id, chain);
    }

    /// Records an uploaded log.
    pub(crate) fn add_log(&self, id: PartitionId, log_bytes: u64) {
        if let Some(chain) = self.0.borrow_mut().get_mut(&id) {
            (chain.bytes, chain.objects, chain.has_own) = (chain.bytes + log_bytes, chain.objects + 1, true);
        }
    }

    /// Whether the log size since the last snapshot is known.
    pub(crate) fn are_known(&self, id: PartitionId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    pub(crate) fn forget(&self, id: PartitionId) {
        self.0.borrow_mut().remove(&id);
    }

    /// Whether restores read more log than content, or depend on an old parent.
    fn are_stale(&self, id: PartitionId, content_bytes: u64, wall_ns: u64) -> bool {
        let chain = self.0.borrow().get(&id).copied().unwrap_or_default();
        let is_late = |until: Timestamp| until.0 + CHILD_SNAPSHOT_AGE.as_nanos() as u64 <= wall_ns;
        let is_old = chain.bytes >= content_bytes.max(SNAPSHOT_LOG_BYTES)
            || chain.objects >= SNAPSHOT_LOG_OBJECTS
            || chain.parent_until.is_some_and(is_late);
        chain.has_own && is_old
    }
}

/// Logs that restores of a partition read.
#[derive(Clone, Copy, Debug, Default)]
struct RestoreLogs {
    bytes: u64,
    objects: usize,
    /// Whether any is the partition's own, which a snapshot requires.
    has_own: bool,
    /// The greatest timestamp in the parent's logs, if restores read them too.
    parent_until: Option<Timestamp>,
}

/// The gap before a snapshot of the local replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LostInterval {
    /// None.
    Nothing,
    /// All earlier time, if nothing of the partition is archived yet. Otherwise another replica is uploading it, and no
    /// snapshot is taken.
    All,
    /// The time range that the archive lacks.
    Missing,
    /// Everything since this time.
    Since(Timestamp),
}

enum Source {
    Archive,
    /// The local replica.
    Here(LostInterval),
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
            turns: Semaphore::new(SNAPSHOTS_MAX),
            in_flight: RefCell::default(),
            logs: LogsToReplay::default(),
            context,
        })
    }

    /// Starts a snapshot of a partition, unless one is in progress.
    fn start_snapshot(self: &Rc<Self>, id: PartitionId, generation: Generation, source: Source) {
        if !self.in_flight.borrow_mut().insert(id) {
            return;
        }
        let snapshots = Rc::clone(self);
        self.context.spawn(attributed(id, async move {
            let turn = snapshots.turns.acquire().await.expect("it is never closed");
            let result = match source {
                Source::Archive => snapshots.extend(id, generation).await,
                Source::Here(lost) => snapshots.snapshot_local(id, generation, lost).await,
            };
            snapshots.context.shard.health().record(Job::ArchiveSnapshot, id, &result);
            if let Err(error) = result {
                add(&snapshots.context.counts.failures, 1);
                tracing::warn!(partition = id.0, "cannot upload a snapshot: {error}");
            }
            drop(turn);
            snapshots.in_flight.borrow_mut().remove(&id);
            snapshots.context.log.borrow_mut().expedite(id);
        }));
    }

    /// Starts a snapshot from the archive if the last one is stale.
    pub(crate) fn renew_snapshot(self: &Rc<Self>, id: PartitionId, generation: Generation) {
        let is_old =
            self.logs.are_stale(id, self.context.engine.counts(id).bytes, self.context.runtime.wall_ns());
        if is_old && self.context.led_here(id, generation).is_some() {
            self.start_snapshot(id, generation, Source::Archive);
        }
    }

    /// Starts a snapshot of the local replica, if it is the leader.
    pub(crate) fn start_local(self: &Rc<Self>, id: PartitionId, generation: Generation, lost: LostInterval) {
        self.start_snapshot(id, generation, Source::Here(lost));
    }

    /// Builds a snapshot from the archive, or from the local replica if the archive has lost objects.
    async fn extend(&self, id: PartitionId, generation: Generation) -> Result<(), SnapshotError> {
        let Some(partition) = self.context.led_here(id, generation) else { return Ok(()) };
        let wanted = self.context.wanted(partition.row(), RebuildLimit::End);
        match self.context.store_proxy.extend(wanted).await {
            Ok(_) => {
                self.logs.forget(id);
                Ok(())
            }
            Err(RebuildError::Missing(_) | RebuildError::Corrupt { .. }) => {
                self.snapshot_local(id, generation, LostInterval::Missing).await
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn snapshot_local(
        &self,
        id: PartitionId,
        generation: Generation,
        lost: LostInterval,
    ) -> Result<(), SnapshotError> {
        let Some(partition) = self.context.led_here(id, generation) else { return Ok(()) };
        let lost_from = match lost {
            LostInterval::Nothing => None,
            LostInterval::Since(time) => Some(time),
            LostInterval::All | LostInterval::Missing => {
                let folder = self.context.folder(partition.row().table, id);
                match self.reach(folder).await? {
                    ArchivedExtent::Upto(..) | ArchivedExtent::Unknown if lost == LostInterval::All => {
                        return Ok(());
                    }
                    ArchivedExtent::Upto(end, time) => Some(self.last_restorable(folder, end, time).await?),
                    ArchivedExtent::Nothing | ArchivedExtent::Unknown => Some(Timestamp(0)),
                }
            }
        };
        let at = self.store_content(&partition, Destination::Snapshots, lost_from).await?;
        self.context.log.borrow_mut().record_archived(id, at);
        self.logs.0.borrow_mut().insert(id, RestoreLogs::default());
        Ok(())
    }

    /// The last time that can be restored if the entries after `end`, whose time is `end_time`, are lost. The outcomes
    /// of open transactions are lost with them.
    async fn last_restorable(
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
            let gap = GapName { from, to: time, partition: row.id };
            self.context.put(gap.in_folder(folder), Bytes::new()).await?;
            if from > Timestamp(0) {
                add(&self.context.counts.gaps, 1);
                let (from_ms, to_ms) = (from.0 / 1_000_000, time.0 / 1_000_000);
                tracing::error!(
                    partition = row.id.0,
                    from_ms,
                    to_ms,
                    "the archive has lost a part of the log"
                );
            }
        }
        base.finish(at, time, false).await?;
        Ok(at)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::LogName;
    use evenkeel_model::{ClusterId, Slot, TableId};

    #[test]
    fn a_child_gets_its_own_snapshot_a_day_after_the_split() {
        const CHILD: PartitionId = PartitionId(2);
        let link = |partition, slot, time| {
            let folder = Folder { cluster: ClusterId(1), table: TableId(1), partition };
            let (first, last, time) = (Slot(slot), Slot(slot), Timestamp(time));
            (
                folder,
                LogName { last, first, time, before: 0, after: 0, is_end: partition != CHILD, key: None },
            )
        };
        let (of_parent, own) = (link(PartitionId(1), 1, 5), link(CHILD, 2, 9));
        let day_ns = CHILD_SNAPSHOT_AGE.as_nanos() as u64;
        let bases = LogsToReplay::default();
        let are_stale = |chain: &[(Folder, LogName)], wall_ns| {
            let (end, time) = (Position::default(), Timestamp(9));
            let plan = Plan { base: None, chain: chain.to_vec(), log_bytes: 2, end, time, is_verified: true };
            bases.note(CHILD, &plan);
            bases.are_stale(CHILD, 0, wall_ns)
        };
        assert!(!are_stale(&[of_parent, own], day_ns + 4));
        assert!(are_stale(&[of_parent, own], day_ns + 5));
        assert!(!are_stale(&[own], u64::MAX), "it has a beginning of its own");
        assert!(!are_stale(&[of_parent; SNAPSHOT_LOG_OBJECTS], 0), "it has nothing of which a base could be");
        assert!(!are_stale(&[of_parent], u64::MAX), "nor later");
        bases.add_log(CHILD, 1);
        assert!(bases.are_stale(CHILD, 0, u64::MAX));
    }
}
