//! Running and failed restores.

use crate::limits::RESTORES_FAILED_MAX;
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::Restoring;
use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};

#[derive(Default)]
pub(crate) struct Restores {
    /// The progress of each table.
    pub in_flight: RefCell<SortedMap<String, Restoring>>,
    /// Failed restores with their reasons, oldest first.
    pub failed: RefCell<VecDeque<(String, String)>>,
    /// Partitions with an initial member missing from a core that has lost records.
    pub forgotten: RefCell<BTreeSet<PartitionId>>,
}

impl Restores {
    /// Starts a new tenure. Other leaders may have made progress meanwhile.
    pub(crate) fn begin(&self) {
        self.in_flight.borrow_mut().clear();
        self.forgotten.borrow_mut().clear();
    }

    pub fn fail(&self, table: &str, reason: String) {
        self.in_flight.borrow_mut().remove(table);
        let mut failed = self.failed.borrow_mut();
        failed.retain(|(other, _)| other != table);
        failed.push_back((table.to_owned(), reason));
        if failed.len() > RESTORES_FAILED_MAX {
            failed.pop_front();
        }
    }

    /// Running and failed restores, for the cluster status.
    pub(crate) fn lines(&self) -> Vec<String> {
        let in_flight = self.in_flight.borrow();
        let line = |(table, state): (&String, &Restoring)| {
            let Restoring { partitions, loaded, whole, .. } = state;
            let waits = state.waits.first().map_or(String::new(), |waits| format!("; {waits}"));
            format!(
                "table {table} is being restored: {loaded} of {partitions} partitions loaded, {whole} \
                 replicated{waits}"
            )
        };
        let failed = self.failed.borrow();
        let not_restored =
            |(table, reason): &(String, String)| format!("table {table} was not restored: {reason}");
        in_flight.iter().map(line).chain(failed.iter().map(not_restored)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_failures_are_remembered_once_for_each_table() {
        let restores = Restores::default();
        restores.in_flight.borrow_mut().insert("t0".to_owned(), Restoring::default());
        for number in [0, 0].into_iter().chain(1..=RESTORES_FAILED_MAX) {
            restores.fail(&format!("t{number}"), format!("reason {number}"));
        }
        let lines = restores.lines();
        assert_eq!(
            (lines.len(), lines[0].as_str()),
            (RESTORES_FAILED_MAX, "table t1 was not restored: reason 1")
        );
    }
}
