//! The memory beyond the memtable budget, and the disk space that partitions have reserved.

use super::Partitions;
use crate::limits::{OVERDRAFT_BYTES_MIN, OVERDRAFT_PART};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::collections::BTreeSet;

/// What may exceed the memtable budget, because a flush may be impossible without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdraft {
    /// Deletes with their system rows.
    Rows,
    Tombstones,
    /// Heads and cursors. Their number bounds them, since each replaces an earlier one.
    Metadata,
    Catalogue,
}

/// What the caller has declared about partitions.
#[derive(Debug, Default)]
pub(super) struct Reservations {
    bytes: SortedMap<PartitionId, u64>,
    total_bytes: u64,
    system: BTreeSet<PartitionId>,
}

impl Reservations {
    fn set(&mut self, id: PartitionId, bytes: u64) {
        let before = if bytes == 0 { self.bytes.remove(&id) } else { self.bytes.insert(id, bytes) };
        self.total_bytes = self.total_bytes - before.unwrap_or(0) + bytes;
    }

    pub(super) fn remove(&mut self, id: PartitionId) {
        self.set(id, 0);
        self.system.remove(&id);
    }
}

impl Partitions {
    /// The bytes that prepared transactions will write.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reservations.total_bytes
    }

    pub(crate) fn set_reserved(&mut self, id: PartitionId, bytes: u64) {
        if self.map.contains_key(&id) {
            self.reservations.set(id, bytes);
        }
    }

    pub(crate) fn is_system(&self, id: PartitionId) -> bool {
        self.reservations.system.contains(&id)
    }

    pub(crate) fn set_system(&mut self, id: PartitionId) {
        if self.map.contains_key(&id) {
            self.reservations.system.insert(id);
        }
    }

    /// Whether the memtables are within the whole budget.
    pub(crate) fn is_within_budget(&self) -> bool {
        self.flushable_bytes().0 <= self.budget
    }

    /// Whether `bytes` more stay within an overdraft. An entry that is larger than that fits as long as none is used.
    pub(crate) fn fits_overdraft(&self, id: PartitionId, overdraft: Overdraft, bytes: u64) -> bool {
        let step = (self.budget / OVERDRAFT_PART).max(OVERDRAFT_BYTES_MIN);
        let fits = |steps: u64| {
            self.is_within_budget() || self.flushable_bytes().0 + bytes <= self.budget + steps * step
        };
        match overdraft {
            Overdraft::Rows => fits(1),
            Overdraft::Tombstones => fits(2),
            Overdraft::Metadata => true,
            // The WAL that an earlier release has left may take any amount of memory.
            Overdraft::Catalogue => fits(3) || self.get(id).is_some_and(|own| own.content.bytes() <= step),
        }
    }
}
