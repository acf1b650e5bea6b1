//! The times that the shards have reported of each partition, from which a table's follow.
//!
//! A partition's leader reports nothing until it has read the archive, and a new catalogue leader has no earlier reports.
//! The time is then unknown. No other time stands in for it, since an operator would take that for a loss.

use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::ArchiveProgress;

/// What the surveys of one tenure have found out about each partition.
#[derive(Default)]
pub(super) struct PartitionTimes(SortedMap<PartitionId, Times>);

/// All in Unix milliseconds.
#[derive(Clone, Copy, Default)]
pub(super) struct Times {
    pub restorable_ms: Option<u64>,
    /// Since when `restorable_ms` is unknown.
    pub unknown_since_ms: Option<u64>,
    /// Whether its leader has withdrawn that time, because the store has lost an object.
    pub is_damaged: bool,
    /// When it was last found equal to its archive.
    pub compared_ms: Option<u64>,
}

impl PartitionTimes {
    /// Adds a shard's report.
    pub fn add(&mut self, progress: &ArchiveProgress) {
        for &(id, time_ms) in &progress.restorable_ms {
            let times = self.0.entry(id).or_default();
            times.is_damaged = time_ms == 0;
            times.restorable_ms = times.restorable_ms.max(Some(time_ms)).filter(|_| !times.is_damaged);
        }
        for &(id, time_ms) in &progress.compared_ms {
            let times = self.0.entry(id).or_default();
            times.compared_ms = times.compared_ms.max(Some(time_ms));
        }
    }

    /// Takes over a partition's times from the earlier surveys, and returns them. A child starts where its parent was.
    pub fn carry_over(&mut self, earlier: &PartitionTimes, row: &PartitionRow, now_ms: u64) -> Times {
        let parent = row.parent.and_then(|parent| earlier.0.get(&parent)).copied().unwrap_or_default();
        let mut times = earlier.0.get(&row.id).copied().unwrap_or(parent);
        if !times.is_damaged {
            times.restorable_ms = times.restorable_ms.or(parent.restorable_ms).map(|ms| ms.min(now_ms));
        }
        times.compared_ms = times.compared_ms.or(parent.compared_ms);
        times.unknown_since_ms = match times.restorable_ms {
            Some(_) => None,
            None => times.unknown_since_ms.or(Some(now_ms)),
        };
        self.0.insert(row.id, times);
        times
    }
}
