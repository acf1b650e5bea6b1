//! What a new leader recovers from its adopted log, chosen or not: tokens of writes that may be retried, and table
//! features.

use super::{Group, Replication};
use crate::format::note::Note;
use crate::mistakes;
use crate::sessions::TokenNote;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Starts a leader term from the current log.
    pub(super) fn adopt(self, group: &mut Group) {
        let id = self.id();
        let forgets = self.errs(mistakes::PENDING_TOKENS_FORGOTTEN);
        let is_late = self.errs(mistakes::DUTIES_AS_APPLIED);
        let (chosen, end) = (self.partition.applied(), self.engine().end(id).slot);
        let (mut kept, mut known_at) = (group.meta.kept.clone(), chosen);
        for slot in chosen.0 + 1..=end.0 {
            let Some((entry, _)) = self.engine().entry(id, Slot(slot)) else { continue };
            match Note::of(&entry) {
                Ok(Some(Note::Token(TokenNote { token, .. }))) if !forgets => {
                    group.pending_tokens.insert((token.session, token.sequence), entry.slot);
                }
                Ok(Some(note)) if !is_late => {
                    kept.pass(&note);
                    if matches!(note, Note::Table(_)) {
                        known_at = entry.slot;
                    }
                }
                _ => {}
            }
        }
        if kept.needs_tending() {
            self.hub().errands.add(id);
        }
        let mut standing = kept.standing;
        if self.errs(mistakes::LOCKS_FORGOTTEN) {
            standing.prepared = 0;
        }
        self.partition.locks.begin_reign(standing, (end, self.partition.last_timestamp()));
        self.partition.cursors.begin_reign();
        self.partition.work.begin_reign(kept.table.map(|table| (known_at, table)), end);
    }
}
