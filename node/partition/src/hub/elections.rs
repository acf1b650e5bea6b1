//! Which groups of a core look for a leader at the same time.
//!
//! After a start thousands of groups have no leader. If all stood for election at once, each answer would arrive after
//! its asker had stopped waiting, all would ask again, and that would never end. So only some begin; the others follow
//! when those have a leader. Groups in which this member has the first place go first, so that members of one group do
//! not compete. Groups that hear of too few members to elect anybody go last. The catalogue's group never waits,
//! because everybody waits for it.

use evenkeel_model::PartitionId;
use evenkeel_paxos::Time;
use std::collections::{BTreeSet, HashMap};

/// Elections under way.
const ELECTIONS_AT_ONCE: usize = 32;
/// At most this many of them by groups that hear of too few members, because those take long.
const HOPELESS_AT_ONCE: usize = ELECTIONS_AT_ONCE / 4;
/// After this time an election no longer holds up others, however it stands.
const PATIENCE_NS: u64 = 500_000_000;

/// A group that wants to elect a leader; the lesser one begins earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Seeker {
    /// Too few other members are heard of.
    pub is_hopeless: bool,
    /// The place of this member in the group.
    pub place: usize,
    pub id: PartitionId,
}

/// The groups without a leader.
#[derive(Default)]
pub(crate) struct Elections {
    /// The elections that have begun, and until when others wait for them.
    under_way: HashMap<PartitionId, Time>,
    waiting: BTreeSet<Seeker>,
}

impl Elections {
    /// Whether a group may go on with its election. If not, [`Elections::begin`] names it when its turn comes.
    pub fn may_go_on(&mut self, seeker: Seeker) -> bool {
        let may = seeker.id == PartitionId::CATALOGUE || self.under_way.contains_key(&seeker.id);
        if !may {
            self.waiting.insert(seeker);
        }
        may
    }

    /// Another core is heard of: groups that seemed hopeless may have a chance now.
    pub fn hope(&mut self) {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        self.waiting = waiting.map(|seeker| Seeker { is_hopeless: false, ..seeker }).collect();
    }

    /// A group no longer looks for a leader; yields whether another one may be waiting for its place.
    pub fn end(&mut self, id: PartitionId) -> bool {
        !self.under_way.is_empty() && self.under_way.remove(&id).is_some() && !self.waiting.is_empty()
    }

    /// Some of the groups that may begin now.
    pub fn begin(&mut self, now: Time, most: usize) -> Vec<PartitionId> {
        self.under_way.retain(|_, until| *until > now);
        let mut begun = Vec::new();
        while begun.len() < most
            && self.is_free()
            && let Some(Seeker { id, .. }) = self.waiting.pop_first()
        {
            self.under_way.insert(id, now.after(PATIENCE_NS));
            assert!(self.under_way.len() <= ELECTIONS_AT_ONCE, "concurrent elections are bounded");
            begun.push(id);
        }
        begun
    }

    /// When the next group may begin; nothing if none wants to.
    pub fn due(&self) -> Option<Time> {
        let earliest = || self.under_way.values().copied().min().unwrap_or_default();
        (!self.waiting.is_empty()).then(|| if self.is_free() { Time::default() } else { earliest() })
    }

    /// Whether there is room for the first group that waits.
    fn is_free(&self) -> bool {
        let is_hopeless = self.waiting.first().is_some_and(|seeker| seeker.is_hopeless);
        self.under_way.len() < if is_hopeless { HOPELESS_AT_ONCE } else { ELECTIONS_AT_ONCE }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seeker(id: u64, place: usize) -> Seeker {
        Seeker { is_hopeless: false, place, id: PartitionId(id) }
    }

    fn begin(elections: &mut Elections, now: u64) -> Vec<u64> {
        elections.begin(Time(now), usize::MAX).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn some_begin_and_the_others_when_those_have_ended_or_take_too_long() {
        let mut elections = Elections::default();
        assert!(elections.may_go_on(Seeker { is_hopeless: true, place: 2, id: PartitionId::CATALOGUE }));
        let most = ELECTIONS_AT_ONCE as u64;
        assert!((1..=most + 3).all(|id| !elections.may_go_on(seeker(id, 0))));
        assert_eq!(elections.due(), Some(Time(0)));
        assert_eq!(elections.begin(Time(1), 2), [PartitionId(1), PartitionId(2)]);
        assert_eq!(begin(&mut elections, 1), (3..=most).collect::<Vec<_>>());
        assert!(elections.may_go_on(seeker(5, 0)), "one that is under way goes on");
        assert_eq!(elections.due(), Some(Time(1 + PATIENCE_NS)));

        assert!(!elections.end(PartitionId(most + 1)), "it has not begun");
        assert!(elections.end(PartitionId(5)));
        assert_eq!(begin(&mut elections, 3), [most + 1]);
        assert_eq!(begin(&mut elections, 1 + PATIENCE_NS), [most + 2, most + 3]);
        assert_eq!((elections.due(), elections.under_way.len()), (None, 3));
    }

    #[test]
    fn those_begin_first_that_come_first_and_last_those_without_hope() {
        let mut elections = Elections::default();
        for id in 1000..1020 {
            elections.may_go_on(Seeker { is_hopeless: true, ..seeker(id, 0) });
        }
        for (id, place) in [(1, 2), (2, 1), (3, 0), (4, 7), (5, 0)] {
            elections.may_go_on(seeker(id, place));
        }
        let begun = begin(&mut elections, 1);
        assert_eq!((&begun[..6], begun.len()), (&[3, 5, 2, 1, 4, 1000][..], HOPELESS_AT_ONCE));
        elections.hope();
        assert_eq!(begin(&mut elections, 1).len(), 25 - HOPELESS_AT_ONCE);
    }
}
