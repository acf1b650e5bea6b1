//! Waypoints among the evicted entries of a partition: chosen positions, and their WAL frames.
//!
//! To read entries, load the records between two waypoints and follow the checksum chain back from the later one.

use crate::engine::{Entry, Position};
use evenkeel_model::{Generation, PartitionId, Slot};
use std::collections::VecDeque;

/// Maximum entries between two waypoints.
const STEP_ENTRIES: u64 = 256;
/// Maximum bytes between two waypoints, excluding one entry.
const STEP_BYTES: i64 = 512 * 1024;

/// An applied entry, and a frame from that of its record to that of the next entry's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexPoint {
    pub(crate) at: Position,
    pub(crate) frame: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Waypoint {
    point: IndexPoint,
    /// Entry bytes since an arbitrary origin.
    offset: i64,
}

/// How to recognise the entry before a given one.
#[derive(Debug)]
pub(crate) enum Predecessor {
    /// It has this checksum.
    Checksum(u128),
    /// This entry chains to it.
    Of(Box<Entry>),
}

/// An entry's record from before the last start. The entry may never have been chosen.
#[derive(Debug)]
pub(crate) struct OldRecord {
    pub(crate) partition: PartitionId,
    pub(crate) generation: Generation,
    pub(crate) point: IndexPoint,
    pub(crate) bytes: u32,
    pub(crate) predecessor: Predecessor,
}

/// Waypoints up to the last evicted entry.
#[derive(Debug, Default)]
pub(crate) struct EntryIndex {
    begin: Waypoint,
    waypoints: VecDeque<Waypoint>,
    end: Waypoint,
    /// The segment of the last evicted entry.
    segment: u32,
    /// The record of `begin`, once it has been [offered](Self::prepend).
    first_record: Option<Box<OldRecord>>,
}

impl Waypoint {
    fn slot(&self) -> u64 {
        self.point.at.slot.0
    }

    fn is_a_step_before(&self, later: &Waypoint) -> bool {
        later.slot() - self.slot() >= STEP_ENTRIES || later.offset - self.offset >= STEP_BYTES
    }
}

impl OldRecord {
    fn follows(&self, before: Position) -> bool {
        let Position { slot, checksum } = self.point.at;
        before.slot.next() == slot
            && match &self.predecessor {
                Predecessor::Checksum(expected) => *expected == before.checksum,
                Predecessor::Of(entry) => {
                    entry.checksum(self.partition, self.generation, before.checksum) == checksum
                }
            }
    }
}

impl EntryIndex {
    /// A trail that begins here; nothing is known of earlier entries.
    pub(crate) fn from(point: IndexPoint) -> EntryIndex {
        let begin = Waypoint { point, offset: 0 };
        EntryIndex { begin, end: begin, ..EntryIndex::default() }
    }

    /// Entries after this slot have waypoints.
    pub(crate) fn begin(&self) -> Slot {
        self.begin.point.at.slot
    }

    /// The last entry that is no longer in memory.
    pub(crate) fn end(&self) -> Position {
        self.end.point.at
    }

    /// Records the eviction of the next entry.
    pub(crate) fn pass(&mut self, next: IndexPoint, segment: u32, bytes: u64) {
        if std::mem::replace(&mut self.segment, segment) != segment {
            // This entry must stay readable when the segment of the one before is recycled.
            self.end.point.frame = next.frame;
            match self.waypoints.back_mut().unwrap_or(&mut self.begin) {
                last if last.slot() == self.end.slot() => *last = self.end,
                _ => self.waypoints.push_back(self.end),
            }
        }
        self.end = Waypoint { point: next, offset: self.end.offset + bytes.cast_signed() };
        if self.waypoints.back().unwrap_or(&self.begin).is_a_step_before(&self.end) {
            self.waypoints.push_back(self.end);
        }
    }

    /// Extends the trail backwards if its first entry chains to this record. Offer records newest first.
    pub(crate) fn prepend(&mut self, record: OldRecord) {
        match &mut self.first_record {
            None if record.point.at == self.begin.point.at => self.first_record = Some(Box::new(record)),
            Some(first) if first.follows(record.point.at) => {
                if self.begin.is_a_step_before(self.waypoints.front().unwrap_or(&self.end)) {
                    self.waypoints.push_front(self.begin);
                }
                self.begin =
                    Waypoint { point: record.point, offset: self.begin.offset - i64::from(first.bytes) };
                **first = record;
            }
            _ => {}
        }
    }

    /// The waypoints enclosing one message's worth of the entries that follow `after`, if known.
    pub(crate) fn around(&self, after: Slot) -> Option<(IndexPoint, IndexPoint)> {
        let (from, next) = self.before(after);
        let mut later = self.waypoints.range(next..).chain([&self.end]);
        let nearest = later.next()?;
        let to = later.take_while(|to| !from.is_a_step_before(to)).last().unwrap_or(nearest);
        (from.slot() <= after.0 && after.0 < to.slot()).then_some((from.point, to.point))
    }

    /// The mean size of the evicted entries from about `after` on, if there are any.
    pub(crate) fn mean_bytes(&self, after: Slot) -> Option<u64> {
        let (from, _) = self.before(after);
        self.end.offset.abs_diff(from.offset).checked_div(self.end.slot() - from.slot())
    }

    /// The last waypoint up to a slot, or the first of all, and the index of the next.
    fn before(&self, slot: Slot) -> (Waypoint, usize) {
        let next = self.waypoints.partition_point(|waypoint| waypoint.slot() <= slot.0);
        (next.checked_sub(1).map_or(self.begin, |before| self.waypoints[before]), next)
    }

    /// The frame of the first waypoint after the trail's start.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        self.waypoints.front().map(|waypoint| waypoint.point.frame)
    }

    /// Drops waypoints before this frame.
    pub(crate) fn forget(&mut self, frame: u64) {
        while let Some(next) = self.waypoints.pop_front_if(|next| next.point.frame <= frame) {
            self.begin = next;
            self.first_record = None;
        }
    }

    pub(crate) fn shrink(&mut self) {
        self.waypoints.shrink_to_fit();
    }
}
