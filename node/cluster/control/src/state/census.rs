//! The cached replica census, and what the next one must recount.

use super::tally::{Inputs, Tallies, Totals};
use crate::catalogue::Tenure;
use crate::catalogue::view::{CatalogueView, Subset};
use evenkeel_model::PartitionId;
use evenkeel_wire::message::{EndangeredPartition, HealingState, Problems};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::sync::Mutex;

/// The last census and the repair progress.
#[derive(Default)]
pub(crate) struct CachedCensus {
    pub census: RefCell<Option<(Tenure, Rc<Census>)>>,
    pub progress: Cell<Progress>,
    pub counter: Mutex<Counter>,
}

/// The running counts, and what must be recounted. A cancelled census leaves its remaining work here.
#[derive(Default)]
pub(crate) struct Counter {
    pub inputs: Inputs,
    pub tallies: Tallies,
    pub stale_subsets: BTreeSet<Subset>,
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
    /// When it was last at that peak.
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
            (self.tallies, self.stale_subsets) = (Tallies::default(), BTreeSet::from([Subset::All]));
        }
    }
}

impl Progress {
    pub fn record(&mut self, left: u64, now_ns: u64) {
        if left == 0 {
            *self = Progress::default();
        } else if left >= self.total {
            *self = Progress { left, total: left, began_ns: now_ns };
        }
        self.left = left;
    }

    pub fn state(&self, now_ns: u64) -> Option<HealingState> {
        let Progress { left, total, began_ns } = *self;
        let took_ms = now_ns.saturating_sub(began_ns) / 1_000_000;
        let left_ms = took_ms.saturating_mul(left).checked_div(total - left);
        (left > 0).then_some(HealingState { left, total, left_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_is_extrapolated_per_replica() {
        let (mut progress, second) = (Progress::default(), 1_000_000_000);
        progress.record(0, second);
        assert_eq!(progress.state(second), None);
        progress.record(50, 2 * second);
        progress.record(100, 3 * second);
        progress.record(100, 10 * second);
        let state = |left, left_ms| Some(HealingState { left, total: 100, left_ms });
        assert_eq!(progress.state(10 * second), state(100, None), "none was created yet");
        progress.record(75, 15 * second);
        assert_eq!(progress.state(15 * second), state(75, Some(15_000)));
        progress.record(0, 20 * second);
        assert_eq!(progress.state(20 * second), None);
    }
}
