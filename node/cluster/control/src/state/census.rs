//! The cached replica census, and what the next one must recount.

use super::tally::{Inputs, Tallies, Totals};
use crate::catalogue::Tenure;
use crate::catalogue::view::{CatalogueView, Subset};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{PartitionId, TableId};
use evenkeel_wire::message::{EndangeredPartition, HealingState, Problems};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::sync::Mutex;

/// There is no estimate until 1/N of the work is done, because small replicas finish first and say little about large ones.
const MEASURED_PART: u64 = 10;

/// The last census and the repair progress.
#[derive(Default)]
pub(crate) struct CachedCensus {
    pub census: RefCell<Option<(Tenure, Rc<Census>)>>,
    pub progress: Cell<Progress>,
    pub counter: Mutex<Counter>,
    /// The bytes of the tables that were measured in one round of heartbeats.
    pub sizes: RefCell<SortedMap<TableId, u64>>,
    pub sizes_round: Cell<u64>,
}

/// The running counts, and what must be recounted. A cancelled census leaves its remaining work here.
#[derive(Default)]
pub(crate) struct Counter {
    pub inputs: Inputs,
    pub tallies: Tallies,
    pub stale_subsets: SortedSet<Subset>,
    pub stale: BTreeSet<PartitionId>,
}

/// Replica counts for the partitions of all tables that are not being deleted.
pub(crate) struct Census {
    /// The replica count of a new partition.
    pub wanted: usize,
    pub totals: Totals,
    pub endangered: Vec<EndangeredPartition>,
    pub urgent: Vec<PartitionId>,
    /// Out-of-sync replicas on running nodes.
    pub problems: Problems,
}

/// Tracks the number of missing replicas over time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    left: u64,
    /// The peak since it was last zero.
    total: u64,
    /// The same two in bytes.
    left_bytes: u64,
    total_bytes: u64,
    /// When the number of replicas reached its peak.
    began_ns: u64,
}

impl Counter {
    /// Replaces the inputs, and marks the partitions that this may affect.
    pub fn update(&mut self, new: Inputs) {
        let old = &self.inputs;
        let changed = new.nodes.iter().filter(|&(id, state)| old.nodes.get(id) != Some(state));
        self.stale_subsets.extend(changed.map(|(&id, _)| Subset::Node(id)));
        self.stale_subsets.extend((old.wanted != new.wanted).then_some(Subset::Short));
        // The view indexes these by outdated members.
        self.stale.extend(old.members.keys().chain(new.members.keys()));
        self.inputs = new;
    }

    /// Marks the partitions of changed tables, or all if the view was reloaded.
    pub fn follow(&mut self, view: &mut CatalogueView) {
        self.stale_subsets.extend(std::mem::take(&mut view.changed_tables).into_iter().map(Subset::Table));
        if !std::mem::replace(&mut view.is_counted, true) {
            self.tallies = Tallies::default();
            self.stale_subsets.clear();
            self.stale_subsets.insert(Subset::All);
        }
    }
}

impl Progress {
    pub fn record(&mut self, left: u64, missing_bytes: u64, now_ns: u64) {
        if left == 0 {
            *self = Progress::default();
            return;
        }
        if left > self.total {
            (self.total, self.began_ns) = (left, now_ns);
        }
        self.left = left;
        self.left_bytes = missing_bytes;
        self.total_bytes = self.total_bytes.max(missing_bytes);
    }

    /// The time left is an upper estimate, because a replica counts only once it is complete. Many small replicas are
    /// limited by their number and large ones by their bytes, so the longer of the two times holds.
    pub fn state(&self, now_ns: u64) -> Option<HealingState> {
        let Progress { left, total, left_bytes, total_bytes, began_ns } = *self;
        let took_ms = now_ns.saturating_sub(began_ns) / 1_000_000;
        let by_count_ms = extrapolate(took_ms, left, total);
        let by_bytes_ms = extrapolate(took_ms, left_bytes, total_bytes);
        let left_ms = by_count_ms.zip(by_bytes_ms).map(|(one, other)| one.max(other));
        (left > 0).then_some(HealingState { left, total, left_ms })
    }
}

/// The milliseconds that the `left` part of some work takes at the rate so far; `None` if too little is done.
fn extrapolate(took_ms: u64, left: u64, total: u64) -> Option<u64> {
    if left == 0 {
        return Some(0);
    }
    let done = total - left;
    (done > total / MEASURED_PART).then(|| (took_ms as f64 * left as f64 / done as f64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_replicas_do_not_make_a_large_one_seem_near() {
        let mut progress = Progress::default();
        let second = 1_000_000_000;
        let left_ms = |progress: &Progress, now_ns| progress.state(now_ns).unwrap().left_ms;
        progress.record(12, 8 << 30, 0);
        progress.record(2, 8 << 30, 5 * second);
        assert_eq!(left_ms(&progress, 5 * second), None);
        progress.record(1, 7 << 30, 10 * second);
        assert!(matches!(left_ms(&progress, 10 * second), Some(69_000..=70_000)));
    }

    #[test]
    fn a_slow_transfer_counts_from_its_start_and_by_its_bytes_alone() {
        let mut progress = Progress::default();
        let second = 1_000_000_000;
        let left_ms = |progress: &Progress, now_ns| progress.state(now_ns).unwrap().left_ms;
        progress.record(21, 40_000_000, 0);
        for seconds in 2..8 {
            progress.record(4, 40_000_000, seconds * second);
            assert_eq!(left_ms(&progress, seconds * second), None);
        }
        progress.record(3, 32_000_000, 8 * second);
        assert_eq!(left_ms(&progress, 8 * second), Some(32_000));
    }

    #[test]
    fn remaining_time_is_extrapolated_per_replica() {
        let mut progress = Progress::default();
        let second = 1_000_000_000;
        progress.record(0, 0, second);
        assert_eq!(progress.state(second), None);
        progress.record(50, 0, 2 * second);
        progress.record(100, 0, 3 * second);
        progress.record(100, 0, 10 * second);
        let state = |left, left_ms| Some(HealingState { left, total: 100, left_ms });
        assert_eq!(progress.state(10 * second), state(100, None), "none was created yet");
        progress.record(75, 0, 15 * second);
        assert_eq!(progress.state(15 * second), state(75, Some(36_000)));
        progress.record(0, 0, 20 * second);
        assert_eq!(progress.state(20 * second), None);
    }
}
