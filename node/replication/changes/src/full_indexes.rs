//! The global indexes that a core knows to be full.
//!
//! All partitions of a table on the core share this knowledge, so that one of them asks whether there is space again. One
//! full partition per index is remembered. If another one is full too, its next response says so.

use crate::routes::owns;
use evenkeel_model::TableId;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::PartitionLocation;
use std::cell::RefCell;
use std::time::Duration;

/// How often a core asks a full index whether it has space.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// An index that is not probed for this long is deleted, or its table has no leader here any more.
const FORGOTTEN_AFTER_NS: u64 = 60_000_000_000;

#[derive(Default)]
pub(crate) struct FullIndexes(RefCell<SortedMap<TableId, FullPartition>>);

struct FullPartition {
    /// One of its keys, which finds a child after a split.
    key: Vec<u8>,
    /// The time of the last report or probe.
    checked_ns: u64,
}

impl FullIndexes {
    pub fn contains(&self, index: TableId) -> bool {
        self.0.borrow().contains_key(&index)
    }

    /// Records that the index partition with this key is full.
    pub fn record_full(&self, index: TableId, key: &[u8], now_ns: u64) {
        let mut indexes = self.0.borrow_mut();
        indexes.retain(|_, full| now_ns.saturating_sub(full.checked_ns) < FORGOTTEN_AFTER_NS);
        indexes.insert(index, FullPartition { key: key.to_vec(), checked_ns: now_ns });
    }

    /// Records that an index partition has space.
    pub fn record_space(&self, index: TableId, at: &PartitionLocation) {
        let mut indexes = self.0.borrow_mut();
        if indexes.get(&index).is_some_and(|full| owns(at, &full.key)) {
            indexes.remove(&index);
        }
    }

    /// A key of the full partition, if it is the caller's turn to probe it.
    pub fn begin_probe(&self, index: TableId, now_ns: u64) -> Option<Vec<u8>> {
        let mut indexes = self.0.borrow_mut();
        let full = indexes.get_mut(&index)?;
        if Duration::from_nanos(now_ns.saturating_sub(full.checked_ns)) < PROBE_INTERVAL {
            return None;
        }
        full.checked_ns = now_ns;
        Some(full.key.clone())
    }
}
