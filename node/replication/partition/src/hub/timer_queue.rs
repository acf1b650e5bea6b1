//! The timer queue of a core's groups.

use evenkeel_model::PartitionId;
use evenkeel_paxos::Time;
use std::collections::BTreeSet;

/// Deadlines in order, at most one per group.
#[derive(Default)]
pub(crate) struct TimerQueue(BTreeSet<(Time, PartitionId)>);

impl TimerQueue {
    /// Moves a group's deadline from `before` to `at`.
    pub fn set(&mut self, id: PartitionId, before: Option<Time>, at: Option<Time>) {
        if let Some(before) = before {
            self.0.remove(&(before, id));
        }
        self.0.extend(at.map(|at| (at, id)));
    }

    pub fn next(&self) -> Option<Time> {
        self.0.first().map(|&(at, _)| at)
    }

    /// Removes and returns up to `most` groups that are due.
    pub fn take(&mut self, now: Time, most: usize) -> Vec<PartitionId> {
        let mut due = Vec::new();
        while due.len() < most && self.next().is_some_and(|at| at <= now) {
            due.extend(self.0.pop_first().map(|(_, id)| id));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_notified_once_in_time_order() {
        let mut deadlines = TimerQueue::default();
        for (id, at) in [(1, 9), (2, 5), (3, 5), (4, 7)] {
            deadlines.set(PartitionId(id), None, Some(Time(at)));
        }
        deadlines.set(PartitionId(1), Some(Time(9)), Some(Time(6)));
        deadlines.set(PartitionId(4), Some(Time(7)), None);
        assert_eq!((deadlines.next(), deadlines.take(Time(4), 9)), (Some(Time(5)), Vec::new()));
        assert_eq!(deadlines.take(Time(9), 2), [PartitionId(2), PartitionId(3)]);
        assert_eq!(deadlines.take(Time(9), 2), [PartitionId(1)]);
        assert_eq!((deadlines.next(), deadlines.take(Time(9), 2)), (None, Vec::new()));
    }
}
