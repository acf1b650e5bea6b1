//! Which of a partition's objects are needed to restore its retained times.
//!
//! ```text
//! spare    verified snapshot T                    a later one
//!   │── log ──── log ── log ─┼─ log ── log ── … ── log
//!   └──────────────── retained ─────────────────────┘        a recovery window also retains everything later
//! ```

use super::lineage::Times;
use crate::limits::{PARTS_TTL, REPLACED_TTL};
use crate::names::{Folder, LogName, PartName, SnapshotName};
use evenkeel_host::ObjectInfo;
use evenkeel_model::cold::{IndirectSort, SortedSet};
use evenkeel_model::{Slot, Timestamp};
use std::cmp::Reverse;
use std::time::Duration;

/// Upper bound on how long a transaction stays open. Entries this far past a restore point are kept to resolve it.
const OPEN_NS_MAX: u64 = 3600 * 1_000_000_000;
/// Age at which an unverified snapshot counts as verified. With a single replica it is never verified otherwise.
const UNVERIFIED_NS_MAX: u64 = 7 * 24 * 3600 * 1_000_000_000;

/// The kind of a partition's object, from its name.
pub(super) enum Object {
    Base(SnapshotName),
    Log(LogName),
    Part(PartName),
    /// Content replaced by a repair.
    Kept,
    Other,
}

impl Object {
    pub fn of(name: &str) -> Object {
        let rest = Folder::of(name).and_then(|(_, rest)| rest.split_once('/'));
        let object = rest.and_then(|(kind, last)| match kind {
            "base" => SnapshotName::parse(last).map(Object::Base),
            "log" => LogName::parse(last).map(Object::Log),
            "part" => PartName::parse(last).map(Object::Part),
            "kept" => Some(Object::Kept),
            _ => None,
        });
        object.unwrap_or(Object::Other)
    }
}

/// A partition's retention set.
pub(super) struct RetainedObjects {
    /// Slot and writer of each snapshot.
    bases: SortedSet<(Slot, u64)>,
    /// First and last slot of each needed range.
    spans: Vec<(Slot, Slot)>,
    now_ms: u64,
}

impl RetainedObjects {
    pub fn new(objects: &[ObjectInfo], times: &Times, now_ms: u64) -> RetainedObjects {
        let mut bases = Vec::new();
        let mut logs = Vec::new();
        for object in objects {
            match Object::of(&object.name) {
                Object::Base(base) => bases.push(base),
                Object::Log(log) => logs.push(log),
                _ => {}
            }
        }
        bases.sort_indirect_by_key(|base| Reverse((base.slot, base.is_verified)));
        let end = |time: &Timestamp| {
            let is_later = |log: &&LogName| time.0.saturating_add(OPEN_NS_MAX) < log.time.0;
            logs.iter().filter(is_later).map(|log| log.last).min().unwrap_or(Slot(u64::MAX))
        };
        let window = (begin(&bases, times.from), Slot(u64::MAX));
        let moments = times.moments.range(..times.from).map(|time| (begin(&bases, *time), end(time)));
        let spans = [window].into_iter().chain(moments).collect();
        RetainedObjects { bases: bases.iter().map(|base| (base.slot, base.writer)).collect(), spans, now_ms }
    }

    /// Whether an object must be retained.
    pub fn has(&self, object: &ObjectInfo) -> bool {
        let is_young =
            |kept: Duration| u128::from(self.now_ms) < u128::from(object.modified_ms) + kept.as_millis();
        match Object::of(&object.name) {
            Object::Base(base) => self.has_slot(base.slot),
            // The final log names the partition's children.
            Object::Log(log) => {
                log.is_end || self.spans.iter().any(|&(from, to)| from < log.last && log.first <= to)
            }
            Object::Part(part) if self.bases.contains(&(part.slot, part.writer)) => self.has_slot(part.slot),
            Object::Part(_) => is_young(PARTS_TTL),
            Object::Kept => is_young(REPLACED_TTL),
            Object::Other => true,
        }
    }

    fn has_slot(&self, slot: Slot) -> bool {
        self.spans.iter().any(|&(from, to)| from <= slot && slot <= to)
    }
}

/// The first slot to retain for a time: that of the snapshot before the newest verified one.
fn begin(bases: &[SnapshotName], time: Timestamp) -> Slot {
    let early = || bases.iter().filter(move |base| base.time <= time);
    let Some(newest) = early().next() else { return Slot(0) };
    let is_verified = |base: &&SnapshotName| {
        base.is_verified && newest.time.0.saturating_sub(base.time.0) <= UNVERIFIED_NS_MAX
    };
    let verified = early().find(is_verified).unwrap_or(newest);
    early().find(|base| base.slot < verified.slot).map_or(Slot(0), |spare| spare.slot)
}
