//! Logs the elections that a node's shards have won.
//!
//! One failure can move thousands of leaderships to every shard, so a line sums up all shards. Each cause has its own
//! rate limit, so that planned transfers never delay the report of a failure.

use crate::stalls::LogLimiter;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, ShardId};
use evenkeel_partition::{ElectionTally, LeaderChanges};
use evenkeel_paxos::ElectionCause;
use std::time::Instant;

#[derive(Default)]
pub struct ElectionLog {
    causes: [CauseLog; ElectionCause::ALL.len()],
}

#[derive(Default)]
struct CauseLog {
    /// Each shard's count when it was last observed.
    counts: SortedMap<ShardId, u64>,
    /// The elections that no line has covered yet.
    pending: Option<ElectionTally>,
    limiter: LogLimiter,
}

impl ElectionLog {
    /// Takes note of a shard's elections since the last call.
    pub fn observe(&mut self, shard: ShardId, changes: &LeaderChanges) {
        for (log, cause) in self.causes.iter_mut().zip(ElectionCause::ALL) {
            let tally = changes[cause];
            let added = tally.count - log.counts.insert(shard, tally.count).unwrap_or(0);
            if added > 0 {
                let count = added + log.pending.map_or(0, |pending| pending.count);
                log.pending = Some(ElectionTally { count, ..tally });
            }
        }
    }

    /// Writes the lines that are due. Call this regularly: it also writes those that the limit has delayed.
    pub fn write(&mut self, node: NodeId, now: Instant) {
        for (cause, ElectionTally { count, partition, former }) in self.take_due(now) {
            let node = node.0;
            let former_leader_node = former.map(|former| former.0);
            let is_failure = cause == ElectionCause::Failure;
            let cause = cause.name();
            if is_failure {
                tracing::warn!(node, cause, count, %partition, former_leader_node, "elections won");
            } else {
                tracing::info!(node, cause, count, %partition, former_leader_node, "elections won");
            }
        }
    }

    fn take_due(&mut self, now: Instant) -> impl Iterator<Item = (ElectionCause, ElectionTally)> {
        self.causes.iter_mut().zip(ElectionCause::ALL).filter_map(move |(log, cause)| {
            let tally = log.pending.take_if(|_| log.limiter.admit(now).is_some())?;
            Some((cause, tally))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ElectionCause::{Failure, Transfer};
    use evenkeel_model::PartitionId;
    use std::time::Duration;

    #[test]
    fn a_mass_failover_takes_one_line_per_interval_and_every_election_is_counted() {
        let mut log = ElectionLog::default();
        let start = Instant::now();
        let mut shards = [LeaderChanges::default(); 64];
        let mut lines = Vec::new();
        for second in (0..60).step_by(2) {
            for (shard, changes) in (0..).map(ShardId).zip(&mut shards) {
                let (cause, count) = match second {
                    0 => (Transfer, 1),
                    2..=6 => (Failure, 200),
                    40 if shard == ShardId(5) => (Failure, 1),
                    _ => (Failure, 0),
                };
                for _ in 0..count {
                    changes.record(cause, PartitionId(second), Some(NodeId(3)));
                }
                log.observe(shard, changes);
            }
            lines.extend(log.take_due(start + Duration::from_secs(second)).map(|line| (second, line)));
        }
        let line = |cause, count, id| {
            (cause, ElectionTally { count, partition: PartitionId(id), former: Some(NodeId(3)) })
        };
        let expected = [
            (0, line(Transfer, 64, 0)),
            (2, line(Failure, 12_800, 2)),
            (12, line(Failure, 25_600, 6)),
            (40, line(Failure, 1, 40)),
        ];
        assert_eq!(lines, expected);
    }
}
