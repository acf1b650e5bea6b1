//! What recovery read about a partition in the log: notes that only its owner understands, and what is missing.
//!
//! A gap in the log may hide entries of any partition, and promises. Either of these shows that a partition lacks
//! nothing:
//!
//! - a flip has recorded the partition at a time when the log had gone on behind the gap;
//! - an entry behind the gap continues the known log. Its checksum covers all entries before it; nothing stood behind
//!   it when it was written; and its ballot is no less than any that was promised before.
//!
//! Every other partition is *damaged*. It must not be relied on: its log may lack entries that it acknowledged, and it
//! may give a promise that breaks an earlier one. Everything that is there is kept and applied, because it may be the
//! only copy.

use crate::engine::{Entry, Operations};
use evenkeel_model::{LogTime, Slot};
use std::{collections::VecDeque, fmt};

/// What a damaged partition lacks. Nothing is specified if an earlier start found the damage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// The first and the last slot whose entries are known to be gone.
    pub slots: Option<(Slot, Slot)>,
    /// Whether entries behind its end may be lost.
    pub behind_end: bool,
    /// Whether its description, or its owner's state, is lost.
    pub description: bool,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slots = self.slots.map(|(first, last)| match first == last {
            true => format!("slot {first} of its log"),
            false => format!("slots {first} to {last} of its log"),
        });
        let behind_end = self.behind_end.then(|| "possibly its latest writes".to_owned());
        let description = self.description.then(|| "its metadata".to_owned());
        let parts: Vec<String> = [slots, behind_end, description].into_iter().flatten().collect();
        if parts.is_empty() { f.write_str("a part of its log") } else { f.write_str(&parts.join(", and ")) }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    begun: Option<Vec<u8>>,
    lasting: Vec<Entry>,
    /// Each with the time of the log at which it was made.
    noted: VecDeque<(u64, Entry)>,
    time: LogTime,
    /// Recovery has not yet reached records that the checkpoint does not include.
    is_in_checkpoint: bool,
    missing: Option<Missing>,
    /// An earlier start found damage: whatever the log says now, something is missing.
    was_damaged: bool,
}

impl Found {
    /// What is known of a partition before the log behind its checkpoint is read; `state` is the owner's as of the
    /// checkpoint.
    pub(super) fn behind_checkpoint(state: Option<Vec<u8>>, is_damaged: bool) -> Found {
        let missing = is_damaged.then(Missing::default);
        let was_damaged = is_damaged;
        Found { begun: state, is_in_checkpoint: true, missing, was_damaged, ..Found::default() }
    }

    pub(super) fn is_past_checkpoint(&self) -> bool {
        !self.is_in_checkpoint
    }

    pub(super) fn pass_checkpoint(&mut self) {
        self.is_in_checkpoint = false;
    }

    /// The log restarts here, with the state that the owner recorded for that.
    pub(crate) fn begin(&mut self, state: &[u8]) {
        (self.begun, self.time) = (Some(state.to_vec()), LogTime::default());
        self.lasting.clear();
        self.noted.clear();
    }

    /// Keeps the notes of an applied entry for the owner: the last lasting note of each kind, and other notes for
    /// `notes_ns` of the log's time.
    pub(crate) fn keep_for_owner(&mut self, entry: &Entry, notes_ns: u64) {
        let now_ns = self.time.advance(entry.timestamp);
        if entry.lasting {
            self.lasting.retain(|before| before.kind() != entry.kind());
            self.lasting.push(Entry { operations: Operations::new(), ..entry.clone() });
        } else if !entry.note.is_empty() {
            self.noted.push_back((now_ns, entry.clone()));
        }
        let old = |noted: &(u64, Entry)| noted.0.saturating_add(notes_ns) < now_ns;
        while self.noted.front().is_some_and(old) {
            self.noted.pop_front();
        }
    }

    /// Takes what was kept: the state that the log began with, lasting notes, and others.
    pub(super) fn take_for_owner(&mut self) -> (Option<Vec<u8>>, Vec<Entry>, Vec<Entry>) {
        let noted = std::mem::take(&mut self.noted).into_iter().map(|(_, entry)| entry).collect();
        (self.begun.take(), std::mem::take(&mut self.lasting), noted)
    }

    /// Acknowledged data that the partition has lost. Nobody may rely on such a partition.
    pub(crate) fn missing(&self) -> Option<Missing> {
        self.missing
    }

    pub(crate) fn set_missing(&mut self, missing: Option<Missing>) {
        self.missing = missing;
    }

    /// Notes that the partition's description, or its owner's state, is lost.
    pub(crate) fn miss_description(&mut self) {
        self.missing.get_or_insert_default().description = true;
    }

    /// Notes that entries behind the end may be lost.
    pub(super) fn miss_end(&mut self) {
        self.missing.get_or_insert_default().behind_end = true;
    }

    /// Notes that the entries of these slots are lost.
    pub(crate) fn miss(&mut self, first: Slot, last: Slot) {
        let slots = &mut self.missing.get_or_insert_default().slots;
        *slots = Some(slots.map_or((first, last), |known| (known.0.min(first), known.1.max(last))));
    }

    /// Nothing is missing behind the end. If nothing else was missing, the partition is whole.
    pub(super) fn vouch(&mut self) {
        if let Some(missing) = &mut self.missing {
            missing.behind_end = false;
        }
        let was_damaged = self.was_damaged;
        self.missing.take_if(|missing| !was_damaged && *missing == Missing::default());
    }
}
