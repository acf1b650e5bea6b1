//! Reports a group's status to its core's registry after each step.

use super::{Group, Replication};
use crate::hub::registry::GroupStatus;
use evenkeel_host::{Disk, Runtime};
use evenkeel_paxos::{MemberKind, ReplicaRole, Time};

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Registers this replica with its core.
    pub(crate) fn enter(self) {
        let id = self.id();
        let mut group = self.group.borrow_mut();
        self.hub().registry.borrow_mut().enter(id, !group.is_log_replica());
        group.addresses.enter(self.hub(), id);
        // Its deadline may have fired, and been missed, before it was registered.
        self.hub().timers.set_deadline(id, group.deadline, group.deadline);
        assert!(self.partition.status.get().is_none(), "a replica is registered once");
        self.partition.status.set(Some(GroupStatus::default()));
        self.publish_status(&mut group);
    }

    /// Deregisters it, even if references to it remain.
    pub(crate) fn leave(self) {
        let Some(status) = self.partition.status.take() else { return };
        let id = self.id();
        let mut group = self.group.borrow_mut();
        self.partition.scrub().cancel_point(&mut group);
        group.addresses.leave(self.hub(), id);
        self.hub().registry.borrow_mut().leave(id, !group.is_log_replica(), status);
    }

    /// Updates the group's status. Nearly free if nothing has changed.
    pub(crate) fn publish_status(self, group: &mut Group) {
        let Some(before) = self.partition.status.get() else { return };
        self.partition.scrub().schedule_point(group);
        let status = self.status_of(group);
        if status != before {
            self.partition.status.set(Some(status));
            self.hub().registry.borrow_mut().change(self.id(), before, status);
        }
    }

    fn status_of(self, group: &Group) -> GroupStatus {
        let members = group.replica.configuration();
        let own = group.replica.member();
        let leads = self.partition.tenure().is_some();
        let is_orphan = self.partition.is_removed() || !members.contains(own.id);
        let has_leader = match group.replica.role() {
            ReplicaRole::Leader => true,
            ReplicaRole::Follower(leader) => leader.is_some(),
            ReplicaRole::Candidate => false,
        };
        // Consensus sets a deadline if it suspects the leader, or leads and is missing followers. Log replicas and
        // orphans never run for election, so they set none.
        let is_calm = has_leader && group.deadline.is_none() && own.kind == MemberKind::Storage && !is_orphan;
        GroupStatus {
            led: leads.then_some(members.version),
            is_unsettled: leads && !members.is_settled(),
            is_orphan,
            maybe_orphan: !is_calm,
            // Local damage does not expire; it lasts until the data is replaced.
            is_damaged: group.addresses.is_damaged(own.id, Time::default()),
        }
    }
}
