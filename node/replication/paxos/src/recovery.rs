//! Restores a replica's state from its log.
//!
//! The shell folds the group's records into a [`DurableState`] in write order. A crash may have truncated the log anywhere,
//! even between the entries of one record. The promise, the votes and the configuration all come from this log alone.

use crate::configuration::Configuration;
use crate::entry::{Anchor, EntryKind, Vote};
use crate::log::Log;
use crate::output::Record;
use evenkeel_model::{Ballot, Slot};

/// The state that a log describes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DurableState {
    pub(crate) promised: Ballot,
    base: Anchor,
    configuration: Configuration,
    chosen: Slot,
    entries: Vec<Vote>,
}

impl DurableState {
    /// The empty log of a new group with these initial members.
    pub fn new(initial: Configuration) -> DurableState {
        DurableState::begin(Anchor::default(), initial)
    }

    /// An empty log that starts after a checkpoint's chosen entry.
    pub fn begin(base: Anchor, configuration: Configuration) -> DurableState {
        DurableState {
            promised: Ballot::default(),
            base,
            configuration,
            chosen: base.slot,
            entries: Vec::new(),
        }
    }

    /// The chosen entry after which the log starts, and the configuration there.
    pub fn base(&self) -> (Anchor, Configuration) {
        (self.base, self.configuration)
    }

    /// The greatest ballot promised.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The last slot that the log itself shows to be chosen.
    pub fn chosen(&self) -> Slot {
        self.chosen
    }

    /// The entries after the base.
    pub fn entries(&self) -> &[Vote] {
        &self.entries
    }

    /// The entry of a slot as an anchor, from the base on.
    pub fn anchor(&self, slot: Slot) -> Option<Anchor> {
        if slot == self.base.slot {
            return Some(self.base);
        }
        let at = usize::try_from(slot.0.checked_sub(self.base.slot.0 + 1)?).ok()?;
        self.entries.get(at).map(|entry| Anchor { slot, checksum: entry.checksum })
    }

    /// Applies the next record. If it was truncated, `entries` is a prefix of those written.
    pub fn apply(&mut self, record: &Record, entries: &[Vote]) {
        match *record {
            Record::Promise { ballot } => self.promised = self.promised.max(ballot),
            Record::Accept { ballot, after, chosen } => {
                self.promised = self.promised.max(ballot);
                self.accept(ballot, after, chosen, entries);
            }
            Record::Begin { base, configuration } if base.slot >= self.base.slot => {
                let kept = if self.anchor(base.slot) == Some(base) { self.suffix(base.slot) } else { &[] };
                let promised = self.promised;
                let entries = kept.to_vec();
                let chosen = self.chosen.max(base.slot);
                *self = DurableState { promised, base, configuration, chosen, entries };
            }
            Record::Begin { .. } => {}
        }
    }

    /// Adds an acceptance. A record written before a checkpoint may cover some of its slots and contradict
    /// it. In that case nothing in the record was chosen, and it is left out.
    fn accept(&mut self, ballot: Ballot, after: Anchor, chosen: Slot, entries: &[Vote]) {
        let covered = usize::try_from(self.base.slot.0.saturating_sub(after.slot.0)).unwrap_or(usize::MAX);
        let junction = match covered.checked_sub(1) {
            None => after,
            Some(last) if entries.get(last).is_some_and(|e| e.checksum == self.base.checksum) => self.base,
            Some(_) => return,
        };
        if self.anchor(junction.slot) != Some(junction) {
            return;
        }
        let entries = &entries[covered..];
        let keep = usize::try_from(junction.slot.0 - self.base.slot.0).unwrap_or(usize::MAX);
        for entry in &mut self.entries[..keep] {
            entry.ballot = entry.ballot.max(ballot);
        }
        if !entries.is_empty() {
            self.entries.truncate(keep);
            self.entries.extend_from_slice(entries);
        }
        let last = Slot(junction.slot.0 + entries.len() as u64);
        self.chosen = self.chosen.max(chosen.min(last));
    }

    /// Drops the log up to a chosen slot that is in a checkpoint. Returns the new beginning of the log.
    ///
    /// # Panics
    /// If the slot is not known to be chosen.
    pub fn trim(&mut self, slot: Slot) -> (Anchor, Configuration) {
        assert!(slot <= self.chosen, "only what is chosen goes into a checkpoint");
        let end = self.end();
        let base = self.anchor(slot).expect("what is chosen behind the base is in the log");
        let rest = self.suffix(slot).to_vec();
        let trimmed = &self.entries[..self.entries.len() - rest.len()];
        let mut swaps = trimmed.iter().filter_map(|entry| match entry.kind {
            EntryKind::Swap(configuration) => Some(configuration),
            EntryKind::Command | EntryKind::Noop => None,
        });
        self.configuration = swaps.next_back().unwrap_or(self.configuration);
        self.base = base;
        self.entries = rest;
        assert_eq!(self.end(), end, "trimming drops only a prefix");
        (self.base, self.configuration)
    }

    fn end(&self) -> Slot {
        Slot(self.base.slot.0 + self.entries.len() as u64)
    }

    /// The entries after `slot`, which must not precede the base.
    pub fn suffix(&self, slot: Slot) -> &[Vote] {
        let skip = usize::try_from(slot.0 - self.base.slot.0).unwrap_or(usize::MAX);
        &self.entries[skip.min(self.entries.len())..]
    }

    pub(crate) fn log(&self) -> Log {
        let mut log = Log::new(self.base, self.configuration);
        for entry in &self.entries {
            log.append(*entry);
        }
        log.choose(self.chosen.min(log.end().slot));
        assert!(self.base.slot <= self.chosen, "a log starts after a chosen entry");
        assert_eq!(log.end().slot, self.end(), "a restart keeps every vote");
        log
    }

    /// Mutant: the promise is stored separately and its last update is lost.
    #[cfg(feature = "traps")]
    pub fn lose_promise(&mut self, older: Ballot) {
        self.promised = older;
    }
}
