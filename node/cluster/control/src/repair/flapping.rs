//! Detects flapping nodes: up, but repeatedly losing group members.
//!
//! Such a node responds, so it is never declared down. But leaders find its disk, link or process too slow and replace
//! its members with log replicas ([`log_replicas`](crate::agent::log_replicas)). Its replicas get a grace period like
//! those of a down node, and are rebuilt elsewhere if the flapping persists.
//!
//! Other nodes pause for a few seconds, too briefly to be declared down, and lose their members each time. One or two
//! pauses count as restarts. A node that keeps pausing receives no new replicas but keeps its existing ones.

use evenkeel_model::{NodeId, NodeStatus};
use std::collections::BTreeMap;
use std::time::Duration;

/// Losses further apart than this are separate episodes.
const MOMENT_MS: u64 = 30_000;
/// A node receives nothing for this long after a repeated loss. By then its replicas have rejoined.
const REST_MS: u64 = 300_000;
/// A node's history is cleared after this long without a loss.
const FORGOTTEN_AFTER_MS: u64 = 600_000;
/// A node flapping for this long is treated as lost. This minimum applies even if down nodes time out sooner.
const GIVEN_UP_AFTER_MS: u64 = 300_000;
/// Minimum episodes before a node is treated as lost. Two may be restarts: a change and its rollback.
const MOMENTS_MIN: u32 = 3;

/// Recent member losses, by node.
type FlapHistory = BTreeMap<NodeId, FlapPeriod>;

/// Nodes that recently lost members without being down.
#[derive(Debug, Default)]
pub(crate) struct FlappingNodes {
    /// Those that were up all the time.
    weak: FlapHistory,
    /// Those that were briefly unreachable.
    stopped: FlapHistory,
}

/// When a node lost members first and last, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct FlapPeriod {
    first_ms: u64,
    last_ms: u64,
    /// The number of episodes, and when the last began.
    moments: u32,
    moment_ms: u64,
}

impl FlappingNodes {
    /// A group has replaced its member on a node, which is up.
    pub fn note(&mut self, node: NodeId, now_ms: u64) {
        self.forget(now_ms);
        note_in(&mut self.weak, node, now_ms);
    }

    /// The same for a node that is unreachable but not yet down.
    pub fn note_stop(&mut self, node: NodeId, now_ms: u64) {
        self.forget(now_ms);
        note_in(&mut self.stopped, node, now_ms);
    }

    fn forget(&mut self, now_ms: u64) {
        for spells in [&mut self.weak, &mut self.stopped] {
            spells.retain(|_, spell| now_ms.saturating_sub(spell.last_ms) < FORGOTTEN_AFTER_MS);
            for spell in spells.values_mut() {
                // If the clock was set back, do not wait for it to catch up.
                spell.first_ms = spell.first_ms.min(now_ms);
                spell.last_ms = spell.last_ms.min(now_ms);
                spell.moment_ms = spell.moment_ms.min(now_ms);
            }
        }
    }

    /// The effective state of a node that is up, and its start time. After a single loss the node counts as up since
    /// then, so that its replicas are expected back.
    pub fn life(
        &mut self,
        node: NodeId,
        since_ms: u64,
        now_ms: u64,
        replace_after: Duration,
    ) -> (NodeStatus, u64) {
        self.forget(now_ms);
        let goes_on = |spell: &&FlapPeriod| {
            spell.moments >= MOMENTS_MIN && now_ms.saturating_sub(spell.last_ms) < REST_MS
        };
        let stops = self.stopped.get(&node).filter(goes_on);
        match (self.life_of_weak(node, since_ms, now_ms, replace_after), stops) {
            ((NodeStatus::Up, _), Some(spell)) => (NodeStatus::Suspect, spell.first_ms),
            (found, _) => found,
        }
    }

    fn life_of_weak(
        &self,
        node: NodeId,
        since_ms: u64,
        now_ms: u64,
        replace_after: Duration,
    ) -> (NodeStatus, u64) {
        let given_up_after_ms = GIVEN_UP_AFTER_MS.max(replace_after.as_millis() as u64);
        match self.weak.get(&node) {
            Some(spell)
                if spell.last_ms - spell.first_ms >= given_up_after_ms && spell.moments >= MOMENTS_MIN =>
            {
                (NodeStatus::Down, spell.first_ms)
            }
            Some(spell) if spell.last_ms - spell.first_ms < MOMENT_MS => {
                (NodeStatus::Up, spell.last_ms.max(since_ms))
            }
            Some(spell) if now_ms.saturating_sub(spell.last_ms) < REST_MS => {
                (NodeStatus::Suspect, spell.first_ms)
            }
            _ => (NodeStatus::Up, since_ms),
        }
    }
}

fn note_in(spells: &mut FlapHistory, node: NodeId, now_ms: u64) {
    let first = FlapPeriod { first_ms: now_ms, last_ms: now_ms, moments: 1, moment_ms: now_ms };
    let spell = spells.entry(node).or_insert(first);
    spell.last_ms = now_ms;
    if now_ms - spell.moment_ms >= MOMENT_MS {
        (spell.moments, spell.moment_ms) = (spell.moments + 1, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(3);
    const REPLACE_AFTER: Duration = Duration::from_secs(10);

    fn life(flapping: &mut FlappingNodes, now_ms: u64) -> NodeStatus {
        flapping.life(NODE, 5, now_ms, REPLACE_AFTER).0
    }

    #[test]
    fn a_node_that_loses_members_again_is_left_alone_for_a_while() {
        let mut flapping = FlappingNodes::default();
        assert_eq!(flapping.life(NODE, 5, 1000, REPLACE_AFTER), (NodeStatus::Up, 5));
        flapping.note(NODE, 1000);
        flapping.note(NODE, 2000);
        assert_eq!(flapping.life(NODE, 5, 3000, REPLACE_AFTER), (NodeStatus::Up, 2000));
        flapping.note(NODE, 1000 + MOMENT_MS);
        assert_eq!(life(&mut flapping, MOMENT_MS + REST_MS), NodeStatus::Suspect);
        assert_eq!(life(&mut flapping, 1000 + MOMENT_MS + REST_MS), NodeStatus::Up);
    }

    #[test]
    fn a_node_that_was_restarted_twice_is_not_given_up() {
        let mut flapping = FlappingNodes::default();
        for restart_ms in [1000, 1000 + GIVEN_UP_AFTER_MS] {
            (0..10).for_each(|second| flapping.note(NODE, restart_ms + second * 1000));
        }
        assert_eq!(life(&mut flapping, 20_000 + GIVEN_UP_AFTER_MS), NodeStatus::Suspect);
        assert_eq!(life(&mut flapping, 20_000 + GIVEN_UP_AFTER_MS + REST_MS), NodeStatus::Up);
    }

    #[test]
    fn a_node_that_stops_for_seconds_again_and_again_is_given_nothing_new_and_not_given_up() {
        let mut flapping = FlappingNodes::default();
        let stops = (0..20).map(|stop| 1000 + stop * MOMENT_MS);
        let lives = stops.map(|now_ms| {
            flapping.note_stop(NODE, now_ms);
            life(&mut flapping, now_ms)
        });
        let lives: Vec<NodeStatus> = lives.collect();
        assert_eq!(lives[..2], [NodeStatus::Up; 2], "these may be restarts");
        assert_eq!(lives[2..], [NodeStatus::Suspect; 18]);
        assert_eq!(life(&mut flapping, 1000 + 19 * MOMENT_MS + REST_MS), NodeStatus::Up);
    }

    #[test]
    fn a_clock_that_is_set_back_prolongs_nothing() {
        let mut flapping = FlappingNodes::default();
        flapping.note(NODE, 900_000);
        assert_eq!(flapping.life(NODE, 5, 1000, REPLACE_AFTER), (NodeStatus::Up, 1000));
        assert_eq!(flapping.life(NODE, 5, 2000, REPLACE_AFTER), (NodeStatus::Up, 1000));
    }

    #[test]
    fn a_node_that_goes_on_losing_members_is_given_up_and_later_tried_again() {
        let (mut flapping, mut now_ms) = (FlappingNodes::default(), 1000);
        while life(&mut flapping, now_ms) != NodeStatus::Down {
            assert!(now_ms <= 1000 + GIVEN_UP_AFTER_MS);
            flapping.note(NODE, now_ms);
            now_ms += 100_000;
        }
        assert_eq!(flapping.life(NODE, 5, now_ms, REPLACE_AFTER), (NodeStatus::Down, 1000));
        assert_eq!(life(&mut flapping, now_ms + FORGOTTEN_AFTER_MS), NodeStatus::Up);
    }
}
