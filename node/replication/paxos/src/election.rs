//! Leader failure detection, probing (pre-vote) and election timeouts.
//!
//! Before campaigning, a member asks the others whether *they* can reach the leader, since often only its own link is
//! broken (a gray failure). This avoids needless elections but is not required for safety, so it is bounded: after
//! several such responses the member reports to the control plane and campaigns anyway.

use crate::configuration::MemberId;
use crate::message::Message;
use crate::output::Action;
use crate::replica::{Binding, Replica, ReplicaRole, Role, Step};
use crate::settings::{Environment, ROUND_MAX, Time, trap};
use evenkeel_model::Ballot;

/// First election rank for members with corrupt data.
const DAMAGED_RANK: usize = 15;
/// Election rank of a replica that is not in its own configuration.
const NON_MEMBER_RANK: usize = 40;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FollowerState {
    leader: Ballot,
    /// The highest round seen; the next campaign uses a higher one.
    round: u64,
    /// How often peers have reported that they can reach the leader.
    blocked: u8,
    probe: Option<Probe>,
}

/// Members that reported the leader unreachable; one bit per entry of [`Replica::possible_voters`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Probe {
    unreached: u8,
}

impl FollowerState {
    pub fn of(leader: Ballot) -> FollowerState {
        FollowerState { leader, ..FollowerState::default() }
    }

    /// The last known leader's ballot; the lowest ballot if there was none.
    pub fn leader_ballot(&self) -> Ballot {
        self.leader
    }

    /// The leader, if known under the current ballot.
    pub fn leader(&self, promised: Ballot) -> Option<MemberId> {
        (self.leader == promised && promised != Ballot::default()).then_some(MemberId(promised.replica))
    }

    /// Records contact from the leader, which makes a probe unnecessary.
    pub fn on_contact(&mut self) {
        self.blocked = 0;
        self.probe = None;
    }

    /// Records a ballot promised by another member.
    pub fn observed(&mut self, ballot: Ballot) {
        self.round = self.round.max(ballot.round);
    }
}

impl Replica {
    pub(crate) fn on_follower_time<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        if !self.can_campaign(step) {
            self.wake = None;
            return;
        }
        if self.bound_live(step) {
            self.wake = None;
            if let Some(following) = self.following() {
                following.on_contact();
            }
            return;
        }
        match self.wake {
            None => self.wait_for_leader(step),
            Some(wake) if step.now < wake => {}
            Some(_) => self.on_follower_due(step),
        }
    }

    fn on_follower_due<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        // A candidate may be waiting for this member's promise to become durable. A higher ballot would void it.
        if self.durable < self.written && !trap!(step.env, SlowVoterCampaigns) {
            self.wait_for_leader(step);
            return;
        }
        let Some(following) = self.following() else { return };
        match following.probe.take() {
            Some(probe) if self.unreached_by_quorum(probe) => self.campaign(step),
            Some(_) | None => self.probe(step),
        }
    }

    /// Probes the peers about the leader. Campaigns immediately if there never was a leader, there are no peers, or
    /// this replica is not in its own configuration, whose members may all be gone.
    fn probe<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let configuration = *self.log.configuration();
        let has_peers = configuration.contains(self.id()) && configuration.ids() != [self.id()];
        if self.promised == Ballot::default() || !has_peers {
            self.campaign(step);
            return;
        }
        for id in self.possible_voters().filter(|&id| id != self.id()) {
            self.send(step, id, Message::Probe { ballot: self.promised });
        }
        if let Some(following) = self.following() {
            following.probe = Some(Probe::default());
        }
        self.wake = Some(step.now.after(step.election_round_ns()));
    }

    /// Whether this member probes `other` before campaigning.
    pub(crate) fn probes(&self, other: MemberId) -> bool {
        self.log.configuration().contains(self.id()) && self.possible_voters().any(|id| id == other)
    }

    pub(crate) fn on_probe<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
    ) {
        let leader = match &self.role {
            Role::Leading(leading) if self.holds_lease(step) => leading.ballot,
            Role::Following(_) | Role::Campaigning(_) if self.bound_live(step) => self.bound.ballot,
            _ => Ballot::default(),
        };
        self.send(step, from, Message::ProbeReply { ballot, leader });
    }

    pub(crate) fn on_probe_reply<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        leader: Ballot,
    ) {
        if leader.replica == self.id().0 && self.following().is_some() {
            // The sender is bound to this member, which no longer leads; the message that said so was lost.
            let others = self.possible_voters().filter(|&id| id != self.id() && id != from);
            for id in others.chain([from]) {
                self.send(step, id, Message::Relinquish { ballot: leader, to: None });
            }
        }
        let reachable = leader != Ballot::default() && leader.replica != self.id().0;
        if reachable && leader.replica != from.0 {
            // If that member does lead, it ignores this. If not, it releases the members that are bound to it.
            self.send(step, MemberId(leader.replica), Message::ProbeReply { ballot, leader });
        }
        let Some(at) = self.possible_voters().position(|id| id == from) else { return };
        if ballot != self.promised {
            return;
        }
        let Some(following) = self.following() else { return };
        let Some(probe) = &mut following.probe else { return };
        if reachable {
            following.probe = None;
            self.on_blocked(step, ballot);
            return;
        }
        probe.unreached |= 1 << at;
        let probe = *probe;
        let all = self
            .possible_voters()
            .enumerate()
            .all(|(at, id)| id == self.id() || id.0 == ballot.replica || probe.unreached & 1 << at != 0);
        if all && self.unreached_by_quorum(probe) {
            self.campaign(step);
        }
    }

    /// Another member reaches the leader that this one does not reach.
    fn on_blocked<F: Environment>(&mut self, step: &mut Step<'_, F>, ballot: Ballot) {
        let most = step.env.settings().blocked_probes_max;
        self.wake = Some(step.now.after(self.timeout_ns(step)));
        let Some(following) = self.following() else { return };
        following.blocked = following.blocked.saturating_add(1);
        let blocked = following.blocked;
        if blocked == most {
            step.out.push(Action::Blocked { ballot });
        }
        if blocked >= most && !trap!(step.env, ProbeBlocksForEver) {
            self.campaign(step);
        }
    }

    fn unreached_by_quorum(&self, probe: Probe) -> bool {
        self.may_elect(|id| {
            let at = self.possible_voters().position(|member| member == id);
            id == self.id() || at.is_some_and(|at| probe.unreached & 1 << at != 0)
        })
    }

    /// The members, plus those added by a pending change. That change may already be chosen, and the members it removes
    /// permanently gone.
    pub(crate) fn possible_voters(&self) -> impl Iterator<Item = MemberId> + use<> {
        let present = *self.log.configuration();
        let next = self.log.pending().copied().into_iter().flat_map(|next| next.members());
        let added = next.filter(move |member| !present.contains(member.id));
        present.members().chain(added).map(|member| member.id)
    }

    /// Whether the members satisfying `holds` might elect a leader: a majority of the current or the pending
    /// configuration. Only phase 1 shows which one applies.
    pub fn may_elect(&self, holds: impl Fn(MemberId) -> bool) -> bool {
        let next = self.log.pending();
        self.log.configuration().quorum(&holds) || next.is_some_and(|next| next.quorum(&holds))
    }

    pub(crate) fn on_relinquish<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        ballot: Ballot,
        to: Option<MemberId>,
    ) {
        let is_reachable = step.env.received(MemberId(ballot.replica)).live(step.now);
        self.succession.on_relinquish(ballot, to, is_reachable);
        let any = trap!(step.env, AnyRelinquishUnbinds);
        if self.bound.ballot != ballot && !any || self.following().is_none() {
            return;
        }
        self.bound = Binding::default();
        self.follow(step, Ballot::default());
        if to == Some(self.id()) {
            self.campaign(step);
        } else {
            self.wait_for_leader(step);
        }
    }

    /// Whether this member may campaign: it is a storage replica and has not been removed. It need not know that it is
    /// a voter: the swap that added it may have been chosen without its knowledge, and it may be the only possible
    /// leader. Phase 1 decides.
    pub(crate) fn can_campaign<F: Environment>(&self, step: &Step<'_, F>) -> bool {
        !self.is_blank() && !self.removed && (self.has_tree() || trap!(step.env, LogReplicaLeads))
    }

    /// The ballot for this member's next campaign; `None` if it may not begin one now.
    pub(crate) fn next_ballot<F: Environment>(&mut self, step: &Step<'_, F>) -> Option<Ballot> {
        let bound = self.bound_live(step) && !trap!(step.env, BoundMemberPromises);
        if !self.can_campaign(step) || bound {
            return None;
        }
        if step.now < self.votes_from && !trap!(step.env, VoteWithoutWait) {
            self.wake = Some(self.votes_from);
            return None;
        }
        let observed = match &self.role {
            Role::Following(following) => following.round,
            Role::Campaigning(_) => 0,
            Role::Leading(_) => return None,
        };
        let round =
            self.promised.round.max(observed).checked_add(1).expect("rounds are bounded where they come in");
        (round <= ROUND_MAX).then_some(Ballot { round, replica: self.id().0 })
    }

    /// The election timeout. It grows with rank and varies per round, to avoid duelling candidates. Members with
    /// corrupt data defer to the others. A replica outside its own configuration waits longest, so that it cannot
    /// disrupt an election among the known members.
    pub(crate) fn timeout_ns<F: Environment>(&self, step: &Step<'_, F>) -> u64 {
        let wait_ns = step.env.settings().election_wait_ns;
        let configuration = self.log.pending().unwrap_or(self.log.configuration());
        let rank = match configuration.ids().iter().position(|&id| id == self.id()) {
            None => NON_MEMBER_RANK,
            Some(_) if self.outside => NON_MEMBER_RANK,
            Some(position) if step.env.is_damaged(self.id()) => DAMAGED_RANK + position,
            Some(position) => position,
        };
        let mixed = (u64::from(self.id().0) << 32 ^ self.promised.round)
            .wrapping_add(0x9E37_79B9_7F4A_7C15)
            .wrapping_mul(0xBF58_476D_1CE4_E5B9);
        // Without a known leader, another member's election may be under way.
        let path_ns =
            if self.role() == ReplicaRole::Follower(None) { 2 * step.env.round_trip_ns() } else { 0 };
        // A candidate's prepares leave after a durable write, and must arrive before the next rank campaigns.
        let rank_ns = wait_ns / 2 + step.write_latency_ns() * 5 / 4;
        path_ns + wait_ns + rank as u64 * rank_ns + (mixed >> 33) % wait_ns.max(1)
    }

    /// Reverts to a follower without a leader, to retry later.
    pub(crate) fn back_off<F: Environment>(&mut self, step: &mut Step<'_, F>, observed: Ballot) {
        self.follow(step, Ballot::default());
        if let Some(following) = self.following() {
            following.observed(observed);
        }
        let pause: Time = step.now.after(self.timeout_ns(step));
        self.wake = Some(pause);
        if self.is_sole() {
            // No other member can lead.
            self.campaign(step);
        }
    }
}
