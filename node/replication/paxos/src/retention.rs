//! Log retention in a group that has a log replica.
//!
//! A log replica keeps entries only for the other members. It may discard those that are durable on both storage
//! replicas, so no entry is ever on just one disk.

use crate::configuration::{MemberId, MemberKind};
use crate::replica::{Replica, Role};
use evenkeel_model::Slot;

impl Replica {
    /// The slot up to which the chosen log is durable on all storage replicas, including any that join later. `None`
    /// unless this member leads a group with a log replica.
    pub fn durable_on_storage_replicas(&self) -> Option<Slot> {
        let Role::Leading(leading) = &self.role else { return None };
        let members = self.log.configuration();
        if members.members().all(|member| member.kind == MemberKind::Storage) {
            return None;
        }
        let trees = members.members().filter(|member| member.kind == MemberKind::Storage);
        let held = trees.map(|tree| leading.durable(self.id(), tree.id)).min();
        held.map(|held| held.min(self.log.chosen().slot))
    }

    /// Whether this member leads and `id` is a log replica.
    pub fn leads_log_replica(&self, id: MemberId) -> bool {
        let Role::Leading(leading) = &self.role else { return false };
        leading.peer(id).is_some_and(|peer| peer.member.kind == MemberKind::Log)
    }

    /// Whether this member leads and `id` is a log replica that may skip the chosen entries it lacks. Both storage
    /// replicas have those: either they were chosen without the log replica, or it joins only once they do. This does
    /// not hold while a membership change is pending: earlier entries may have been chosen with the departing member's
    /// vote.
    pub fn may_skip(&self, id: MemberId) -> bool {
        self.leads_log_replica(id) && self.log.pending().is_none()
    }
}
