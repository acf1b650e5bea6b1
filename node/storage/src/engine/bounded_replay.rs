//! Keeps a WAL replay within the memtable budget, which may be lower than when the WAL was written.
//!
//! Above the budget, the largest memtables are flushed into their trees. Nothing is committed during the replay, so a
//! crash frees the new pages.
//!
//! Afterwards each new tree replaces the root in its manifest row. The rest of the row stays, because only the caller can
//! supply the state for a later slot. Until the partition's next flush, its tree is thus ahead of its row, and the WAL
//! keeps all entries after the row. Entries hold complete images, so replaying them over that tree has the same result.

use super::layout::LayoutPolicy;
use super::{EngineConfig, Entry, Recovery};
use crate::pace::{self, Pacer};
use crate::partitions::{Partitions, TreeOwner};
use crate::space::{FinishedBatch, ManifestRow, Pages, RootReference};
use crate::tree::{self, Limits, TreeError};
use crate::wal::record::{RecordKind, RecordView};
use crate::wal::recovery::{RecordLocation, Replay, ReplayFault};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::rc::Rc;

/// What cannot be flushed may exceed the budget. The next attempt then waits for another 1/N of the budget.
const RETRY_PART: u64 = 4;
/// Free space that is left for the first commit, in addition to twice the present manifest.
const COMMIT_BLOCKS: u64 = 16;

/// Replays records into partitions, and flushes them as needed.
pub(super) struct BoundedReplay<D: Disk, R: Runtime> {
    pub partitions: Partitions,
    pages: Pages<D, R>,
    runtime: R,
    limits: Limits,
    shrink_recent: fn(&mut Entry),
    /// The memtable bytes above which the next flush starts.
    threshold_bytes: u64,
    /// The rows that a flush directly after their creation would have written, by incarnation.
    initial_rows: SortedMap<u64, ManifestRow>,
    /// By the incarnation of their owners.
    trees: SortedMap<u64, NewTree<D, R>>,
    /// The owners whose flush has failed.
    failed: BTreeSet<u64>,
    flushed_bytes: u64,
    peak_bytes: u64,
}

/// An uncommitted tree. Dropping it frees its pages.
struct NewTree<D: Disk, R: Runtime> {
    root: Option<RootReference>,
    /// Oldest first.
    batches: Vec<FinishedBatch<D, R>>,
}

impl<D: Disk, R: Runtime> BoundedReplay<D, R> {
    pub fn new(partitions: Partitions, pages: &Pages<D, R>, runtime: &R, config: &EngineConfig) -> Self {
        BoundedReplay {
            threshold_bytes: partitions.bytes_max(),
            partitions,
            pages: pages.clone(),
            runtime: runtime.clone(),
            limits: config.pages.limits,
            shrink_recent: config.shrink_recent,
            initial_rows: SortedMap::new(),
            trees: SortedMap::new(),
            failed: BTreeSet::new(),
            flushed_bytes: 0,
            peak_bytes: 0,
        }
    }

    /// Puts the new trees into the manifest rows. Returns their batches, which the next commit must include.
    pub fn finish(mut self, recovery: &mut Recovery) -> (Partitions, Vec<FinishedBatch<D, R>>) {
        recovery.flushed_bytes = self.flushed_bytes;
        recovery.memtable_bytes_peak = self.peak_bytes;
        self.pages.set_margin(0);
        let mut batches = Vec::new();
        if self.trees.is_empty() {
            return (self.partitions, batches);
        }
        for owner in self.current_owners() {
            let Some(tree) = self.trees.remove(&owner.incarnation) else { continue };
            let row = self.row(&owner).expect("only owners with a row are flushed").clone();
            self.partitions.set_row(&owner, ManifestRow { root: tree.root, ..row });
            batches.extend(tree.batches);
            recovery.flushed_partitions.extend(owner.readers);
        }
        recovery.flushed_partitions.sort_indirect();
        (self.partitions, batches)
    }

    /// The owners, largest memtables first. Discards the new trees of partitions that were dropped or restarted since.
    fn current_owners(&mut self) -> Vec<TreeOwner> {
        let mut owners = self.partitions.tree_owners();
        owners.sort_indirect_by_key(|owner| (Reverse(owner.memtable_bytes), owner.incarnation));
        let roots: SortedMap<_, _> = owners.iter().map(|owner| (owner.incarnation, owner.tree)).collect();
        self.trees.retain(|incarnation, tree| roots.get(incarnation) == Some(&tree.root));
        owners
    }

    fn row<'a>(&'a self, owner: &'a TreeOwner) -> Option<&'a ManifestRow> {
        owner.row.as_ref().or_else(|| self.initial_rows.get(&owner.incarnation))
    }

    fn record_creation(&mut self, id: PartitionId, at: RecordLocation) {
        let Some(partition) = self.partitions.get(id) else { return };
        // A row would hide the children of an earlier partition with this id.
        if partition.content.checkpoint().is_none() && !self.partitions.is_split_pending(id) {
            self.initial_rows.insert(partition.status.incarnation(), partition.row(id, at.segment, at.frame));
        }
    }

    async fn flush_largest(&mut self) {
        let budget = self.partitions.bytes_max();
        self.pages.set_margin((2 * self.pages.manifest_blocks() + COMMIT_BLOCKS) * BLOCK_BYTES as u64);
        for owner in self.current_owners() {
            if self.partitions.bytes() <= pace::due(budget) || owner.memtable_bytes == 0 {
                break;
            }
            // A spill belongs to a quarantined partition, whose flush may panic.
            let is_flushable = self.row(&owner).is_some_and(|row| !row.is_spill());
            if !is_flushable || self.failed.contains(&owner.incarnation) {
                continue;
            }
            // A full disk or a corrupt page must not prevent the start. The next ordinary flush reports it.
            if self.flush(&owner).await.is_err() {
                self.failed.insert(owner.incarnation);
            }
        }
        self.threshold_bytes = budget.max(self.partitions.bytes() + budget / RETRY_PART);
    }

    /// Flushes the memtables of all readers into their common tree. Changes nothing if it fails.
    async fn flush(&mut self, owner: &TreeOwner) -> Result<(), TreeError> {
        let pace = Pacer::new(self.pages.disk().clone(), self.runtime.clone(), Rc::new(|| 1.0));
        let mut batch = self.pages.batch();
        let mut root = owner.tree;
        let mut memtables = Vec::new();
        for &id in &owner.readers {
            let pinned =
                self.partitions.counted(id, |partition| partition.content.pin(partition.tail.applied().slot));
            let memtable = pinned.and_then(Result::ok).expect("a replay holds no other snapshot of a reader");
            if !memtable.is_empty() {
                let policy = LayoutPolicy::new(&self.pages, self.limits, &self.partitions);
                root = policy.flush(id, &mut batch, &pace, None).run(root, &memtable, &|| ()).await?;
                batch.make_all_readable().await?;
            }
            memtables.push(memtable);
        }
        // If the log has restarted since the row was written, the new tree shares no page with the row's.
        let row_root = owner.row.as_ref().and_then(|row| row.root);
        if let Some(old) = row_root
            && row_root != owner.tree
            && !self.trees.contains_key(&owner.incarnation)
        {
            tree::release(&self.pages, &mut batch, &old).await;
        }
        let finished = batch.finish().await?;
        for (&id, memtable) in owner.readers.iter().zip(&memtables) {
            self.partitions.counted(id, |partition| partition.content.take_tree(memtable, root));
        }
        let tree =
            self.trees.entry(owner.incarnation).or_insert_with(|| NewTree { root, batches: Vec::new() });
        tree.root = root;
        tree.batches.push(finished);
        self.flushed_bytes += owner.memtable_bytes;
        Ok(())
    }
}

impl<D: Disk, R: Runtime> Replay for BoundedReplay<D, R> {
    fn frame(&mut self, session: u64, sequence: u64) {
        self.partitions.frame(session, sequence);
    }

    fn record(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault> {
        let id = record.header.partition;
        self.partitions.record(at, record)?;
        if matches!(record.header.kind, RecordKind::Created) {
            self.record_creation(id, at);
        }
        if let Some(partition) = self.partitions.get_mut(id) {
            partition.found.shrink_recent(self.shrink_recent);
        }
        Ok(())
    }

    async fn end_frame(&mut self) {
        self.peak_bytes = self.peak_bytes.max(self.partitions.bytes());
        if self.partitions.bytes() > self.threshold_bytes {
            Box::pin(self.flush_largest()).await;
        }
    }

    fn gap(&mut self, last: u64) {
        self.partitions.gap(last);
    }
}
