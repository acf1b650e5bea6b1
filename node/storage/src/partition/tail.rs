//! The tail of a partition's log: pending entries, a cache of applied ones, and the WAL segments it needs.

mod entry_index;
mod recent;

pub(crate) use entry_index::{EntryIndex, IndexPoint, OldRecord, Predecessor};
pub(crate) use recent::{Order, RecentEntries};

use crate::{
    engine::{Entry, Operation, Position},
    wal::{record::payload_bytes, recovery::RecordLocation},
};
use evenkeel_model::{Ballot, Slot};
use std::{collections::VecDeque, ops::ControlFlow};

#[derive(Debug)]
pub(crate) struct Tail {
    end: Position,
    applied: Position,
    /// The frame with the record of the last applied entry. While nothing is applied, the frame with the record of the
    /// creation.
    applied_frame: u64,
    moved_frame: u64,
    /// The entries up to `end`: all unapplied ones, and before them some applied ones.
    entries: VecDeque<TailEntry>,
    /// WAL index of the earlier, evicted entries.
    waypoints: EntryIndex,
    pending_bytes: u64,
    /// Bytes of the applied entries in memory, and the limit for them.
    kept_bytes: u64,
    kept_bytes_max: u64,
    logged_bytes: u64,
    /// The segment of its create record, needed until its first checkpoint.
    created_in: Option<u32>,
    /// The segments with its records, oldest first, each with the last slot of entries there.
    segments: VecDeque<(u32, Slot)>,
    /// Other replicas need the entries after this slot.
    held_after: Option<Slot>,
}

#[derive(Debug)]
struct TailEntry {
    entry: Entry,
    checksum: u128,
    /// Its record's frame and earliest possible segment.
    at: RecordLocation,
}

impl TailEntry {
    fn position(&self) -> Position {
        Position { slot: self.entry.slot, checksum: self.checksum }
    }
}

impl Tail {
    pub(super) fn new(created_at: Option<RecordLocation>) -> Tail {
        let frame = created_at.map_or(0, |at| at.frame);
        Tail { created_in: created_at.map(|at| at.segment), ..Tail::behind(Position::default(), frame) }
    }

    /// An empty tail after the given applied entry.
    pub(super) fn behind(applied: Position, applied_frame: u64) -> Tail {
        Tail {
            end: applied,
            applied,
            applied_frame,
            moved_frame: 0,
            entries: VecDeque::new(),
            waypoints: EntryIndex::from(IndexPoint { at: applied, frame: applied_frame }),
            pending_bytes: 0,
            kept_bytes: 0,
            kept_bytes_max: 0,
            logged_bytes: 0,
            created_in: None,
            segments: VecDeque::new(),
            held_after: None,
        }
    }

    /// The last entry appended, and the chained checksum that the next one continues.
    pub(crate) fn end(&self) -> Position {
        self.end
    }

    /// The last entry applied.
    pub(crate) fn applied(&self) -> Position {
        self.applied
    }

    /// Bytes of the entries that are not applied.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// The pending entries, with their checksums and WAL locations.
    pub(crate) fn pending(&self) -> impl Iterator<Item = (&Entry, u128, RecordLocation)> {
        let first = self.index(self.applied.slot.next());
        self.entries.range(first..).map(|held| (&held.entry, held.checksum, held.at))
    }

    /// Index of a slot's entry in memory; for the next entry, the index that it will get.
    fn index(&self, slot: Slot) -> usize {
        usize::try_from(slot.0 - self.waypoints.end().slot.0 - 1).expect("the tail is in memory")
    }

    fn held(&self, slot: Slot) -> Option<&TailEntry> {
        let at = slot.0.checked_sub(self.waypoints.end().slot.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    /// An entry that is still in memory, and its chained checksum.
    pub(crate) fn entry(&self, slot: Slot) -> Option<(&Entry, u128)> {
        self.held(slot).map(|held| (&held.entry, held.checksum))
    }

    /// The position of an entry that is still in memory, or of the entry before the first of these.
    pub(crate) fn position(&self, slot: Slot) -> Option<Position> {
        let before = self.waypoints.end();
        if slot == before.slot { Some(before) } else { self.held(slot).map(TailEntry::position) }
    }

    /// Takes an entry and appends it.
    pub(super) fn append(&mut self, entry: &mut Entry, checksum: u128, at: RecordLocation) {
        let bytes = entry_bytes(entry);
        self.logged_bytes += bytes;
        self.pending_bytes += bytes;
        self.entries.push_back(TailEntry { entry: std::mem::take(entry), checksum, at });
        self.end = self.entries.back().expect("pushed on the line above").position();
    }

    /// Drops the entries after `slot`; none may be applied.
    pub(super) fn truncate(&mut self, slot: Slot) {
        assert!(slot >= self.applied.slot, "what is applied is never dropped");
        let keep = self.index(slot.next());
        self.entries.truncate(keep);
        self.end = self.position(slot).expect("the entry before is in memory");
        self.count_pending();
    }

    fn count_pending(&mut self) {
        self.pending_bytes = self.pending().map(|(entry, ..)| entry_bytes(entry)).sum();
    }

    /// Marks everything up to `slot` as accepted under `ballot`. Ballots never increase along the log, so the backward
    /// scan can stop early.
    pub(super) fn accept(&mut self, ballot: Ballot, slot: Slot) {
        if slot <= self.applied.slot {
            return;
        }
        let upto = self.entries.iter_mut().rev().skip_while(|held| held.entry.slot > slot);
        for held in upto.take_while(|held| held.entry.ballot < ballot) {
            held.entry.ballot = ballot;
        }
    }

    /// Applies the next entry, passing it to `visit` and its operations to `change`.
    pub(super) fn apply_next(
        &mut self,
        visit: &mut impl FnMut(&Entry) -> ControlFlow<()>,
        change: impl FnMut(Operation),
    ) -> ControlFlow<()> {
        let is_kept = self.kept_bytes_max > 0 || self.waypoints.end() != self.applied;
        let index = self.index(self.applied.slot.next());
        let held = &self.entries[index];
        let flow = visit(&held.entry);
        let bytes = entry_bytes(&held.entry);
        let frame = held.at.frame;
        self.pending_bytes -= bytes;
        self.applied = held.position();
        self.applied_frame = frame;
        if is_kept {
            held.entry.operations.iter().cloned().for_each(change);
            self.kept_bytes += bytes;
            return flow;
        }
        let held = self.entries.pop_front().expect("it is the first one");
        self.waypoints.pass(IndexPoint { at: self.applied, frame }, held.at.segment, bytes);
        held.entry.operations.into_iter().for_each(change);
        flow
    }

    /// Restarts the log after a chosen entry, keeping only entries that chain to it. Records before `frame` become
    /// obsolete.
    pub(super) fn begin(&mut self, base: Position, frame: u64) {
        let continues = self.position(base.slot) == Some(base);
        // Entries that chain to an entry follow its record in the WAL.
        self.applied_frame = if continues {
            self.held(base.slot).map_or(self.applied_frame, |held| held.at.frame)
        } else {
            frame
        };
        if continues {
            let drop = self.index(base.slot.next());
            self.entries.drain(..drop);
        } else {
            self.entries.clear();
            self.end = base;
        }
        self.applied = base;
        self.kept_bytes = 0;
        self.waypoints = EntryIndex::from(IndexPoint { at: base, frame: self.applied_frame });
        self.count_pending();
    }

    /// Replay has reached `next_frame`, so all applied entries are in earlier frames.
    pub(super) fn pass_log(&mut self, next_frame: u64) {
        self.applied_frame = next_frame;
    }

    /// The last frame with rewritten entries. The originals stay valid until it is durable.
    pub(crate) fn moved_frame(&self) -> u64 {
        self.moved_frame
    }

    /// Records the new location of a rewritten pending entry.
    pub(crate) fn moved(&mut self, slot: Slot, at: RecordLocation) {
        assert!(self.applied.slot < slot && slot <= self.end.slot, "only pending entries are rewritten");
        let index = self.index(slot);
        self.entries[index].at = at;
        self.moved_frame = at.frame;
    }

    /// Bytes of the entries appended since the last durable checkpoint.
    pub(crate) fn logged_bytes(&self) -> u64 {
        self.logged_bytes
    }

    /// The oldest segment with a record that is needed.
    pub(crate) fn oldest_records_in(&self) -> Option<u32> {
        self.segments.front().map(|&(segment, _)| segment)
    }

    /// The WAL segments it pins; all later ones are kept too.
    pub(crate) fn kept_segments(&self) -> impl Iterator<Item = u32> + use<> {
        self.oldest_records_in().into_iter().chain(self.created_in)
    }

    /// The oldest of them.
    pub(crate) fn oldest_segment(&self) -> Option<u32> {
        self.kept_segments().min()
    }

    /// Sets the slot after which other replicas need entries; `None` if they need none.
    pub(crate) fn retain_after(&mut self, slot: Option<Slot>) {
        self.held_after = slot;
    }

    /// The oldest segment with entries that other replicas need.
    pub(crate) fn held_segment(&self) -> Option<u32> {
        let behind = self.held_after?;
        self.segments.iter().find(|(_, upto)| *upto > behind).map(|&(segment, _)| segment)
    }

    /// The oldest segment that is still needed once all applied entries are in the tree; `current` is the earliest
    /// segment that the next record can be in.
    pub(crate) fn segment_after_applied(&self, current: u32) -> u32 {
        self.pending().next().map_or(current, |(_, _, at)| at.segment.min(current))
    }

    /// The first frame that is still needed once all applied entries are in the tree; `newest` is the frame of the
    /// newest record.
    pub(super) fn frame_after_applied(&self, newest: u64) -> u64 {
        // With nothing pending, only future records are needed.
        self.pending().next().map_or(self.applied_frame.max(newest), |(_, _, at)| at.frame)
    }

    /// Tracks the segment of a record; `slot` is the entry's, or 0.
    pub(crate) fn track_segment(&mut self, segment: u32, slot: Slot) {
        match self.segments.back_mut() {
            Some((last, upto)) if *last == segment => *upto = slot.max(*upto),
            _ => self.segments.push_back((segment, slot)),
        }
    }

    /// Releases its records before `segment`, totalling `logged_bytes` of entries, after a checkpoint commit. Returns
    /// the previously pinned segments.
    pub(crate) fn release(&mut self, segment: u32, logged_bytes: u64) -> impl Iterator<Item = u32> + use<> {
        let before = self.oldest_records_in();
        while self.segments.front().is_some_and(|&(oldest, _)| oldest < segment) {
            self.segments.pop_front();
        }
        self.logged_bytes = self.logged_bytes.saturating_sub(logged_bytes);
        before.into_iter().chain(self.created_in.take())
    }

    /// The WAL index of evicted entries.
    pub(crate) fn waypoints(&self) -> &EntryIndex {
        &self.waypoints
    }

    /// See [`EntryIndex::prepend`].
    pub(crate) fn extend_index(&mut self, record: OldRecord) {
        self.waypoints.prepend(record);
    }

    /// Drops index entries for WAL frames before this one.
    pub(crate) fn trim_index(&mut self, frame: u64) {
        self.waypoints.forget(frame);
    }

    pub(super) fn shrink(&mut self) {
        self.entries.shrink_to_fit();
        self.segments.shrink_to_fit();
        self.waypoints.shrink();
    }
}

/// Bytes of an entry in the log, without its header.
fn entry_bytes(entry: &Entry) -> u64 {
    payload_bytes(&entry.operations, &entry.metadata) as u64
}
