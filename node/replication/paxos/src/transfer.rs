//! Leadership transfer: the leader picks a successor, stops serving, and releases the members that are bound to it.

use crate::configuration::{Member, MemberId, MemberKind};
use crate::election::FollowerState;
use crate::leader::Peer;
use crate::message::Message;
use crate::output::Action;
use crate::replica::{Replica, Role, Step};
use crate::settings::{Environment, Time, trap};
use crate::succession::ElectionCause;

impl Replica {
    /// The best target for a leadership transfer, if any. It must be bound to this leader and not be waiting for old
    /// entries or a snapshot. Prefers intact members, then the longest log.
    pub fn successor(&self, now: Time, env: &impl Environment) -> Option<MemberId> {
        let Role::Leading(leading) = &self.role else { return None };
        let eligible = leading.peers.iter().filter(|peer| self.may_lead(peer, now, env));
        eligible.max_by_key(|peer| (!env.is_damaged(peer.member.id), peer.matched)).map(|peer| peer.member.id)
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
        let ballot = leading.ballot;
        // Stop batching, so that the next leader gets the latest proposals.
        for peer in &mut leading.peers {
            peer.end_batch();
        }
        for at in 0..leading.peers.len() {
            self.replicate(step, at);
        }
        self.release_all(step, to);
        self.succession.on_ended(ballot, ElectionCause::of_resignation(to));
        if !trap!(step.env, LeaseOutlivesTransfer) {
            // In the same step as the release, because released members may elect a successor at once.
            self.role = Role::Following(FollowerState::default());
            step.out.push(Action::Leadership { ballot, leads: false });
            self.back_off(step, ballot);
            assert!(!self.may_read(step.now, step.env), "the lease ends with the release");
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
