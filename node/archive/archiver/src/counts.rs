//! Per-core archiver counters.

use std::cell::Cell;

/// Counters since the start.
#[derive(Debug, Default)]
pub struct Counts {
    /// Objects that were stored.
    pub objects: Cell<u64>,
    /// Their size in bytes.
    pub sent_bytes: Cell<u64>,
    /// Object store requests that failed after all retries.
    pub failures: Cell<u64>,
    /// Gaps recorded in the archive.
    pub gaps: Cell<u64>,
    /// Comparisons of replicas with the archive.
    pub references: Cell<u64>,
    /// Comparisons in which all replicas differed from the archive.
    pub differences: Cell<u64>,
}

pub(crate) fn add(count: &Cell<u64>, more: u64) {
    count.set(count.get() + more);
}
