//! The failure detector for this core and its peers.
//!
//! A dead core sends nothing and is easy to detect. A gray failure is harder: a slow disk, a lossy link or a pausing
//! process. So once per heartbeat period, leaders check whether their followers keep up. A core is *degraded* if it
//! persistently lags the chosen slot or has repeated outages. Other cores then take over its work until it is *stable*.
//! That takes longer with each outage, so a flapping node does not move data back and forth.
//!
//! This module only measures. It knows no groups, and time is an argument.

use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::Time;
use std::collections::{BTreeSet, HashMap, VecDeque};

/// This many missed heartbeat periods count as an outage: by then the core's leases have expired.
const PERIODS_MISSED: u64 = 5;
/// This core counts as stalled, and unable to receive, after this many periods without running.
const PERIODS_STALLED: u64 = 2;
/// A core lags if it was behind in more than half of about this many rounds.
const ROUNDS: f32 = 100.0;
/// The outage count decays to about a third in this time.
const OUTAGE_DECAY_NS: f32 = 600e9;
/// A core with this many outages is degraded, if the last was recent.
const OUTAGES_MAX: f32 = 3.5;
/// How long an outage counts as recent.
const RECENT_NS: u64 = 30_000_000_000;
/// The weight of persistent lag, in outages.
const LAG_WEIGHT: f32 = 4.0;
/// How long a core without outages must be healthy to count as stable. Each outage doubles it.
const STABLE_NS: u64 = 1_500_000_000;
/// Upper limit of that time.
const STABLE_NS_MAX: u64 = 300_000_000_000;

/// The health of one core.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerHealth {
    /// Its last heartbeat.
    last_seen: Time,
    /// Its last outage, or first contact.
    last_outage: Time,
    /// The end of the last period in which it was not watched.
    resumed: Time,
    /// Its decaying outage count.
    outages: f32,
    /// The fraction of recent rounds in which it lagged.
    lag: f32,
    /// The last round.
    last_round: Time,
}

impl PeerHealth {
    pub fn new(now: Time) -> PeerHealth {
        PeerHealth { last_seen: now, last_outage: now, resumed: now, outages: 0.0, lag: 0.0, last_round: now }
    }

    /// Records a heartbeat from a core whose WAL is making progress. One is expected per period.
    pub fn heartbeat(&mut self, now: Time, period_ns: u64) {
        if now >= self.last_seen.after(period_ns * PERIODS_MISSED) {
            self.record_outage(now, 1.0);
        }
        self.last_seen = self.last_seen.max(now);
    }

    /// Records a round. `lags` is whether the core was behind.
    pub fn end_round(&mut self, now: Time, lags: bool) {
        let passed_ns = now.0.saturating_sub(self.last_round.0);
        self.last_round = now;
        self.outages *= (-(passed_ns as f32) / OUTAGE_DECAY_NS).exp();
        let lagged = self.lag > 0.5;
        self.lag += (f32::from(u8::from(lags)) - self.lag) / ROUNDS;
        if self.lag > 0.5 {
            if lagged {
                self.last_outage = now;
            } else {
                self.record_outage(now, LAG_WEIGHT);
            }
        }
    }

    fn record_outage(&mut self, now: Time, weight: f32) {
        self.outages += weight;
        self.last_outage = now;
    }

    /// Discounts heartbeats missed during a local stall of `stalled_ns`.
    pub fn discount_stall(&mut self, now: Time, stalled_ns: u64) {
        self.last_seen = self.last_seen.after(stalled_ns).min(now).max(self.last_seen);
    }

    /// Time since its last heartbeat.
    pub fn silent_ns(&self, now: Time) -> u64 {
        now.0.saturating_sub(self.last_seen.0)
    }

    /// Whether it is degraded, so that other cores should take over.
    pub fn is_degraded(&self, now: Time) -> bool {
        let is_recent = now < self.last_outage.after(RECENT_NS);
        self.lag > 0.5 || self.outages > OUTAGES_MAX && is_recent
    }

    /// Whether it has been healthy long enough to get its work back.
    pub fn is_steady(&self, now: Time, period_ns: u64) -> bool {
        let rest_ns = (STABLE_NS as f32 * self.outages.exp2()).min(STABLE_NS_MAX as f32) as u64;
        let is_heard = self.silent_ns(now) < period_ns * PERIODS_MISSED;
        is_heard && now >= self.last_outage.max(self.resumed).after(rest_ns) && !self.is_degraded(now)
    }
}

/// The health of all cores, by peer number. This core has no number.
pub(crate) struct FailureDetector {
    period_ns: u64,
    own: PeerHealth,
    others: Vec<PeerHealth>,
    /// The peers from which heartbeats are expected.
    watched: BTreeSet<usize>,
    /// The chosen slots of locally led groups in the last rounds, oldest first. Omits groups with nothing to announce.
    chosen: VecDeque<HashMap<PartitionId, Slot>>,
    /// The round trip to other regions, or 0.
    pub round_trip_ns: u64,
}

impl FailureDetector {
    /// No other core is known yet.
    pub fn new(now: Time, period_ns: u64) -> FailureDetector {
        FailureDetector {
            period_ns,
            own: PeerHealth::new(now),
            others: Vec::new(),
            watched: BTreeSet::new(),
            chosen: VecDeque::new(),
            round_trip_ns: 0,
        }
    }

    pub fn add_peer(&mut self, now: Time) {
        if self.others.is_empty() {
            self.own = PeerHealth::new(now);
        }
        self.watched.insert(self.others.len());
        self.others.push(PeerHealth::new(now));
    }

    /// Stops expecting heartbeats from a peer.
    pub fn suspend(&mut self, core: usize) {
        self.watched.remove(&core);
    }

    /// Expects heartbeats again. The gap is no outage, but the peer must prove stable after it.
    pub fn resume(&mut self, core: usize, now: Time) {
        self.watched.insert(core);
        let other = &mut self.others[core];
        if other.silent_ns(now) >= self.period_ns * PERIODS_MISSED {
            other.resumed = now;
        }
        other.last_seen = now;
    }

    /// Records a heartbeat from a peer whose WAL is making progress.
    pub fn heartbeat(&mut self, core: usize, now: Time) {
        if !self.watched.contains(&core) {
            return;
        }
        let stalled_ns = self.stalled_ns(now);
        let other = &mut self.others[core];
        other.discount_stall(now, stalled_ns);
        other.heartbeat(now, self.period_ns);
    }

    /// How long this core has been stalled; 0 if it has not.
    fn stalled_ns(&self, now: Time) -> u64 {
        let silent_ns = self.own.silent_ns(now);
        if silent_ns >= self.period_ns * PERIODS_STALLED { silent_ns } else { 0 }
    }

    /// A group's chosen slot one round and two round trips ago. A member still below it is lagging.
    pub fn chosen_before(&self, id: PartitionId) -> Option<Slot> {
        self.chosen.front()?.get(&id).copied()
    }

    /// Ends a round with these lagging cores and chosen slots. `None` is this core.
    pub fn end_round(
        &mut self,
        now: Time,
        lagging: &BTreeSet<Option<usize>>,
        chosen: HashMap<PartitionId, Slot>,
    ) {
        if self.others.is_empty() {
            // Without peers there are no rounds.
            return;
        }
        let stalled_ns = self.stalled_ns(now);
        for other in &mut self.others {
            other.discount_stall(now, stalled_ns);
        }
        let kept = (2 * self.round_trip_ns).div_ceil(self.period_ns) as usize;
        self.chosen.drain(..self.chosen.len().saturating_sub(kept));
        self.chosen.push_back(chosen);
        self.own.heartbeat(now, self.period_ns);
        self.own.end_round(now, lagging.contains(&None));
        for (core, other) in self.others.iter_mut().enumerate() {
            other.end_round(now, lagging.contains(&Some(core)));
        }
    }

    /// Whether a peer, or this core, is degraded. If most peers seem degraded, the fault is local.
    pub fn is_degraded(&self, core: Option<usize>, now: Time) -> bool {
        let is_own_fault = || {
            let degraded_count =
                self.watched.iter().filter(|&&core| self.others[core].is_degraded(now)).count();
            degraded_count > 1 && degraded_count * 2 > self.watched.len()
        };
        match core {
            None => is_own_fault() || self.own.is_degraded(now),
            Some(core) => self.others[core].is_degraded(now) && !is_own_fault(),
        }
    }

    /// The cores that are degraded or have been unreachable for `silence_ns`.
    pub fn failing(&self, silence_ns: u64, now: Time) -> BTreeSet<usize> {
        let is_failing =
            |core: &usize| self.missed_ns(*core, now) >= silence_ns || self.is_degraded(Some(*core), now);
        self.watched.iter().copied().filter(is_failing).collect_by_insert()
    }

    /// Time since a peer's last heartbeat, excluding local stalls.
    fn missed_ns(&self, core: usize, now: Time) -> u64 {
        self.others[core].silent_ns(now).saturating_sub(self.stalled_ns(now))
    }

    /// The minimum time until a core can have been unreachable for `silence_ns`. `None` if one is already failing.
    pub fn healthy_for(&self, silence_ns: u64, now: Time) -> Option<u64> {
        let missed_ns = self.watched.iter().copied().map(|core| self.missed_ns(core, now)).max().unwrap_or(0);
        self.failing(silence_ns, now).is_empty().then(|| silence_ns - missed_ns)
    }

    /// Whether a peer has been healthy long enough to get its work back.
    pub fn is_steady(&self, core: usize, now: Time) -> bool {
        self.others[core].is_steady(now, self.period_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD_NS: u64 = 200_000_000;
    const SECOND: u64 = 1_000_000_000;

    /// A core, and the time.
    struct Core {
        health: PeerHealth,
        now: Time,
    }

    impl Core {
        fn new() -> Core {
            Core { health: PeerHealth::new(Time(SECOND)), now: Time(SECOND) }
        }

        /// Advances time, with or without heartbeats and lag.
        fn pass(&mut self, seconds: f64, is_heard: bool, lags: bool) {
            for _ in 0..(seconds * 5.0).round() as u32 {
                self.now = self.now.after(PERIOD_NS);
                if is_heard {
                    self.health.heartbeat(self.now, PERIOD_NS);
                }
                self.health.end_round(self.now, lags);
            }
        }

        fn is_steady(&self) -> bool {
            self.health.is_steady(self.now, PERIOD_NS)
        }

        /// The time until the core is stable, if it stays healthy.
        fn steady_after(&mut self) -> f64 {
            let from = self.now;
            while !self.is_steady() {
                self.pass(0.2, true, false);
            }
            (self.now.0 - from.0) as f64 / SECOND as f64
        }
    }

    #[test]
    fn a_core_is_stable_soon_after_one_outage() {
        let mut core = Core::new();
        assert!(core.steady_after() < 2.0);
        core.pass(60.0, false, false);
        assert_eq!((core.health.silent_ns(core.now), core.is_steady()), (60 * SECOND, false));
        core.pass(0.2, true, false);
        assert!(!core.is_steady() && !core.health.is_degraded(core.now));
        assert!(core.steady_after() < 4.0);
    }

    #[test]
    fn a_flapping_core_is_degraded_and_recovers_slowly() {
        let mut core = Core::new();
        let mut stops = 0;
        while !core.health.is_degraded(core.now) {
            core.pass(1.0, false, false);
            core.pass(4.0, true, false);
            stops += 1;
        }
        assert!((3..=6).contains(&stops), "{stops}");
        let first = core.steady_after();
        assert!(first > 20.0, "{first}");
        for _ in 0..5 {
            core.pass(1.0, false, false);
            core.pass(4.0, true, false);
        }
        assert!(core.steady_after() > 4.0 * first);
    }

    #[test]
    fn only_persistent_lag_degrades_a_core() {
        let mut core = Core::new();
        for _ in 0..20 {
            core.pass(2.0, true, true);
            core.pass(4.0, true, false);
            assert!(!core.health.is_degraded(core.now));
        }
        core.pass(20.0, true, true);
        assert!(core.health.is_degraded(core.now) && !core.is_steady());
        assert!(core.steady_after() > 20.0);
    }

    #[test]
    fn a_stalled_core_suspects_no_peer() {
        let mut now = Time(SECOND);
        let mut detector = FailureDetector::new(now, PERIOD_NS);
        detector.add_peer(now);
        let round = |detector: &mut FailureDetector, now| {
            detector.heartbeat(0, now);
            detector.end_round(now, &BTreeSet::new(), HashMap::new());
        };
        for _ in 0..10 {
            now = now.after(PERIOD_NS);
            round(&mut detector, now);
        }
        for _ in 0..5 {
            now = now.after(2 * SECOND);
            round(&mut detector, now);
        }
        assert!(detector.is_degraded(None, now) && !detector.is_degraded(Some(0), now));
        assert!(detector.is_steady(0, now));
    }

    #[test]
    fn missed_heartbeats_exclude_local_stalls() {
        let mut now = Time(SECOND);
        let mut detector = FailureDetector::new(now, PERIOD_NS);
        detector.add_peer(now);
        assert_eq!(detector.healthy_for(2 * SECOND, now), Some(2 * SECOND));
        // Runs rounds without heartbeats from the peer. Returns how many periods it has missed.
        let mut pass = |rounds: u32, round_ns: u64| {
            for _ in 0..rounds {
                now = now.after(round_ns);
                detector.end_round(now, &BTreeSet::new(), HashMap::new());
            }
            (detector.others[0].silent_ns(now) / PERIOD_NS, detector.healthy_for(2 * SECOND, now))
        };
        assert_eq!(pass(7, PERIOD_NS), (7, Some(3 * PERIOD_NS)));
        assert_eq!(pass(1, 3 * SECOND), (7, Some(3 * PERIOD_NS)), "this core was not listening");
        assert_eq!(pass(3, PERIOD_NS), (10, None));
    }

    #[test]
    fn a_core_to_which_most_others_seem_degraded_is_degraded_itself() {
        let mut now = Time(SECOND);
        let mut detector = FailureDetector::new(now, PERIOD_NS);
        for _ in 0..4 {
            detector.add_peer(now);
        }
        // Some of the cores are behind in every round for half a minute.
        let mut rounds = |lagging: &[usize]| {
            let lagging = lagging.iter().copied().map(Some).collect();
            for _ in 0..150 {
                now = now.after(PERIOD_NS);
                for core in 0..4 {
                    detector.heartbeat(core, now);
                }
                detector.end_round(now, &lagging, HashMap::new());
            }
            let degraded = [None, Some(0), Some(1), Some(2)].map(|core| detector.is_degraded(core, now));
            (degraded, detector.failing(2 * SECOND, now).len())
        };
        assert_eq!(rounds(&[1]), ([false, false, true, false], 1));
        assert_eq!(rounds(&[0, 1, 2]), ([true, false, false, false], 0));
    }
}
