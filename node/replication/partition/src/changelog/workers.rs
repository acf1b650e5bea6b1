//! The partition's interface to its background workers.

use super::ChangeLog;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::changes::FeedPosition;

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    /// Waits until the workers for this tenure and table row version should stop: the tenure has ended, the row is
    /// superseded, or no background work is left. Later work is queued as a new item.
    pub async fn until_outdated(self, tenure: u64, version: u64) {
        // Unapplied adopted entries may still add work.
        let adopted = self.partition.group.borrow().replica.end().slot;
        let is_done = || {
            let known = self.features.newest().map_or(0, |plan| plan.table.version);
            let is_outdated =
                self.partition.is_closed() || self.partition.tenure() != Some(tenure) || known > version;
            is_outdated || self.partition.applied() >= adopted && !self.needs_workers()
        };
        self.partition.lifecycle.until(is_done).await;
    }

    fn needs_workers(self) -> bool {
        let has_features = self.features.newest().is_some_and(|plan| plan.table.features.role != Role::Index);
        has_features || self.partition.group.borrow().meta.features.needs_workers()
    }

    /// All changes before this position are known to be trimmed.
    pub fn changes_start(self) -> FeedPosition {
        self.features.trimmed.get()
    }

    /// A stream reader that has reached this position has missed no records, as far as is known here.
    pub fn records_start(self) -> FeedPosition {
        self.features.outdated.get()
    }

    /// Records that changes before `before` are trimmed, including stream records before `records`.
    pub fn record_trim(self, before: FeedPosition, records: FeedPosition) {
        assert!(records <= before, "stream records expire only with their changes");
        self.features.trimmed.set(self.features.trimmed.get().max(before));
        self.features.outdated.set(self.features.outdated.get().max(records));
    }
}
