//! The memory and the allowances of waiting writes.

use super::link_queue::LinkQueue;
use crate::limits::WAITING_WRITES_BYTES_MAX;
use evenkeel_model::{PartitionId, TableId};
use rustc_hash::FxHashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::Mutex;

/// A table's allowance: 1 MB per second, or 200 small writes, in bursts of 100 ms.
pub(super) const ALLOWANCE_NS_PER_BYTE: u64 = 1_000;
pub(super) const ALLOWANCE_BURST_NS: u64 = 100_000_000;

/// The waiting writes of one shard.
#[derive(Default)]
pub struct Pacing {
    /// Only partitions with waiting writes. Each of those holds a reference.
    pub(super) queues: RefCell<FxHashMap<PartitionId, Rc<Mutex<()>>>>,
    pub(super) tables: RefCell<FxHashMap<TableId, TableShare>>,
    pub(super) waiting_bytes: Cell<u64>,
    /// Writes that have waited.
    pub delayed: Cell<u64>,
}

#[derive(Default)]
pub(super) struct TableShare {
    pub waiting_bytes: u64,
    /// When its allowance is full again.
    pub refilled_ns: u64,
    pub link_queue: Rc<LinkQueue>,
}

impl Pacing {
    pub(super) fn take_allowance(&self, table: TableId, bytes: u64, now_ns: u64) -> bool {
        let mut tables = self.tables.borrow_mut();
        let share = tables.entry(table).or_default();
        let refilled_ns = share.refilled_ns.max(now_ns) + bytes * ALLOWANCE_NS_PER_BYTE;
        let is_covered = refilled_ns <= now_ns + ALLOWANCE_BURST_NS;
        if is_covered {
            share.refilled_ns = refilled_ns;
        }
        is_covered
    }

    /// Reserves memory for a waiting write until the result is dropped.
    pub(super) fn reserve(&self, table: TableId, bytes: u64) -> Option<impl Drop> {
        let mut tables = self.tables.borrow_mut();
        let share = tables.entry(table).or_default();
        if share.waiting_bytes + self.waiting_bytes.get() >= WAITING_WRITES_BYTES_MAX {
            return None;
        }
        share.waiting_bytes += bytes;
        self.waiting_bytes.update(|total| total + bytes);
        Some(scopeguard::guard((), move |()| {
            self.tables.borrow_mut().entry(table).or_default().waiting_bytes -= bytes;
            self.waiting_bytes.update(|total| total - bytes);
        }))
    }

    /// Forgets idle tables.
    pub(crate) fn tick(&self, now_ns: u64) {
        self.tables.borrow_mut().retain(|_, share| share.waiting_bytes > 0 || share.refilled_ns > now_ns);
    }
}
