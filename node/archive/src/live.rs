//! Bases: one is made of the archive when restores would read too much log or need a partition that was split long ago, and
//! one of what a core holds when the archive has nothing to go on with.

use crate::archiver::Archiver;
use crate::base::{BaseWriter, Shelf};
use crate::counts::add;
use crate::limits::{
    BASE_AFTER_BYTES, BASE_AFTER_OBJECTS, BASES_AT_ONCE, CONTENT_PAGE_BYTES, HALF_BASE_AFTER,
};
use crate::names::{Folder, GapName};
use crate::plan::Plan;
use crate::settling::Reach;
use crate::wanted::{RebuildError, Until};
use bytes::Bytes;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::{Generation, PartitionId, Timestamp};
use evenkeel_partition::{Job, Partition};
use evenkeel_storage::{KeyAndImage, Pinned, Position, ReadError, TooManyFrozen, attributed};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use tokio::sync::Semaphore;

/// What a core knows of bases.
pub(crate) struct Bases {
    turns: Semaphore,
    under_way: RefCell<BTreeSet<PartitionId>>,
    /// The logs behind the last base of a partition.
    logs: RefCell<HashMap<PartitionId, Legs>>,
}

/// Logs that restores of a partition read.
#[derive(Clone, Copy, Debug, Default)]
struct Legs {
    bytes: u64,
    objects: usize,
    /// Whether one of them is the partition's own. A base needs that.
    has_own: bool,
    /// The greatest timestamp in those of the partition from which it was split, if they are read too.
    whole_until: Option<Timestamp>,
}

impl Default for Bases {
    fn default() -> Bases {
        let (under_way, logs) = Default::default();
        Bases { turns: Semaphore::new(BASES_AT_ONCE), under_way, logs }
    }
}

impl Bases {
    /// Takes note of a way to all of a partition.
    pub fn note(&self, id: PartitionId, plan: &Plan) {
        let is_own = |folder: &Folder| folder.partition == id;
        let of_whole = plan.legs.iter().filter(|(folder, _)| !is_own(folder));
        let legs = Legs {
            bytes: plan.leg_bytes,
            objects: plan.legs.len(),
            has_own: plan.legs.last().is_some_and(|(folder, _)| is_own(folder)),
            whole_until: of_whole.map(|(_, log)| log.time).max(),
        };
        self.logs.borrow_mut().insert(id, legs);
    }

    /// A log was sent.
    pub fn add_log(&self, id: PartitionId, log_bytes: u64) {
        if let Some(legs) = self.logs.borrow_mut().get_mut(&id) {
            (legs.bytes, legs.objects, legs.has_own) = (legs.bytes + log_bytes, legs.objects + 1, true);
        }
    }

    /// Whether it is known how much log there is.
    pub fn are_known(&self, id: PartitionId) -> bool {
        self.logs.borrow().contains_key(&id)
    }

    /// It is not known any more how much log there is.
    pub fn forget(&self, id: PartitionId) {
        self.logs.borrow_mut().remove(&id);
    }

    /// Whether restores read more log than content, or what was split long ago.
    fn are_old(&self, id: PartitionId, content_bytes: u64, wall_ns: u64) -> bool {
        let legs = self.logs.borrow().get(&id).copied().unwrap_or_default();
        let is_late = |until: Timestamp| until.0 + HALF_BASE_AFTER.as_nanos() as u64 <= wall_ns;
        let is_old = legs.bytes >= content_bytes.max(BASE_AFTER_BYTES)
            || legs.objects >= BASE_AFTER_OBJECTS
            || legs.whole_until.is_some_and(is_late);
        legs.has_own && is_old
    }
}

/// Which seconds before a base of what a core holds cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lost {
    /// None.
    Nothing,
    /// All, if the archive still has nothing of the partition. Otherwise others are sending it, and no base is made.
    All,
    /// Those that the archive lacks.
    Missing,
    /// Those since a time.
    Since(Timestamp),
}

/// What a base is made of.
enum Source {
    Archive,
    /// What a core holds.
    Here(Lost),
}

/// Why content was not stored or compared.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Unmade {
    /// The store takes too long.
    #[error("the archive is missing writes made before that time")]
    Unsent,
    /// The content cannot be kept while it is read.
    #[error(transparent)]
    Pinned(#[from] TooManyFrozen),
    /// The content cannot be read.
    #[error(transparent)]
    Here(#[from] ReadError),
    /// The archive cannot be read or written.
    #[error(transparent)]
    Archive(#[from] RebuildError),
}

impl From<ObjectError> for Unmade {
    fn from(error: ObjectError) -> Unmade {
        Unmade::Archive(error.into())
    }
}

/// What a partition held at a moment, an item at a time.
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
            if let Some(item) = self.page.next() {
                return Ok(Some(item));
            }
            let Some(lower) = self.next.take() else { return Ok(None) };
            archiver.breath.before(CONTENT_PAGE_BYTES).await;
            let page = self.pinned.items_from(&lower, CONTENT_PAGE_BYTES).await?;
            let last = page.items.last().filter(|_| page.more);
            self.next = last.map(|(key, _)| [&key[..], &[0]].concat());
            self.page = page.items.into_iter();
        }
    }
}

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Has a base of a partition made, unless that is being done.
    fn begin_base(self: &Rc<Self>, id: PartitionId, generation: Generation, source: Source) {
        if !self.bases.under_way.borrow_mut().insert(id) {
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
            this.bases.under_way.borrow_mut().remove(&id);
            this.log.borrow_mut().hurry(id);
        }));
    }

    /// Has a base made of the archive if the last one has become old.
    pub(crate) fn renew_base(self: &Rc<Self>, id: PartitionId, generation: Generation) {
        let is_old = self.bases.are_old(id, self.engine.counts(id).bytes, self.runtime.wall_ns());
        if is_old && self.led(id, generation).is_some() {
            self.begin_base(id, generation, Source::Archive);
        }
    }

    /// Has a base made of what a partition holds here, if it is led here.
    pub(crate) fn begin_anew(self: &Rc<Self>, id: PartitionId, generation: Generation, lost: Lost) {
        self.begin_base(id, generation, Source::Here(lost));
    }

    /// Makes a base of the archive; of what is here, if the archive has lost something.
    async fn extend(&self, id: PartitionId, generation: Generation) -> Result<(), Unmade> {
        let Some(partition) = self.led(id, generation) else { return Ok(()) };
        let wanted = self.wanted(partition.row(), Until::End);
        match self.courier.extend(wanted).await {
            Ok(_) => {
                self.bases.forget(id);
                Ok(())
            }
            Err(RebuildError::Lacking(_) | RebuildError::Spoilt { .. }) => {
                self.make_anew(id, generation, Lost::Missing).await
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn make_anew(&self, id: PartitionId, generation: Generation, lost: Lost) -> Result<(), Unmade> {
        let Some(partition) = self.led(id, generation) else { return Ok(()) };
        let lost_from = match lost {
            Lost::Nothing => None,
            Lost::Since(time) => Some(time),
            Lost::All | Lost::Missing => match self.reach(self.folder(partition.row().table, id)).await? {
                Reach::Upto(..) | Reach::Unknown if lost == Lost::All => return Ok(()),
                Reach::Upto(_, time) => Some(time),
                Reach::Nothing | Reach::Unknown => Some(Timestamp(0)),
            },
        };
        let at = self.store_content(&partition, Shelf::Bases, lost_from).await?;
        self.log.borrow_mut().know(id, at);
        self.bases.logs.borrow_mut().insert(id, Legs::default());
        Ok(())
    }

    /// Stores what a partition holds here; yields its last entry. The archive cannot give back what came behind `lost_from`.
    pub(crate) async fn store_content(
        &self,
        partition: &Partition<D, R>,
        shelf: Shelf,
        lost_from: Option<Timestamp>,
    ) -> Result<Position, Unmade> {
        let row = partition.row();
        let folder = self.folder(row.table, row.id);
        let (pinned, at, time) = partition.content()?;
        let put = async |name: String, object: Bytes| self.put(name, object).await;
        let writer = self.runtime.random();
        let mut base = BaseWriter::new(folder, row.generation, at.slot, writer, shelf, put);
        let mut content = Content::new(pinned);
        while let Some((key, image)) = content.next(self).await? {
            base.add(&key, &image).await?;
        }
        // Before the base is there: whoever ends between the two leaves no gap that nobody knows of.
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
            (folder, LogName { last, first, time, before: 0, after: 0, is_end: partition != HALF })
        };
        let (of_whole, own) = (leg(PartitionId(1), 1, 5), leg(HALF, 2, 9));
        let day_ns = HALF_BASE_AFTER.as_nanos() as u64;
        let bases = Bases::default();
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
