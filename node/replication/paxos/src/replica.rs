//! One member of a group: dispatches inputs to the code for its current role.
//!
//! `acceptor.rs` votes, `election.rs` detects leader failure, `campaign.rs` runs phase 1, `leader.rs` proposes,
//! `lease.rs` gates reads, `catch_up.rs` fills gaps, `membership.rs` changes members, `transfer.rs` hands leadership
//! over and `seal.rs` seals the log. A peer's message causes a panic only if continuing would let chosen entries
//! diverge. The assertions check this crate's own logic.
//!
//! ```text
//! recover ──► Following ── campaign ──► Campaigning ── lead ──► Leading
//!                 ▲                          │                     │
//!                 └───────── follow ─────────┴─ follow, relinquish ┘
//! ```
//!
//! A candidate may also campaign again, under a higher ballot.

use crate::campaign::Campaign;
use crate::configuration::{Configuration, Member, MemberId, MemberKind};
use crate::election::FollowerState;
use crate::entry::{Anchor, Vote};
use crate::leader::Leadership;
use crate::log::Log;
use crate::message::Message;
use crate::output::{Action, Output, Record, Span, Token};
use crate::recovery::DurableState;
use crate::settings::{Environment, Time, trap};
use crate::succession::Succession;
use evenkeel_model::{Ballot, Generation, Slot};

/// One member of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    pub(crate) member: Member,
    pub(crate) generation: Generation,
    pub(crate) promised: Ballot,
    /// The leader to which this member has bound itself, and the epoch of support under which it did so.
    pub(crate) bound: Binding,
    pub(crate) log: Log,
    pub(crate) written: Token,
    pub(crate) durable: Token,
    pub(crate) now: Time,
    /// Support granted by the core's previous incarnation may last until this time.
    pub(crate) votes_from: Time,
    pub(crate) wake: Option<Time>,
    /// A chosen configuration says that this member has been removed.
    pub(crate) removed: bool,
    /// A quorum of promises showed that this replica is not a member, and no leader has contacted it since.
    pub(crate) outside: bool,
    pub(crate) role: Role,
    pub(crate) succession: Succession,
}

/// A leader's ballot that this member has acknowledged, and the epoch of support for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Binding {
    pub ballot: Ballot,
    pub epoch: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    Following(FollowerState),
    Campaigning(Box<Campaign>),
    Leading(Box<Leadership>),
}

#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// A message, with its entries.
    Message {
        from: MemberId,
        message: Message,
        /// Its entries; the shell has checked their payloads against the checksums.
        entries: &'a [Vote],
    },
    /// All writes up to this one are durable.
    Persisted {
        /// The last one.
        token: Token,
    },
    /// Time has passed. Due at [`Replica::wake`].
    Tick,
    /// Support to or from the core of some member began or lapsed.
    Liveness,
    /// Stand for election now; the control plane asks for this.
    Campaign,
    /// Hand leadership over.
    Transfer {
        /// The member that should lead next; `None` if any may.
        to: Option<MemberId>,
    },
    /// The entries that [`Action::Load`] requested.
    Loaded {
        /// The member from the request.
        to: MemberId,
        /// The slot from the request, with its checksum.
        after: Anchor,
        /// The entries that follow it; at least one, unless there is none.
        entries: &'a [Vote],
    },
    /// The log begins later than the request of [`Action::Load`].
    Trimmed {
        /// The member from the request.
        to: MemberId,
        /// The slot from the request.
        after: Slot,
        /// Where the log begins.
        base: Anchor,
        /// The members as of it.
        configuration: Configuration,
    },
    /// A snapshot has been installed durably.
    Installed {
        /// The last entry in it.
        base: Anchor,
        /// The members as of it.
        configuration: Configuration,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaRole {
    /// Follower, with the leader if known under the current ballot.
    Follower(Option<MemberId>),
    /// Campaigning, or elected and still fetching the log to adopt.
    Candidate,
    /// Leading and accepting proposals.
    Leader,
}

/// Why a proposal was rejected. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This replica does not lead; the one named here may.
    NotLeader(Option<MemberId>),
    /// A pending membership change blocks proposals; retry. Also returned if that entry seals the log, or not all
    /// members are ready for sealing.
    SwapPending,
    /// Too many entries are in flight; retry.
    Full,
    /// The membership change violates a rule: new ids must be reserved and unused, there is at most one log replica,
    /// the leader stays, and only a group of one grows, by two storage replicas.
    BadSwap,
}

/// The context of one step: the time, the facts, and the output for its effects.
pub(crate) struct Step<'a, F: Environment> {
    pub now: Time,
    pub env: &'a F,
    pub out: &'a mut Output,
}

impl<F: Environment> Step<'_, F> {
    /// Allows for a round trip, and for two in which the transport repairs a loss.
    pub fn resend_ns(&self) -> u64 {
        self.env.settings().resend_ns + 3 * self.env.round_trip_ns()
    }

    pub fn election_round_ns(&self) -> u64 {
        self.env.settings().election_round_ns + 2 * self.env.round_trip_ns()
    }

    /// A member's first answer to a new leader may follow two of its writes.
    pub fn quorum_wait_ns(&self) -> u64 {
        self.env.settings().quorum_wait_ns + 2 * self.write_latency_ns()
    }

    /// The latency of a slow drive, up to the limit by which it may extend elections.
    pub fn write_latency_ns(&self) -> u64 {
        const LATENCY_NS_MAX: u64 = 4_000_000_000;
        self.env.write_latency_ns().min(LATENCY_NS_MAX)
    }
}

impl Replica {
    /// A member of a new group.
    pub fn first(member: MemberId, generation: Generation, configuration: Configuration) -> Replica {
        let kind = configuration.kind(member).expect("an initial member is in the first configuration");
        let durable = DurableState::new(configuration);
        Replica::recover(Member { id: member, kind }, generation, &durable, Time::default())
    }

    /// A learner that a swap or growth will add. It does not vote until it knows where its log starts. `initial` is
    /// the group's initial configuration.
    pub fn joining(member: Member, generation: Generation, initial: Configuration) -> Replica {
        Replica::recover(member, generation, &DurableState::new(initial), Time::default())
    }

    /// Restores a member from its log. `votes_from` is when all support from the core's previous incarnation has
    /// expired: see [`SupportTable::restart_wait_ns`](crate::SupportTable::restart_wait_ns) after a crash, or
    /// [`SupportTable::granted_until`](crate::SupportTable::granted_until) if a clean shutdown recorded it.
    pub fn recover(
        member: Member,
        generation: Generation,
        durable: &DurableState,
        votes_from: Time,
    ) -> Replica {
        Replica {
            member,
            generation,
            promised: durable.promised,
            bound: Binding::default(),
            log: durable.log(),
            written: Token(0),
            durable: Token(0),
            now: Time::default(),
            votes_from,
            wake: None,
            removed: false,
            outside: false,
            role: Role::Following(FollowerState::default()),
            succession: Succession::new(durable.promised),
        }
    }

    /// Processes one input.
    pub fn step<F: Environment>(&mut self, now: Time, input: Input<'_>, env: &F, out: &mut Output) {
        let mut step = self.begin_step(now, env, out);
        let step = &mut step;
        let promised_before = self.promised;
        let chosen_before = self.log.chosen().slot;
        match input {
            Input::Message { from, message, entries } => self.on_message(step, from, message, entries),
            Input::Persisted { token } => self.on_persisted(step, token),
            Input::Tick | Input::Liveness => self.on_time(step),
            Input::Campaign => self.campaign(step),
            Input::Transfer { to } => self.relinquish(step, to),
            Input::Loaded { to, after, entries } => self.on_loaded(step, to, after, entries),
            Input::Trimmed { to, after, base, configuration } => {
                self.on_trimmed(step, to, after, base, configuration);
            }
            Input::Installed { base, configuration } => self.on_installed(step, base, configuration),
        }
        assert!(self.promised >= promised_before, "a promise is never taken back");
        assert!(self.log.chosen().slot >= chosen_before, "what is chosen stays chosen");
        assert!(self.durable <= self.written);
        // A member gives up its own ballot before it promises a higher one.
        match &self.role {
            Role::Following(_) => {}
            Role::Campaigning(campaign) => assert_eq!(campaign.ballot, self.promised),
            Role::Leading(leading) => assert_eq!(leading.ballot, self.promised),
        }
    }

    pub(crate) fn begin_step<'a, F: Environment>(
        &mut self,
        now: Time,
        env: &'a F,
        out: &'a mut Output,
    ) -> Step<'a, F> {
        self.now = if trap!(env, TimeGoesBack) { now } else { self.now.max(now) };
        Step { now: self.now, env, out }
    }

    fn on_message<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        message: Message,
        entries: &[Vote],
    ) {
        match message {
            Message::Prepare { ballot, generation, chosen } => {
                self.on_prepare(step, from, ballot, generation, chosen);
            }
            Message::Promise { ballot, chosen, configuration, after } => {
                self.on_promise(step, from, ballot, (chosen, configuration), after, entries);
            }
            Message::Accept { ballot, generation, after, chosen } => {
                self.on_accept(step, from, (ballot, generation), after, chosen, entries);
            }
            Message::Accepted { ballot, upto, epoch } => self.on_accepted(step, from, ballot, upto, epoch),
            Message::Behind { ballot, chosen } => self.on_behind(step, from, ballot, chosen),
            Message::Nack { ballot, promised } => self.on_nack(step, from, ballot, promised),
            Message::Commit { chosen } => self.on_commit(step, chosen),
            Message::Probe { ballot } => self.on_probe(step, from, ballot),
            Message::ProbeReply { ballot, leader } => {
                self.on_probe_reply(step, from, ballot, leader);
            }
            Message::Relinquish { ballot, to } => self.on_relinquish(step, ballot, to),
            Message::Fetch { ballot, after, upto } => self.on_fetch(step, from, ballot, after, upto),
            Message::Entries { ballot, after } => self.on_entries(step, ballot, after, entries),
            Message::Begin { ballot, base, configuration } => {
                self.on_begin(step, from, ballot, base, configuration);
            }
        }
    }

    fn on_persisted<F: Environment>(&mut self, step: &mut Step<'_, F>, token: Token) {
        assert!(token <= self.written, "only what was written becomes durable");
        self.durable = self.durable.max(token);
        match &self.role {
            Role::Following(_) => {}
            Role::Campaigning(_) => self.on_campaign_persisted(step),
            Role::Leading(_) => self.on_own_persisted(step),
        }
    }

    fn on_time<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        match &self.role {
            Role::Following(_) => self.on_follower_time(step),
            Role::Campaigning(_) => self.on_campaign_time(step),
            Role::Leading(_) => self.on_leader_time(step),
        }
    }

    pub fn member(&self) -> Member {
        self.member
    }

    /// When the replica next needs an [`Input::Tick`]; `None` while it is idle.
    pub fn wake(&self) -> Option<Time> {
        self.wake
    }

    /// The greatest ballot that it has promised; if it leads, its own.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The last entry known to be chosen.
    pub fn chosen(&self) -> Anchor {
        self.log.chosen()
    }

    /// The last entry of its log, chosen or not: a leader's next proposal follows it.
    pub fn end(&self) -> Anchor {
        self.log.end()
    }

    /// Whether the log ends in an unchosen membership change, after which proposals will resume.
    #[inline]
    pub fn has_pending_change(&self) -> bool {
        self.log.pending().is_some_and(|next| !next.is_last())
    }

    /// The members as of the last chosen entry, for use in redirects.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Whether this is the only member and none is joining. It then needs no support, so time is irrelevant.
    pub fn is_sole(&self) -> bool {
        let is_sole = |members: &Configuration| members.ids() == [self.member.id];
        let has_peers = matches!(&self.role, Role::Leading(leading) if !leading.peers.is_empty());
        is_sole(self.log.configuration()) && self.log.pending().is_none_or(is_sole) && !has_peers
    }

    /// The identity of an entry that is not known to be chosen.
    pub fn checksum(&self, slot: Slot) -> Option<u128> {
        self.log.anchor(slot).map(|anchor| anchor.checksum)
    }

    /// Its present role.
    pub fn role(&self) -> ReplicaRole {
        match &self.role {
            Role::Following(following) => ReplicaRole::Follower(following.leader(self.promised)),
            Role::Campaigning(_) => ReplicaRole::Candidate,
            Role::Leading(_) => ReplicaRole::Leader,
        }
    }

    /// The leader that last contacted this follower. Unlike in [`Replica::role`], it need not have promised that leader's
    /// ballot: a member that has missed an election promises nothing until it can append an entry.
    pub fn last_leader(&self) -> Option<MemberId> {
        let ballot = self.following_ballot();
        (ballot != Ballot::default()).then_some(MemberId(ballot.replica))
    }

    /// The query a follower sends its leader about entries not yet known to be chosen.
    pub fn chosen_query(&self) -> Option<(MemberId, Message)> {
        let ReplicaRole::Follower(Some(leader)) = self.role() else { return None };
        let chosen = self.log.chosen().slot;
        if chosen == self.log.end().slot {
            return None;
        }
        Some((leader, Message::Behind { ballot: self.promised, chosen }))
    }

    /// Frees an idle group's spare memory.
    pub fn shrink(&mut self) {
        self.log.shrink();
        if let Role::Leading(leading) = &mut self.role {
            leading.shrink();
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let role = match &self.role {
            Role::Following(_) => 0,
            Role::Campaigning(campaign) => campaign.heap_bytes(),
            Role::Leading(leading) => leading.heap_bytes(),
        };
        size_of::<Replica>() + self.log.heap_bytes() + role
    }

    /// Whether the member has yet to learn where its log begins. It does not vote until then.
    pub(crate) fn is_blank(&self) -> bool {
        self.log.end().slot == Slot(0) && !self.log.configuration().contains(self.member.id)
    }

    pub(crate) fn id(&self) -> MemberId {
        self.member.id
    }

    pub(crate) fn has_tree(&self) -> bool {
        self.member.kind == MemberKind::Storage
    }

    pub(crate) fn send<F: Environment>(&self, step: &mut Step<'_, F>, to: MemberId, message: Message) {
        let entries = step.out.hold([]);
        step.out.push(Action::Send { to, message, entries, after: Token(0) });
    }

    /// Sends a message that depends on everything written so far.
    pub(crate) fn send_durable<F: Environment>(
        &self,
        step: &mut Step<'_, F>,
        to: MemberId,
        message: Message,
        entries: Span,
    ) {
        step.out.push(Action::Send { to, message, entries, after: self.written });
    }

    pub(crate) fn persist<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        record: Record,
        entries: impl IntoIterator<Item = Vote>,
    ) -> Token {
        self.written = Token(self.written.0.checked_add(1).expect("2^64 writes outlast any process"));
        let entries = step.out.hold(entries);
        step.out.push(Action::Persist { token: self.written, record, entries });
        self.written
    }

    /// Marks the log as chosen up to `slot` and handles the consequences.
    pub(crate) fn choose<F: Environment>(&mut self, step: &mut Step<'_, F>, slot: Slot) {
        let version = self.log.configuration().version;
        if self.log.choose(slot) {
            self.on_chosen_advanced(step, version);
        }
    }

    /// Handles an advance of the chosen anchor.
    pub(crate) fn on_chosen_advanced<F: Environment>(&mut self, step: &mut Step<'_, F>, version_before: u32) {
        step.out.push(Action::Committed { chosen: self.log.chosen() });
        // A learner also replays configurations that predate it. Their ids are below its own, so they do not count as
        // its removal.
        let configuration = self.log.configuration();
        if configuration.version != version_before && configuration.has_removed(self.member.id) {
            self.leave(step);
        }
    }

    /// Handles this member's removal by a chosen swap. A leader continues until all members are notified.
    pub(crate) fn leave<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        if !matches!(self.role, Role::Leading(_)) {
            self.follow(step, Ballot::default());
        }
        if !self.removed {
            step.out.push(Action::Removed);
        }
        self.removed = true;
    }

    /// Becomes a follower. A leader that steps down notifies the others, releasing their bindings.
    pub(crate) fn follow<F: Environment>(&mut self, step: &mut Step<'_, F>, leader: Ballot) {
        self.release_all(step, None);
        if !matches!(self.role, Role::Following(_)) {
            step.out.push(Action::Leadership { ballot: leader, leads: false });
        }
        self.role = Role::Following(FollowerState::of(leader));
        self.wake = None;
    }
}
