//! Nodes that are up and yet lose members of groups, again and again.
//!
//! Such a node answers, so nobody calls it down. But leaders find that its disk, its link or its process does not keep
//! up, and have log replicas stand in for its members ([`log_replicas`](crate::agent::log_replicas)). Its copies are waited for, like
//! those of a node that is down. If it goes on for too long, they are made elsewhere.
//!
//! Others stop for some seconds, too short to be called down, and lose their members each time. One or two such stops
//! are restarts, and say nothing. A node that goes on stopping is given nothing new, but it keeps what it has.

use evenkeel_model::{NodeId, NodeLife};
use std::collections::BTreeMap;
use std::time::Duration;

/// Losses that lie further apart than this have not come from the same moment of weakness.
const MOMENT_MS: u64 = 30_000;
/// Nothing new is placed on a node for this long after it has lost members again. By then its copies are back.
const REST_MS: u64 = 300_000;
/// After this time without another loss, the node is as good as any.
const FORGOTTEN_AFTER_MS: u64 = 600_000;
/// A node that has lost members for this long is given up, even if one that is down would be given up earlier.
const GIVEN_UP_AFTER_MS: u64 = 300_000;
/// No node is given up for fewer moments of weakness. Two may be restarts: for a change, and to undo it.
const MOMENTS_MIN: u32 = 3;

/// When nodes lost members lately, by node.
type Spells = BTreeMap<NodeId, Spell>;

/// The nodes that lost members lately although they were not down.
#[derive(Debug, Default)]
pub(crate) struct Ailing {
    /// Those that were up all the time.
    weak: Spells,
    /// Those that were silent for a moment.
    stopped: Spells,
}

/// When a node lost members first and last, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Spell {
    first_ms: u64,
    last_ms: u64,
    /// In how many moments of weakness, and when the last of these began.
    moments: u32,
    moment_ms: u64,
}

impl Ailing {
    /// A group has replaced its member on a node, which is up.
    pub fn note(&mut self, node: NodeId, now_ms: u64) {
        self.forget(now_ms);
        note_in(&mut self.weak, node, now_ms);
    }

    /// The same for a node that is silent, and not down yet.
    pub fn note_stop(&mut self, node: NodeId, now_ms: u64) {
        self.forget(now_ms);
        note_in(&mut self.stopped, node, now_ms);
    }

    fn forget(&mut self, now_ms: u64) {
        for spells in [&mut self.weak, &mut self.stopped] {
            spells.retain(|_, spell| now_ms.saturating_sub(spell.last_ms) < FORGOTTEN_AFTER_MS);
            for spell in spells.values_mut() {
                // If the clock was set back, nothing is waited for until it gets there again.
                spell.first_ms = spell.first_ms.min(now_ms);
                spell.last_ms = spell.last_ms.min(now_ms);
                spell.moment_ms = spell.moment_ms.min(now_ms);
            }
        }
    }

    /// What the life of a node that is up comes to, and since when. One that has lost members once counts as up since
    /// then, so that its copies are expected back.
    pub fn life(
        &mut self,
        node: NodeId,
        since_ms: u64,
        now_ms: u64,
        replace_after: Duration,
    ) -> (NodeLife, u64) {
        self.forget(now_ms);
        let goes_on =
            |spell: &&Spell| spell.moments >= MOMENTS_MIN && now_ms.saturating_sub(spell.last_ms) < REST_MS;
        let stops = self.stopped.get(&node).filter(goes_on);
        match (self.life_of_weak(node, since_ms, now_ms, replace_after), stops) {
            ((NodeLife::Up, _), Some(spell)) => (NodeLife::Suspect, spell.first_ms),
            (found, _) => found,
        }
    }

    fn life_of_weak(
        &self,
        node: NodeId,
        since_ms: u64,
        now_ms: u64,
        replace_after: Duration,
    ) -> (NodeLife, u64) {
        let given_up_after_ms = GIVEN_UP_AFTER_MS.max(replace_after.as_millis() as u64);
        match self.weak.get(&node) {
            Some(spell)
                if spell.last_ms - spell.first_ms >= given_up_after_ms && spell.moments >= MOMENTS_MIN =>
            {
                (NodeLife::Down, spell.first_ms)
            }
            Some(spell) if spell.last_ms - spell.first_ms < MOMENT_MS => {
                (NodeLife::Up, spell.last_ms.max(since_ms))
            }
            Some(spell) if now_ms.saturating_sub(spell.last_ms) < REST_MS => {
                (NodeLife::Suspect, spell.first_ms)
            }
            _ => (NodeLife::Up, since_ms),
        }
    }
}

fn note_in(spells: &mut Spells, node: NodeId, now_ms: u64) {
    let first = Spell { first_ms: now_ms, last_ms: now_ms, moments: 1, moment_ms: now_ms };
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

    fn life(ailing: &mut Ailing, now_ms: u64) -> NodeLife {
        ailing.life(NODE, 5, now_ms, REPLACE_AFTER).0
    }

    #[test]
    fn a_node_that_loses_members_again_is_left_alone_for_a_while() {
        let mut ailing = Ailing::default();
        assert_eq!(ailing.life(NODE, 5, 1000, REPLACE_AFTER), (NodeLife::Up, 5));
        ailing.note(NODE, 1000);
        ailing.note(NODE, 2000);
        assert_eq!(ailing.life(NODE, 5, 3000, REPLACE_AFTER), (NodeLife::Up, 2000));
        ailing.note(NODE, 1000 + MOMENT_MS);
        assert_eq!(life(&mut ailing, MOMENT_MS + REST_MS), NodeLife::Suspect);
        assert_eq!(life(&mut ailing, 1000 + MOMENT_MS + REST_MS), NodeLife::Up);
    }

    #[test]
    fn a_node_that_was_restarted_twice_is_not_given_up() {
        let mut ailing = Ailing::default();
        for restart_ms in [1000, 1000 + GIVEN_UP_AFTER_MS] {
            (0..10).for_each(|second| ailing.note(NODE, restart_ms + second * 1000));
        }
        assert_eq!(life(&mut ailing, 20_000 + GIVEN_UP_AFTER_MS), NodeLife::Suspect);
        assert_eq!(life(&mut ailing, 20_000 + GIVEN_UP_AFTER_MS + REST_MS), NodeLife::Up);
    }

    #[test]
    fn a_node_that_stops_for_seconds_again_and_again_is_given_nothing_new_and_not_given_up() {
        let mut ailing = Ailing::default();
        let stops = (0..20).map(|stop| 1000 + stop * MOMENT_MS);
        let lives = stops.map(|now_ms| {
            ailing.note_stop(NODE, now_ms);
            life(&mut ailing, now_ms)
        });
        let lives: Vec<NodeLife> = lives.collect();
        assert_eq!(lives[..2], [NodeLife::Up; 2], "these may be restarts");
        assert_eq!(lives[2..], [NodeLife::Suspect; 18]);
        assert_eq!(life(&mut ailing, 1000 + 19 * MOMENT_MS + REST_MS), NodeLife::Up);
    }

    #[test]
    fn a_clock_that_is_set_back_prolongs_nothing() {
        let mut ailing = Ailing::default();
        ailing.note(NODE, 900_000);
        assert_eq!(ailing.life(NODE, 5, 1000, REPLACE_AFTER), (NodeLife::Up, 1000));
        assert_eq!(ailing.life(NODE, 5, 2000, REPLACE_AFTER), (NodeLife::Up, 1000));
    }

    #[test]
    fn a_node_that_goes_on_losing_members_is_given_up_and_later_tried_again() {
        let (mut ailing, mut now_ms) = (Ailing::default(), 1000);
        while life(&mut ailing, now_ms) != NodeLife::Down {
            assert!(now_ms <= 1000 + GIVEN_UP_AFTER_MS);
            ailing.note(NODE, now_ms);
            now_ms += 100_000;
        }
        assert_eq!(ailing.life(NODE, 5, now_ms, REPLACE_AFTER), (NodeLife::Down, 1000));
        assert_eq!(life(&mut ailing, now_ms + FORGOTTEN_AFTER_MS), NodeLife::Up);
    }
}
