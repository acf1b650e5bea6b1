//! Phase 2: the leader proposes entries, replicates them and counts votes.
//!
//! The leader sends accepts in parallel with its own log write. Writes proposed together share one accept per member.
//! While a member has two accepts unacknowledged, further writes are batched for the next. Each acknowledgement reports
//! how far the follower's log matches, and entries on a quorum are chosen. Nothing is proposed after a pending swap
//! (here, any configuration entry), which needs a quorum of both the old and the new members.

use crate::configuration::{Configuration, Member, MemberId, MemberKind};
use crate::election::FollowerState;
use crate::entry::{Anchor, EntryKind, Vote};
use crate::membership::PendingChange;
use crate::message::Message;
use crate::output::{Action, Output, Record, Token};
use crate::replica::{ProposeError, Replica, ReplicaRole, Role, Step};
use crate::settings::{Environment, Settings, Time, trap};
use crate::succession::ElectionCause;
use evenkeel_model::{Ballot, Slot};
use std::collections::VecDeque;

/// With this backlog on a link, further entries stay in the log. Admission keeps the quorum's links at half of it.
const LINK_FULL_NS: u64 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leadership {
    pub ballot: Ballot,
    /// The other members, including those of a pending swap and learners.
    pub peers: Vec<Peer>,
    /// The leader's in-flight writes, each with the last slot it makes durable.
    writes: VecDeque<(Token, Slot)>,
    /// The leader's own log is durable under this ballot up to here.
    own: Slot,
    /// The first slot that this leader proposed itself; 0 until then. Once it is chosen, the leader knows everything
    /// that was chosen before.
    pub opened: Slot,
    /// The membership change that is waiting for its learners to catch up.
    pub joining: Option<PendingChange>,
    /// When this leader lost quorum support.
    isolated_at: Option<Time>,
}

/// The leader's replication state for one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub member: Member,
    /// Its durable log equals the leader's up to here.
    pub matched: Slot,
    /// Retransmission starts after this slot.
    pub resend_after: Slot,
    /// Entries have been sent up to here.
    pub sent: Slot,
    /// The slot preceding the last batch of entries, and when that batch was sent.
    last_from: Slot,
    last_at: Time,
    /// If `resend_after` still equals this, the member has made no progress since the last tick.
    resend_after_last_tick: Slot,
    backoff: Backoff,
    /// Older entries for this member are being read from the log.
    pub loading: bool,
    /// The member has been notified that the entries it needs are trimmed. Nothing is sent until it reports having
    /// restarted its log; the notice is resent after a while.
    pub awaits_snapshot: bool,
    /// The member could not append, so everything was resent. Further rejections refer to earlier messages and are
    /// ignored until it makes progress or time passes.
    pub rewound: bool,
    /// The epoch of support under which the member is bound to this leader; 0 if it is not bound.
    pub epoch: u64,
    /// The epoch of support under which the member was last asked to bind itself.
    requested_epoch: u64,
}

/// Spaces out retransmissions to a member that is silent, because they add to whatever overloads it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Backoff {
    /// The timeouts to skip now, and after the next retransmission.
    skipped: u8,
    skipped_next: u8,
}

impl Backoff {
    /// Whether to retransmit at this timeout.
    fn is_due(&mut self, timeouts_max: u8) -> bool {
        if self.skipped > 0 {
            self.skipped -= 1;
            return false;
        }
        (self.skipped, self.skipped_next) =
            (self.skipped_next, (2 * self.skipped_next + 1).min(timeouts_max - 1));
        true
    }
}

impl Peer {
    pub fn new(member: Member, resend_after: Slot) -> Peer {
        let matched = Slot(0);
        Peer {
            member,
            matched,
            resend_after,
            sent: resend_after,
            last_from: Slot(0),
            last_at: Time(0),
            resend_after_last_tick: resend_after,
            backoff: Backoff::default(),
            loading: false,
            awaits_snapshot: false,
            rewound: false,
            epoch: 0,
            requested_epoch: 0,
        }
    }

    /// Resumes after the last entry that the member is known to have.
    fn rewind(&mut self) {
        self.sent = self.resend_after;
        (self.loading, self.awaits_snapshot, self.rewound) = (false, false, false);
    }

    /// Whether entries were resent after a timeout, and the member has acknowledged none since.
    pub fn is_stalled(&self) -> bool {
        self.backoff != Backoff::default() && self.resend_after == self.resend_after_last_tick
    }

    /// Whether to hold back a few unsent entries for batching. True while the member has two unacknowledged messages:
    /// its WAL has at most two writes in flight, so more would only queue there.
    fn is_batching(&self, now: Time, end: Slot, settings: &Settings) -> bool {
        let few = end.0 - self.sent.0 < settings.entries_per_message_max as u64;
        few && self.resend_after < self.last_from.min(self.sent)
            && now < self.last_at.after(settings.batch_wait_ns)
    }

    /// Whether the first unacknowledged entry has not yet had a full timeout since it left the link's queue.
    pub fn awaits_link<F: Environment>(&self, step: &Step<'_, F>) -> bool {
        self.resend_after < self.sent
            && step.env.is_delayed(self.member.id, self.resend_after.next(), step.resend_ns())
    }

    /// Whether replication to the member is paused.
    fn is_paused(&self) -> bool {
        self.loading || self.awaits_snapshot
    }
}

impl Leadership {
    pub fn peer(&self, id: MemberId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.member.id == id)
    }

    pub fn heap_bytes(&self) -> usize {
        size_of::<Leadership>()
            + self.peers.capacity() * size_of::<Peer>()
            + self.writes.capacity() * size_of::<(Token, Slot)>()
    }

    pub fn shrink(&mut self) {
        self.peers.shrink_to_fit();
        self.writes.shrink_to_fit();
    }

    /// How far the durable log of a member is known to equal this leader's.
    pub fn durable(&self, me: MemberId, id: MemberId) -> Slot {
        if id == me { self.own } else { self.peer(id).map_or(Slot(0), |peer| peer.matched) }
    }

    /// The greatest slot up to which a quorum has durable logs.
    fn quorum_slot(&self, me: MemberId, configuration: &Configuration) -> Slot {
        let mut slots = [Slot(0); crate::MEMBERS_MAX];
        let ids = configuration.ids();
        for (slot, &id) in slots.iter_mut().zip(ids) {
            *slot = self.durable(me, id);
        }
        let slots = &mut slots[..ids.len()];
        slots.sort_unstable_by(|a, b| b.cmp(a));
        slots[ids.len() / 2]
    }
}

impl Replica {
    /// Proposes writes with these chained checksums, in order, after [`Replica::end`], and returns the first slot.
    /// Nothing is sent until [`Replica::send_proposed`]. [`Action::Committed`] reports when they are chosen. If
    /// leadership is lost first, a later leader may still get them chosen.
    pub fn propose(
        &mut self,
        now: Time,
        checksums: &[u128],
        env: &impl Environment,
        out: &mut Output,
    ) -> Result<Slot, ProposeError> {
        let mut step = self.begin_step(now, env, out);
        let Role::Leading(leading) = &self.role else { return Err(self.refusal()) };
        // A pending swap must stay the last entry: a candidate takes any later one as proof that the swap was chosen.
        let swapping = self.log.pending().is_some() || leading.opened == Slot(0);
        if swapping && !trap!(env, ProposePastSwap) || self.has_ended(env) {
            return Err(ProposeError::SwapPending);
        }
        if self.log.len() + checksums.len() > env.settings().entries_in_flight_max {
            return Err(ProposeError::Full);
        }
        let first = self.log.end().slot.next();
        self.append_own(&mut step, checksums, EntryKind::Command);
        Ok(first)
    }

    /// Sends all proposals since the last call to the other members.
    pub fn send_proposed(&mut self, now: Time, env: &impl Environment, out: &mut Output) {
        let mut step = self.begin_step(now, env, out);
        self.replicate_all(&mut step);
    }

    pub(crate) fn refusal(&self) -> ProposeError {
        match self.standing() {
            ReplicaRole::Follower(leader) => ProposeError::NotLeader(leader),
            ReplicaRole::Candidate | ReplicaRole::Leader => ProposeError::NotLeader(None),
        }
    }

    /// The commit notice for members that do not know that everything is chosen. It is piggybacked on the next support
    /// heartbeat, so an idle group sends nothing itself.
    pub fn announcement(&self) -> Option<Message> {
        match &self.role {
            Role::Leading(_) => Some(Message::Commit { chosen: self.log.chosen() }),
            Role::Following(_) | Role::Campaigning(_) => None,
        }
    }

    /// Becomes leader: re-accepts the adopted log under the new ballot and proposes a no-op after it.
    pub(crate) fn lead<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let ballot = self.promised;
        let (chosen, end) = (self.log.chosen(), self.log.end());
        let me = self.id();
        let configuration = *self.log.configuration();
        let mut peers: Vec<Peer> =
            configuration.members().map(|member| Peer::new(member, chosen.slot)).collect();
        if let Some(pending) = self.log.pending() {
            let added = pending.members().filter(|member| !configuration.contains(member.id));
            peers.extend(added.map(|member| Peer::new(member, chosen.slot)));
        }
        peers.retain(|peer| peer.member.id != me);
        self.role = Role::Leading(Box::new(Leadership {
            ballot,
            peers,
            writes: VecDeque::new(),
            own: chosen.slot,
            opened: Slot(0),
            joining: None,
            isolated_at: None,
        }));
        step.out.push(Action::Leadership { ballot, leads: true });
        step.out.push(self.succession.on_elected(ballot));
        // Under their old ballots, adopted entries could reach a quorum and still lose the next election to entries of
        // a ballot in between.
        self.log.reaccept(end.slot, ballot);
        let (mut after, mut again) = (self.log.end(), 0);
        if trap!(step.env, IdentityFromBallot) {
            self.reseal(ballot);
            (after, again) = (chosen, self.log.len());
        }
        if self.log.len() > 0 {
            let record = Record::Accept { ballot, after, chosen: chosen.slot };
            let entries: Vec<Vote> = self.log.suffix(chosen.slot, again).collect();
            let token = self.persist(step, record, entries);
            self.wrote(step, token, end.slot);
        }
        self.wake = Some(step.now.after(step.resend_ns()));
        self.open(step);
        self.ping_all(step);
    }

    #[cfg(feature = "traps")]
    fn reseal(&mut self, ballot: Ballot) {
        self.log.reseal(ballot);
    }

    #[cfg(not(feature = "traps"))]
    fn reseal(&mut self, _ballot: Ballot) {}

    /// Proposes the no-op by which this leader learns what is chosen, unless a swap or the end of the log prevents it.
    pub(crate) fn open<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let has_ended = self.has_ended(step.env);
        let Role::Leading(leading) = &mut self.role else { return };
        if leading.opened == Slot(0) && self.log.pending().is_none() && !has_ended {
            leading.opened = self.log.end().slot.next();
            let checksum = step.env.seal(self.log.end(), &EntryKind::Noop);
            self.append_own(step, &[checksum], EntryKind::Noop);
        }
    }

    /// Appends entries of one kind to the leader's own log, as one write.
    pub(crate) fn append_own<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        checksums: &[u128],
        kind: EntryKind,
    ) {
        let ballot = self.promised;
        let after = self.log.end();
        let before = self.log.chosen().slot;
        for &checksum in checksums {
            self.log.append(Vote { ballot, checksum, kind });
        }
        assert!(self.log.chosen().slot == before || cfg!(feature = "traps"));
        let record = Record::Accept { ballot, after, chosen: self.log.chosen().slot };
        let token =
            self.persist(step, record, checksums.iter().map(|&checksum| Vote { ballot, checksum, kind }));
        self.wrote(step, token, self.log.end().slot);
    }

    fn wrote<F: Environment>(&mut self, step: &mut Step<'_, F>, token: Token, upto: Slot) {
        let Role::Leading(leading) = &mut self.role else { return };
        leading.writes.push_back((token, upto));
        if trap!(step.env, OwnVoteOnSubmission) {
            leading.own = upto;
        }
    }

    pub(crate) fn on_own_persisted<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let durable = self.durable;
        let Role::Leading(leading) = &mut self.role else { return };
        // The leader's own vote counts only once it is durable. Otherwise one follower's vote would choose an entry
        // that is on a single disk.
        while let Some(&(_, upto)) = leading.writes.front().filter(|write| write.0 <= durable) {
            leading.own = leading.own.max(upto);
            leading.writes.pop_front();
        }
        self.advance(step);
    }

    pub(crate) fn on_accepted<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        upto: Slot,
        epoch: u64,
    ) {
        let end = self.log.end().slot;
        let Role::Leading(leading) = &mut self.role else { return };
        // A vote for an earlier ballot may be about different entries in the same slots.
        let ours = ballot == leading.ballot || trap!(step.env, OldAcceptedCounts);
        let Some(at) = leading.peers.iter().position(|peer| peer.member.id == from) else { return };
        if !ours || upto > end {
            return;
        }
        let peer = &mut leading.peers[at];
        let is_ahead = upto > peer.resend_after;
        (peer.rewound, peer.awaits_snapshot) = (peer.rewound && !is_ahead, peer.awaits_snapshot && !is_ahead);
        peer.matched = peer.matched.max(upto);
        peer.resend_after = peer.resend_after.max(upto);
        peer.sent = peer.sent.max(peer.resend_after);
        peer.epoch = peer.epoch.max(epoch);
        self.advance(step);
        self.replicate_to(step, from);
    }

    /// Chooses the entries that a quorum has. Votes of this ballot count for the whole log, including entries that
    /// others proposed earlier, because this leader has accepted them again.
    pub(crate) fn advance<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let me = self.id();
        let Role::Leading(leading) = &self.role else { return };
        let end = self.log.end().slot;
        let configuration = *self.log.configuration();
        let pending = self.log.pending().copied();
        let reached = leading.quorum_slot(me, &configuration);
        let Some(next) = pending else {
            self.choose(step, reached.min(end).max(self.log.chosen().slot));
            self.progress_change(step);
            return;
        };
        // A majority of {A, B, C} and one of {A, B, D} need not share a member. With both, any candidate finds the
        // swap, whichever of the configurations it knows.
        let old = reached >= end || trap!(step.env, SwapByNewQuorum);
        let new = leading.quorum_slot(me, &next) >= end || trap!(step.env, SwapByOldQuorum);
        let upto = if old && new { end } else { reached.min(Slot(end.0 - 1)) };
        self.choose(step, upto.max(self.log.chosen().slot));
        if old && new {
            self.on_swapped(step, &configuration);
        }
    }

    pub(crate) fn replicate_all<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let Role::Leading(leading) = &self.role else { return };
        for at in 0..leading.peers.len() {
            self.replicate(step, at);
        }
        let wake = step.now.after(step.resend_ns());
        self.wake = Some(self.wake.map_or(wake, |earlier| earlier.min(wake)));
    }

    pub(crate) fn replicate_to<F: Environment>(&mut self, step: &mut Step<'_, F>, id: MemberId) {
        let Role::Leading(leading) = &self.role else { return };
        if let Some(at) = leading.peers.iter().position(|peer| peer.member.id == id) {
            self.replicate(step, at);
        }
    }

    /// Sends a member the entries that it has not been sent. Recent ones come from memory, older ones must first be
    /// read from the log.
    fn replicate<F: Environment>(&mut self, step: &mut Step<'_, F>, at: usize) {
        let settings = step.env.settings();
        let (chosen, end) = (self.log.chosen().slot, self.log.end().slot);
        loop {
            let Role::Leading(leading) = &mut self.role else { return };
            let peer = &mut leading.peers[at];
            let to = peer.member.id;
            let in_flight = usize::try_from(peer.sent.0 - peer.resend_after.0).unwrap_or(usize::MAX);
            let is_full = in_flight >= settings.entries_in_flight_max;
            if peer.is_paused() || peer.sent >= end || is_full {
                return;
            }
            // Batching would hide a burst from admission, which sees only the link's queue.
            if peer.is_batching(step.now, end, settings) && !step.env.has_backlog(to, settings.batch_wait_ns)
            {
                return;
            }
            // The vote for what is in flight resumes replication, or else the resend timer does.
            if in_flight > 0 && step.env.has_backlog(to, LINK_FULL_NS) {
                return;
            }
            let after = peer.sent;
            if after < chosen {
                peer.loading = true;
                let most = Slot(after.0.saturating_add(settings.entries_per_message_max as u64));
                step.out.push(Action::Load { to, after, upto: chosen.min(most) });
                return;
            }
            let most = settings.entries_per_message_max;
            let entries = step.out.hold(self.log.suffix(after, most));
            peer.sent = Slot(after.0 + u64::from(entries.end - entries.start));
            if settings.batch_wait_ns > 0 {
                // Unused otherwise, and the model checker would treat equivalent states as distinct.
                (peer.last_from, peer.last_at) = (after, step.now);
            }
            let after = self.log.anchor(after).expect("what is behind the chosen slot is in memory");
            let message = self.accept_message(after);
            step.out.push(Action::Send { to, message, entries, after: Token(0) });
        }
    }

    pub(crate) fn accept_message(&self, after: Anchor) -> Message {
        let (ballot, generation, chosen) = (self.promised, self.generation, self.log.chosen().slot);
        Message::Accept { ballot, generation, after, chosen }
    }

    /// Sends every member the entries that it lacks, or otherwise an empty accept. The answer binds the member.
    pub(crate) fn ping_all<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let Role::Leading(leading) = &self.role else { return };
        for at in 0..leading.peers.len() {
            self.ping(step, at);
        }
    }

    pub(crate) fn ping<F: Environment>(&mut self, step: &mut Step<'_, F>, at: usize) {
        let (chosen, end) = (self.log.chosen().slot, self.log.end().slot);
        let Role::Leading(leading) = &mut self.role else { return };
        let peer = &mut leading.peers[at];
        let to = peer.member.id;
        peer.requested_epoch = step.env.received(to).epoch;
        let has_more = peer.sent < end && !peer.is_paused();
        if has_more && !peer.is_batching(step.now, end, step.env.settings()) {
            self.replicate(step, at);
            return;
        }
        let after = self.log.anchor(peer.resend_after.max(chosen)).unwrap_or(self.log.chosen());
        let message = self.accept_message(after);
        self.send(step, to, message);
    }

    /// Resends unacknowledged entries, rebinds members whose support has a new epoch, and steps down after too long
    /// without quorum support.
    pub(crate) fn on_leader_time<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        // This is for availability: clients are redirected instead of waiting. Safety needs only the lease.
        if self.steps_down(step) {
            let observed = self.promised;
            self.succession.on_ended(observed, ElectionCause::Failure);
            self.back_off(step, observed);
            return;
        }
        let due = self.wake.is_some_and(|wake| step.now >= wake);
        let end = self.log.end().slot;
        let mut waiting = false;
        let Role::Leading(leading) = &self.role else { return };
        for at in 0..leading.peers.len() {
            waiting |= self.check_member(step, at, due, end);
        }
        let Role::Leading(leading) = &self.role else { return };
        let waiting = waiting || leading.isolated_at.is_some();
        if due || self.wake.is_none() {
            let next = step.now.after(step.resend_ns());
            self.wake = waiting.then_some(next);
        }
    }

    /// Checks one member. Returns whether the leader still waits for something from it, so that another check is needed
    /// later.
    fn check_member<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        at: usize,
        due: bool,
        end: Slot,
    ) -> bool {
        let Role::Leading(leading) = &mut self.role else { return false };
        let peer = &mut leading.peers[at];
        let received = step.env.received(peer.member.id);
        if !received.live(step.now) {
            return false;
        }
        let unbound = peer.epoch != received.epoch;
        if unbound || peer.resend_after != peer.resend_after_last_tick {
            peer.backoff = Backoff::default();
        }
        let stuck = due
            && peer.resend_after < end
            && peer.resend_after == peer.resend_after_last_tick
            && !peer.awaits_link(step)
            && (peer.is_paused() || peer.backoff.is_due(step.env.settings().resend_backoff_max));
        peer.resend_after_last_tick = peer.resend_after;
        // Assume that entries in flight when support lapsed were lost.
        let rebind = unbound && peer.requested_epoch != received.epoch;
        if stuck || rebind {
            peer.rewind();
        }
        let waiting = unbound || peer.resend_after < end;
        if stuck || rebind || unbound && due {
            self.ping(step, at);
        }
        waiting
    }

    fn steps_down<F: Environment>(&mut self, step: &Step<'_, F>) -> bool {
        let supported = self.holds_lease(step);
        let wait_ns = step.env.settings().quorum_wait_ns;
        let Role::Leading(leading) = &mut self.role else { return false };
        if supported {
            leading.isolated_at = None;
            return false;
        }
        let since = *leading.isolated_at.get_or_insert(step.now);
        step.now >= since.after(wait_ns)
    }

    /// The best target for a leadership transfer, if any. It must be bound to this leader and not be waiting for old
    /// entries or a snapshot. Prefers intact members, then the longest log.
    pub fn successor(&self, now: Time, env: &impl Environment) -> Option<MemberId> {
        let Role::Leading(leading) = &self.role else { return None };
        let children = leading.peers.iter().filter(|peer| self.may_lead(peer, now, env));
        children.max_by_key(|peer| (!env.is_damaged(peer.member.id), peer.matched)).map(|peer| peer.member.id)
    }

    /// Whether a member could take over immediately: it is eligible, intact and has all chosen entries.
    pub fn is_successor(&self, id: MemberId, now: Time, env: &impl Environment) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        let is_ready = |peer: &Peer| peer.matched >= self.log.chosen().slot && !env.is_damaged(id);
        leading.peer(id).is_some_and(|peer| is_ready(peer) && self.may_lead(peer, now, env))
    }

    fn may_lead(&self, peer: &Peer, now: Time, env: &impl Environment) -> bool {
        let Member { id, kind } = peer.member;
        let is_ready = kind == MemberKind::Storage && !peer.is_paused();
        is_ready && self.log.configuration().contains(id) && self.supports(self.now.max(now), env, id)
    }

    /// Transfers leadership. This member stops serving, and every member that receives the notice is released.
    pub(crate) fn relinquish<F: Environment>(&mut self, step: &mut Step<'_, F>, to: Option<MemberId>) {
        let Role::Leading(leading) = &mut self.role else { return };
        let (ballot, peers) = (leading.ballot, leading.peers.len());
        // Stop batching, so that the next leader gets the latest proposals.
        leading.peers.iter_mut().for_each(|peer| peer.last_from = Slot(0));
        (0..peers).for_each(|at| self.replicate(step, at));
        self.release_all(step, to);
        self.succession.on_ended(ballot, ElectionCause::of_resignation(to));
        if !trap!(step.env, LeaseOutlivesTransfer) {
            // In the same step as the release, because released members may elect a successor at once.
            self.role = Role::Following(FollowerState::default());
            step.out.push(Action::Leadership { ballot, leads: false });
            self.back_off(step, ballot);
        }
    }

    /// If this member leads, notifies all members that its term has ended.
    pub(crate) fn release_all<F: Environment>(&self, step: &mut Step<'_, F>, to: Option<MemberId>) {
        let Role::Leading(leading) = &self.role else { return };
        for peer in &leading.peers {
            self.send(step, peer.member.id, Message::Relinquish { ballot: leading.ballot, to });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Backoff;

    #[test]
    fn retransmissions_back_off_up_to_the_limit() {
        let mut backoff = Backoff::default();
        assert_eq!((1..=16).filter(|_| backoff.is_due(4)).collect::<Vec<_>>(), [1, 2, 4, 8, 12, 16]);
    }
}
