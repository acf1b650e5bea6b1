//! A shard's partitions: their totals, WAL replay (`replay`), and parents awaiting a physical split (`split_parents`).
//! This module is unaware of frames, files and tasks.

mod backlog;
mod replay;
mod reserves;
mod run_counts;
mod split_parents;
mod totals;
mod tree_owners;

pub(crate) use backlog::Progress;
use evenkeel_model::cold::IndirectSort;
pub(crate) use replay::read_entry;
pub(crate) use reserves::Overdraft;
use reserves::Reservations;
use run_counts::RunCounts;
use rustc_hash::FxHashMap;
use split_parents::SplitParent;
use totals::{Account, Totals};
pub(crate) use tree_owners::TreeOwner;

use crate::{
    engine::{Operation, Quarantine, RecoveredPartition},
    error::{Refused, SharedResource},
    history::History,
    limits::{
        RECENT_PART, REMEMBERED_PART, RESERVED_PART, WAITING_BYTES_MAX, WAITING_PART, WAITING_TOGETHER_PART,
    },
    pace::urgent,
    partition::frozen::Isolation,
    partition::{Partition, PartitionStatus, Stage, cost},
    space::{Manifest, ManifestRow},
    wal::recovery::RecordLocation,
};
use evenkeel_model::PartitionId;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    rc::Rc,
};

#[derive(Debug)]
pub(crate) struct Partitions {
    /// Boxed, so that spare capacity of the map takes little memory.
    map: FxHashMap<PartitionId, Box<Partition>>,
    last_incarnation: u64,
    totals: Totals,
    /// Partitions waiting for a checkpoint commit; may contain stale ids.
    sealed: Vec<PartitionId>,
    /// Partitions whose manifest row may have changed since the last commit.
    changed_rows: BTreeSet<PartitionId>,
    budget: u64,
    reservations: Reservations,
    /// The space-freeing flush in progress, if any.
    flushing: Option<Rc<Progress>>,
    /// The largest memtable's part of all memtables, when flushes were last chosen by size.
    largest_part: f64,
    metadata_ns: u64,
    /// Parents awaiting a physical split, by incarnation.
    unsplit: BTreeMap<u64, SplitParent>,
    /// Partitions with missing WAL records. A drop record must follow.
    orphans: FxHashMap<PartitionId, Orphan>,
    /// The WAL being replayed has gaps, so missing records mean a corrupt partition.
    pub(crate) is_salvage: bool,
    /// The shard may have lost entire partitions without a trace.
    pub(crate) may_lack_replicas: bool,
    /// The runs that have written the WAL.
    pub(crate) history: History,
    /// The caller's shard-level memo.
    pub(crate) memo: Rc<[u8]>,
    /// Dropped partitions that are still in the manifest.
    pub(crate) gone: Vec<DroppedPartition>,
    pub(crate) entries_replayed: u64,
    pub(crate) quarantine: Quarantine,
}

/// A dropped partition that may still be in the manifest. The WAL must keep its drop record until a checkpoint without
/// it is durable.
#[derive(Debug)]
pub(crate) struct DroppedPartition {
    /// Its row, until a batch awaiting commit has released its pages.
    unreleased: Option<ManifestRow>,
    /// The frame of its drop record.
    pub(crate) frame: u64,
    /// The segments of its oldest records and of its drop record.
    pub(crate) segments: Vec<u32>,
}

/// A partition with missing records: its create record was trimmed, or a snapshot install, which is not logged, broke
/// the chain.
#[derive(Debug)]
pub(crate) struct Orphan {
    pub(crate) id: PartitionId,
    /// The first record that does not chain.
    pub(crate) at: RecordLocation,
    pub(crate) expected: String,
    pub(crate) found: String,
}

impl Partitions {
    pub(crate) fn new(budget: u64, metadata_ns: u64) -> Self {
        Partitions {
            map: FxHashMap::default(),
            last_incarnation: 0,
            totals: Totals::default(),
            sealed: Vec::new(),
            changed_rows: BTreeSet::new(),
            budget,
            reservations: Reservations::default(),
            flushing: None,
            largest_part: 0.0,
            metadata_ns,
            unsplit: BTreeMap::new(),
            orphans: FxHashMap::default(),
            is_salvage: false,
            may_lack_replicas: false,
            history: History::default(),
            memo: Rc::default(),
            gone: Vec::new(),
            entries_replayed: 0,
            quarantine: Quarantine::default(),
        }
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<&Partition> {
        self.map.get(&id).map(|partition| &**partition)
    }

    pub(crate) fn get_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        self.map.get_mut(&id).map(|partition| &mut **partition)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.map.values().map(|partition| &**partition)
    }

    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    /// Memtable bytes once all pending entries are applied.
    pub(crate) fn bytes(&self) -> u64 {
        self.totals.bytes
    }

    /// The budget for [`bytes`](Self::bytes): the total minus the caller's per-partition state, up to its limit.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.budget - self.totals.remembered_bytes.min(self.budget / REMEMBERED_PART)
    }

    /// Flushable bytes and the budget left for them. Log replica entries cannot use the reserve, so they weigh more:
    /// flushes must be due before any write is rejected.
    pub(crate) fn flushable_bytes(&self) -> (u64, u64) {
        let taken = self.totals.waiting_bytes + self.totals.waiting_bytes / (RESERVED_PART - 1);
        (self.totals.bytes - self.totals.waiting_bytes, self.bytes_max().saturating_sub(taken))
    }

    pub(crate) fn pending_bytes(&self) -> u64 {
        self.totals.pending_bytes
    }

    /// Approximate pending bytes without those of log replicas, which retain chosen entries too.
    pub(crate) fn unapplied_bytes(&self) -> u64 {
        self.totals.pending_bytes.saturating_sub(self.totals.waiting_bytes)
    }

    /// Upper bound on the WAL that flushing every partition writes, by relocating pending entries. Each partition may take
    /// a frame and a covering frame for that.
    pub(crate) fn relocation_bytes(&self) -> u64 {
        self.totals.pending_bytes + self.totals.with_pending * 2 * evenkeel_host::BLOCK_BYTES as u64
    }

    /// Memtable entries, including tombstones.
    pub(crate) fn items(&self) -> u64 {
        self.totals.items
    }

    pub(crate) fn run_counts(&mut self) -> &mut RunCounts {
        &mut self.totals.runs
    }

    pub(crate) fn recent_bytes(&self) -> u64 {
        self.totals.recent_bytes
    }

    pub(crate) fn remembered_bytes(&self) -> u64 {
        self.totals.remembered_bytes
    }

    /// Sets the size of the caller's state for a partition and returns its limit: the total for such state, or a fair
    /// share if that is exceeded.
    pub(crate) fn remember(&mut self, id: PartitionId, bytes: u64) -> u64 {
        self.counted(id, |partition| partition.status.remember(bytes));
        let most = self.budget / REMEMBERED_PART;
        if self.totals.remembered_bytes <= most { most } else { most / self.map.len().max(1) as u64 }
    }

    /// Checks that `operations` fit the memtable budget. Tombstones do not count. The last part of the budget is
    /// reserved for partitions within their share.
    ///
    /// A log replica is never rejected. Flushing cannot help it: it discards entries only once its group has another
    /// storage replica, which requires the entries that the leader admitted to be chosen.
    pub(crate) fn check_space(&self, id: PartitionId, operations: &[Operation]) -> Result<(), Refused> {
        let most: u64 = operations.iter().map(cost).sum();
        let max = self.bytes_max();
        let kept = self.kept(max);
        let for_all = self.unreserved_bytes();
        // Far from the limit it does not matter how much is replaced.
        if self.totals.bytes.saturating_add(most) <= for_all {
            return Ok(());
        }
        let Some(partition) = self.map.get(&id).filter(|partition| !partition.content.is_log_replica())
        else {
            return Ok(());
        };
        let growth = partition.content.growth(operations);
        let bytes = self.totals.bytes.saturating_add(growth);
        if growth == 0 || bytes <= for_all {
            return Ok(());
        }
        let used = partition.content.bytes() + growth;
        let share = self.share(max);
        if kept > 0 && used > share {
            return Err(Refused::AboveShare { of: SharedResource::Memtables, used, share });
        }
        // Log replica entries do not reduce any partition's share.
        if bytes - self.totals.waiting_bytes > if kept > 0 { max } else { for_all } {
            return Err(Refused::MemtableFull { used: self.totals.bytes, max });
        }
        Ok(())
    }

    /// Checks that an entry may follow `earlier_bytes` that are admitted with it. A batch that is small for the budget may
    /// exceed it, so that followers need not split their leaders' messages.
    pub(crate) fn check_batch(&self, earlier_bytes: u64) -> Result<(), Refused> {
        const BATCH_PART: u64 = 16;
        let max = self.bytes_max();
        if earlier_bytes > max / BATCH_PART && self.totals.bytes + earlier_bytes > max {
            return Err(Refused::MemtableFull { used: self.totals.bytes, max });
        }
        Ok(())
    }

    /// Checks a partition's WAL share when only the reserve is left.
    pub(crate) fn check_log_share(&self, id: PartitionId, bytes: u64, log_max: u64) -> Result<(), Refused> {
        let kept = self.kept(log_max);
        let share = self.share(log_max);
        let used = self.map.get(&id).map_or(0, |partition| partition.tail.logged_bytes() + bytes);
        if kept > 0 && used > share {
            return Err(Refused::AboveShare { of: SharedResource::Log, used, share });
        }
        Ok(())
    }

    /// Soft memory limit of one log replica. It drops to a fair share if log replicas together hold much of the WAL, or
    /// of the memtable budget while that is scarce.
    pub(crate) fn waiting_max(&self, log_max: u64) -> u64 {
        let most = WAITING_BYTES_MAX.min(log_max / WAITING_PART);
        let memory = self.bytes_max();
        let least = memory.min(log_max);
        let together = if self.totals.bytes > urgent(memory) { least } else { log_max };
        let is_much = self.totals.waiting_bytes > together / WAITING_TOGETHER_PART;
        if is_much { most.min(self.share(least)) } else { most }
    }

    /// The part of a budget reserved for partitions that use no more than their share; 0 if there is only one
    /// partition.
    fn kept(&self, budget: u64) -> u64 {
        if self.map.len() > 1 { budget / RESERVED_PART } else { 0 }
    }

    /// Each partition's guaranteed share of a budget.
    fn share(&self, budget: u64) -> u64 {
        budget / RESERVED_PART / self.map.len().max(1) as u64
    }

    pub(crate) fn insert(&mut self, id: PartitionId, mut partition: Partition) {
        self.last_incarnation += 1;
        partition.status.set_incarnation(self.last_incarnation);
        self.totals.change(id, Account::default(), Account::of(&partition));
        self.changed_rows.insert(id);
        let before = self.map.insert(id, Box::new(partition));
        assert!(before.is_none(), "a partition is created once");
    }

    /// Removes a partition whose drop record is at `dropped_at`. Returns the segments to unpin once that is durable. If
    /// a checkpoint commit must come first, they stay with the partition in `gone`.
    pub(crate) fn remove(&mut self, id: PartitionId, dropped_at: RecordLocation) -> Vec<u32> {
        let Some(partition) = self.take(id) else { return Vec::new() };
        let RecordLocation { segment, frame } = dropped_at;
        let segments: Vec<u32> = partition.tail.kept_segments().chain([segment]).collect();
        if let Some(parent) = partition.status.part_of() {
            self.leave(parent, id, frame);
        }
        let Some(checkpoint) = partition.content.checkpoint().cloned() else { return segments };
        self.gone.push(DroppedPartition { unreleased: Some(checkpoint), frame, segments });
        Vec::new()
    }

    /// Removes a partition and its contribution to the totals.
    fn take(&mut self, id: PartitionId) -> Option<Partition> {
        let partition = self.map.remove(&id)?;
        self.reservations.remove(id);
        self.changed_rows.insert(id);
        self.totals.change(id, Account::of(&partition), Account::default());
        Some(*partition)
    }

    /// Adds a partition that is sealed until the next checkpoint commit.
    pub(crate) fn insert_sealed(&mut self, row: ManifestRow) {
        let id = row.id;
        let mut partition = Partition::from_checkpoint(row, None);
        partition.status.set_stage(Stage::Sealed);
        self.sealed.push(id);
        self.insert(id, partition);
    }

    /// Replaces a partition's data, pending the next checkpoint commit; `frame` is the newest WAL frame. Returns the
    /// new incarnation, which invalidates work on the old data.
    pub(crate) fn renew(&mut self, id: PartitionId, frame: u64, change: impl FnOnce(&mut Partition)) -> u64 {
        if let Some(parent) = self.get(id).and_then(|partition| partition.status.part_of()) {
            self.leave(parent, id, frame);
        }
        self.last_incarnation += 1;
        let incarnation = self.last_incarnation;
        self.sealed.push(id);
        self.counted(id, |partition| {
            partition.status.set_incarnation(incarnation);
            partition.status.set_stage(Stage::Sealed);
            partition.content.begin_flush();
            change(partition);
        });
        incarnation
    }

    /// Whether this incarnation is still waiting for a checkpoint commit.
    pub(crate) fn is_sealed(&self, id: PartitionId, incarnation: u64) -> bool {
        let is_it = |status: &PartitionStatus| status.incarnation() == incarnation && status.is_sealed();
        self.get(id).is_some_and(|partition| is_it(&partition.status))
    }

    /// Whether a flush may start: none is running or blocked, the partition is not sealed, and recovery needs no
    /// earlier partition with its id.
    pub(crate) fn can_flush(&self, id: PartitionId) -> bool {
        self.get(id).is_some_and(Partition::can_flush)
            && !self.is_split_pending(id)
            && !self.is_flush_held_back(id)
    }

    /// A quarantined partition is still spilled, which builds no tree.
    pub(crate) fn is_flush_held_back(&self, id: PartitionId) -> bool {
        self.quarantine.is_held_back(id, crate::Activity::Flushes)
            && self.get(id).is_some_and(|one| matches!(one.status.isolation, Isolation::InService))
    }

    /// Marks the partition with this checkpoint as corrupt, in future checkpoints too.
    pub(crate) fn mark_damaged(&mut self, row: &ManifestRow) -> bool {
        self.changed_rows.insert(row.id);
        let partition = self.map.get_mut(&row.id).filter(|partition| partition.found.missing().is_some());
        partition.is_some_and(|partition| partition.content.mark_damaged(row))
            || self.mark_parent_damaged(row)
    }

    /// Records that a checkpoint includes these incarnations, which must be sorted.
    pub(crate) fn set_listed(&mut self, incarnations: &[u64]) {
        let map = &mut self.map;
        self.sealed.retain(|id| {
            let Some(partition) = map.get_mut(id).filter(|one| one.status.is_sealed()) else {
                return false;
            };
            let is_listed = incarnations.binary_search(&partition.status.incarnation()).is_ok();
            if is_listed {
                partition.status.set_stage(Stage::Recorded);
            }
            !is_listed
        });
    }

    /// Applies one change to a copy of the partitions' manifest rows. Returns its partition; `None` if the copy is current.
    pub(crate) fn update_row(
        &mut self,
        rows: &mut BTreeMap<PartitionId, ManifestRow>,
    ) -> Option<PartitionId> {
        let Some(id) = self.changed_rows.pop_first() else {
            #[cfg(feature = "testing")]
            assert!(self.map.iter().all(|(id, one)| one.content.checkpoint() == rows.get(id)));
            return None;
        };
        match self.get(id).and_then(|partition| partition.content.checkpoint()) {
            Some(row) => rows.insert(id, row.clone()),
            None => rows.remove(&id),
        };
        Some(id)
    }

    /// Starts a manifest, with only the rows of split parents. Also returns the sealed incarnations that have a row, and
    /// the omitted dropped partitions, whose pages must already be released.
    pub(crate) fn begin_manifest(&mut self) -> (Manifest, Vec<u64>, Vec<DroppedPartition>) {
        assert!(self.next_unreleased().is_none(), "the pages of dropped partitions are given up first");
        assert!(self.changed_rows.is_empty(), "the other rows are from the same moment");
        let sealed = self.sealed.iter().filter_map(|&id| self.get(id));
        let listed = sealed.filter(|partition| partition.content.checkpoint().is_some());
        let mut incarnations: Vec<u64> = listed.map(|partition| partition.status.incarnation()).collect();
        incarnations.sort_indirect();
        let mut partitions: Vec<_> =
            self.unsplit.values().filter_map(|parent| parent.checkpoint().cloned()).collect();
        partitions.sort_indirect_by_key(|checkpoint| checkpoint.id);
        let manifest = Manifest {
            log_frame: 0,
            may_lack_replicas: self.may_lack_replicas,
            history: self.history.clone(),
            memo: self.memo.clone(),
            bookmarks: None,
            partitions,
        };
        (manifest, incarnations, std::mem::take(&mut self.gone))
    }

    /// All rows whose pages are not released, including those of split parents and dropped partitions.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &ManifestRow> {
        let present = self.iter().filter_map(|partition| partition.content.checkpoint());
        let parents = self.unsplit.values().filter_map(SplitParent::checkpoint);
        present.chain(parents).chain(self.gone.iter().filter_map(|gone| gone.unreleased.as_ref()))
    }

    /// A dropped partition whose pages are not released yet.
    pub(crate) fn next_unreleased(&self) -> Option<ManifestRow> {
        self.gone.iter().find_map(|gone| gone.unreleased.clone())
    }

    /// Records that a dropped partition's pages are released.
    pub(crate) fn set_released(&mut self, checkpoint: &ManifestRow) {
        let same = |gone: &&mut DroppedPartition| gone.unreleased.as_ref() == Some(checkpoint);
        self.gone.iter_mut().find(same).expect("it waits for this").unreleased = None;
    }

    /// The partitions after `last` whose flush may free memory or WAL space, by id.
    pub(crate) fn flushable(
        &self,
        last: Option<PartitionId>,
    ) -> impl Iterator<Item = (PartitionId, &Partition)> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let ids = self.totals.flushable.range((from, Bound::Unbounded));
        ids.filter(|&&id| !self.is_flush_held_back(id)).filter_map(|&id| Some((id, self.get(id)?)))
    }

    /// The next partition with a tree after `last`, by id; the first if `last` is `None`.
    pub(crate) fn tree_after(&self, last: Option<PartitionId>) -> Option<PartitionId> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.totals.with_tree.range((from, Bound::Unbounded)).next().copied()
    }

    /// The items in all trees. A tree that the children of a split still share counts for each.
    pub(crate) fn tree_counts(&self) -> crate::engine::Counts {
        self.totals.trees
    }

    /// Modifies an existing partition and updates the totals. Evicts cached applied entries if memory is then short.
    pub(crate) fn counted<T>(
        &mut self,
        id: PartitionId,
        change: impl FnOnce(&mut Partition) -> T,
    ) -> Option<T> {
        let result = self.count(id, change)?;
        while self.totals.recent_bytes
            > self.bytes_max().saturating_sub(self.totals.bytes).max(self.budget / RECENT_PART)
            && let Some(&(_, id)) = self.totals.recent.first()
        {
            self.count(id, |partition| partition.tail.drop_oldest());
        }
        Some(result)
    }

    fn count<T>(&mut self, id: PartitionId, change: impl FnOnce(&mut Partition) -> T) -> Option<T> {
        let partition = self.map.get_mut(&id)?;
        let before = Account::of(partition);
        let row_version = partition.content.checkpoint_version();
        let result = change(partition);
        if partition.content.checkpoint_version() != row_version {
            self.changed_rows.insert(id);
        }
        self.totals.change(id, before, Account::of(partition));
        Some(result)
    }

    /// Drops index entries for WAL frames before this one.
    pub(crate) fn trim_indexes(&mut self, frame: u64) {
        while self.totals.indexed.first().is_some_and(|&(first, _)| first <= frame)
            && let Some((_, id)) = self.totals.indexed.pop_first()
        {
            self.count(id, |partition| partition.tail.trim_index(frame));
        }
    }

    /// The recovered partitions, by ascending id. Fails if a live partition has missing records. `next_frame` is the
    /// next WAL frame.
    pub(crate) fn recovered(&mut self, next_frame: u64) -> Result<Vec<RecoveredPartition>, &Orphan> {
        let ids: Vec<PartitionId> = self.map.keys().copied().collect();
        let metadata_ns = self.metadata_ns;
        for id in ids {
            self.counted(id, |partition| partition.end_of_log(next_frame, metadata_ns));
        }
        if !self.orphans.is_empty() {
            return Err(self.orphans.values().min_by_key(|orphan| orphan.id).expect("an orphan exists"));
        }
        let mut list: Vec<_> = self.map.iter_mut().map(|(&id, partition)| partition.recovered(id)).collect();
        list.sort_indirect_by_key(|partition| partition.id);
        Ok(list)
    }
}
