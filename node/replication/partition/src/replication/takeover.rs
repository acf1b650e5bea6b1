//! What a new leader recovers from its adopted log, chosen or not: tokens of writes that may be retried, and table
//! features.

use super::{Group, Replication};
use crate::format::entry_metadata::EntryMetadata;
use crate::mutants;
use crate::sessions::TokenMetadata;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Starts a tenure from the current log.
    pub(super) fn adopt(self, group: &mut Group) {
        let id = self.id();
        let forgets = self.mutant_enabled(mutants::PENDING_TOKENS_FORGOTTEN);
        let is_late = self.mutant_enabled(mutants::FEATURES_AS_APPLIED);
        let chosen = self.partition.applied();
        let end = self.engine().end(id).slot;
        let mut features = group.meta.features.clone();
        let mut known_at = chosen;
        for slot in chosen.0 + 1..=end.0 {
            let Some((entry, _)) = self.engine().entry(id, Slot(slot)) else { continue };
            match EntryMetadata::of(&entry) {
                Ok(Some(EntryMetadata::Token(TokenMetadata { token, .. }))) if !forgets => {
                    group.pending_tokens.insert((token.session, token.sequence), entry.slot);
                }
                Ok(Some(metadata)) if !is_late => {
                    features.pass(&metadata);
                    if matches!(metadata, EntryMetadata::Table(_)) {
                        known_at = entry.slot;
                    }
                }
                _ => {}
            }
        }
        if features.needs_workers() {
            self.hub().work_queue.add(id);
        }
        let mut txn_state = features.txn_state;
        if self.mutant_enabled(mutants::LOCKS_FORGOTTEN) {
            txn_state.prepared = 0;
            txn_state.reserved_bytes = 0;
        }
        self.partition.locks.begin_tenure(txn_state, (end, self.partition.last_timestamp()));
        self.partition.regions.begin_tenure(features.global, end);
        self.partition.cursors.begin_tenure();
        self.partition.features.begin_tenure(features.table.map(|table| (known_at, table)), end);
    }
}
