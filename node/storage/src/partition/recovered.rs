//! A partition's recovery results: entry metadata for the caller, and data loss.
//!
//! A WAL gap may hide any partition's entries and promises. A partition is provably intact if:
//!
//! - it was checkpointed after the gap; or
//! - an entry after the gap chains to its known log. That entry's checksum covers the prefix, it was the last entry
//!   when written, and its ballot is at least any promised before.
//!
//! Every other partition is *damaged* and must not be trusted: it may lack acknowledged entries or break an earlier
//! promise. What remains is kept and applied, since this may be the only replica.

use crate::engine::{Entry, Operations};
use evenkeel_model::{LogTime, Slot};
use std::{collections::VecDeque, fmt};

/// What a corrupt partition has lost. No details are set if an earlier recovery found the loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The first and the last slot whose entries are known to be gone.
    pub slots: Option<(Slot, Slot)>,
    /// Whether entries after its last may be lost.
    pub after_end: bool,
    /// Whether its description or the caller's state is lost.
    pub description: bool,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slots = self.slots.map(|(first, last)| {
            if first == last {
                format!("slot {first} of its log")
            } else {
                format!("slots {first} to {last} of its log")
            }
        });
        let after_end = self.after_end.then(|| "any writes after its last intact entry".to_owned());
        let description = self.description.then(|| "its metadata".to_owned());
        let parts: Vec<String> = [slots, after_end, description].into_iter().flatten().collect();
        if parts.is_empty() { f.write_str("a part of its log") } else { f.write_str(&parts.join(", and ")) }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct RecoveredState {
    begun: Option<Vec<u8>>,
    lasting: Vec<Entry>,
    /// Each with its log time.
    recent: VecDeque<(u64, Entry)>,
    /// How many of the newest have not been shrunk.
    unshrunk_count: usize,
    time: LogTime,
    /// Recovery has not yet reached records that the checkpoint does not include.
    is_in_checkpoint: bool,
    missing: Option<Missing>,
    /// An earlier recovery found data loss, whatever the WAL shows now.
    was_damaged: bool,
}

impl RecoveredState {
    /// The state before replay; `state` is the caller's at the checkpoint.
    pub(super) fn after_checkpoint(state: Option<Vec<u8>>, is_damaged: bool) -> RecoveredState {
        let missing = is_damaged.then(Missing::default);
        let was_damaged = is_damaged;
        RecoveredState {
            begun: state,
            is_in_checkpoint: true,
            missing,
            was_damaged,
            ..RecoveredState::default()
        }
    }

    pub(super) fn is_past_checkpoint(&self) -> bool {
        !self.is_in_checkpoint
    }

    pub(super) fn pass_checkpoint(&mut self) {
        self.is_in_checkpoint = false;
    }

    /// Restarts the log with the caller's recorded state.
    pub(crate) fn begin(&mut self, state: &[u8]) {
        self.begun = Some(state.to_vec());
        self.time = LogTime::default();
        self.lasting.clear();
        self.recent.clear();
    }

    /// Retains an applied entry's metadata for the caller: the latest lasting one per kind, and others for `metadata_ns`
    /// of log time.
    pub(crate) fn keep_metadata(&mut self, entry: &Entry, metadata_ns: u64) {
        let now_ns = self.time.advance(entry.timestamp);
        if entry.lasting {
            self.lasting.retain(|before| before.kind() != entry.kind());
            self.lasting.push(Entry { operations: Operations::new(), ..entry.clone() });
        } else if !entry.metadata.is_empty() {
            self.recent.push_back((now_ns, entry.clone()));
            self.unshrunk_count += 1;
        }
        let old = |recent: &(u64, Entry)| recent.0.saturating_add(metadata_ns) < now_ns;
        while self.recent.front().is_some_and(old) {
            self.recent.pop_front();
        }
    }

    /// Passes the entries that were retained since the last call to `shrink`.
    pub(crate) fn shrink_recent(&mut self, shrink: fn(&mut Entry)) {
        let count = std::mem::take(&mut self.unshrunk_count);
        self.recent.iter_mut().rev().take(count).for_each(|(_, entry)| shrink(entry));
    }

    /// Takes the base state, the lasting metadata and the other metadata.
    pub(super) fn take_metadata(&mut self) -> (Option<Vec<u8>>, Vec<Entry>, Vec<Entry>) {
        let recent = std::mem::take(&mut self.recent).into_iter().map(|(_, entry)| entry).collect();
        (self.begun.take(), std::mem::take(&mut self.lasting), recent)
    }

    /// Acknowledged data that was lost. Such a partition must not be trusted.
    pub(crate) fn missing(&self) -> Option<Missing> {
        self.missing
    }

    pub(crate) fn set_missing(&mut self, missing: Option<Missing>) {
        self.missing = missing;
    }

    /// Records that the description or the caller's state is lost.
    pub(crate) fn miss_description(&mut self) {
        self.missing.get_or_insert_default().description = true;
    }

    /// Records that entries after the last may be lost.
    pub(super) fn miss_end(&mut self) {
        self.missing.get_or_insert_default().after_end = true;
    }

    /// Records that these slots are lost.
    pub(crate) fn miss(&mut self, first: Slot, last: Slot) {
        let slots = &mut self.missing.get_or_insert_default().slots;
        *slots = Some(slots.map_or((first, last), |known| (known.0.min(first), known.1.max(last))));
    }

    /// Records that the tail is complete. If nothing else is missing, the partition is intact.
    pub(super) fn mark_intact(&mut self) {
        if let Some(missing) = &mut self.missing {
            missing.after_end = false;
        }
        let was_damaged = self.was_damaged;
        self.missing.take_if(|missing| !was_damaged && *missing == Missing::default());
    }
}
