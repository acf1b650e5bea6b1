//! Tracks how far global indexes lag behind a partition. Writes are throttled for the slowest, which bounds the
//! retained changes. An index without disk space holds back only the writes that add to it, because deletes free that
//! space.

use evenkeel_model::{Slot, TableId};
use std::collections::VecDeque;

/// Writes are rejected once an index lags by this many bytes.
const LAG_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Writes are rejected once an index lags by this long, unless its backlog is small.
const LAG_NS_MAX: u64 = 300_000_000_000;
/// The granularity of feed measurements. A backlog below this counts as small.
const STEP_BYTES: u64 = 1024 * 1024;
/// Maximum steps tracked. By then writes are rejected, except those exempt from throttling.
const STEPS_MAX: usize = 4 * (LAG_BYTES_MAX / STEP_BYTES) as usize;

/// The changes written in this tenure, and each index's progress.
#[derive(Default)]
pub(crate) struct Lag {
    /// Bytes of all changes.
    bytes: u64,
    /// Step boundaries, oldest first. Those that all indexes have passed are dropped.
    steps: VecDeque<Step>,
    /// Bytes of all changes at the last step.
    stepped_bytes: u64,
    /// The slot of the last changes.
    end: Slot,
    indexes: Vec<IndexProgress>,
}

/// The end of a step.
struct Step {
    slot: Slot,
    /// Bytes of all changes up to there.
    bytes: u64,
    at_ns: u64,
}

struct IndexProgress {
    index: TableId,
    upto: Slot,
    /// Bytes of all changes up to the last step that it has, or of all if it has everything.
    bytes: u64,
    /// Its unsent bytes, as reported by its propagator.
    unsent_bytes: u64,
    space: Space,
}

/// The disk space of an index.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Space {
    Available,
    Full,
    /// It was full while the changes up to this slot piled up, and does not have them all yet.
    Recovering(Slot),
}

/// Why no rows may be added to an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Full,
    Behind,
}

impl Lag {
    pub fn track(&mut self, indexes: impl Iterator<Item = TableId>) {
        let mut known = std::mem::take(&mut self.indexes);
        let bytes = self.bytes;
        let next = indexes.map(|index| match known.iter().position(|known| known.index == index) {
            Some(at) => known.swap_remove(at),
            None => IndexProgress { index, upto: Slot(0), bytes, unsent_bytes: 0, space: Space::Available },
        });
        self.indexes = next.collect();
    }

    /// Records an entry with `bytes` of changes.
    pub fn grow(&mut self, slot: Slot, bytes: u64, now_ns: u64) {
        if self.indexes.is_empty() {
            return;
        }
        assert!(slot >= self.end, "changes are proposed in log order");
        self.bytes += bytes;
        self.end = slot;
        if self.bytes - self.stepped_bytes >= STEP_BYTES && self.steps.len() < STEPS_MAX {
            self.steps.push_back(Step { slot, bytes: self.bytes, at_ns: now_ns });
            self.stepped_bytes = self.bytes;
        }
    }

    /// Records that an index has all changes up to a slot.
    pub fn advance(&mut self, index: TableId, upto: Slot, unsent_bytes: u64) {
        let Some(reached) = self.indexes.iter_mut().find(|reached| reached.index == index) else { return };
        reached.upto = reached.upto.max(upto);
        reached.unsent_bytes = unsent_bytes;
        if matches!(reached.space, Space::Recovering(end) if upto >= end) {
            reached.space = Space::Available;
        }
        if upto >= self.end {
            // The steps may not cover the latest bytes.
            reached.bytes = self.bytes;
        } else if let Some(step) = self.steps.iter().rev().find(|step| step.slot <= upto) {
            reached.bytes = reached.bytes.max(step.bytes);
        }
        assert!(reached.bytes <= self.bytes, "an index cannot be ahead of the change log");
        let all_have = self.indexes.iter().map(|reached| reached.upto).min().unwrap_or_default();
        while self.steps.pop_front_if(|step| step.slot <= all_have).is_some() {}
    }

    /// An index's last known cursor.
    pub fn upto(&self, index: TableId) -> Slot {
        let reached = self.indexes.iter().find(|reached| reached.index == index);
        reached.map_or(Slot(0), |reached| reached.upto)
    }

    /// Records whether an index is full. `end` is the slot of the feed's last change.
    pub fn set_full(&mut self, index: TableId, is_full: bool, end: Slot) {
        let Some(reached) = self.indexes.iter_mut().find(|reached| reached.index == index) else { return };
        if is_full {
            reached.space = Space::Full;
        } else if reached.space == Space::Full {
            reached.space = Space::Recovering(end);
        }
    }

    /// An index that lags too far for another reason than a full disk, if any.
    pub fn lagging(&self, now_ns: impl FnOnce() -> u64) -> Option<TableId> {
        let late = self.late_step(now_ns);
        let mut indexes = self.indexes.iter().filter(|reached| reached.space == Space::Available);
        indexes.find(|reached| self.is_behind(reached, late)).map(|reached| reached.index)
    }

    /// What a full disk holds against new rows in an index, if anything.
    pub fn obstacle(&self, index: TableId, now_ns: impl FnOnce() -> u64) -> Option<Obstacle> {
        let reached = self.indexes.iter().find(|reached| reached.index == index)?;
        match reached.space {
            Space::Available => None,
            Space::Full => Some(Obstacle::Full),
            Space::Recovering(_) => {
                self.is_behind(reached, self.late_step(now_ns)).then_some(Obstacle::Behind)
            }
        }
    }

    /// The oldest step, if every index should have it by now.
    fn late_step(&self, now_ns: impl FnOnce() -> u64) -> Option<&Step> {
        self.steps.front().filter(|step| now_ns().saturating_sub(step.at_ns) >= LAG_NS_MAX)
    }

    fn is_behind(&self, reached: &IndexProgress, late: Option<&Step>) -> bool {
        let lacking_bytes = (self.bytes - reached.bytes).max(reached.unsent_bytes);
        lacking_bytes >= LAG_BYTES_MAX || late.is_some_and(|step| reached.upto < step.slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INDEXES: [TableId; 2] = [TableId(8), TableId(9)];

    fn lagging(lag: &Lag, now_ns: u64) -> Option<TableId> {
        lag.lagging(|| now_ns)
    }

    #[test]
    fn a_large_index_backlog_blocks_writes() {
        let mut lag = Lag::default();
        lag.grow(Slot(1), LAG_BYTES_MAX, 0);
        lag.track(INDEXES.into_iter());
        assert_eq!(lagging(&lag, 0), None, "that was before");
        for slot in 1..=64 {
            lag.grow(Slot(slot), STEP_BYTES, 0);
        }
        lag.advance(INDEXES[0], Slot(64), 0);
        assert_eq!(lagging(&lag, 0), Some(INDEXES[1]));
        lag.advance(INDEXES[1], Slot(1), 0);
        assert_eq!(lagging(&lag, 0), None);
        lag.advance(INDEXES[1], Slot(2), LAG_BYTES_MAX);
        assert_eq!(lagging(&lag, 0), Some(INDEXES[1]), "the sender knows of more");
        lag.track(INDEXES[..1].iter().copied());
        assert_eq!((lagging(&lag, 0), lag.upto(INDEXES[0])), (None, Slot(64)));
    }

    #[test]
    fn an_old_index_backlog_blocks_writes_unless_small() {
        let mut lag = Lag::default();
        lag.track(INDEXES.into_iter());
        lag.grow(Slot(1), STEP_BYTES - 1, 0);
        assert_eq!(lagging(&lag, 2 * LAG_NS_MAX), None);
        lag.grow(Slot(2), 1, LAG_NS_MAX);
        assert_eq!(lagging(&lag, 2 * LAG_NS_MAX - 1), None);
        assert_eq!(lagging(&lag, 2 * LAG_NS_MAX), Some(INDEXES[0]));
        for index in INDEXES {
            lag.advance(index, Slot(2), 0);
        }
        assert_eq!(lagging(&lag, 2 * LAG_NS_MAX), None);
    }

    #[test]
    fn the_backlog_of_a_full_index_blocks_only_new_rows_until_it_is_delivered() {
        let index = INDEXES[0];
        let state = |lag: &Lag| (lagging(lag, 0), lag.obstacle(index, || 0));
        let mut lag = Lag::default();
        lag.track([index].into_iter());
        lag.grow(Slot(1), LAG_BYTES_MAX, 0);
        lag.set_full(index, true, Slot(1));
        assert_eq!(state(&lag), (None, Some(Obstacle::Full)));
        lag.set_full(index, false, Slot(1));
        assert_eq!(state(&lag), (None, Some(Obstacle::Behind)));
        lag.advance(index, Slot(1), 0);
        assert_eq!(state(&lag), (None, None));
        lag.grow(Slot(2), LAG_BYTES_MAX, 0);
        assert_eq!(state(&lag), (Some(index), None), "a later backlog has another cause");
    }

    #[test]
    fn lag_tracking_of_a_stalled_index_is_bounded() {
        let mut lag = Lag::default();
        lag.track(INDEXES.into_iter());
        for slot in 1..=1000 {
            lag.grow(Slot(slot), STEP_BYTES, 0);
        }
        assert_eq!(lag.steps.len(), STEPS_MAX);
        for index in INDEXES {
            lag.advance(index, Slot(1000), 0);
        }
        assert!(lag.steps.is_empty());
        assert_eq!(lagging(&lag, u64::MAX), None, "they lack nothing any more");
    }
}
