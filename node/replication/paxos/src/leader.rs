//! Phase 2: the leader proposes entries, replicates them and counts votes.
//!
//! The leader sends accepts in parallel with its own log write. Writes proposed together share one accept per member.
//! While a member has two accepts unacknowledged, further writes are batched for the next. Each acknowledgement reports
//! how far the follower's log matches, and entries on a quorum are chosen. Nothing is proposed after a pending swap
//! (here, any configuration entry), which needs a quorum of both the old and the new members.
//!
//! # The leader's phases
//!
//! ```text
//! lead ──► Inheriting ── open: no swap is pending, and the log is not sealed ──► Open { noop }
//! ```
//!
//! There is no way back. Either phase ends when the member becomes a follower, which drops its [`Leadership`].
//!
//! # A peer's states
//!
//! The leader keeps two state machines for each other member. All six combinations of their states occur. The arrows
//! are methods of [`Peer`], and a method without an arrow from a state leaves that state as it is. [`PeerState`] says
//! whether entries flow:
//!
//! ```text
//!                     ──── on_load_started ────►
//! new ──► Replicating                            Loading
//!           │     ▲   ◄─ on_load_ended, on_lost ──
//!           │     │
//!  on_trimmed     on_progress, on_lost
//!           ▼     │
//!       AwaitingSnapshot
//! ```
//!
//! A read that finds the log trimmed takes two arrows in one step: `on_load_ended`, then `on_trimmed`.
//! [`RewindState`] keeps a burst of rejections from causing a burst of retransmissions:
//!
//! ```text
//!               ────── on_rejected ──────►
//! new ──► Armed                            Rewound
//!               ◄─ on_progress, on_lost ──
//! ```
//!
//! Three calls are illegal, and panic: `on_load_started` unless `Replicating`, `on_trimmed` while `Loading`, and
//! `on_rejected` while `Rewound`. In every state, `matched <= resend_after <= sent <=` the end of the leader's log.

use crate::configuration::{Configuration, Member, MemberId};
use crate::entry::{Anchor, EntryKind, Vote};
use crate::membership::PendingChange;
use crate::message::Message;
use crate::output::{Action, Output, Record, Token};
use crate::replica::{ProposeError, Replica, ReplicaRole, Role, Step};
use crate::settings::{Environment, Settings, Time, trap};
use crate::succession::ElectionCause;
use evenkeel_model::backoff::Backoff;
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
    phase: LeaderPhase,
    /// The membership change that is waiting for its learners to catch up.
    pub joining: Option<PendingChange>,
    /// When this leader lost quorum support.
    isolated_at: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LeaderPhase {
    /// The leader only replicates the log that it adopted, which ends in a pending swap or is sealed.
    Inheriting,
    /// The leader has proposed its no-op in this slot, and serves reads once that is chosen. It accepts proposals,
    /// unless a later swap is pending or a final entry has sealed the log.
    Open { noop: Slot },
}

/// The leader's replication state for one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub member: Member,
    state: PeerState,
    rewind: RewindState,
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
    resend_timer: ResendTimer,
    /// The epoch of support under which the member is bound to this leader; 0 if it is not bound.
    pub epoch: u64,
    /// The epoch of support under which the member was last asked to bind itself.
    requested_epoch: u64,
}

/// Whether entries flow to a member. The module's documentation has the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum PeerState {
    /// Entries are sent as they are proposed, from memory.
    Replicating,
    /// The member needs chosen entries, which are being read from the log.
    Loading,
    /// The member has been notified that the entries it needs are trimmed, and must restart its log at a later slot.
    AwaitingSnapshot,
}

/// What the leader does when a member rejects an accept ([`Message::Behind`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum RewindState {
    /// It resends everything after the member's position.
    Armed,
    /// It has done that. Further rejections refer to earlier accepts and are ignored, unless they show progress.
    Rewound,
}

/// Spaces out retransmissions to an unresponsive member, because they add to whatever overloads it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ResendTimer {
    /// The timeouts to skip before the next retransmission.
    skips_left: u8,
    /// The interval after that one, in timeouts.
    backoff: Backoff<u8>,
}

impl ResendTimer {
    fn new(settings: &Settings) -> ResendTimer {
        ResendTimer { skips_left: 0, backoff: Backoff::new(1, settings.resend_backoff_max) }
    }

    /// Counts a timeout, and returns whether to retransmit.
    fn on_timeout(&mut self) -> bool {
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return false;
        }
        self.skips_left = self.backoff.next_delay() - 1;
        true
    }

    fn has_backed_off(&self) -> bool {
        self.backoff.delay() > 1
    }
}

/// The transitions. Nothing else changes `state` or `rewind`.
impl Peer {
    pub fn new(member: Member, resend_after: Slot, settings: &Settings) -> Peer {
        Peer {
            member,
            state: PeerState::Replicating,
            rewind: RewindState::Armed,
            matched: Slot(0),
            resend_after,
            sent: resend_after,
            last_from: Slot(0),
            last_at: Time(0),
            resend_after_last_tick: resend_after,
            resend_timer: ResendTimer::new(settings),
            epoch: 0,
            requested_epoch: 0,
        }
    }

    /// The next entry to send is no longer in memory.
    fn on_load_started(&mut self) {
        assert_eq!(self.state, PeerState::Replicating);
        self.state = PeerState::Loading;
    }

    /// A read of the log has ended. It may have begun before a timeout, so it can find the member in any state.
    pub fn on_load_ended(&mut self) {
        if self.state == PeerState::Loading {
            self.state = PeerState::Replicating;
        }
    }

    /// The read that has just ended found the next entry to send trimmed.
    pub fn on_trimmed(&mut self) {
        assert_ne!(self.state, PeerState::Loading);
        self.state = PeerState::AwaitingSnapshot;
    }

    /// The member has reported a slot beyond `resend_after`, in a vote or a rejection.
    pub fn on_progress(&mut self) {
        self.rewind = RewindState::Armed;
        if self.state == PeerState::AwaitingSnapshot {
            self.state = PeerState::Replicating;
        }
    }

    /// The member could not append, and its log is chosen up to `chosen`. Sending resumes there.
    pub fn on_rejected(&mut self, chosen: Slot) {
        assert_eq!(self.rewind, RewindState::Armed);
        self.rewind = RewindState::Rewound;
        self.resend_after = self.matched.max(chosen);
        self.sent = self.resend_after;
    }

    /// What is in flight counts as lost: the resend timer has fired, or the member's support has a new epoch.
    fn on_lost(&mut self) {
        self.state = PeerState::Replicating;
        self.rewind = RewindState::Armed;
        self.sent = self.resend_after;
    }
}

impl Peer {
    /// Whether replication waits for old entries or a snapshot.
    pub fn is_paused(&self) -> bool {
        self.state != PeerState::Replicating
    }

    pub fn is_loading(&self) -> bool {
        self.state == PeerState::Loading
    }

    pub fn is_rewound(&self) -> bool {
        self.rewind == RewindState::Rewound
    }

    /// Whether entries were resent after a timeout, and the member has acknowledged none since.
    pub fn is_stalled(&self) -> bool {
        self.resend_timer.has_backed_off() && self.resend_after == self.resend_after_last_tick
    }

    /// Asserts the order of the member's positions in the leader's log, which ends at `end`.
    pub fn assert_positions(&self, end: Slot, env: &impl Environment) {
        assert!(self.matched <= self.resend_after || trap!(env, LogReplicaVotesEarly));
        assert!(self.resend_after <= self.sent);
        assert!(self.sent <= end, "a leader's log only grows");
    }

    /// Lets the entries that are held back for batching go with the next send.
    pub fn end_batch(&mut self) {
        self.last_from = Slot(0);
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
}

impl Leadership {
    /// The slot of this leader's no-op, once it is proposed.
    pub fn noop(&self) -> Option<Slot> {
        match self.phase {
            LeaderPhase::Inheriting => None,
            LeaderPhase::Open { noop } => Some(noop),
        }
    }

    /// Whether the no-op is chosen. Only then does the leader know everything that was chosen before its election.
    pub fn is_noop_chosen(&self, chosen: Slot) -> bool {
        self.noop().is_some_and(|noop| noop <= chosen)
    }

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
        let swapping = self.log.pending().is_some() || leading.phase == LeaderPhase::Inheriting;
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
        match self.role() {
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
        let chosen = self.log.chosen();
        let end = self.log.end();
        let me = self.id();
        assert_eq!(ballot.replica, me.0, "a member leads only under a ballot of its own");
        assert!(!matches!(self.role, Role::Leading(_)), "a ballot is won once");
        assert!(self.has_tree() || trap!(step.env, LogReplicaLeads));
        let settings = step.env.settings();
        let configuration = *self.log.configuration();
        let mut peers: Vec<Peer> =
            configuration.members().map(|member| Peer::new(member, chosen.slot, settings)).collect();
        if let Some(pending) = self.log.pending() {
            let added = pending.members().filter(|member| !configuration.contains(member.id));
            peers.extend(added.map(|member| Peer::new(member, chosen.slot, settings)));
        }
        peers.retain(|peer| peer.member.id != me);
        self.role = Role::Leading(Box::new(Leadership {
            ballot,
            peers,
            writes: VecDeque::new(),
            own: chosen.slot,
            phase: LeaderPhase::Inheriting,
            joining: None,
            isolated_at: None,
        }));
        step.out.push(Action::Leadership { ballot, leads: true });
        step.out.push(self.succession.on_elected(ballot));
        // Under their old ballots, adopted entries could reach a quorum and still lose the next election to entries of
        // a ballot in between.
        self.log.reaccept(end.slot, ballot);
        assert!(self.log.get(end.slot).is_none_or(|last| last.ballot >= ballot));
        let mut after = self.log.end();
        let mut again = 0;
        if trap!(step.env, IdentityFromBallot) {
            self.reseal(ballot);
            after = chosen;
            again = self.log.len();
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
        if leading.phase == LeaderPhase::Inheriting && self.log.pending().is_none() && !has_ended {
            leading.phase = LeaderPhase::Open { noop: self.log.end().slot.next() };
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
        assert!(matches!(&self.role, Role::Leading(leading) if leading.ballot == ballot));
        assert!(kind == EntryKind::Command || checksums.len() == 1);
        assert!(!self.has_ended(step.env), "nothing follows the final entry");
        assert!(
            self.log.pending().is_none()
                || trap!(step.env, ProposePastSwap)
                || trap!(step.env, TwoSwaps)
                || trap!(step.env, LogReplicaVotesEarly),
            "an entry after a pending swap would declare it chosen"
        );
        let after = self.log.end();
        for &checksum in checksums {
            self.log.append(Vote { ballot, checksum, kind });
        }
        let record = Record::Accept { ballot, after, chosen: self.log.chosen().slot };
        let token =
            self.persist(step, record, checksums.iter().map(|&checksum| Vote { ballot, checksum, kind }));
        self.wrote(step, token, self.log.end().slot);
    }

    fn wrote<F: Environment>(&mut self, step: &mut Step<'_, F>, token: Token, upto: Slot) {
        let Role::Leading(leading) = &mut self.role else { return };
        if let Some(&(last_token, last_upto)) = leading.writes.back() {
            assert!(last_token < token && last_upto <= upto, "writes are queued in log order");
        }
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
        assert!(leading.own <= self.log.end().slot);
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
        if upto > peer.resend_after {
            peer.on_progress();
        }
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
        assert_eq!(leading.ballot, self.promised, "a leader that promises another ballot steps down first");
        assert!(reached <= end, "votes beyond the log are ignored");
        if reached > self.log.chosen().slot {
            assert!(configuration.quorum(|id| leading.durable(me, id) >= reached));
        }
        let Some(next) = pending else {
            self.choose(step, reached.max(self.log.chosen().slot));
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
    pub(crate) fn replicate<F: Environment>(&mut self, step: &mut Step<'_, F>, at: usize) {
        let settings = step.env.settings();
        let chosen = self.log.chosen().slot;
        let end = self.log.end().slot;
        loop {
            let Role::Leading(leading) = &mut self.role else { return };
            let peer = &mut leading.peers[at];
            peer.assert_positions(end, step.env);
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
                peer.on_load_started();
                let most = Slot(after.0.saturating_add(settings.entries_per_message_max as u64));
                step.out.push(Action::Load { to, after, upto: chosen.min(most) });
                return;
            }
            let most = settings.entries_per_message_max;
            let entries = step.out.hold(self.log.suffix(after, most));
            peer.sent = Slot(after.0 + u64::from(entries.end - entries.start));
            assert!(after < peer.sent && peer.sent <= end);
            if settings.batch_wait_ns > 0 {
                // Unused otherwise, and the model checker would treat equivalent states as distinct.
                peer.last_from = after;
                peer.last_at = step.now;
            }
            let after = self.log.anchor(after).expect("what is behind the chosen slot is in memory");
            let message = self.accept_message(after);
            step.out.push(Action::Send { to, message, entries, after: Token(0) });
        }
    }

    pub(crate) fn accept_message(&self, after: Anchor) -> Message {
        Message::Accept {
            ballot: self.promised,
            generation: self.generation,
            after,
            chosen: self.log.chosen().slot,
        }
    }

    /// Sends every member the entries that it lacks, or otherwise an empty accept. The answer binds the member.
    pub(crate) fn ping_all<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let Role::Leading(leading) = &self.role else { return };
        for at in 0..leading.peers.len() {
            self.ping(step, at);
        }
    }

    pub(crate) fn ping<F: Environment>(&mut self, step: &mut Step<'_, F>, at: usize) {
        let chosen = self.log.chosen().slot;
        let end = self.log.end().slot;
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
            peer.resend_timer = ResendTimer::new(step.env.settings());
        }
        let is_overdue = due
            && peer.resend_after < end
            && peer.resend_after == peer.resend_after_last_tick
            && !peer.awaits_link(step);
        let stuck = if is_overdue && !peer.is_paused() { peer.resend_timer.on_timeout() } else { is_overdue };
        peer.resend_after_last_tick = peer.resend_after;
        // Assume that entries in flight when support lapsed were lost.
        let rebind = unbound && peer.requested_epoch != received.epoch;
        if stuck || rebind {
            peer.on_lost();
        }
        let waiting = unbound || peer.resend_after < end;
        if stuck || rebind || unbound && due {
            self.ping(step, at);
        }
        waiting
    }

    fn steps_down<F: Environment>(&mut self, step: &Step<'_, F>) -> bool {
        let supported = self.holds_lease(step);
        let wait_ns = step.quorum_wait_ns();
        let Role::Leading(leading) = &mut self.role else { return false };
        if supported {
            leading.isolated_at = None;
            return false;
        }
        let since = *leading.isolated_at.get_or_insert(step.now);
        step.now >= since.after(wait_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retransmissions_back_off_up_to_the_limit() {
        let mut timer = ResendTimer::new(&Settings::default());
        assert_eq!((1..=16).filter(|_| timer.on_timeout()).collect::<Vec<_>>(), [1, 2, 4, 8, 12, 16]);
    }
}
