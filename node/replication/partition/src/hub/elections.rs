//! Limits a core's concurrent elections.
//!
//! After a restart thousands of groups have no leader. If all ran elections at once, every response would arrive after
//! its timeout and all would retry forever. So only a few start, and the rest follow as those finish. Groups in which
//! this member ranks first go first, so that members of one group do not compete. Groups without a reachable quorum go
//! last. The catalogue never waits, because everything depends on it.

use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedSet;
use evenkeel_paxos::Time;
use rustc_hash::FxHashMap;

const ELECTIONS_MAX: usize = 32;
/// Between regions elections mostly wait, so as many more may run for each of these in the round trip.
const PATH_STEP_NS: u64 = 20_000_000;
/// The limit for groups without a reachable quorum, whose elections take long.
const NO_QUORUM_MAX: usize = ELECTIONS_MAX / 4;
/// After this timeout an election no longer blocks others.
const TIMEOUT_NS: u64 = 500_000_000;

/// A group waiting to run an election. Lower values start first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidate {
    /// Too few other members are reachable.
    pub lacks_quorum: bool,
    /// Set if its last probe found that others reach a leader. Such groups probe without end, so they go after the
    /// others, and take turns by this time.
    pub led_elsewhere: Option<Time>,
    /// This member's rank in the group.
    pub rank: usize,
    pub id: PartitionId,
}

/// The groups without a leader.
#[derive(Default)]
pub(crate) struct Elections {
    /// Running elections, and until when each blocks others.
    in_flight: FxHashMap<PartitionId, Time>,
    waiting: SortedSet<Candidate>,
    /// The round trip to other regions, or 0.
    pub round_trip_ns: u64,
}

impl Elections {
    /// Whether a group may proceed with its election. If not, [`Elections::begin`] returns it later.
    pub fn may_proceed(&mut self, candidate: Candidate) -> bool {
        let may = candidate.id == PartitionId::CATALOGUE || self.in_flight.contains_key(&candidate.id);
        if !may {
            self.waiting.insert(candidate);
        }
        may
    }

    /// Another core has become reachable, so more groups may have a quorum.
    pub fn on_peer_up(&mut self) {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        self.waiting = waiting.map(|candidate| Candidate { lacks_quorum: false, ..candidate }).collect();
    }

    /// Ends a group's election. Returns whether another group may be waiting.
    pub fn end(&mut self, id: PartitionId) -> bool {
        if self.in_flight.is_empty() {
            return false;
        }
        let was_in_flight = self.in_flight.remove(&id).is_some();
        was_in_flight && !self.waiting.is_empty()
    }

    /// Some of the groups that may begin now.
    pub fn begin(&mut self, now: Time, most: usize) -> Vec<PartitionId> {
        self.in_flight.retain(|_, until| *until > now);
        let mut begun = Vec::new();
        while begun.len() < most
            && self.is_free()
            && let Some(Candidate { id, .. }) = self.waiting.pop_first()
        {
            self.in_flight.insert(id, now.after(TIMEOUT_NS + 3 * self.round_trip_ns));
            assert!(self.in_flight.len() <= self.limit(), "concurrent elections are bounded");
            begun.push(id);
        }
        begun
    }

    /// When the next election may start; `None` if no group is waiting.
    pub fn due(&self) -> Option<Time> {
        let earliest = || self.in_flight.values().copied().min().unwrap_or_default();
        (!self.waiting.is_empty()).then(|| if self.is_free() { Time::default() } else { earliest() })
    }

    /// Whether the limits admit the first waiting group.
    fn is_free(&self) -> bool {
        let lacks_quorum = self.waiting.first().is_some_and(|candidate| candidate.lacks_quorum);
        self.in_flight.len() < if lacks_quorum { NO_QUORUM_MAX } else { self.limit() }
    }

    fn limit(&self) -> usize {
        ELECTIONS_MAX * (1 + (self.round_trip_ns / PATH_STEP_NS) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(id: u64, rank: usize) -> Candidate {
        Candidate { lacks_quorum: false, led_elsewhere: None, rank, id: PartitionId(id) }
    }

    fn begin(elections: &mut Elections, now: u64) -> Vec<u64> {
        elections.begin(Time(now), usize::MAX).into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn queued_elections_start_when_others_end_or_time_out() {
        let mut elections = Elections::default();
        assert!(
            elections.may_proceed(Candidate { lacks_quorum: true, ..candidate(PartitionId::CATALOGUE.0, 2) })
        );
        let most = ELECTIONS_MAX as u64;
        assert!((1..=most + 3).all(|id| !elections.may_proceed(candidate(id, 0))));
        assert_eq!(elections.due(), Some(Time(0)));
        assert_eq!(elections.begin(Time(1), 2), [PartitionId(1), PartitionId(2)]);
        assert_eq!(begin(&mut elections, 1), (3..=most).collect::<Vec<_>>());
        assert!(elections.may_proceed(candidate(5, 0)), "one that is under way goes on");
        assert_eq!(elections.due(), Some(Time(1 + TIMEOUT_NS)));

        assert!(!elections.end(PartitionId(most + 1)), "it has not begun");
        assert!(elections.end(PartitionId(5)));
        assert_eq!(begin(&mut elections, 3), [most + 1]);
        assert_eq!(begin(&mut elections, 1 + TIMEOUT_NS), [most + 2, most + 3]);
        assert_eq!((elections.due(), elections.in_flight.len()), (None, 3));
    }

    #[test]
    fn groups_that_are_cut_from_a_live_leader_starve_no_election() {
        let mut elections = Elections::default();
        for id in 1..100 {
            elections.may_proceed(Candidate { led_elsewhere: Some(Time(1000 - id)), ..candidate(id, 0) });
        }
        elections.may_proceed(candidate(500, 2));
        assert_eq!(begin(&mut elections, 1)[..3], [500, 99, 98]);
    }

    #[test]
    fn elections_start_by_rank_and_those_without_quorum_last() {
        let mut elections = Elections::default();
        for id in 1000..1020 {
            elections.may_proceed(Candidate { lacks_quorum: true, ..candidate(id, 0) });
        }
        for (id, rank) in [(1, 2), (2, 1), (3, 0), (4, 7), (5, 0)] {
            elections.may_proceed(candidate(id, rank));
        }
        let begun = begin(&mut elections, 1);
        assert_eq!((&begun[..6], begun.len()), (&[3, 5, 2, 1, 4, 1000][..], NO_QUORUM_MAX));
        elections.on_peer_up();
        assert_eq!(begin(&mut elections, 1).len(), 25 - NO_QUORUM_MAX);
    }
}
