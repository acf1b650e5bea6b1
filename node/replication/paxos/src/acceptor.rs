//! The acceptor: promises and votes.
//!
//! A vote covers a prefix: "my durable log matches that of this ballot's leader up to this slot". A member votes only
//! if it has the entry preceding the received ones, whose checksum covers the whole prefix.

use crate::configuration::{Configuration, MemberId};
use crate::election::FollowerState;
use crate::entry::{Anchor, Vote};
use crate::message::Message;
use crate::output::{Action, Record, Token};
use crate::replica::{Binding, Replica, Role, Step};
use crate::settings::{Environment, ROUND_MAX, trap};
use evenkeel_model::{Ballot, Generation, Slot};

/// How received entries join the log.
enum Junction {
    /// They follow this slot, without the first `skip` entries, which are chosen here already.
    At { after: Slot, skip: usize },
    /// There is a gap, or no entry that could be compared.
    Gap,
    /// They contradict a chosen entry, so they come from a former leader.
    Stale,
}

impl Replica {
    pub(crate) fn on_prepare<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        generation: Generation,
        chosen: Anchor,
    ) {
        if generation != self.generation || self.is_blank() || !valid(step, ballot) {
            return;
        }
        if self.log.configuration().has_removed(from) {
            // The sender does not know that it was removed. A promise would only disrupt the group.
            let base = self.log.chosen();
            let configuration = *self.log.configuration();
            self.send(step, from, Message::Begin { ballot, base, configuration });
            return;
        }
        // Bindings are not stored. After a restart, a member waits until any lease that it may have granted is over.
        let restarting = step.now < self.votes_from && !trap!(step.env, VoteWithoutWait);
        // This is what makes a lease safe. Every quorum includes the lease holder or a member bound to it. Both decline,
        // so no candidate wins while that leader may serve reads.
        let bound = self.bound_against(step, ballot) && !trap!(step.env, BoundMemberPromises);
        if ballot < self.promised || (ballot > self.promised && (restarting || bound)) {
            self.send(step, from, Message::Nack { ballot, promised: self.promised });
            return;
        }
        if ballot > self.promised {
            self.follow(step, Ballot::default());
            self.wait_for_leader(step);
            self.promised = ballot;
            self.persist(step, Record::Promise { ballot }, []);
        }
        assert_eq!(ballot, self.promised, "only the latest promise is sent");
        let promise = self.promise(ballot, chosen);
        let Message::Promise { after, .. } = promise else { unreachable!("made on the line above") };
        let entries = if self.log.holds(after) {
            step.out.hold(self.log.suffix(after.slot, usize::MAX))
        } else {
            step.out.hold([])
        };
        if trap!(step.env, PromiseBeforeDurable) {
            step.out.push(Action::Send { to: from, message: promise, entries, after: Token(0) });
        } else {
            // A promise that a crash erases would let this member vote for the old leader again.
            self.send_durable(step, from, promise, entries);
        }
    }

    /// The phase 1 response to a candidate whose log is chosen up to `theirs`. It carries the entries after the later
    /// of the two chosen anchors. If that is the candidate's and this log lacks it, no local entry is useful.
    pub(crate) fn promise(&self, ballot: Ballot, theirs: Anchor) -> Message {
        let chosen = self.log.chosen();
        let after = if theirs.slot > chosen.slot { theirs } else { chosen };
        Message::Promise { ballot, chosen, configuration: *self.log.configuration(), after }
    }

    pub(crate) fn on_accept<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        (ballot, generation): (Ballot, Generation),
        after: Anchor,
        chosen: Slot,
        entries: &[Vote],
    ) {
        if generation != self.generation || !valid(step, ballot) {
            return;
        }
        if ballot < self.promised {
            self.send(step, from, Message::Nack { ballot, promised: self.promised });
            return;
        }
        self.follow_leader(step, ballot);
        match self.junction(step, after, entries) {
            Junction::Stale => {}
            Junction::Gap => {
                self.on_contact(step);
                let chosen = self.log.chosen().slot;
                self.send(step, from, Message::Behind { ballot, chosen });
            }
            Junction::At { after: junction, skip } => {
                let upto = Slot(after.slot.0 + entries.len() as u64);
                // Only the log up to `upto` has been compared with the leader's. Later local entries may be from an old
                // ballot, and must not be taken as chosen.
                self.accept(step, ballot, junction, &entries[skip..], chosen.min(upto));
                if trap!(step.env, CommitBeyondVerified) {
                    self.choose(step, chosen.min(self.log.end().slot));
                }
                self.acknowledge(step, from, ballot, upto);
            }
        }
    }

    fn follow_leader<F: Environment>(&mut self, step: &mut Step<'_, F>, ballot: Ballot) {
        if self.following_ballot() != ballot {
            self.follow(step, ballot);
        }
    }

    /// Records contact from a leader to which this member cannot bind yet, so that it does not start an election.
    fn on_contact<F: Environment>(&mut self, step: &Step<'_, F>) {
        if let Some(following) = self.following() {
            following.on_contact();
        }
        self.wait_for_leader(step);
    }

    fn acknowledge<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        to: MemberId,
        ballot: Ballot,
        upto: Slot,
    ) {
        assert!(matches!(self.role, Role::Following(_)));
        assert_eq!(ballot, self.promised, "a vote is for the promised ballot");
        assert!(upto <= self.log.end().slot, "a vote covers only entries that the log has");
        let given = step.env.given(to);
        let epoch = if given.live(step.now) { given.epoch } else { 0 };
        // The binding precedes the vote, because the leader counts it towards its lease on arrival.
        self.bound = Binding { ballot, epoch };
        // Until support has begun, the members of a new group may depose a healthy leader.
        if epoch != 0 {
            self.succession.on_bound(ballot);
        }
        self.outside = false;
        self.wait_for_leader(step);
        let message = Message::Accepted { ballot, upto, epoch };
        let nothing = step.out.hold([]);
        if trap!(step.env, AcceptedBeforeDurable) {
            step.out.push(Action::Send { to, message, entries: nothing, after: Token(0) });
        } else {
            // The leader may acknowledge the write to its client on this vote.
            self.send_durable(step, to, message, nothing);
        }
    }

    fn junction<F: Environment>(&self, step: &Step<'_, F>, after: Anchor, entries: &[Vote]) -> Junction {
        let chosen = self.log.chosen();
        if after.slot >= chosen.slot {
            let unchecked = trap!(step.env, NoPreviousCheck) && after.slot <= self.log.end().slot;
            return if self.log.holds(after) || unchecked {
                Junction::At { after: after.slot, skip: 0 }
            } else {
                Junction::Gap
            };
        }
        let skip = usize::try_from(chosen.slot.0 - after.slot.0).unwrap_or(usize::MAX);
        match skip.checked_sub(1).and_then(|last| entries.get(last)) {
            None => Junction::Gap,
            Some(entry) if entry.checksum == chosen.checksum => Junction::At { after: chosen.slot, skip },
            Some(_) => Junction::Stale,
        }
    }

    /// Accepts the entries following `after`, which both logs share. Persists only the ballot and the entries from the
    /// first mismatch on. The conflicting suffix is replaced: had any of it been chosen, this leader would have adopted
    /// it.
    pub(crate) fn accept<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        ballot: Ballot,
        after: Slot,
        entries: &[Vote],
        chosen: Slot,
    ) -> Token {
        assert!(ballot >= self.promised, "accepting a lower ballot would break the promise");
        assert!(!matches!(self.role, Role::Leading(_)), "a leader's log has only its own proposals");
        assert!((self.log.chosen().slot..=self.log.end().slot).contains(&after));
        let upto = Slot(after.0 + entries.len() as u64);
        let same = entries
            .iter()
            .zip(self.log.suffix(after, usize::MAX))
            .take_while(|(theirs, ours)| theirs.checksum == ours.checksum)
            .count();
        let junction = Slot(after.0 + same as u64);
        let fresh = &entries[same..];
        let last = self.log.get(junction);
        let known = last.is_none_or(|entry| entry.ballot >= ballot) && ballot == self.promised;
        let version = self.log.configuration().version;
        let chosen_before = self.log.chosen();
        self.promised = ballot;
        self.log.reaccept(junction, ballot);
        let after = self.log.anchor(junction).expect("the log has what was compared with it");
        // A delayed duplicate has nothing new. Truncating for it would drop entries that this member has voted for.
        if !fresh.is_empty() {
            self.log.truncate(junction);
            for entry in fresh {
                self.log.append(Vote { ballot, ..*entry });
            }
        }
        assert!(self.log.end().slot >= upto);
        self.log.choose(chosen);
        // A higher ballot is stored even for the same entries, because the next election ranks them by ballot.
        if !fresh.is_empty() || !known {
            let record = Record::Accept { ballot, after, chosen: self.log.chosen().slot };
            self.persist(step, record, fresh.iter().map(|entry| Vote { ballot, ..*entry }));
        }
        if self.log.chosen() != chosen_before {
            self.on_chosen_advanced(step, version);
        } else if trap!(step.env, CommitGoesBack) && chosen < chosen_before.slot {
            step.out.push(Action::Committed { chosen: Anchor { slot: chosen, checksum: 0 } });
        }
        self.written
    }

    pub(crate) fn on_commit<F: Environment>(&mut self, step: &mut Step<'_, F>, chosen: Anchor) {
        if chosen.slot > self.log.chosen().slot && self.log.holds(chosen) {
            let before = *self.log.configuration();
            self.choose(step, chosen.slot);
            if self.log.configuration().version != before.version {
                // A leader may learn from its predecessor that the swap it is re-proposing is chosen.
                self.on_swapped(step, &before);
            }
        }
    }

    /// The sender's log starts after this member's ends. A log replica simply restarts its log there; a storage replica
    /// needs a snapshot.
    pub(crate) fn on_begin<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        from: MemberId,
        ballot: Ballot,
        base: Anchor,
        configuration: Configuration,
    ) {
        if configuration.has_removed(self.id()) {
            self.leave(step);
            return;
        }
        if ballot >= self.promised && from == MemberId(ballot.replica) && valid(step, ballot) {
            self.follow_leader(step, ballot);
            self.on_contact(step);
        }
        // The base is chosen regardless of the sender; only the response depends on the ballot. A member that has it
        // has the whole prefix.
        self.on_commit(step, base);
        let useful = base.slot > self.log.chosen().slot;
        if useful && self.has_tree() {
            step.out.push(Action::NeedSnapshot { from, base });
        } else if useful {
            self.begin(step, base, configuration);
        }
        if ballot < self.promised {
            self.send(step, from, Message::Nack { ballot, promised: self.promised });
        } else if base.slot <= self.log.chosen().slot {
            let nothing = step.out.hold([]);
            let chosen = self.log.chosen().slot;
            self.send_durable(step, from, Message::Behind { ballot, chosen }, nothing);
        }
    }

    pub(crate) fn on_installed<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        base: Anchor,
        configuration: Configuration,
    ) {
        if base.slot <= self.log.chosen().slot {
            return;
        }
        let ballot = self.following_ballot();
        self.follow(step, ballot);
        self.begin(step, base, configuration);
        self.wait_for_leader(step);
        if ballot != Ballot::default() {
            let leader = MemberId(ballot.replica);
            let nothing = step.out.hold([]);
            self.send_durable(step, leader, Message::Behind { ballot, chosen: base.slot }, nothing);
        }
    }

    fn begin<F: Environment>(&mut self, step: &mut Step<'_, F>, base: Anchor, configuration: Configuration) {
        let version = self.log.configuration().version;
        self.keep_or_begin(step, base, configuration);
        assert_eq!(self.log.chosen(), base);
        self.persist(step, Record::Begin { base, configuration }, []);
        self.on_chosen_advanced(step, version);
    }

    fn keep_or_begin<F: Environment>(
        &mut self,
        _step: &Step<'_, F>,
        base: Anchor,
        configuration: Configuration,
    ) {
        #[cfg(feature = "traps")]
        if trap!(_step.env, TailKeptOverInstall) {
            self.log.begin_keeping_the_tail(base, configuration);
            return;
        }
        self.log.begin(base, configuration);
    }

    pub(crate) fn following_ballot(&self) -> Ballot {
        match &self.role {
            Role::Following(following) => following.leader_ballot(),
            Role::Campaigning(_) | Role::Leading(_) => Ballot::default(),
        }
    }

    /// Whether this member must reject `ballot` because it is bound to a leader that its core supports. That leader is
    /// exempt: its new campaign proves that its old ballot has ended. A sole member rejects all ballots, since no other
    /// can lead.
    fn bound_against<F: Environment>(&self, step: &Step<'_, F>, ballot: Ballot) -> bool {
        match &self.role {
            Role::Leading(_) => self.holds_lease(step),
            Role::Following(_) | Role::Campaigning(_) => {
                let is_bound = self.bound_live(step) && ballot.replica != self.bound.ballot.replica;
                is_bound || self.is_sole()
            }
        }
    }

    /// Whether this member is bound to a leader that its core has supported continuously since. A binding to a leader
    /// removed by a chosen swap is void: it has stepped down or already lost its lease.
    pub(crate) fn bound_live<F: Environment>(&self, step: &Step<'_, F>) -> bool {
        let Binding { ballot, epoch } = self.bound;
        let leader = MemberId(ballot.replica);
        let given = step.env.given(leader);
        let bound = epoch != 0 && ballot == self.promised && given.epoch == epoch;
        bound && given.live(step.now) && !self.log.configuration().has_removed(leader)
    }

    /// Arms the election timer, which is not needed while this member is bound to a leader.
    pub(crate) fn wait_for_leader<F: Environment>(&mut self, step: &Step<'_, F>) {
        self.wake = if self.bound_live(step) { None } else { Some(step.now.after(self.timeout_ns(step))) };
    }

    pub(crate) fn following(&mut self) -> Option<&mut FollowerState> {
        match &mut self.role {
            Role::Following(following) => Some(following),
            Role::Campaigning(_) | Role::Leading(_) => None,
        }
    }
}

/// Whether a ballot is plausible.
fn valid<F: Environment>(step: &Step<'_, F>, ballot: Ballot) -> bool {
    ballot.round <= ROUND_MAX || trap!(step.env, RoundUnbounded)
}
