//! Decides from a leader's samples, one per second, which followers are out of sync.
//!
//! Lag is measured in time, so the write rate does not matter. A follower falls out of sync at five seconds of lag and
//! returns at one second; the gap keeps a busy follower from flapping.

use super::delay::ChosenTimes;
use evenkeel_model::{ShardAddr, Slot};
use evenkeel_partition::FollowerProgress;
use evenkeel_wire::message::ReplicaCondition;

/// A follower is behind if it lacks an entry that was chosen this many samples ago.
const LAG_SAMPLES: usize = 5;
/// A former leader repeats its findings for this many samples, until its successor has reported its own.
const HANDOVER_SAMPLES: u32 = 4;

/// The followers of one partition.
#[derive(Default)]
pub(super) struct LagTracker {
    /// The chosen slot at the latest samples, newest first.
    chosen: Option<[Slot; LAG_SAMPLES]>,
    followers: Vec<(ShardAddr, State)>,
    /// Consecutive samples without the lease.
    missed: u32,
    /// Whether every follower had every chosen entry at the last sample.
    is_caught_up: bool,
    /// Measures lag for monitoring.
    pub times: ChosenTimes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    InSync,
    /// New to this leader, or stalled in one sample. It counts as in sync until the next sample decides.
    Doubtful,
    OutOfSync(ReplicaCondition),
}

impl LagTracker {
    /// Records a sample from the leader.
    pub fn sample(&mut self, chosen: Slot, followers: &[FollowerProgress]) {
        let mut history = self.chosen.unwrap_or([chosen; LAG_SAMPLES]);
        let next = |follower: &FollowerProgress| {
            let before = self.followers.iter().find(|(place, _)| *place == follower.place);
            let is_current = follower.durable >= history[0];
            // A follower that is served from the leader's disk is not streaming, but still lacks some entries.
            let responds = follower.is_streaming || follower.durable < chosen;
            let state = match before.map(|(_, state)| *state) {
                _ if !follower.is_reachable => State::OutOfSync(ReplicaCondition::Unresponsive),
                _ if is_current && responds => State::InSync,
                None => State::Doubtful,
                Some(State::InSync) if !follower.is_streaming => State::Doubtful,
                Some(State::InSync) if follower.durable >= history[LAG_SAMPLES - 1] => State::InSync,
                _ if is_current => State::OutOfSync(ReplicaCondition::Unresponsive),
                _ => State::OutOfSync(ReplicaCondition::Behind),
            };
            (follower.place, state)
        };
        self.followers = followers.iter().map(next).collect();
        history.rotate_right(1);
        history[0] = chosen;
        (self.chosen, self.missed) = (Some(history), 0);
        self.is_caught_up =
            followers.iter().all(|follower| follower.is_streaming && follower.durable >= chosen);
    }

    /// Records a sample without the lease. Returns whether the findings still hold.
    pub fn miss(&mut self) -> bool {
        (self.missed, self.is_caught_up) = (self.missed + 1, false);
        self.missed <= HANDOVER_SAMPLES
    }

    /// A tracker for a child partition, whose followers are as far behind as those of its parent.
    pub fn for_child(&self) -> LagTracker {
        let followers = self.out_of_sync().map(|(place, condition)| (place, State::OutOfSync(condition)));
        LagTracker { followers: followers.collect(), ..LagTracker::default() }
    }

    /// Whether further samples are needed even if the partition is idle.
    pub fn is_pending(&self) -> bool {
        !self.is_caught_up
    }

    /// The followers that are out of sync.
    pub fn out_of_sync(&self) -> impl Iterator<Item = (ShardAddr, ReplicaCondition)> {
        self.followers.iter().filter_map(|&(place, state)| match state {
            State::OutOfSync(condition) => Some((place, condition)),
            State::InSync | State::Doubtful => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries per second.
    const RATE: u64 = 100_000;

    /// Samples a follower with these lags in milliseconds. Returns `+` for each sample in which it counts, else `-`.
    fn counted(tracker: &mut LagTracker, is_streaming: bool, lags_ms: &[u64]) -> String {
        let sample = |lag_ms: &u64| {
            let chosen = Slot(tracker.chosen.map_or(100 * RATE, |history| history[0].0 + RATE));
            let place = ShardAddr::default();
            let durable = Slot(chosen.0 - lag_ms * RATE / 1000);
            tracker.sample(chosen, &[FollowerProgress { place, durable, is_streaming, is_reachable: true }]);
            if tracker.out_of_sync().count() == 0 { '+' } else { '-' }
        };
        lags_ms.iter().map(sample).collect()
    }

    #[test]
    fn a_busy_follower_does_not_flap() {
        let tracker = &mut LagTracker::default();
        assert_eq!(counted(tracker, true, &[50, 900, 1800, 2700, 3600, 4500, 200]), "+++++++");
        assert_eq!(counted(tracker, false, &[300, 900, 1500, 400]), "++++", "served from the leader's disk");
    }

    #[test]
    fn a_lagging_follower_counts_again_only_when_it_has_caught_up() {
        let lags_ms = [0, 1000, 2000, 3000, 4000, 5000, 6000, 4000, 2000, 900, 1800];
        assert_eq!(counted(&mut LagTracker::default(), true, &lags_ms), "++++++---++");
    }

    #[test]
    fn findings_outlast_a_change_of_leader_and_a_split() {
        let tracker = &mut LagTracker::default();
        assert_eq!(counted(tracker, true, &[3000, 3000]), "+-", "a new leader needs two samples");
        assert_eq!(counted(&mut tracker.for_child(), true, &[3000, 10]), "-+");
        assert_eq!([(); 5].map(|()| tracker.miss()), [true, true, true, true, false]);
    }

    #[test]
    fn a_follower_that_lacks_nothing_must_still_answer() {
        assert_eq!(counted(&mut LagTracker::default(), false, &[0, 0, 0]), "+--");
    }
}
