//! Membership changes. One entry replaces a member (a swap) or grows a group from one member to three.
//!
//! A new member's id is reserved by a separate entry, and the member may be created only once that is chosen. Otherwise
//! successive leaders could assign the same id twice.
//!
//! New members catch up as non-voting learners until they have every chosen entry; then the change is proposed. Nothing
//! is proposed after it, and it needs a quorum of both the old and the new members. Without any one of these rules, the
//! model checker finds a violation within seconds.
//!
//! A log replica has no tree, so its log may start at a later slot. Both storage replicas must have the entries before
//! that, or removing the replaced member could leave them on one disk.

use crate::configuration::{Configuration, Member, MemberId, MemberKind};
use crate::entry::EntryKind;
use crate::leader::{Leadership, Peer};
use crate::message::Message;
use crate::output::Output;
use crate::replica::{ProposeError, Replica, Role, Step};
use crate::settings::{Environment, Time, trap};
use evenkeel_model::Slot;

/// A membership change waiting for its learners to catch up.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PendingChange {
    change: Change,
    /// The log of a new log replica begins here at the latest.
    begins: Slot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Change {
    Swap { remove: MemberId, add: Member },
    Growth([Member; 2]),
}

impl Change {
    fn added(&self) -> &[Member] {
        match self {
            Change::Swap { add, .. } => std::slice::from_ref(add),
            Change::Growth(add) => add,
        }
    }

    /// The resulting configuration; `None` if the change is invalid.
    fn apply(&self, members: &Configuration) -> Option<Configuration> {
        match *self {
            Change::Swap { remove, add } => members.swapped(remove, add),
            Change::Growth(add) => members.grown(add),
        }
    }
}

impl Replica {
    /// Reserves a member id with an entry at the end of the log ([`Replica::end`]). The id is valid once that entry is
    /// chosen. If leadership is lost first, it may be assigned again and must not be used.
    pub fn reserve(
        &mut self,
        now: Time,
        env: &impl Environment,
        out: &mut Output,
    ) -> Result<MemberId, ProposeError> {
        let mut step = self.begin_step(now, env, out);
        let next = self.changeable(env)?.reserved().ok_or(ProposeError::BadSwap)?;
        self.propose_members(&mut step, next);
        self.replicate_all(&mut step);
        Ok(next.id_max)
    }

    /// Starts replacing `remove` with `add`, whose id must be [reserved](Replica::reserve) and whose replica must exist
    /// ([`Replica::joining`]). Abandons any change still waiting for learners.
    pub fn swap(
        &mut self,
        now: Time,
        remove: MemberId,
        add: Member,
        env: &impl Environment,
        out: &mut Output,
    ) -> Result<(), ProposeError> {
        let mut step = self.begin_step(now, env, out);
        self.begin_change(&mut step, Change::Swap { remove, add })
    }

    /// Starts growing from one member to three. Same preconditions as [`Replica::swap`]; both new members are storage
    /// replicas.
    pub fn grow(
        &mut self,
        now: Time,
        add: [Member; 2],
        env: &impl Environment,
        out: &mut Output,
    ) -> Result<(), ProposeError> {
        let mut step = self.begin_step(now, env, out);
        self.begin_change(&mut step, Change::Growth(add))
    }

    /// Abandons the change waiting for these learners, or any change if `added` is empty, and stops replicating to
    /// them.
    pub fn abandon(&mut self, added: &[MemberId]) {
        let Role::Leading(leading) = &mut self.role else { return };
        let is_theirs = |joining: &mut PendingChange| {
            added.is_empty() || joining.change.added().iter().all(|member| added.contains(&member.id))
        };
        let Some(PendingChange { change, .. }) = leading.joining.take_if(is_theirs) else { return };
        leading.peers.retain(|peer| !change.added().contains(&peer.member));
    }

    /// The configuration to which a change proposed now would apply.
    fn changeable(&self, env: &impl Environment) -> Result<Configuration, ProposeError> {
        let Role::Leading(leading) = &self.role else { return Err(self.refusal()) };
        let pending = self.log.pending();
        let is_open = leading.noop().is_some() && !self.has_ended(env);
        // Changes are chosen one at a time, because elections, votes and leases count quorums of only the chosen
        // configuration and one pending one.
        if !is_open || pending.is_some() && !trap!(env, TwoSwaps) {
            return Err(ProposeError::SwapPending);
        }
        Ok(*pending.unwrap_or(self.log.configuration()))
    }

    fn begin_change<F: Environment>(
        &mut self,
        step: &mut Step<'_, F>,
        change: Change,
    ) -> Result<(), ProposeError> {
        let next = change.apply(&self.changeable(step.env)?);
        // A leader must transfer leadership before it is removed.
        if next.is_none_or(|next| !next.contains(self.id())) {
            return Err(ProposeError::BadSwap);
        }
        let chosen = self.log.chosen().slot;
        let Role::Leading(leading) = &mut self.role else { return Err(ProposeError::NotLeader(None)) };
        // An earlier leader may have set a learner's start slot, which then precedes this leader's first entry.
        let begins = leading.noop().expect("only an open leader changes members").max(chosen);
        let former = leading.joining.replace(PendingChange { change, begins });
        let was_joining =
            |member: &Member| former.as_ref().is_some_and(|former| former.change.added().contains(member));
        let added = change.added();
        leading.peers.retain(|peer| !was_joining(&peer.member) && !added.contains(&peer.member));
        let first = leading.peers.len();
        leading.peers.extend(added.iter().map(|&member| Peer::new(member, chosen, step.env.settings())));
        for at in first..first + added.len() {
            self.ping(step, at);
        }
        self.progress_change(step);
        Ok(())
    }

    /// Proposes the waiting change once its learners have caught up.
    pub(crate) fn progress_change<F: Environment>(&mut self, step: &mut Step<'_, F>) {
        let base = *self.log.pending().unwrap_or(self.log.configuration());
        let early = trap!(step.env, LogReplicaVotesEarly);
        if !(self.may_join(step) || trap!(step.env, TwoSwaps) || early) {
            return;
        }
        let Role::Leading(leading) = &mut self.role else { return };
        let Some(PendingChange { change, .. }) = leading.joining.take() else { return };
        let Some(next) = change.apply(&base) else { return };
        self.propose_members(step, next);
        if early {
            let end = self.log.end().slot;
            let Role::Leading(leading) = &mut self.role else { return };
            let added = leading.peers.iter_mut().filter(|peer| change.added().contains(&peer.member));
            for peer in added {
                peer.matched = end;
            }
        }
        self.replicate_all(step);
    }

    /// Whether the learners have every chosen entry since their logs' start, and the storage replicas have the earlier
    /// ones.
    fn may_join<F: Environment>(&self, step: &Step<'_, F>) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        let Some(PendingChange { change, begins }) = &leading.joining else { return false };
        let chosen = self.log.chosen().slot;
        // Until its own first entry is chosen, a leader does not know which entries the new members must hold.
        if !leading.is_noop_chosen(chosen) || self.log.pending().is_some() {
            return false;
        }
        // New members catch up first. Nothing is proposed while the swap is pending, so writes would stall if it needed
        // the vote of one that lags.
        let has_learned = |member: &Member| leading.durable(self.id(), member.id) >= chosen;
        let added = change.added();
        let have_learned = if trap!(step.env, GrowthBeforeLearned) {
            added.iter().any(has_learned)
        } else {
            added.iter().all(has_learned)
        };
        let has_log_replica = added.iter().any(|member| member.kind == MemberKind::Log);
        let has_tail = !has_log_replica
            || trap!(step.env, LogReplicaWithoutTail)
            || change
                .apply(self.log.configuration())
                .is_none_or(|next| self.is_durable_on_storage_replicas(leading, &next, *begins));
        have_learned && has_tail
    }

    /// Whether the log is durable up to `slot` on all storage replicas.
    fn is_durable_on_storage_replicas(
        &self,
        leading: &Leadership,
        members: &Configuration,
        slot: Slot,
    ) -> bool {
        let mut trees = members.members().filter(|member| member.kind == MemberKind::Storage);
        trees.all(|member| leading.durable(self.id(), member.id) >= slot)
    }

    /// Records that a member was instructed to start its log after `base`.
    pub(crate) fn record_start(&mut self, member: MemberId, base: Slot) {
        let Role::Leading(leading) = &mut self.role else { return };
        let Some(joining) = &mut leading.joining else { return };
        if joining.change.added().iter().any(|added| added.id == member) {
            joining.begins = joining.begins.max(base);
        }
    }

    fn propose_members<F: Environment>(&mut self, step: &mut Step<'_, F>, next: Configuration) {
        let current = self.log.pending().unwrap_or(self.log.configuration());
        assert!(next.version > current.version);
        assert!(next.id_max >= current.id_max, "a reserved id stays reserved");
        let kind = EntryKind::Swap(next);
        let checksum = step.env.seal(self.log.end(), &kind);
        self.append_own(step, &[checksum], kind);
    }

    /// After a change is chosen: notifies all members and drops the removed peer.
    pub(crate) fn on_swapped<F: Environment>(&mut self, step: &mut Step<'_, F>, before: &Configuration) {
        assert_eq!(self.log.len(), 0, "the swap was the last entry");
        let configuration = *self.log.configuration();
        let Role::Leading(leading) = &mut self.role else { return };
        // The list still has the removed member, which learns from this notice that it may stop.
        let members: Vec<MemberId> = leading.peers.iter().map(|peer| peer.member.id).collect();
        leading
            .peers
            .retain(|peer| configuration.contains(peer.member.id) || !before.contains(peer.member.id));
        let chosen = self.log.chosen();
        for id in members {
            self.send(step, id, Message::Commit { chosen });
        }
        if !configuration.contains(self.id()) {
            self.relinquish(step, None);
            return;
        }
        // A leader that inherited this swap has not been allowed to propose its no-op until now.
        self.open(step);
        self.replicate_all(step);
        // An id may have been reserved while learners were catching up.
        self.progress_change(step);
    }
}
