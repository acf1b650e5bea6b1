//! Replication progress and lag of followers.

use crate::configuration::MemberId;
use crate::leader::Peer;
use crate::replica::{Replica, Role};
use crate::settings::{Environment, Time};
use evenkeel_model::Slot;

/// How far a leader has replicated its log to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replication {
    /// The member has acknowledged the log up to here as durable.
    pub matched: Slot,
    /// A retransmission starts after this slot.
    pub resend_after: Slot,
    /// Entries have been sent up to here.
    pub sent: Slot,
    /// Entries were resent after a timeout, and it has acknowledged none since.
    pub is_stalled: bool,
}

impl Replica {
    /// The replication state of a follower or a joining member. `None` unless this replica leads it.
    pub fn replication(&self, id: MemberId) -> Option<Replication> {
        let Role::Leading(leading) = &self.role else { return None };
        leading.peer(id).map(|peer| Replication {
            matched: peer.matched,
            resend_after: peer.resend_after,
            sent: peer.sent,
            is_stalled: peer.is_stalled(),
        })
    }

    /// Whether the durable log of a member, possibly this one, ends before `slot`. `None` if inconclusive: this member
    /// does not lead, or `id` does not follow it or is catching up from old entries or a snapshot.
    pub fn lags(&self, id: MemberId, slot: Slot, now: Time, env: &impl Environment) -> Option<bool> {
        let Role::Leading(leading) = &self.role else { return None };
        let is_busy = leading.peer(id).is_some_and(Peer::is_paused);
        if !self.supports(self.now.max(now), env, id) || is_busy {
            return None;
        }
        Some(leading.durable(self.id(), id) < slot)
    }

    /// The last known durable slot of each member, including this one. Empty unless this member leads.
    pub fn durable_logs(&self) -> Vec<(MemberId, Slot)> {
        let Role::Leading(leading) = &self.role else { return Vec::new() };
        let members = self.log.configuration().ids().iter();
        members.map(|&member| (member, leading.durable(self.id(), member))).collect()
    }
}
