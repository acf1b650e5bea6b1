//! Counts, by name, what happened in a run: a search that never cuts a tail proves nothing about
//! tails.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

/// Events that a range of seeds must have seen, or it counts as failed: the rare paths that it is
/// meant to test.
pub const REQUIRED: [&str; 59] = [
    "cut tail",
    "segment wrap",
    "swap",
    "snapshot install",
    "incremental snapshot",
    "entry read back",
    "relinquish",
    "marks compared",
    "members compared by their leader",
    "lease lapse",
    "blocked probe",
    "corruption found",
    "rotten page on a leader",
    "rotten frame on a leader",
    "older copy refused",
    "damaged content copied again",
    "corrupt pages repaired",
    "replaced node",
    "every group has taken in a replaced node",
    "log replica stood in",
    "table made",
    "table deleted",
    "forgotten outcome",
    "partition split",
    "half split again",
    "split learned from a half",
    "cut after a restart",
    "initial member of a child created late",
    "halves compared with the whole",
    "table deleted while it was split",
    "look-up missed",
    "hedged read won",
    "caches dropped",
    "every metadata server down",
    "route repaired by a node",
    "map repaired by its hash",
    "route update resent",
    "requests batched",
    "proxy bypassed",
    "default metadata server confirmed",
    "index had other changes than were expected",
    "half waited for the feed of the whole",
    "new leader went on to fill an index",
    "filled index compared",
    "transaction committed by others",
    "transaction cancelled by others",
    "split waited for a transaction",
    "items read together",
    "fault: object store away",
    "object archived",
    "copies held against the archive",
    "archive compared with a mark",
    "backup restored after a disaster",
    "time restored after a disaster",
    "table restored",
    "restore resumed by another leader",
    "scan forwarded to child partitions",
    "partition throttled",
    "table throttled",
];

/// How often each event happened.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Counts(BTreeMap<&'static str, u64>);

impl Counts {
    /// How often an event happened.
    pub fn of(&self, event: &str) -> u64 {
        self.0.get(event).copied().unwrap_or(0)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Counts) {
        for (event, count) in &other.0 {
            *self.0.entry(event).or_default() += count;
        }
    }

    /// Required events that never happened.
    pub fn missing(&self, required: &[&'static str]) -> Vec<&'static str> {
        required.iter().copied().filter(|event| self.of(event) == 0).collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (event, count) in &self.0 {
            writeln!(f, "  {count:>9}  {event}")?;
        }
        Ok(())
    }
}

/// A shared handle to the current run's counts.
#[derive(Clone, Default, Debug)]
pub struct Coverage {
    counts: Rc<RefCell<Counts>>,
}

impl Coverage {
    pub fn note(&self, event: &'static str) {
        *self.counts.borrow_mut().0.entry(event).or_default() += 1;
    }

    pub fn counts(&self) -> Counts {
        self.counts.borrow().clone()
    }
}
