//! How far the flushes are behind the writers, and what that leaves of the memtable budget.

use super::Partitions;
use crate::limits::PACED_PART;
use crate::pace::{self, due, urgent};
use crate::throttle::Backlog;
use evenkeel_model::PartitionId;
use std::{cell::Cell, rc::Rc};

/// Headroom of 1/N of a flush's remaining work is held back, for writers whom the throttle does not reach.
const HELD_BACK_PART: u64 = 8;
/// A flush's speed counts as known once it has done about 1/N of its work.
const SETTLED_PART: u64 = 8;

/// Progress of a flush.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Total memtable bytes when the flush started.
    from_bytes: Cell<u64>,
    /// Items flushed so far, and in total.
    flushed: Cell<u64>,
    items: u64,
    /// The memory that it will free.
    bytes: u64,
}

impl Progress {
    /// A flush of `items` items, which take `bytes`.
    pub(crate) fn of(items: u64, bytes: u64) -> Rc<Progress> {
        Rc::new(Progress { items, bytes, ..Progress::default() })
    }

    /// Counts one flushed item.
    pub(crate) fn pass(&self) {
        self.flushed.update(|count| self.items.min(count + 1));
    }

    pub(crate) fn flushed_bytes(&self) -> u64 {
        (self.bytes as f64 * self.flushed.get() as f64 / self.items.max(1) as f64) as u64
    }

    fn remaining_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.flushed_bytes())
    }
}

impl Partitions {
    /// Records the start of a space-freeing flush.
    pub(crate) fn begin_progress(&mut self, progress: &Rc<Progress>) {
        progress.from_bytes.set(self.totals.bytes);
        self.flushing = Some(Rc::clone(progress));
    }

    /// Records the end of that flush.
    pub(crate) fn end_progress(&mut self, progress: &Rc<Progress>) {
        self.flushing.take_if(|flushing| Rc::ptr_eq(flushing, progress));
    }

    /// Records the size of the largest memtable, from which the size of the next flush is estimated.
    pub(crate) fn set_largest_memtable(&mut self, bytes: u64) {
        self.largest_part = (bytes as f64 / self.flushable_bytes().0.max(1) as f64).min(1.0);
    }

    /// The urgency of flushes, by the usage that the current one will end at if it and the writers keep their speeds.
    pub(crate) fn pressure(&self) -> f64 {
        let (used, budget) = self.flushable_bytes();
        let growth = self.flushing.as_ref().map_or(0.0, |flush| {
            let written = self.totals.bytes.saturating_sub(flush.from_bytes.get());
            let flushed = flush.flushed_bytes() + flush.bytes / SETTLED_PART;
            flush.remaining_bytes() as f64 * (written as f64 / flushed.max(1) as f64).min(1.0)
        });
        pace::pressure(used + growth as u64, due(budget), budget)
    }

    /// Whether the memtables are so full that flushes are due.
    #[inline]
    pub(crate) fn is_flush_due(&self) -> bool {
        let (used, budget) = self.flushable_bytes();
        used > due(budget)
    }

    /// What the throttle charges a partition's writes by. `None` if no flush is due, or if it may still use the reserve.
    #[inline]
    pub(crate) fn backlog(&self, id: PartitionId) -> Option<Backlog> {
        if !self.is_rationed(id, 0) {
            return None;
        }
        let (used, budget) = self.flushable_bytes();
        let frozen = self.flushing.as_ref().map_or(0, |flush| flush.bytes);
        let remaining = self.flushing.as_ref().map_or(0, |flush| flush.remaining_bytes());
        // If the next flush is larger, it needs more free memory than this one frees.
        let next = (used.saturating_sub(frozen) as f64 * self.largest_part) as u64;
        let max = self.bytes_max();
        Some(Backlog {
            budget: max,
            free_bytes: (max - self.kept(max)).saturating_sub(self.totals.bytes + max / PACED_PART),
            rise: remaining + next.saturating_sub(frozen),
            weight: (used.saturating_sub(due(budget)) as f64 / (urgent(budget) - due(budget)).max(1) as f64)
                .min(1.0),
        })
    }

    /// The part of the memtable budget that any partition may fill now. No write is rejected before flushes are urgent.
    pub(super) fn unreserved_bytes(&self) -> u64 {
        let max = self.bytes_max();
        let held_back = self.flushing.as_ref().map_or(0, |flush| flush.remaining_bytes() / HELD_BACK_PART);
        (max - self.kept(max)).saturating_sub(held_back).max(urgent(max))
    }

    /// Whether flushes are due, and `bytes` more would not fit the partition's share of the reserve.
    #[inline]
    pub(crate) fn is_rationed(&self, id: PartitionId, bytes: u64) -> bool {
        self.is_flush_due() && !self.fits_share(id, bytes)
    }

    /// Whether a follower's partition is rationed. A leader learns of a limit only after more entries are on their way,
    /// so half of the share is left for those.
    #[inline]
    pub(crate) fn is_rationed_for_leader(&self, id: PartitionId) -> bool {
        self.is_flush_due() && !self.fits_share(id, self.share(self.bytes_max()) / 2)
    }

    /// The bytes that writers may add to rationed partitions before they must wait for a flush.
    pub(crate) fn available_bytes(&self, is_heavy: bool) -> u64 {
        let margin = if is_heavy { self.bytes_max() / PACED_PART } else { 0 };
        self.unreserved_bytes().saturating_sub(self.totals.bytes + margin)
    }

    fn fits_share(&self, id: PartitionId, bytes: u64) -> bool {
        let max = self.bytes_max();
        self.get(id).is_none_or(|partition| {
            self.kept(max) > 0
                && partition.content.bytes() + bytes <= self.share(max)
                && self.totals.bytes + bytes <= max
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A budget of 1,000 bytes, of which a flush has just frozen 500.
    fn flushing() -> (Partitions, Rc<Progress>) {
        let mut partitions = Partitions::new(1000, 0);
        let progress = Progress::of(100, 500);
        partitions.totals.bytes = 500;
        partitions.begin_progress(&progress);
        (partitions, progress)
    }

    #[test]
    fn the_memtable_limit_rises_with_flush_progress_up_to_the_budget() {
        let (partitions, progress) = flushing();
        let mut limits = Vec::new();
        for _ in 0..=101 {
            limits.push(partitions.unreserved_bytes());
            progress.pass();
        }
        assert_eq!((limits[0], limits[50], limits[100], limits[101]), (938, 969, 1000, 1000));
        assert!(limits.is_sorted());
    }

    #[test]
    fn a_flush_becomes_urgent_as_soon_as_writers_outrun_it() {
        let mut partitions = Partitions::new(1000, 0);
        let progress = Progress::of(100, due(1000));
        partitions.totals.bytes = due(1000);
        partitions.begin_progress(&progress);
        assert_eq!(partitions.pressure(), 0.0);
        partitions.totals.bytes += 40;
        assert!(partitions.pressure() >= 1.0);
        for _ in 0..80 {
            progress.pass();
        }
        assert!(partitions.pressure() < 0.3);
    }

    #[test]
    fn only_an_unfinished_flush_applies_backpressure() {
        let (mut partitions, one) = flushing();
        let other = Progress::of(10, 10);
        partitions.begin_progress(&other);
        partitions.end_progress(&one);
        assert!(partitions.flushing.is_some());
        partitions.end_progress(&other);
        assert!(partitions.flushing.is_none());
    }
}
