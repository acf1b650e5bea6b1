//! Support: heartbeat-based grants between pairs of cores, on which leases rest. The cost is independent of the number
//! of groups.
//!
//! Once per period, each core requests support from every core it shares a group with, and responds to theirs. The
//! requester times the grant from when it *sent* the request. The grantor times it from *arrival* and adds a margin for
//! clock drift, so it always expires first on the requester. Lapsed support is never revived: new support has a new
//! epoch, which invalidates earlier bindings.
//!
//! A requester that cannot trust its clock uses the same messages to *confirm* its support. An answer to a request shows
//! that its epoch lasted until the request arrived, whatever the clocks did.
//!
//! This module is unaware of groups and ballots; `lease.rs` defines what support means to a group.

#[cfg(feature = "traps")]
use crate::settings::Mutation;
use crate::settings::{Grant, Time};
use rkyv::{Archive, Deserialize, Serialize};

/// Timing of support.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SupportSettings {
    /// How long the requester may rely on support, from sending its request.
    pub lease_ns: u64,
    /// Extra time for which the grantor honours support, timed from the request's arrival. Must exceed the clock drift
    /// over one lease.
    pub drift_ns: u64,
    /// Heartbeat interval.
    pub period_ns: u64,
    /// The enabled mutant.
    #[cfg(feature = "traps")]
    pub trap: Option<Mutation>,
}

impl Default for SupportSettings {
    fn default() -> SupportSettings {
        SupportSettings {
            lease_ns: 1_000_000_000,
            drift_ns: 10_000_000,
            period_ns: 200_000_000,
            #[cfg(feature = "traps")]
            trap: None,
        }
    }
}

/// The heartbeat between two cores. It may be lost, duplicated or reordered.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Support {
    /// The sender's incarnation; increases with each start.
    pub incarnation: u32,
    /// Send time on the sender's clock, if it requests support. A core whose WAL is stalled does not.
    pub request: Option<Time>,
    /// The response to the latest request received. A request without one comes from a core that does not know this one
    /// yet, or any more, or that confirms its support. It is waiting for a response.
    pub answer: Option<Answer>,
}

/// Support that the sender gives to the receiver.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Answer {
    /// The incarnation in which the receiver requested support.
    pub incarnation: u32,
    /// The request's send time, on the requester's clock.
    pub asked: Time,
    /// The epoch: an uninterrupted period of support.
    pub epoch: u64,
}

/// The support between one core and its peers. The shell numbers the peers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SupportTable {
    settings: SupportSettings,
    incarnation: u32,
    epochs: u32,
    now: Time,
    /// When all support granted by earlier incarnations expires. Nothing else is known about it.
    prior_until: Time,
    /// Responses to requests sent before this time are ignored.
    valid_from: Time,
    peers: Vec<Peer>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Peer {
    incarnation: u32,
    requested_at: Time,
    given: Grant,
    received: Grant,
    /// The next message must be a request without an answer.
    is_doubted: bool,
}

impl SupportTable {
    /// Creates the state for a core's `incarnation`, counted from 1. Its members vote from `prior_until`, when all
    /// support granted by earlier incarnations has expired.
    ///
    /// # Panics
    /// If `incarnation` is 0.
    pub fn new(settings: SupportSettings, incarnation: u32, peers: usize, prior_until: Time) -> SupportTable {
        assert!(incarnation > 0, "incarnations are counted from 1");
        SupportTable {
            settings,
            incarnation,
            epochs: 0,
            now: Time::default(),
            prior_until,
            valid_from: Time::default(),
            peers: vec![Peer::default(); peers],
        }
    }

    /// Adds a peer and returns its number.
    pub fn add_peer(&mut self) -> usize {
        self.peers.push(Peer::default());
        self.peers.len() - 1
    }

    /// How long the core must not vote after a crash, since it may have supported any peer.
    pub fn restart_wait_ns(settings: &SupportSettings) -> u64 {
        settings.lease_ns + settings.drift_ns
    }

    /// When all support granted by this core, in any incarnation, expires. A clean shutdown persists this, so that the
    /// next incarnation on the same clock need not wait a full lease to vote. (Shutdown does not revoke support: the
    /// leases outlive it, while the bindings are forgotten.)
    pub fn granted_until(&self) -> Time {
        self.peers.iter().map(|peer| peer.given.until).fold(self.prior_until, Time::max)
    }

    /// Invalidates all received support after a suspected clock pause. Only support requested from now on counts. A
    /// grantor whose support never lapsed responds with the same epoch.
    pub fn invalidate(&mut self, now: Time) {
        self.now = self.clock(now).after(1);
        self.valid_from = self.now;
        for peer in &mut self.peers {
            peer.received.until = Time::default();
            peer.is_doubted = true;
        }
    }

    /// A time that no request has carried yet. Requests that carry it, or a later one, are sent after this call, even
    /// if the clock stands still.
    pub fn next_request(&self, now: Time) -> Time {
        self.now.max(now).after(u64::from(!self.mutant_earlier_request()))
    }

    /// The time at which only the support that was requested at `since` or later is live. A lease that holds then is
    /// confirmed by a quorum.
    pub fn confirmed_at(&self, since: Time) -> Time {
        since.after(self.settings.lease_ns - 1)
    }

    /// Whether `peer` has answered a request of `since` or later.
    pub fn has_answered(&self, peer: usize, since: Time) -> bool {
        self.peers[peer].received.live(self.confirmed_at(since))
    }

    /// A request of `since` or later. It has no answer, so peers of every release respond at once.
    pub fn confirmation_request(&mut self, since: Time) -> Support {
        Support { incarnation: self.incarnation, request: Some(self.clock(since)), answer: None }
    }

    /// The support that `peer` gives to this core.
    pub fn received(&self, peer: usize) -> Grant {
        self.peers[peer].received
    }

    /// The support that this core gives to `peer`.
    pub fn given(&self, peer: usize) -> Grant {
        self.peers[peer].given
    }

    /// The periodic heartbeat for `peer`. `log_moves` is whether this core's WAL is making progress.
    pub fn message(&mut self, now: Time, peer: usize, log_moves: bool) -> Support {
        let now = self.clock(now);
        let wants_support = log_moves || self.mutant_stuck();
        let omits_answer = wants_support && self.peers[peer].is_doubted;
        if omits_answer {
            self.peers[peer].is_doubted = false;
        }
        let other = &self.peers[peer];
        Support {
            incarnation: self.incarnation,
            request: wants_support.then_some(now),
            answer: (other.given.live(now) && !omits_answer).then_some(Answer {
                incarnation: other.incarnation,
                asked: other.requested_at,
                epoch: other.given.epoch,
            }),
        }
    }

    /// Handles a heartbeat. Returns whether support began in either direction, in which case the groups shared with
    /// this peer must be notified.
    pub fn receive(&mut self, now: Time, peer: usize, message: &Support) -> bool {
        let now = self.clock(now);
        let mut began = self.receive_request(now, peer, message);
        if let Some(answer) = message.answer {
            began |= self.receive_answer(now, peer, answer);
        }
        began
    }

    fn receive_request(&mut self, now: Time, peer: usize, message: &Support) -> bool {
        let Some(requested_at) = message.request else { return false };
        let other = self.peers[peer];
        if message.incarnation < other.incarnation {
            return false;
        }
        let restarted = message.incarnation > other.incarnation;
        let lapsed = !other.given.live(now) && !self.mutant_lapse(&other);
        let mut given = other.given;
        if restarted || lapsed {
            self.epochs = self.epochs.checked_add(1).expect("2^32 lapses outlast any process");
            given.epoch = u64::from(self.incarnation) << 32 | u64::from(self.epochs);
            assert!(given.epoch > other.given.epoch, "a new epoch voids the bindings of all earlier ones");
        }
        let counted_from = self.grantor_start(now, requested_at);
        given.until = given.until.max(counted_from.after(self.settings.lease_ns + self.settings.drift_ns));
        let requested_at = if restarted { requested_at } else { requested_at.max(other.requested_at) };
        self.peers[peer] = Peer { incarnation: message.incarnation, requested_at, given, ..other };
        restarted || lapsed
    }

    fn receive_answer(&mut self, now: Time, peer: usize, answer: Answer) -> bool {
        let lease_ns = self.settings.lease_ns;
        let counted_from = self.holder_start(now, answer.asked);
        let received = &mut self.peers[peer].received;
        let is_void = answer.incarnation != self.incarnation || answer.asked < self.valid_from;
        if is_void || answer.epoch < received.epoch {
            return false;
        }
        let began = answer.epoch > received.epoch || !received.live(now);
        let until = counted_from.after(lease_ns);
        if answer.epoch > received.epoch {
            *received = Grant { epoch: answer.epoch, until };
        } else {
            received.until = received.until.max(until);
        }
        began
    }

    /// The time, which never goes backwards.
    fn clock(&mut self, now: Time) -> Time {
        self.now = self.now.max(now);
        self.now
    }
}

/// Hooks for mutants.
#[cfg(feature = "traps")]
impl SupportTable {
    /// Disables the mutant.
    pub fn disable_mutant(&mut self) {
        self.settings.trap = None;
    }

    fn has_mutant(&self, trap: Mutation) -> bool {
        self.settings.trap == Some(trap)
    }

    fn mutant_stuck(&self) -> bool {
        self.has_mutant(Mutation::StuckDiskRenews)
    }

    fn mutant_earlier_request(&self) -> bool {
        self.has_mutant(Mutation::EarlierRequestConfirms)
    }

    fn mutant_lapse(&self, other: &Peer) -> bool {
        self.has_mutant(Mutation::LapseForgotten) && other.given.epoch != 0
    }

    fn grantor_start(&self, now: Time, requested_at: Time) -> Time {
        if self.has_mutant(Mutation::SupportFromSending) { requested_at } else { now }
    }

    fn holder_start(&self, now: Time, requested_at: Time) -> Time {
        if self.has_mutant(Mutation::LeaseFromArrival) { now } else { requested_at }
    }
}

#[cfg(not(feature = "traps"))]
impl SupportTable {
    fn mutant_stuck(&self) -> bool {
        false
    }

    fn mutant_earlier_request(&self) -> bool {
        false
    }

    fn mutant_lapse(&self, _other: &Peer) -> bool {
        false
    }

    fn grantor_start(&self, now: Time, _requested_at: Time) -> Time {
        now
    }

    fn holder_start(&self, _now: Time, requested_at: Time) -> Time {
        requested_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair() -> [SupportTable; 2] {
        let settings =
            SupportSettings { lease_ns: 100, drift_ns: 10, period_ns: 20, ..SupportSettings::default() };
        [
            SupportTable::new(settings.clone(), 1, 1, Time::default()),
            SupportTable::new(settings, 1, 1, Time::default()),
        ]
    }

    /// One exchange: the first core asks at `requested_at`, the second answers at `answered` on its own clock, and
    /// the answer arrives at `arrived`.
    fn exchange(pair: &mut [SupportTable; 2], requested_at: u64, answered: u64, arrived: u64) {
        let request = pair[0].message(Time(requested_at), 0, true);
        pair[1].receive(Time(answered), 0, &request);
        let answer = pair[1].message(Time(answered), 0, true);
        pair[0].receive(Time(arrived), 0, &answer);
    }

    #[test]
    fn the_requester_counts_from_sending_and_the_grantor_from_arrival() {
        let mut pair = pair();
        exchange(&mut pair, 1000, 5030, 1060);
        assert_eq!(pair[0].received(0).until, Time(1100));
        assert_eq!(pair[1].given(0).until, Time(5140));
        assert_eq!(pair[0].received(0).epoch, pair[1].given(0).epoch);
    }

    #[test]
    fn support_that_lapsed_comes_back_as_another_epoch() {
        let mut pair = pair();
        exchange(&mut pair, 1000, 5000, 1010);
        let first = pair[0].received(0).epoch;
        exchange(&mut pair, 1090, 5109, 1095);
        assert_eq!(pair[0].received(0).epoch, first);
        exchange(&mut pair, 1200, 5219, 1210);
        assert!(pair[0].received(0).epoch > first);
    }

    #[test]
    fn a_restarted_core_gets_new_support() {
        let mut pair = pair();
        exchange(&mut pair, 1000, 5000, 1010);
        let first = pair[1].given(0).epoch;
        let stale = pair[0].message(Time(1020), 0, true);
        pair[0] = SupportTable::new(pair[0].settings.clone(), 2, 1, Time::default());
        exchange(&mut pair, 1030, 5030, 1040);
        let second = pair[1].given(0).epoch;
        assert!(second > first);
        pair[1].receive(Time(5040), 0, &stale);
        assert_eq!(pair[1].given(0).epoch, second, "a request from its previous incarnation is ignored");
    }

    #[test]
    fn a_core_with_a_stuck_wal_requests_no_support() {
        let mut pair = pair();
        assert_eq!(pair[0].message(Time(1), 0, false).request, None);
        let mutated = SupportSettings { trap: Some(Mutation::StuckDiskRenews), ..SupportSettings::default() };
        assert!(
            SupportTable::new(mutated, 1, 1, Time::default()).message(Time(1), 0, false).request.is_some()
        );
    }

    #[test]
    fn grants_of_earlier_incarnations_survive_restarts() {
        let settings = SupportSettings::default();
        let second = SupportTable::new(settings.clone(), 2, 1, Time(500));
        assert_eq!(second.granted_until(), Time(500), "it has given nothing itself");
        let third = SupportTable::new(settings, 3, 1, second.granted_until());
        assert_eq!(third.granted_until(), Time(500));
    }

    #[test]
    fn only_requests_sent_after_a_pause_count() {
        let mut pair = pair();
        exchange(&mut pair, 1000, 5000, 1010);
        let before = pair[0].received(0);
        let on_its_way = pair[1].message(Time(5001), 0, true);
        pair[0].invalidate(Time(1020));
        assert!(!pair[0].received(0).live(Time(1020)));
        pair[0].receive(Time(1020), 0, &on_its_way);
        assert!(!pair[0].received(0).live(Time(1020)), "it was asked for before the pause");
        assert_eq!(pair[0].message(Time(1020), 0, true).answer, None, "it asks, and is answered at once");
        exchange(&mut pair, 1020, 5030, 1025);
        assert!(pair[0].received(0).live(Time(1025)));
        assert_eq!(pair[0].received(0).epoch, before.epoch, "the giver has supported it all the while");
    }

    #[test]
    fn only_a_later_request_confirms_support_although_the_clock_stands_still() {
        let mut pair = pair();
        for _ in 0..3 {
            exchange(&mut pair, 1000, 5000, 1000);
            let since = pair[0].next_request(Time(1000));
            assert!(!pair[0].has_answered(0, since));
            let request = pair[0].confirmation_request(since);
            pair[1].receive(Time(5000), 0, &request);
            let answer = pair[1].message(Time(5000), 0, false);
            pair[0].receive(Time(1000), 0, &answer);
            assert!(pair[0].has_answered(0, since));
        }
    }

    #[test]
    fn a_clock_that_goes_backwards_prolongs_nothing() {
        let mut pair = pair();
        exchange(&mut pair, 1000, 5000, 1010);
        assert_eq!(pair[0].message(Time(900), 0, true).request, Some(Time(1010)));
    }
}
