//! The leader lease: whether the leader may serve strongly consistent reads now.
//!
//! The lease combines support, which is per core, with promises, which are per group. A member's support counts once it
//! has acknowledged the leader's ballot, and only for the support epoch in that acknowledgement. While that epoch
//! lasts, the member promises no ballot to another candidate (`acceptor.rs`), so a leader with quorum support cannot be
//! replaced. A lapse ends the epoch. The core's groups may have made other promises during it, so renewed support
//! counts only after the member acknowledges again.

use crate::configuration::MemberId;
use crate::replica::{Replica, ReplicaRole, Role, Step};
use crate::settings::{Environment, Time, trap};

impl Replica {
    /// Whether a strongly consistent read may be served from the applied state. Check after reading the data, just
    /// before responding.
    pub fn may_read(&self, now: Time, env: &impl Environment) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        assert_eq!(leading.ballot, self.promised, "a leader that promises another ballot steps down first");
        // A new leader's log has every acknowledged write, but it does not know which entries are chosen until one of
        // its own is. Reading earlier could miss its predecessor's last writes.
        let is_current = leading.is_noop_chosen(self.log.chosen().slot);
        (is_current || trap!(env, ReadBeforeNoop)) && self.supported(self.clock(now, env), env)
    }

    /// The other members that are bound to this leader and support it.
    pub fn supporters(&self, now: Time, env: &impl Environment) -> impl Iterator<Item = MemberId> {
        let peers = match &self.role {
            Role::Leading(leading) => &leading.peers[..],
            Role::Following(_) | Role::Campaigning(_) => &[],
        };
        peers.iter().map(|peer| peer.member.id).filter(move |&id| self.supports(now, env, id))
    }

    /// If this member follows the leader that it is bound to: until when their cores support each other. That time may
    /// be past. Until then this member helps elect no other leader.
    pub fn bound_until(&self, env: &impl Environment) -> Option<Time> {
        let ReplicaRole::Follower(Some(leader)) = self.role() else { return None };
        let given = env.given(leader);
        let is_bound =
            self.bound.ballot == self.promised && self.bound.epoch == given.epoch && given.epoch != 0;
        if !is_bound {
            return None;
        }
        Some(given.until.min(env.received(leader).until))
    }

    fn clock(&self, now: Time, env: &impl Environment) -> Time {
        // A caller's outdated clock reading must not revive a lease that has expired.
        if trap!(env, TimeGoesBack) { now } else { self.now.max(now) }
    }

    pub(crate) fn holds_lease<F: Environment>(&self, step: &Step<'_, F>) -> bool {
        self.supported(step.now, step.env)
    }

    /// Whether a quorum is bound to and supports this leader. A pending swap requires both an old and a new quorum.
    fn supported(&self, now: Time, env: &impl Environment) -> bool {
        let supports = |id| self.supports(now, env, id);
        self.log.configuration().quorum(supports)
            && self.log.pending().is_none_or(|pending| pending.quorum(supports))
    }

    pub(crate) fn supports(&self, now: Time, env: &impl Environment, id: MemberId) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        if id == self.id() {
            return true;
        }
        let received = env.received(id);
        // Support alone shows only that the member's core is reachable. The member may follow another leader.
        let bound = leading.peer(id).is_some_and(|peer| peer.epoch != 0 && peer.epoch == received.epoch);
        received.live(now) && (bound || trap!(env, SupportWithoutBinding))
    }
}
