//! What a new leader recovers from its adopted log, chosen or not: tokens of writes that may be retried, and table
//! features.

use super::{Group, Replication};
use crate::format::entry_metadata::EntryMetadata;
use crate::mutants;
use crate::sessions::TokenMetadata;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Starts a leader term from the current log.
    pub(super) fn adopt(self, group: &mut Group) {
        let id = self.id();
        let forgets = self.mutant_enabled(mutants::PENDING_TOKENS_FORGOTTEN);
        let is_late = self.mutant_enabled(mutants::FEATURES_AS_APPLIED);
        let (chosen, end) = (self.partition.applied(), self.engine().end(id).slot);
        let (mut kept, mut known_at) = (group.meta.kept.clone(), chosen);
        for slot in chosen.0 + 1..=end.0 {
            let Some((entry, _)) = self.engine().entry(id, Slot(slot)) else { continue };
            match EntryMetadata::of(&entry) {
                Ok(Some(EntryMetadata::Token(TokenMetadata { token, .. }))) if !forgets => {
                    group.pending_tokens.insert((token.session, token.sequence), entry.slot);
                }
                Ok(Some(note)) if !is_late => {
                    kept.pass(&note);
                    if matches!(note, EntryMetadata::Table(_)) {
                        known_at = entry.slot;
                    }
                }
                _ => {}
            }
        }
        if kept.needs_workers() {
            self.hub().work_queue.add(id);
        }
        let mut standing = kept.standing;
        if self.mutant_enabled(mutants::LOCKS_FORGOTTEN) {
            standing.prepared = 0;
            standing.reserved_bytes = 0;
        }
        self.partition.locks.begin_term(standing, (end, self.partition.last_timestamp()));
        self.partition.regions.begin_term(kept.global, end);
        self.partition.cursors.begin_term();
        self.partition.work.begin_term(kept.table.map(|table| (known_at, table)), end);
    }
}
