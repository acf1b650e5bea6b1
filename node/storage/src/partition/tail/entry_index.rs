//! A sparse index of evicted entries in the WAL, with waypoints at regular intervals.
//!
//! To read entries, scan the WAL between two waypoints and follow the checksum chain back from the later one.

use crate::engine::Position;
use evenkeel_model::Slot;
use std::collections::VecDeque;

/// Maximum entries between two waypoints.
const STEP_ENTRIES: u64 = 256;
/// Maximum bytes between two waypoints, excluding the last entry.
const STEP_BYTES: u64 = 512 * 1024;

/// An applied entry, and the frame with its record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct IndexPoint {
    pub(crate) at: Position,
    pub(crate) frame: u64,
}

/// Waypoints up to the last evicted entry.
#[derive(Debug, Default)]
pub(crate) struct EntryIndex {
    begin: IndexPoint,
    places: VecDeque<IndexPoint>,
    end: IndexPoint,
    /// Entry bytes since the last waypoint.
    bytes: u64,
}

impl EntryIndex {
    /// A trail that begins here; nothing is known of earlier entries.
    pub(crate) fn from(begin: IndexPoint) -> EntryIndex {
        EntryIndex { begin, places: VecDeque::new(), end: begin, bytes: 0 }
    }

    /// The last entry that is no longer in memory.
    pub(crate) fn end(&self) -> Position {
        self.end.at
    }

    /// Records the eviction of the next entry.
    pub(crate) fn pass(&mut self, next: IndexPoint, bytes: u64) {
        self.end = next;
        self.bytes += bytes;
        let last = self.places.back().unwrap_or(&self.begin);
        if next.at.slot.0 - last.at.slot.0 >= STEP_ENTRIES || self.bytes >= STEP_BYTES {
            self.places.push_back(next);
            self.bytes = 0;
        }
    }

    /// The waypoints enclosing the entries that follow `after`, if known.
    pub(crate) fn around(&self, after: Slot) -> Option<(IndexPoint, IndexPoint)> {
        let behind = self.places.partition_point(|place| place.at.slot <= after);
        let from = behind.checked_sub(1).map_or(self.begin, |before| self.places[before]);
        let to = self.places.get(behind).copied().unwrap_or(self.end);
        (from.at.slot <= after && after < to.at.slot).then_some((from, to))
    }

    /// The frame of the first waypoint after the trail's start.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        self.places.front().map(|place| place.frame)
    }

    /// Drops waypoints before this frame.
    pub(crate) fn forget(&mut self, frame: u64) {
        while let Some(next) = self.places.pop_front_if(|next| next.frame <= frame) {
            self.begin = next;
        }
    }

    pub(crate) fn shrink(&mut self) {
        self.places.shrink_to_fit();
    }
}
