//! The in-memory log suffix: entries not yet known to be chosen.
//!
//! The prefix up to the *chosen* anchor is final; only its last checksum and configuration are kept, so an idle group
//! holds no entries. The shell can read older ones.
//!
//! Nothing is proposed after a swap until it is chosen. An entry after a swap therefore proves it chosen, and a pending
//! swap is always the last entry.

use crate::configuration::Configuration;
use crate::entry::{Anchor, EntryKind, Vote};
use evenkeel_model::{Ballot, Slot};
use std::collections::VecDeque;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    chosen: Anchor,
    configuration: Configuration,
    entries: VecDeque<Vote>,
}

impl Log {
    pub fn new(chosen: Anchor, configuration: Configuration) -> Log {
        Log { chosen, configuration, entries: VecDeque::new() }
    }

    /// The last entry known to be chosen.
    pub fn chosen(&self) -> Anchor {
        self.chosen
    }

    /// The members as of the last chosen entry.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The configuration of the pending swap, if any.
    pub fn pending(&self) -> Option<&Configuration> {
        match &self.entries.back()?.kind {
            EntryKind::Swap(configuration) => Some(configuration),
            EntryKind::Command | EntryKind::Noop => None,
        }
    }

    /// The last entry.
    pub fn end(&self) -> Anchor {
        match self.entries.back() {
            Some(entry) => Anchor { slot: self.end_slot(), checksum: entry.checksum },
            None => self.chosen,
        }
    }

    fn end_slot(&self) -> Slot {
        Slot(self.chosen.slot.0 + self.entries.len() as u64)
    }

    /// The entry of a slot that is not known to be chosen.
    pub fn get(&self, slot: Slot) -> Option<&Vote> {
        let at = slot.0.checked_sub(self.chosen.slot.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    /// The anchor at a slot, from the last chosen one on.
    pub fn anchor(&self, slot: Slot) -> Option<Anchor> {
        if slot == self.chosen.slot {
            return Some(self.chosen);
        }
        self.get(slot).map(|entry| Anchor { slot, checksum: entry.checksum })
    }

    /// Whether the in-memory log contains exactly this entry.
    pub fn holds(&self, anchor: Anchor) -> bool {
        self.anchor(anchor.slot) == Some(anchor)
    }

    /// Up to `most` entries after `slot`, which must not precede the chosen anchor.
    pub fn suffix(&self, slot: Slot, most: usize) -> impl Iterator<Item = Vote> + '_ {
        let skip = slot.0.checked_sub(self.chosen.slot.0).expect("older entries are not in memory");
        self.entries.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX)).take(most).copied()
    }

    /// Number of entries that are not known to be chosen.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Appends an entry. If the last entry is a swap, that swap is chosen.
    pub fn append(&mut self, entry: Vote) {
        if self.pending().is_some() {
            self.choose(self.end_slot());
        }
        self.entries.push_back(entry);
    }

    /// Drops all entries after `slot`.
    pub fn truncate(&mut self, slot: Slot) {
        assert!(slot <= self.end_slot());
        let keep = slot.0.checked_sub(self.chosen.slot.0).expect("what is chosen is never dropped");
        self.entries.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
    }

    /// Re-accepts everything up to `slot` under `ballot`. Accepting an entry accepts its prefix, so ballots never
    /// increase along the log and the backward scan can stop early.
    pub fn reaccept(&mut self, slot: Slot, ballot: Ballot) {
        assert!(slot <= self.end_slot(), "a vote covers only entries that the log has");
        let count = usize::try_from(slot.0.saturating_sub(self.chosen.slot.0)).unwrap_or(usize::MAX);
        let skip = self.entries.len().saturating_sub(count);
        for entry in self.entries.iter_mut().rev().skip(skip).take_while(|entry| entry.ballot < ballot) {
            entry.ballot = ballot;
        }
    }

    /// Marks everything up to `slot` as chosen. Returns whether the anchor advanced.
    ///
    /// # Panics
    /// If the log does not reach that far.
    pub fn choose(&mut self, slot: Slot) -> bool {
        let before = self.chosen.slot;
        while self.chosen.slot < slot {
            let entry = self.entries.pop_front().expect("only what is in the log is chosen");
            self.chosen = Anchor { slot: self.chosen.slot.next(), checksum: entry.checksum };
            if let EntryKind::Swap(configuration) = entry.kind {
                self.configuration = configuration;
            }
        }
        self.chosen.slot > before
    }

    /// Restarts the log after a chosen entry, keeping only entries that chain to it.
    pub fn begin(&mut self, base: Anchor, configuration: Configuration) {
        assert!(base.slot > self.chosen.slot, "a log restarts only beyond what it knows to be chosen");
        if self.holds(base) {
            self.choose(base.slot);
        } else {
            self.entries.clear();
        }
        self.chosen = base;
        self.configuration = configuration;
    }

    pub fn heap_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Vote>()
    }

    /// Frees an idle log's spare memory.
    pub fn shrink(&mut self) {
        self.entries.shrink_to_fit();
    }

    /// Mutant: keeps entries that do not chain to the installed snapshot.
    #[cfg(feature = "traps")]
    pub fn begin_keeping_the_tail(&mut self, base: Anchor, configuration: Configuration) {
        let drop = base.slot.0.saturating_sub(self.chosen.slot.0);
        self.entries.drain(..self.entries.len().min(usize::try_from(drop).unwrap_or(usize::MAX)));
        self.chosen = base;
        self.configuration = configuration;
    }

    /// Mutant: changes an entry's identity.
    #[cfg(feature = "traps")]
    pub fn reseal(&mut self, ballot: Ballot) {
        for entry in &mut self.entries {
            entry.checksum ^= u128::from(ballot.round) << 64 | u128::from(ballot.replica);
        }
    }
}
