//! Parent partitions that are split logically but not yet physically.
//!
//! The children (*parts*) share the parent's memtable and tree. Only the parent has a manifest row, and the WAL keeps
//! what recovery needs to repeat the split: the records since that row and the split record. This ends once every child
//! has its own tree, has installed a snapshot or is dropped.
//!
//! A child that splits is replaced by its own children, so splits never wait for each other. During the parent's
//! physical split it stays listed instead: it gets its own tree, which its children then share.
//!
//! Recovery recreates such intermediate children unless the manifest has a partition with their id. A later partition
//! that reuses the id therefore gets no row before the physical split, since it would hide the earlier one's children.

use super::{DroppedPartition, Partitions};
use crate::{
    engine::{Child, PendingTreeSplit, Position},
    memtable::Pinned,
    partition::{Partition, Stage},
    space::{ManifestRow, RootReference},
    wal::recovery::RecordLocation,
};
use evenkeel_model::PartitionId;
use std::collections::btree_map::Entry;

/// A parent partition awaiting its physical split.
#[derive(Debug)]
pub(crate) struct SplitParent {
    pub(super) id: PartitionId,
    /// Its manifest row; `None` while it exists only in the WAL.
    pub(super) checkpoint: Option<ManifestRow>,
    /// The WAL segments it pins.
    segments: Vec<u32>,
    /// The partitions whose splits recovery replays: this one and any children split in turn.
    split: Vec<PartitionId>,
    /// The last frame that records a child's outcome. It must be durable before the parent's row is removed.
    frame: u64,
    /// The children, in key order.
    pub(super) parts: Vec<PartitionId>,
    /// The caller has the current list of children.
    is_reported: bool,
    activity: Activity,
    /// The incarnation of its own parent, if that is being physically split.
    inside: Option<u64>,
    retry_at_ns: u64,
}

/// What is writing a split parent's tree.
///
/// ```text
///                                    ┌────── it fails ──────┐
///                                    ▼                      │
/// FinishingFlush ── it ends ──────► Idle ── begin_split ──► Splitting ── end_split ──► the parent is removed
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// Work that blocked the partition's flushes before the logical split is still in progress.
    FinishingFlush,
    Idle,
    /// The physical split is in progress.
    Splitting,
}

impl SplitParent {
    pub(crate) fn checkpoint(&self) -> Option<&ManifestRow> {
        self.checkpoint.as_ref()
    }

    /// Replaces a child with other partitions.
    fn replace_child(&mut self, of: PartitionId, others: &[PartitionId]) {
        let index = self.parts.iter().position(|part| *part == of).expect("it is a part, if not all of it");
        drop(self.parts.splice(index..=index, others.iter().copied()));
        self.is_reported = false;
    }
}

impl Partitions {
    /// Replaces a partition, whose last entry is `end`, with two children; the split record is at `at`. During replay,
    /// a child already in the manifest no longer depends on the parent.
    pub(crate) fn split(
        &mut self,
        id: PartitionId,
        end: Position,
        at: RecordLocation,
        key: &[u8],
        children: &[Child<'_>; 2],
    ) {
        let parent = self.take(id).expect("only a partition that is here is split");
        let ancestor = parent.status.part_of();
        let inside = ancestor.filter(|incarnation| {
            self.unsplit.get(incarnation).is_some_and(|pending| pending.activity == Activity::Splitting)
        });
        let incarnation = match ancestor {
            Some(ancestor) if inside.is_none() => ancestor,
            _ => parent.status.incarnation(),
        };
        let new = children.iter().map(|child| child.id).filter(|child| !self.map.contains_key(child));
        let new: Vec<PartitionId> = new.collect();
        let pending = self.unsplit.entry(incarnation).or_insert_with(|| SplitParent {
            id,
            checkpoint: parent.content.checkpoint().cloned(),
            segments: Vec::new(),
            split: Vec::new(),
            frame: at.frame,
            parts: vec![id],
            is_reported: false,
            activity: if parent.content.is_flushing() { Activity::FinishingFlush } else { Activity::Idle },
            inside,
            retry_at_ns: 0,
        });
        pending.segments.extend(parent.tail.kept_segments().chain([at.segment]));
        pending.split.push(id);
        pending.frame = at.frame;
        pending.replace_child(id, &new);
        let created = parent.split(incarnation, end, at.frame, key, children);
        for (child, partition) in children.iter().zip(created).filter(|(child, _)| new.contains(&child.id)) {
            self.insert(child.id, partition);
        }
        self.release_parent(incarnation);
    }

    /// Records that a child no longer depends on its parent, as of WAL frame `frame`.
    pub(super) fn leave(&mut self, incarnation: u64, part: PartitionId, frame: u64) {
        let parent = self.unsplit.get_mut(&incarnation).expect("a parent exists while it has children");
        parent.replace_child(part, &[]);
        parent.frame = frame.max(parent.frame);
        self.release_parent(incarnation);
    }

    /// Releases a parent that no child depends on.
    fn release_parent(&mut self, incarnation: u64) {
        let Entry::Occupied(parent) = self.unsplit.entry(incarnation) else { return };
        if parent.get().parts.is_empty() {
            let SplitParent { id, checkpoint: unreleased, segments, frame, inside, .. } = parent.remove();
            self.gone.push(DroppedPartition { unreleased, frame, segments });
            if let Some(outer) = inside {
                self.leave(outer, id, frame);
            }
        }
    }

    /// Whether recovery would replay the split of an earlier partition with this id, because its descendants are not
    /// all physically split. If so, a later one must stay out of the manifest.
    pub(crate) fn is_split_pending(&self, id: PartitionId) -> bool {
        self.unsplit.values().any(|parent| parent.split.contains(&id))
    }

    fn can_split_now(&self, parent: &SplitParent, now_ns: u64) -> bool {
        // The children's rows replace their own parent's, so only other parents can conflict.
        let others = || self.unsplit.values().filter(|other| !std::ptr::eq(*other, parent));
        let is_free = |part: &PartitionId| {
            self.get(*part).is_some_and(Partition::can_flush)
                && !self.is_flush_held_back(*part)
                && !others().any(|other| other.split.contains(part))
        };
        let is_stuck = now_ns < parent.retry_at_ns;
        parent.activity == Activity::Idle
            && parent.inside.is_none()
            && !is_stuck
            && parent.parts.iter().all(is_free)
    }

    /// Whether a physical split can start now.
    pub(crate) fn can_split(&self, now_ns: impl Fn() -> u64) -> bool {
        self.unsplit.values().any(|parent| self.can_split_now(parent, now_ns()))
    }

    /// Reports the parents ready for a physical split, oldest first.
    pub(crate) fn report_pending_splits(&mut self, now_ns: u64) -> Vec<PendingTreeSplit> {
        let can_split = |(_, parent): &(&u64, &SplitParent)| self.can_split_now(parent, now_ns);
        let incarnations: Vec<u64> =
            self.unsplit.iter().filter(can_split).map(|(incarnation, _)| *incarnation).collect();
        let report = |incarnation: u64| {
            let parent = self.unsplit.get_mut(&incarnation).expect("it was found on the line above");
            parent.is_reported = true;
            PendingTreeSplit { parent: parent.id, parts: parent.parts.clone() }
        };
        incarnations.into_iter().map(report).collect()
    }

    /// The incarnation and children of a parent ready for a physical split, if they were reported to the caller. Each
    /// attempt needs a new report.
    pub(crate) fn take_reported(&mut self, id: PartitionId, now_ns: u64) -> Option<(u64, Vec<PartitionId>)> {
        let is_meant = |(_, parent): &(&u64, &SplitParent)| {
            parent.id == id && parent.is_reported && self.can_split_now(parent, now_ns)
        };
        let incarnation = *self.unsplit.iter().find(is_meant)?.0;
        let parent = self.unsplit.get_mut(&incarnation)?;
        parent.is_reported = false;
        Some((incarnation, parent.parts.clone()))
    }

    /// Starts a physical split. Returns the row that it replaces.
    pub(crate) fn begin_split(&mut self, incarnation: u64) -> Option<ManifestRow> {
        let parent = self.unsplit.get_mut(&incarnation)?;
        assert_eq!(parent.activity, Activity::Idle, "a tree has one writer at a time");
        assert!(parent.inside.is_none(), "the enclosing physical split ends first");
        parent.activity = Activity::Splitting;
        for part in &parent.parts {
            if let Some(partition) = self.map.get_mut(part) {
                partition.content.begin_flush();
            }
        }
        parent.checkpoint.clone()
    }

    /// Records the end of a flush or physical split, successful or not.
    pub(crate) fn end_flush(&mut self, id: PartitionId, incarnation: u64) {
        match self.get_mut(id).filter(|partition| partition.status.incarnation() == incarnation) {
            Some(partition) => partition.content.end_flush(),
            None => self.end_parent_flush(incarnation),
        }
    }

    fn end_parent_flush(&mut self, incarnation: u64) {
        let Some(parent) = self.unsplit.get_mut(&incarnation) else { return };
        parent.activity = Activity::Idle;
        // The physical split failed. Children that split meanwhile are replaced by their own children.
        let is_inside = |(_, parent): &(&u64, &SplitParent)| parent.inside == Some(incarnation);
        let inside: Vec<u64> =
            self.unsplit.iter().filter(is_inside).map(|(incarnation, _)| *incarnation).collect();
        for inner in inside {
            let inner = self.unsplit.remove(&inner);
            let SplitParent { id, segments, split, frame, parts, .. } = inner.expect("it was found above");
            for part in &parts {
                let partition = self.map.get_mut(part).expect("a part that has ended is on no list");
                partition.status.set_stage(Stage::Part(incarnation));
            }
            let parent = self.unsplit.get_mut(&incarnation).expect("it was found above");
            parent.replace_child(id, &parts);
            parent.segments.extend(segments);
            parent.split.extend(split);
            parent.frame = frame.max(parent.frame);
        }
    }

    /// Defers the physical split until `until_ns`, after an unreadable page.
    pub(crate) fn defer_split(&mut self, incarnation: u64, until_ns: u64) {
        if let Some(parent) = self.unsplit.get_mut(&incarnation) {
            parent.retry_at_ns = until_ns;
        }
    }

    /// Whether a parent still has exactly these children.
    pub(crate) fn has_children(&self, incarnation: u64, parts: impl Iterator<Item = PartitionId>) -> bool {
        self.unsplit.get(&incarnation).is_some_and(|parent| parent.parts.iter().copied().eq(parts))
    }

    /// Finishes a physical split: every child has its own tree, and the parent's pages are released.
    pub(crate) fn end_split(&mut self, incarnation: u64) {
        let SplitParent { frame, segments, activity, .. } =
            self.unsplit.remove(&incarnation).expect("a parent exists until its tree is split");
        assert_eq!(activity, Activity::Splitting);
        self.gone.push(DroppedPartition { unreleased: None, frame, segments });
    }

    /// Gives all children the tree from a flush or physical split that started from `from` before the split. Returns
    /// whether any took it.
    pub(crate) fn flushed_before_split(
        &mut self,
        incarnation: u64,
        from: Option<RootReference>,
        memtable: &Pinned,
        checkpoint: ManifestRow,
    ) -> bool {
        let Some(parent) = self.unsplit.get_mut(&incarnation) else { return false };
        let fits = |part: &Partition| part.content.tree() == from && part.content.memtable().holds(memtable);
        if !parent.parts.iter().all(|part| self.map.get(part).is_some_and(|part| fits(part))) {
            return false;
        }
        let parts = parent.parts.clone();
        let tree = checkpoint.root;
        parent.checkpoint = Some(checkpoint);
        parent.inside = None;
        for part in parts {
            self.counted(part, |partition| partition.content.take_tree(memtable, tree));
        }
        true
    }

    /// The WAL segments pinned by dropped or split partitions.
    pub(crate) fn pinned_by_removed(&self) -> impl Iterator<Item = u32> {
        let unsplit = self.unsplit.values().flat_map(|parent| &parent.segments);
        unsplit.chain(self.gone.iter().flat_map(|gone| &gone.segments)).copied()
    }

    /// Marks the row of a corrupt child's parent as corrupt, if `row` is still current.
    pub(super) fn mark_parent_damaged(&mut self, row: &ManifestRow) -> bool {
        let map = &self.map;
        let is_damaged =
            |part: &PartitionId| map.get(part).is_some_and(|partition| partition.found.missing().is_some());
        let same = |parent: &&mut SplitParent| parent.checkpoint.as_ref() == Some(row);
        let parent =
            self.unsplit.values_mut().find(same).filter(|parent| parent.parts.iter().any(is_damaged));
        let checkpoint = parent.and_then(|parent| parent.checkpoint.as_mut());
        checkpoint.map(ManifestRow::mark_damaged).is_some()
    }
}
