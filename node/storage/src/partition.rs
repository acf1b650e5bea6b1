//! The engine's per-partition state: the [end of its log](Tail), its [content](Content), its identity and promises
//! ([status](PartitionStatus)), and its recovery results (`RecoveredState`).
//!
//! Memory is accounted as if all pending entries were applied, so they cannot overrun the memtable budget. An entry is
//! charged on append, minus the unfrozen items it replaces.
//!
//! Overwriting a pending entry drops it and all later ones; applied entries are never dropped. This module is unaware
//! of frames, files and tasks.

mod content;
pub(crate) mod frozen;
mod pending;
mod recovered;
mod status;
mod tail;

pub(crate) use content::{Content, cost};
pub use recovered::Missing;
pub(crate) use recovered::RecoveredState;
pub(crate) use status::{PartitionStatus, Stage};
pub(crate) use tail::{IndexPoint, OldRecord, Order, Predecessor, RecentEntries, Tail};

use crate::{
    engine::{Child, ConsistencyPoint, Entry, Isolation, Position, RecoveredPartition},
    memtable::Pinned,
    space::{LogPosition, ManifestRow, RootReference},
    wal::{
        record::{RecordHeader, RecordKind, RecordView, stored_checksum},
        recovery::RecordLocation,
    },
};
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, Slot, Timestamp};
use std::ops::ControlFlow;

#[derive(Debug)]
pub(crate) struct Partition {
    pub(crate) tail: Tail,
    pub(crate) content: Content,
    pub(crate) status: PartitionStatus,
    pub(crate) found: RecoveredState,
}

impl Partition {
    pub(crate) fn new(
        generation: Generation,
        kind: MemberKind,
        meta: Vec<u8>,
        created_at: Option<RecordLocation>,
    ) -> Self {
        Partition {
            tail: Tail::new(created_at),
            content: Content::new(kind),
            status: PartitionStatus::new(generation, meta),
            found: RecoveredState::default(),
        }
    }

    /// Restores a partition from its manifest row and the caller's `state`.
    pub(crate) fn from_checkpoint(checkpoint: ManifestRow, state: Option<Vec<u8>>) -> Self {
        let base = Position { slot: checkpoint.applied, checksum: checkpoint.checksum };
        let mut status = PartitionStatus::new(checkpoint.generation, checkpoint.meta.to_vec());
        status.observe(checkpoint.promised, checkpoint.timestamp);
        Partition {
            tail: Tail::behind(base, checkpoint.log.frame),
            status,
            found: RecoveredState::after_checkpoint(state, checkpoint.is_damaged),
            content: Content::of(checkpoint),
        }
    }

    /// The partition of a row with a spill, before that is loaded.
    pub(crate) fn from_spill(row: ManifestRow) -> Self {
        let found = RecoveredState::after_checkpoint(None, !row.is_intact_spill());
        Partition { found, ..Partition::from_checkpoint(row, None) }
    }

    /// Installs a checkpoint that includes the frozen state.
    pub(crate) fn checkpointed(
        &mut self,
        frozen: &Pinned,
        row: ManifestRow,
        point: Option<ConsistencyPoint>,
    ) {
        assert_eq!(row.generation, self.status.generation());
        assert!(row.applied <= self.tail.applied().slot, "a tree holds only applied entries");
        assert!(!self.status.is_sealed(), "a flush that began before a snapshot install is discarded");
        if row.is_spill() {
            self.status.isolation = Isolation::Spilled;
        }
        self.content.flushed(frozen, row, point);
    }

    /// Drops the entries that are not applied from memory.
    pub(crate) fn clear_pending(&mut self) {
        self.tail.truncate(self.tail.applied().slot);
        self.recharge();
    }

    /// Splits this partition at `key`. The children continue after `end`, its last entry, which is applied; `frame`
    /// holds the split record. They share data and entry metadata and have no promises. Until the physical split they
    /// belong to `parent_incarnation`.
    pub(crate) fn split(
        self,
        parent_incarnation: u64,
        end: Position,
        frame: u64,
        key: &[u8],
        children: &[Child<'_>; 2],
    ) -> [Partition; 2] {
        let Partition { content, status: parent, found, .. } = self;
        let part = |child: &Child<'_>, content| {
            let mut status = PartitionStatus::new(child.generation, child.meta.to_vec());
            status.observe(Ballot::default(), parent.last_timestamp());
            status.set_stage(Stage::Part(parent_incarnation));
            Partition { tail: Tail::behind(end, frame), content, status, found: found.clone() }
        };
        let [one, other] = children;
        let [left, right] = content.split(key);
        [part(one, left), part(other, right)]
    }

    /// Installs the tree from a physical split, which includes the frozen state.
    pub(crate) fn unshare(&mut self, frozen: &Pinned, checkpoint: ManifestRow) {
        assert!(self.status.part_of().is_some(), "only a child of a split shares a tree");
        self.checkpointed(frozen, checkpoint, None);
        self.content.unshare();
        self.status.set_stage(Stage::Recorded);
    }

    /// Whether a flush may start: none is running or blocked, and the partition is not sealed.
    pub(crate) fn can_flush(&self) -> bool {
        !self.content.is_flushing() && !self.status.is_sealed()
    }

    /// The manifest row for a flush of the applied state, without tree and caller state. `current` is the earliest
    /// possible segment of the next record; `newest` is the newest record's frame.
    pub(crate) fn row(&self, id: PartitionId, current: u32, newest: u64) -> ManifestRow {
        let applied = self.tail.applied();
        ManifestRow {
            id,
            generation: self.status.generation(),
            kind: self.content.kind(),
            meta: self.status.meta().into(),
            state: None,
            applied: applied.slot,
            promised: self.status.promised(),
            timestamp: self.status.last_timestamp(),
            checksum: applied.checksum,
            log: LogPosition {
                segment: self.tail.segment_after_applied(current),
                frame: self.tail.frame_after_applied(newest),
            },
            root: None,
            is_damaged: self.found.missing().is_some(),
        }
    }

    /// Frees an idle partition's spare memory.
    pub(crate) fn shrink(&mut self) {
        self.tail.shrink();
        self.content.shrink();
    }

    /// Takes an entry and appends it, replacing any entries from its slot on.
    pub(crate) fn append(&mut self, entry: &mut Entry, checksum: u128, at: RecordLocation) {
        if entry.slot <= self.tail.end().slot {
            self.tail.truncate(Slot(entry.slot.0 - 1));
            self.recharge();
        }
        // A member that accepts an entry promises its ballot. A checkpoint must know that ballot when the record is
        // gone.
        self.status.observe(entry.ballot, entry.timestamp);
        self.content.charge(entry);
        self.tail.append(entry, checksum, at);
    }

    /// Recounts the pending entries.
    fn recharge(&mut self) {
        self.content.clear_pending();
        self.tail.pending().for_each(|(entry, ..)| self.content.charge(entry));
    }

    /// Applies pending entries up to `slot` to the memtable. `visit` sees each first and may stop.
    pub(crate) fn apply(&mut self, slot: Slot, mut visit: impl FnMut(&Entry) -> ControlFlow<()>) {
        assert!(slot <= self.tail.end().slot, "only what was appended is applied");
        let mut flow = ControlFlow::Continue(());
        while self.tail.applied().slot < slot && flow.is_continue() {
            flow = self.tail.apply_next(&mut visit, |operation| self.content.apply(operation));
        }
        self.tail.shed();
    }

    /// Restarts the partition after a chosen entry with the given tree, keeping only entries that chain to it. Records
    /// before `frame` become obsolete.
    pub(crate) fn begin(
        &mut self,
        base: Position,
        timestamp: Timestamp,
        frame: u64,
        tree: Option<RootReference>,
    ) {
        self.tail.begin(base, frame);
        self.status.observe(Ballot::default(), timestamp);
        self.content.replace(tree);
        self.recharge();
    }

    /// Marks everything up to `slot` as accepted under `ballot`.
    pub(crate) fn accept(&mut self, ballot: Ballot, slot: Slot) {
        self.status.record_promise(ballot);
        self.tail.accept(ballot, slot);
    }

    /// Whether replay needs this record: not if the checkpoint includes or supersedes it, or it was rewritten later.
    pub(crate) fn passes_checkpoint(&mut self, at: RecordLocation, record: &RecordView<'_>) -> bool {
        let RecordHeader { kind, slot, .. } = record.header;
        let Some(checkpoint) = self.content.checkpoint() else { return true };
        if kind == RecordKind::Begin && slot <= checkpoint.applied {
            return false;
        }
        if self.found.is_past_checkpoint() || at.frame > checkpoint.log.frame {
            self.found.pass_checkpoint();
            return true;
        }
        if at.frame < checkpoint.log.frame {
            return false;
        }
        let applied = self.tail.applied();
        let is_applied = (Position { slot, checksum: record.checksum }) == applied;
        let is_next = kind == RecordKind::Entry
            && slot == applied.slot.next()
            && stored_checksum(&record.header, applied.checksum, record.payload) == record.checksum;
        if is_applied || is_next {
            self.found.pass_checkpoint();
        }
        is_next
    }

    /// Whether a create or drop record belongs to an earlier incarnation. A drop record starts a new frame, so it never
    /// shares the frame of that incarnation's checkpoint.
    pub(crate) fn is_younger_than(&self, at: RecordLocation) -> bool {
        self.content.checkpoint().is_some_and(|checkpoint| at.frame <= checkpoint.log.frame)
    }

    /// Recovery has reached the record of the partition's creation, which the checkpoint already includes.
    pub(crate) fn pass_creation(&mut self, at: RecordLocation) {
        let is_empty = self.tail.applied().slot == Slot(0);
        let checkpoint = self.content.checkpoint().map(|checkpoint| checkpoint.log.frame);
        if is_empty && checkpoint == Some(at.frame) {
            self.found.pass_checkpoint();
        }
    }

    /// Applies replayed entries that are chosen up to `slot`. Their metadata is retained for the caller, for
    /// `metadata_ns` of log time unless it is lasting.
    pub(crate) fn replay_chosen(&mut self, slot: Slot, metadata_ns: u64) {
        // A log replica keeps no per-write metadata.
        let metadata_ns = if self.content.is_log_replica() { 0 } else { metadata_ns };
        let mut found = std::mem::take(&mut self.found);
        let upto = slot.min(self.tail.end().slot).max(self.tail.applied().slot);
        self.apply(upto, |entry| {
            found.keep_metadata(entry, metadata_ns);
            ControlFlow::Continue(())
        });
        self.found = found;
    }

    /// Replays a log restart, with the caller's recorded state.
    pub(crate) fn replay_begin(&mut self, header: &RecordHeader, checksum: u128, state: &[u8], frame: u64) {
        self.begin(Position { slot: header.slot, checksum }, header.timestamp, frame, None);
        self.found.begin(state);
    }

    /// Hands the partition to a new replica at the last applied entry, discarding later entries and all promises.
    /// Retention for other replicas is reset.
    pub(crate) fn hand_over(&mut self, meta: &[u8]) {
        self.tail.retain_after(None);
        self.clear_pending();
        self.status.hand_over(meta);
    }

    /// Records a WAL gap ending at this frame.
    pub(crate) fn record_gap(&mut self, last_lost: u64) {
        let checkpoint = self.content.checkpoint();
        let is_flushed_since = checkpoint.is_some_and(|checkpoint| checkpoint.log.frame > last_lost);
        if !is_flushed_since {
            self.found.miss_end();
        }
    }

    /// An entry chains to the known log, proving that nothing before it is missing.
    pub(crate) fn mark_intact(&mut self) {
        self.found.mark_intact();
    }

    /// Resumes at an entry that does not chain to the known log. Applies all earlier entries, since no later one will
    /// mark them chosen.
    pub(crate) fn resume_at(
        &mut self,
        mut entry: Entry,
        checksum: u128,
        at: RecordLocation,
        metadata_ns: u64,
    ) {
        if entry.slot <= self.tail.applied().slot {
            // The entry belongs to an overwritten log suffix.
            return;
        }
        let before = Slot(entry.slot.0 - 1);
        self.replay_chosen(before, metadata_ns);
        self.found.miss(self.tail.applied().slot.next().min(before), before);
        self.tail.begin(Position { slot: before, checksum: 0 }, at.frame);
        self.recharge();
        self.append(&mut entry, checksum, at);
    }

    /// Finishes replay before `next_frame`. Once a corrupt partition is flushed, its earlier records are never replayed
    /// again.
    pub(crate) fn end_of_log(&mut self, next_frame: u64, metadata_ns: u64) {
        if self.found.missing().is_some() {
            self.replay_chosen(self.tail.end().slot, metadata_ns);
            self.tail.pass_log(next_frame);
        }
    }

    /// The partition's recovery result.
    pub(crate) fn recovered(&mut self, id: PartitionId) -> RecoveredPartition {
        let (begun, lasting, recent) = self.found.take_metadata();
        let pending = self.tail.pending();
        RecoveredPartition {
            id,
            generation: self.status.generation(),
            meta: self.status.meta().to_vec(),
            last_slot: self.tail.end().slot,
            last_timestamp: self.status.last_timestamp(),
            promised: self.status.promised(),
            applied: self.tail.applied(),
            begun,
            lasting,
            recent,
            missing: self.found.missing(),
            pending: pending.map(|(entry, checksum, _)| (entry.clone(), checksum)).collect(),
        }
    }
}
