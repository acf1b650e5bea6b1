//! Counts the elections that a core's replicas have won.

use evenkeel_model::{NodeId, PartitionId};
use evenkeel_paxos::ElectionCause;
use std::ops::Index;

/// The elections won since the core started, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderChanges([ElectionTally; ElectionCause::ALL.len()]);

/// The elections of one cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ElectionTally {
    pub count: u64,
    /// The partition of the latest one.
    pub partition: PartitionId,
    /// The node of its former leader, if known.
    pub former: Option<NodeId>,
}

impl LeaderChanges {
    pub fn record(&mut self, cause: ElectionCause, partition: PartitionId, former: Option<NodeId>) {
        let tally = &mut self.0[cause as usize];
        *tally = ElectionTally { count: tally.count + 1, partition, former };
    }
}

impl Index<ElectionCause> for LeaderChanges {
    type Output = ElectionTally;

    fn index(&self, cause: ElectionCause) -> &ElectionTally {
        &self.0[cause as usize]
    }
}
