//! Detects flapping nodes: up, but repeatedly losing group members.
//!
//! Such a node responds, so it is never declared down. But leaders find its disk, link or process too slow and replace
//! its members with log replicas ([`log_replicas`](crate::agent::log_replicas)). Its replicas get a grace period like
//! those of a down node, and are rebuilt elsewhere if the flapping persists.
//!
//! Other nodes pause for a few seconds, too briefly to be declared down, and lose their members each time. One or two
//! pauses count as restarts. A node that keeps pausing receives no new replicas but keeps its existing ones.

use evenkeel_model::cold::SortedMap;
use evenkeel_model::{NodeId, NodeStatus};
use std::time::Duration;

/// Losses further apart than this are separate episodes.
const EPISODE_MS: u64 = 30_000;
/// A node receives nothing for this long after a repeated loss. By then its replicas have rejoined.
const COOLDOWN_MS: u64 = 300_000;
/// A node's history is cleared after this long without a loss.
const EXPIRE_AFTER_MS: u64 = 600_000;
/// A node flapping for this long is treated as lost. This minimum applies even if down nodes time out sooner.
const LOST_AFTER_MS: u64 = 300_000;
/// Minimum episodes before a node is treated as lost. Two may be restarts: a change and its rollback.
const EPISODES_MIN: u32 = 3;

/// Recent member losses, by node.
type FlapHistory = SortedMap<NodeId, FlapPeriod>;

/// Nodes that recently lost members without being down.
#[derive(Debug, Default)]
pub(crate) struct FlappingNodes {
    /// Those that were up all the time.
    flaky: FlapHistory,
    /// Those that were briefly unreachable.
    stopped: FlapHistory,
}

/// When a node lost members first and last, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct FlapPeriod {
    first_ms: u64,
    last_ms: u64,
    /// The number of episodes, and when the last began.
    episodes: u32,
    episode_ms: u64,
}

impl FlappingNodes {
    /// A group has replaced its member on a node, which is up.
    pub fn record(&mut self, node: NodeId, now_ms: u64) {
        self.forget(now_ms);
        record_in(&mut self.flaky, node, now_ms);
    }

    /// The same for a node that is unreachable but not yet down.
    pub fn record_stop(&mut self, node: NodeId, now_ms: u64) {
        self.forget(now_ms);
        record_in(&mut self.stopped, node, now_ms);
    }

    fn forget(&mut self, now_ms: u64) {
        for periods in [&mut self.flaky, &mut self.stopped] {
            periods.retain(|_, period| now_ms.saturating_sub(period.last_ms) < EXPIRE_AFTER_MS);
            for period in periods.values_mut() {
                // If the clock was set back, do not wait for it to catch up.
                period.first_ms = period.first_ms.min(now_ms);
                period.last_ms = period.last_ms.min(now_ms);
                period.episode_ms = period.episode_ms.min(now_ms);
            }
        }
    }

    /// The effective state of a node that is up, and its start time. After a single loss the node counts as up since
    /// then, so that its replicas are expected back.
    pub fn node_status(
        &mut self,
        node: NodeId,
        since_ms: u64,
        now_ms: u64,
        replace_after: Duration,
    ) -> (NodeStatus, u64) {
        self.forget(now_ms);
        let continues = |period: &&FlapPeriod| {
            period.episodes >= EPISODES_MIN && now_ms.saturating_sub(period.last_ms) < COOLDOWN_MS
        };
        let stops = self.stopped.get(&node).filter(continues);
        match (self.flaky_status(node, since_ms, now_ms, replace_after), stops) {
            ((NodeStatus::Up, _), Some(period)) => (NodeStatus::Suspect, period.first_ms),
            (found, _) => found,
        }
    }

    fn flaky_status(
        &self,
        node: NodeId,
        since_ms: u64,
        now_ms: u64,
        replace_after: Duration,
    ) -> (NodeStatus, u64) {
        let lost_after_ms = LOST_AFTER_MS.max(replace_after.as_millis() as u64);
        match self.flaky.get(&node) {
            Some(period)
                if period.last_ms - period.first_ms >= lost_after_ms && period.episodes >= EPISODES_MIN =>
            {
                (NodeStatus::Down, period.first_ms)
            }
            Some(period) if period.last_ms - period.first_ms < EPISODE_MS => {
                (NodeStatus::Up, period.last_ms.max(since_ms))
            }
            Some(period) if now_ms.saturating_sub(period.last_ms) < COOLDOWN_MS => {
                (NodeStatus::Suspect, period.first_ms)
            }
            _ => (NodeStatus::Up, since_ms),
        }
    }
}

fn record_in(periods: &mut FlapHistory, node: NodeId, now_ms: u64) {
    let first = FlapPeriod { first_ms: now_ms, last_ms: now_ms, episodes: 1, episode_ms: now_ms };
    let period = periods.entry(node).or_insert(first);
    period.last_ms = now_ms;
    if now_ms - period.episode_ms >= EPISODE_MS {
        (period.episodes, period.episode_ms) = (period.episodes + 1, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(3);
    const REPLACE_AFTER: Duration = Duration::from_secs(10);

    fn node_status(flapping: &mut FlappingNodes, now_ms: u64) -> NodeStatus {
        flapping.node_status(NODE, 5, now_ms, REPLACE_AFTER).0
    }

    #[test]
    fn a_node_that_loses_members_again_is_left_alone_for_a_while() {
        let mut flapping = FlappingNodes::default();
        assert_eq!(flapping.node_status(NODE, 5, 1000, REPLACE_AFTER), (NodeStatus::Up, 5));
        flapping.record(NODE, 1000);
        flapping.record(NODE, 2000);
        assert_eq!(flapping.node_status(NODE, 5, 3000, REPLACE_AFTER), (NodeStatus::Up, 2000));
        flapping.record(NODE, 1000 + EPISODE_MS);
        assert_eq!(node_status(&mut flapping, EPISODE_MS + COOLDOWN_MS), NodeStatus::Suspect);
        assert_eq!(node_status(&mut flapping, 1000 + EPISODE_MS + COOLDOWN_MS), NodeStatus::Up);
    }

    #[test]
    fn a_node_that_was_restarted_twice_is_not_given_up() {
        let mut flapping = FlappingNodes::default();
        for restart_ms in [1000, 1000 + LOST_AFTER_MS] {
            for second in 0..10 {
                flapping.record(NODE, restart_ms + second * 1000);
            }
        }
        assert_eq!(node_status(&mut flapping, 20_000 + LOST_AFTER_MS), NodeStatus::Suspect);
        assert_eq!(node_status(&mut flapping, 20_000 + LOST_AFTER_MS + COOLDOWN_MS), NodeStatus::Up);
    }

    #[test]
    fn a_node_that_often_stalls_gets_no_replicas_but_is_not_abandoned() {
        let mut flapping = FlappingNodes::default();
        let stops = (0..20).map(|stop| 1000 + stop * EPISODE_MS);
        let states = stops.map(|now_ms| {
            flapping.record_stop(NODE, now_ms);
            node_status(&mut flapping, now_ms)
        });
        let states: Vec<NodeStatus> = states.collect();
        assert_eq!(states[..2], [NodeStatus::Up; 2], "these may be restarts");
        assert_eq!(states[2..], [NodeStatus::Suspect; 18]);
        assert_eq!(node_status(&mut flapping, 1000 + 19 * EPISODE_MS + COOLDOWN_MS), NodeStatus::Up);
    }

    #[test]
    fn a_clock_that_is_set_back_prolongs_nothing() {
        let mut flapping = FlappingNodes::default();
        flapping.record(NODE, 900_000);
        assert_eq!(flapping.node_status(NODE, 5, 1000, REPLACE_AFTER), (NodeStatus::Up, 1000));
        assert_eq!(flapping.node_status(NODE, 5, 2000, REPLACE_AFTER), (NodeStatus::Up, 1000));
    }

    #[test]
    fn a_flapping_node_is_abandoned_and_retried_later() {
        let mut flapping = FlappingNodes::default();
        let mut now_ms = 1000;
        while node_status(&mut flapping, now_ms) != NodeStatus::Down {
            assert!(now_ms <= 1000 + LOST_AFTER_MS);
            flapping.record(NODE, now_ms);
            now_ms += 100_000;
        }
        assert_eq!(flapping.node_status(NODE, 5, now_ms, REPLACE_AFTER), (NodeStatus::Down, 1000));
        assert_eq!(node_status(&mut flapping, now_ms + EXPIRE_AFTER_MS), NodeStatus::Up);
    }
}
