//! Repairs the archive of a partition after the store has lost an object.
//!
//! ```text
//! a backup, restore, snapshot or comparison cannot read the archive
//!   └► the leader reads it again ── intact: the reader saw another store, or a passing fault
//!        └► a survey asks all shards for the entries ── uploaded again: nothing is lost
//!             └► a gap up to the next snapshot; if there is none, the leader uploads one
//! ```
//!
//! Nothing is written on a reader's word, because a gap rejects restores for as long as it stays in the window.

use crate::context::{ArchiveContext, ArchiverError};
use crate::gaps::Gap;
use crate::limits::UPLOAD_TIMEOUT;
use crate::mutants;
use crate::names::SnapshotName;
use crate::request::{MissingData, RebuildError, RebuildLimit, RebuildRequest};
use crate::snapshots::{LOST_FROM_START, LostInterval, Snapshots};
use crate::waiters::Waiters;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, Slot, Timestamp};
use evenkeel_wire::message::{ArchiveHole, CheckArchive, HoleSearch};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// How often a repair looks whether its search or snapshot has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Repairs<D: Disk, R: Runtime> {
    context: Rc<ArchiveContext<D, R>>,
    waiters: Rc<Waiters<D, R>>,
    snapshots: Rc<Snapshots<D, R>>,
    /// The partitions that have a task.
    repairs: RefCell<SortedMap<PartitionId, Repair>>,
}

#[derive(Default)]
struct Repair {
    /// The check that follows the current one.
    next: Option<CheckArchive>,
    /// What the current one has found.
    search: Option<Search>,
}

/// The search of all shards for a lost entry.
#[derive(Clone, Copy)]
struct Search {
    hole: ArchiveHole,
    /// When it began, or a shard last had the entry.
    since_ns: u64,
    is_over: bool,
}

/// Why a target cannot be rebuilt.
struct Damage {
    /// The target, without the objects that are corrupt.
    wanted: RebuildRequest,
    /// The partition or the ancestor that lacks an entry, and the first such slot.
    partition: PartitionId,
    slot: Slot,
}

impl<D: Disk, R: Runtime> Repairs<D, R> {
    pub(crate) fn new(
        context: Rc<ArchiveContext<D, R>>,
        waiters: Rc<Waiters<D, R>>,
        snapshots: Rc<Snapshots<D, R>>,
    ) -> Rc<Self> {
        Rc::new(Self { context, waiters, snapshots, repairs: RefCell::default() })
    }

    /// Starts a check, or queues it behind the partition's current one.
    ///
    /// # Errors
    /// The partition is not led here.
    pub fn start(self: &Rc<Self>, mut check: CheckArchive) -> Result<(), ArchiverError> {
        let id = check.partition;
        self.context.led_here(id, check.generation).ok_or(ArchiverError::NotHere)?;
        let mut repairs = self.repairs.borrow_mut();
        let has_task = repairs.contains_key(&id);
        let repair = repairs.entry(id).or_default();
        if let Some(queued) = repair.next {
            check.time = check.time.or(queued.time);
            check.reads_content |= queued.reads_content;
        }
        repair.next = Some(check);
        drop(repairs);
        if !has_task {
            self.context.spawn(Rc::clone(self).run(id));
        }
        Ok(())
    }

    /// Starts a check of a partition whose latest state could not be rebuilt here.
    pub(crate) fn suspect(self: &Rc<Self>, partition: PartitionId, generation: Generation) {
        // If another replica leads by now, its own comparisons find the damage.
        let _ = self.start(CheckArchive { partition, generation, time: None, reads_content: true });
    }

    /// Starts the checks that failed snapshots call for.
    pub(crate) fn take_suspects(self: &Rc<Self>) {
        for (id, generation) in self.snapshots.unreadable.take() {
            self.suspect(id, generation);
        }
    }

    /// Whether a partition's archive is known to lack an object that no gap accounts for yet.
    pub(crate) fn is_damaged(&self, id: PartitionId) -> bool {
        self.repairs.borrow().get(&id).is_some_and(|repair| repair.search.is_some())
    }

    /// The holes for which all shards are to be asked.
    pub(crate) fn open_holes(&self) -> Vec<ArchiveHole> {
        let repairs = self.repairs.borrow();
        let searches = repairs.values().filter_map(|repair| repair.search);
        searches.filter(|search| !search.is_over).map(|search| search.hole).collect()
    }

    /// Notes what a survey has found out.
    pub(crate) fn apply_results(&self, holes: &[(ArchiveHole, HoleSearch)]) {
        let mut repairs = self.repairs.borrow_mut();
        for (hole, result) in holes {
            let search = repairs.get_mut(&hole.partition).and_then(|repair| repair.search.as_mut());
            let Some(search) = search.filter(|search| search.hole == *hole) else { continue };
            match result {
                HoleSearch::Open => {}
                HoleSearch::Held => search.since_ns = self.context.runtime.now_ns(),
                HoleSearch::Unheld => search.is_over = true,
            }
        }
    }

    async fn run(self: Rc<Self>, id: PartitionId) {
        while let Some(check) = self.take_next(id) {
            if let Err(error) = self.check(check).await {
                self.context.failed(&error);
            }
        }
    }

    /// Ends a partition's current check, and its task if no other is queued.
    fn take_next(&self, id: PartitionId) -> Option<CheckArchive> {
        let mut repairs = self.repairs.borrow_mut();
        let next = repairs.remove(&id)?.next?;
        repairs.insert(id, Repair::default());
        Some(next)
    }

    fn set_search(&self, id: PartitionId, search: Option<Search>) {
        self.repairs.borrow_mut().entry(id).or_default().search = search;
    }

    async fn check(&self, check: CheckArchive) -> Result<(), RebuildError> {
        let Some(partition) = self.context.led_here(check.partition, check.generation) else { return Ok(()) };
        // An entry is lost only if it was uploaded. A hole that blocks the uploads is the uploader's to repair.
        let uploaded = partition.applied();
        let upload = self.waiters.until_archived(&partition, uploaded);
        if self.context.runtime.within(UPLOAD_TIMEOUT, upload).await.is_none() {
            return Ok(());
        }
        let latest = self.context.wanted(partition.row(), RebuildLimit::End);
        // The replica may be dropped during the repair.
        drop(partition);
        if let Some(time) = check.time {
            let gaps = self.context.gaps(self.context.timeline(), latest.folder.table).await?;
            if Gap::at(&gaps, time.0 / 1_000_000).is_none() {
                let earlier = RebuildRequest { until: RebuildLimit::Time(time), ..latest.clone() };
                self.repair(check, &earlier, uploaded).await?;
            }
        }
        self.repair(check, &latest, uploaded).await
    }

    /// Makes a target restorable again, or records the gap that it is in.
    async fn repair(
        &self,
        check: CheckArchive,
        wanted: &RebuildRequest,
        uploaded: Slot,
    ) -> Result<(), RebuildError> {
        let mut searched = None;
        while let Some(damage) = self.find_damage(wanted.clone(), check.reads_content, uploaded).await? {
            if self.context.led_here(check.partition, check.generation).is_none() {
                break;
            }
            // If the hole has moved, a shard has filled its start, and another may have the rest.
            if searched.replace(damage.slot) == Some(damage.slot) {
                self.record_loss(check, &damage).await?;
                break;
            }
            let hole =
                ArchiveHole { table: wanted.folder.table, partition: check.partition, slot: damage.slot };
            tracing::warn!(
                partition = hole.partition.0,
                slot = hole.slot.0,
                "the store has lost an object; searching the shards for its entries"
            );
            self.search(hole).await;
        }
        self.set_search(check.partition, None);
        Ok(())
    }

    /// The first entry that a target needs and the archive lacks, if it is one of those up to `uploaded`.
    async fn find_damage(
        &self,
        mut wanted: RebuildRequest,
        reads_content: bool,
        uploaded: Slot,
    ) -> Result<Option<Damage>, RebuildError> {
        let (partition, slot) = loop {
            let missing = match self.read(&wanted, reads_content).await {
                Ok(upto) if wanted.until == RebuildLimit::End => {
                    MissingData::NotYet { partition: wanted.folder.partition, upto }
                }
                Ok(_) => return Ok(None),
                Err(RebuildError::Missing(missing)) => missing,
                // Other objects may cover the same entries.
                Err(RebuildError::Corrupt { name, .. }) if !wanted.without.contains(&name) => {
                    wanted.without.insert(name);
                    continue;
                }
                Err(error) => return Err(error),
            };
            match missing {
                MissingData::NotYet { upto, .. } if upto >= uploaded => return Ok(None),
                MissingData::NotYet { partition, upto } => break (partition, upto.next()),
                MissingData::Entries { partition, from, .. } => break (partition, from),
                MissingData::Earlier { .. } if uploaded == Slot(0) => return Ok(None),
                MissingData::Earlier { partition, .. } => break (partition, Slot(1)),
            }
        };
        Ok(Some(Damage { wanted, partition, slot }))
    }

    /// Checks the objects of a target, and returns their last slot.
    async fn read(&self, wanted: &RebuildRequest, reads_content: bool) -> Result<Slot, RebuildError> {
        let store = &self.context.store_proxy;
        let plan = store.plan(wanted.clone()).await?;
        if let Some(base) = plan.base {
            store.check_snapshot(base).await?;
        }
        if reads_content {
            let mut pages = store.rebuild(wanted.clone());
            while pages.next().await.is_some() {}
            pages.end().await?;
        }
        Ok(plan.end.slot)
    }

    /// Waits until no shard has an entry left to upload. Without a verdict, waits until its holders would have uploaded it.
    async fn search(&self, hole: ArchiveHole) {
        let runtime = &self.context.runtime;
        let is_over = runtime.mutant_enabled(mutants::LOSS_NOT_SEARCHED);
        self.set_search(hole.partition, Some(Search { hole, since_ns: runtime.now_ns(), is_over }));
        loop {
            if let Some(search) = &mut self.repairs.borrow_mut().entry(hole.partition).or_default().search {
                search.is_over |= runtime.now_ns() >= search.since_ns + self.context.hole_timeout_ns();
                if search.is_over {
                    return;
                }
            }
            runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// Records the gap from a hole to the next snapshot, which is a new one if the latest state is affected.
    async fn record_loss(&self, check: CheckArchive, damage: &Damage) -> Result<(), RebuildError> {
        let from = self.last_restorable(damage).await?.max(LOST_FROM_START);
        if let Some(next) = self.next_snapshot(damage).await? {
            if from < next.time {
                self.snapshots.record_gap(damage.wanted.folder, from, next.time).await?;
            }
            return Ok(());
        }
        self.until_no_snapshot(check.partition).await;
        self.snapshots.start_local(check.partition, check.generation, LostInterval::Since(from));
        self.until_no_snapshot(check.partition).await;
        Ok(())
    }

    async fn until_no_snapshot(&self, id: PartitionId) {
        while self.snapshots.is_in_flight(id) {
            self.context.runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// The last restorable time before a hole; 0 if there is none.
    async fn last_restorable(&self, damage: &Damage) -> Result<Timestamp, RebuildError> {
        if damage.slot == Slot(1) {
            return Ok(Timestamp(0));
        }
        let until = RebuildLimit::Slot(Slot(damage.slot.0 - 1));
        match self.context.store_proxy.plan(RebuildRequest { until, ..damage.wanted.clone() }).await {
            Ok(plan) => self.snapshots.last_restorable(damage.wanted.folder, plan.end, plan.time).await,
            Err(RebuildError::Missing(_)) => Ok(Timestamp(0)),
            Err(error) => Err(error),
        }
    }

    /// The first snapshot after a hole, in the partition or in the ancestor that has the hole.
    async fn next_snapshot(&self, damage: &Damage) -> Result<Option<SnapshotName>, RebuildError> {
        // The latest state would have been rebuilt from it.
        if damage.wanted.until == RebuildLimit::End {
            return Ok(None);
        }
        let own = damage.wanted.folder;
        for folder in [self.context.folder(own.table, damage.partition), own] {
            let names = self.context.store_proxy.names(folder.bases()).await?;
            let intact = names.iter().filter(|name| !damage.wanted.without.contains(*name));
            let later =
                intact.filter_map(|name| SnapshotName::parse(name)).filter(|base| base.slot >= damage.slot);
            if let Some(next) = later.min_by_key(|base| base.slot) {
                return Ok(Some(next));
            }
        }
        Ok(None)
    }
}
