//! Cache of recently applied entries, for follower catch-up.

use super::{IndexPoint, Tail, entry_bytes};
use crate::limits::RECENT_ENTRY_OVERHEAD_BYTES;

/// A partition's entry cache, as accounted in the shard's budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecentEntries {
    /// Memory that they take.
    pub(crate) bytes: u64,
    /// Eviction priority of the oldest entry, if any.
    pub(crate) order: Option<Order>,
}

/// Eviction order, lowest first: by the partition's cache limit, then oldest entry first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Order {
    wanted_bytes: u64,
    frame: u64,
}

impl Tail {
    /// Keeps this many bytes of applied entries, as long as nothing else needs the memory.
    pub(crate) fn keep(&mut self, bytes_max: u64) {
        self.kept_bytes_max = bytes_max;
        self.shed();
    }

    /// Drops applied entries that need not be kept.
    pub(in super::super) fn shed(&mut self) {
        while self.kept_bytes > self.kept_bytes_max && self.waypoints.end().slot < self.applied.slot {
            self.drop_oldest();
        }
    }

    /// Drops the oldest applied entry in memory. There must be one.
    pub(crate) fn drop_oldest(&mut self) {
        let held = self.entries.front().expect("applied entries are counted while they are kept");
        let bytes = entry_bytes(&held.entry);
        self.kept_bytes -= bytes;
        self.waypoints.pass(IndexPoint { at: held.position(), frame: held.at.frame }, held.at.segment, bytes);
        // Unlike `pop_front`, this drops the entry without moving it.
        self.entries.drain(..1);
    }

    pub(crate) fn recent(&self) -> RecentEntries {
        let count = self.applied.slot.0 - self.waypoints.end().slot.0;
        let oldest = if count > 0 { self.entries.front() } else { None };
        RecentEntries {
            bytes: self.kept_bytes + count * RECENT_ENTRY_OVERHEAD_BYTES,
            order: oldest.map(|held| Order { wanted_bytes: self.kept_bytes_max, frame: held.at.frame }),
        }
    }
}
