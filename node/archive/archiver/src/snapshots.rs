//! Takes snapshots: from the archive when restores would replay too much log or depend on an old parent partition, and
//! from the local replica when the archive cannot be continued.

use crate::archiver::Archiver;
use crate::counts::add;
use crate::limits::{
    BASE_AFTER_BYTES, BASE_AFTER_OBJECTS, BASES_AT_ONCE, CONTENT_PAGE_BYTES, HALF_BASE_AFTER,
};
use crate::names::{Folder, GapName};
use crate::plan::Plan;
use crate::request::{RebuildError, RebuildLimit};
use crate::snapshot_writer::{Destination, SnapshotWriter};
use crate::upload::ArchivedExtent;
use bytes::Bytes;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::{Generation, PartitionId, Timestamp};
use evenkeel_partition::{Job, Partition};
use evenkeel_storage::{KeyAndImage, Pinned, Position, ReadError, TooManyFrozen, attributed};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use tokio::sync::Semaphore;

/// A core's snapshot state.
pub(crate) struct Snapshots {
    turns: Semaphore,
    in_flight: RefCell<BTreeSet<PartitionId>>,
    /// Each partition's logs since its last snapshot.
    logs: RefCell<HashMap<PartitionId, RestoreLogs>>,
}

/// Logs that restores of a partition read.
#[derive(Clone, Copy, Debug, Default)]
struct RestoreLogs {
    bytes: u64,
    objects: usize,
    /// Whether any is the partition's own, which a snapshot requires.
    has_own: bool,
    /// The greatest timestamp in the parent's logs, if restores read them too.
    whole_until: Option<Timestamp>,
}

impl Default for Snapshots {
    fn default() -> Snapshots {
        let (in_flight, logs) = Default::default();
        Snapshots { turns: Semaphore::new(BASES_AT_ONCE), in_flight, logs }
    }
}

impl Snapshots {
    /// Records the plan that restores the entire partition.
    pub fn note(&self, id: PartitionId, plan: &Plan) {
        let is_own = |folder: &Folder| folder.partition == id;
        let of_whole = plan.legs.iter().filter(|(folder, _)| !is_own(folder));
        let legs = RestoreLogs {
            bytes: plan.leg_bytes,
            objects: plan.legs.len(),
            has_own: plan.legs.last().is_some_and(|(folder, _)| is_own(folder)),
            whole_until: of_whole.map(|(_, log)| log.time).max(),
        };
        self.logs.borrow_mut().insert(id, legs);
    }

    /// Records an uploaded log.
    pub fn add_log(&self, id: PartitionId, log_bytes: u64) {
        if let Some(legs) = self.logs.borrow_mut().get_mut(&id) {
            (legs.bytes, legs.objects, legs.has_own) = (legs.bytes + log_bytes, legs.objects + 1, true);
        }
    }

    /// Whether the log size since the last snapshot is known.
    pub fn are_known(&self, id: PartitionId) -> bool {
        self.logs.borrow().contains_key(&id)
    }

    /// Forgets that size.
    pub fn forget(&self, id: PartitionId) {
        self.logs.borrow_mut().remove(&id);
    }

    /// Whether restores read more log than content, or depend on an old parent.
    fn are_old(&self, id: PartitionId, content_bytes: u64, wall_ns: u64) -> bool {
        let legs = self.logs.borrow().get(&id).copied().unwrap_or_default();
        let is_late = |until: Timestamp| until.0 + HALF_BASE_AFTER.as_nanos() as u64 <= wall_ns;
        let is_old = legs.bytes >= content_bytes.max(BASE_AFTER_BYTES)
            || legs.objects >= BASE_AFTER_OBJECTS
            || legs.whole_until.is_some_and(is_late);
        legs.has_own && is_old
    }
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

/// The source of a snapshot.
enum Source {
    Archive,
    /// The local replica.
    Here(LostInterval),
}

/// Why content was not stored or compared.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    /// The upload timed out.
    #[error("the archive is missing writes made before that time")]
    Unsent,
    /// The content cannot be pinned for reading.
    #[error(transparent)]
    Pinned(#[from] TooManyFrozen),
    /// The content cannot be read.
    #[error(transparent)]
    Here(#[from] ReadError),
    /// The archive cannot be read or written.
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
    pub async fn next(&mut self, archiver: &Archiver<D, R>) -> Result<Option<KeyAndImage>, ReadError> {
        loop {
            archiver.runtime.yield_if_due().await;
            if let Some(item) = self.page.next() {
                return Ok(Some(item));
            }
            let Some(lower) = self.next.take() else { return Ok(None) };
            archiver.pacer.before(CONTENT_PAGE_BYTES).await;
            let page = self.pinned.items_from(&lower, CONTENT_PAGE_BYTES).await?;
            let last = page.items.last().filter(|_| page.more);
            self.next = last.map(|(key, _)| [&key[..], &[0]].concat());
            self.page = page.items.into_iter();
        }
    }
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Starts a snapshot of a partition, unless one is in progress.
    fn begin_base(self: &Rc<Self>, id: PartitionId, generation: Generation, source: Source) {
        if !self.bases.in_flight.borrow_mut().insert(id) {
            return;
        }
        let this = Rc::clone(self);
        self.spawn(attributed(id, async move {
            let turn = this.bases.turns.acquire().await.expect("it is never closed");
            let made = match source {
                Source::Archive => this.extend(id, generation).await,
                Source::Here(lost) => this.make_anew(id, generation, lost).await,
            };
            this.shard.health().record(Job::ArchiveSnapshot, id, &made);
            if let Err(error) = made {
                add(&this.counts.failures, 1);
                tracing::warn!(partition = id.0, "cannot upload a snapshot: {error}");
            }
            drop(turn);
            this.bases.in_flight.borrow_mut().remove(&id);
            this.log.borrow_mut().hurry(id);
        }));
    }

    /// Starts a snapshot from the archive if the last one is stale.
    pub(crate) fn renew_base(self: &Rc<Self>, id: PartitionId, generation: Generation) {
        let is_old = self.bases.are_old(id, self.engine.counts(id).bytes, self.runtime.wall_ns());
        if is_old && self.led(id, generation).is_some() {
            self.begin_base(id, generation, Source::Archive);
        }
    }

    /// Starts a snapshot of the local replica, if it is the leader.
    pub(crate) fn begin_anew(self: &Rc<Self>, id: PartitionId, generation: Generation, lost: LostInterval) {
        self.begin_base(id, generation, Source::Here(lost));
    }

    /// Builds a snapshot from the archive, or from the local replica if the archive has lost objects.
    async fn extend(&self, id: PartitionId, generation: Generation) -> Result<(), SnapshotError> {
        let Some(partition) = self.led(id, generation) else { return Ok(()) };
        let wanted = self.wanted(partition.row(), RebuildLimit::End);
        match self.store_proxy.extend(wanted).await {
            Ok(_) => {
                self.bases.forget(id);
                Ok(())
            }
            Err(RebuildError::Lacking(_) | RebuildError::Corrupt { .. }) => {
                self.make_anew(id, generation, LostInterval::Missing).await
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn make_anew(
        &self,
        id: PartitionId,
        generation: Generation,
        lost: LostInterval,
    ) -> Result<(), SnapshotError> {
        let Some(partition) = self.led(id, generation) else { return Ok(()) };
        let lost_from = match lost {
            LostInterval::Nothing => None,
            LostInterval::Since(time) => Some(time),
            LostInterval::All | LostInterval::Missing => {
                let folder = self.folder(partition.row().table, id);
                match self.reach(folder).await? {
                    ArchivedExtent::Upto(..) | ArchivedExtent::Unknown if lost == LostInterval::All => {
                        return Ok(());
                    }
                    ArchivedExtent::Upto(end, time) => Some(self.last_restorable(folder, end, time).await?),
                    ArchivedExtent::Nothing | ArchivedExtent::Unknown => Some(Timestamp(0)),
                }
            }
        };
        let at = self.store_content(&partition, Destination::Bases, lost_from).await?;
        self.log.borrow_mut().record_archived(id, at);
        self.bases.logs.borrow_mut().insert(id, RestoreLogs::default());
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
        let watermarks = self.stored_watermarks(folder.partition).await?;
        let closed = watermarks
            .iter()
            .filter(|watermark| watermark.slot <= end.slot)
            .map(|watermark| watermark.time)
            .max();
        let wanted = crate::RebuildRequest::all(folder, RebuildLimit::Slot(end.slot));
        match self.store_proxy.oldest_unresolved(wanted, closed.unwrap_or_default()).await {
            Ok(_) if self.runtime.mutant_enabled(crate::mutants::GAP_IGNORES_PREPARED) => Ok(end_time),
            Ok(oldest) => Ok(oldest.map_or(end_time, |prepared| Timestamp(prepared.0.saturating_sub(1)))),
            // Damaged objects must not prevent the snapshot that replaces them.
            Err(RebuildError::Lacking(_) | RebuildError::Corrupt { .. }) => Ok(end_time),
            Err(error) => Err(error),
        }
    }

    /// Uploads the local replica's content and returns its last entry. Records a gap from `lost_from` on.
    pub(crate) async fn store_content(
        &self,
        partition: &Partition<D, R>,
        shelf: Destination,
        lost_from: Option<Timestamp>,
    ) -> Result<Position, SnapshotError> {
        let row = partition.row();
        let folder = self.folder(row.table, row.id);
        let (pinned, at, time) = partition.content()?;
        let put = async |name: String, object: Bytes| self.put(name, object).await;
        let writer = self.runtime.random();
        let mut base = SnapshotWriter::new(folder, row.generation, at.slot, writer, shelf, put, || {
            self.runtime.yield_if_due()
        });
        let mut content = Content::new(pinned);
        while let Some((key, image)) = content.next(self).await? {
            base.add(&key, &image).await?;
        }
        // Store the gap before the snapshot, so that a crash in between leaves no unrecorded gap.
        if let Some(from) = lost_from.filter(|from| *from < time) {
            let gap = GapName { from, to: time, partition: row.id };
            self.put(gap.in_folder(folder), Bytes::new()).await?;
            if from > Timestamp(0) {
                add(&self.counts.gaps, 1);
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::LogName;
    use evenkeel_model::{ClusterId, Slot, TableId};

    #[test]
    fn a_half_gets_a_base_of_its_own_a_day_after_the_split() {
        const HALF: PartitionId = PartitionId(2);
        let leg = |partition, slot, time| {
            let folder = Folder { cluster: ClusterId(1), table: TableId(1), partition };
            let (first, last, time) = (Slot(slot), Slot(slot), Timestamp(time));
            (folder, LogName { last, first, time, before: 0, after: 0, is_end: partition != HALF, key: None })
        };
        let (of_whole, own) = (leg(PartitionId(1), 1, 5), leg(HALF, 2, 9));
        let day_ns = HALF_BASE_AFTER.as_nanos() as u64;
        let bases = Snapshots::default();
        let are_old = |legs: &[(Folder, LogName)], wall_ns| {
            let (end, time) = (Position::default(), Timestamp(9));
            let plan = Plan { base: None, legs: legs.to_vec(), leg_bytes: 2, end, time, is_sure: true };
            bases.note(HALF, &plan);
            bases.are_old(HALF, 0, wall_ns)
        };
        assert!(!are_old(&[of_whole, own], day_ns + 4));
        assert!(are_old(&[of_whole, own], day_ns + 5));
        assert!(!are_old(&[own], u64::MAX), "it has a beginning of its own");
        assert!(!are_old(&[of_whole; BASE_AFTER_OBJECTS], 0), "it has nothing of which a base could be");
        assert!(!are_old(&[of_whole], u64::MAX), "nor later");
        bases.add_log(HALF, 1);
        assert!(bases.are_old(HALF, 0, u64::MAX));
    }
}
