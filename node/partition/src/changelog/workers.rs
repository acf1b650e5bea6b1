//! What whoever sees to a partition has to know of it, and what it is told.

use super::ChangeLog;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::duties::Role;
use evenkeel_model::changes::Turn;

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    /// Waits until nobody has to see to this partition in this reign any more by this version of its table's row: the
    /// reign is over, there is a newer row, or there is nothing to do but to answer. Whatever begins later is a new
    /// errand.
    pub async fn until_seen_to(self, reign: u64, version: u64) {
        // Before all of this is applied, it may say more than is known here.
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

    /// Before this turn there are no changes any more, as far as is known here.
    pub fn changes_begin(self) -> Turn {
        self.work.trimmed.get()
    }

    /// Whoever has read the records of the table's stream up to this turn has missed none, as far as is known here.
    pub fn records_begin(self) -> Turn {
        self.work.outdated.get()
    }

    /// Takes note that changes before a turn are gone for good, among them records of the table's stream before `records`.
    pub fn note_trimmed(self, before: Turn, records: Turn) {
        assert!(records <= before, "stream records expire only with their changes");
        self.work.trimmed.set(self.work.trimmed.get().max(before));
        self.work.outdated.set(self.work.outdated.get().max(records));
    }
}
