//! The partition's interface to its background workers.

use super::ChangeLog;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::duties::Role;
use evenkeel_model::changes::Turn;

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    /// Waits until the workers for this term and table row version should stop: the term has ended, the row is
    /// superseded, or no background work is left. Later work is queued as a new item.
    pub async fn until_seen_to(self, reign: u64, version: u64) {
        // Unapplied adopted entries may still add work.
        let adopted = self.partition.group.borrow().replica.end().slot;
        let is_done = || {
            let known = self.work.newest().map_or(0, |task| task.table.version);
            let is_over =
                self.partition.is_closed() || self.partition.reign() != Some(reign) || known > version;
            is_over || self.partition.applied() >= adopted && !self.needs_tending()
        };
        self.partition.life.until(is_done).await;
    }

    fn needs_tending(self) -> bool {
        let has_duties = self.work.newest().is_some_and(|task| task.table.duties.role != Role::Index);
        has_duties || self.partition.group.borrow().meta.kept.needs_tending()
    }

    /// All changes before this position are known to be trimmed.
    pub fn changes_begin(self) -> Turn {
        self.work.trimmed.get()
    }

    /// A stream reader that has reached this position has missed no records, as far as is known here.
    pub fn records_begin(self) -> Turn {
        self.work.outdated.get()
    }

    /// Records that changes before `before` are trimmed, including stream records before `records`.
    pub fn note_trimmed(self, before: Turn, records: Turn) {
        assert!(records <= before, "stream records expire only with their changes");
        self.work.trimmed.set(self.work.trimmed.get().max(before));
        self.work.outdated.set(self.work.outdated.get().max(records));
    }
}
