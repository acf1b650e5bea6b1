//! How a group stands, told to the [roster](crate::hub::roster) of its core after each step.

use super::{Group, Replication};
use crate::hub::roster::Stand;
use evenkeel_host::{Disk, Runtime};
use evenkeel_paxos::{MemberKind, Standing, Time};

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// This member is one of the core's from now on.
    pub(crate) fn enter(self) {
        let (id, mut group) = (self.id(), self.group.borrow_mut());
        self.hub().roster.borrow_mut().enter(id, !group.is_log_replica());
        group.places.enter(self.hub(), id);
        // The time that it asked for may have come before it was one of them, and nobody told it.
        self.hub().timers.set_alarm(id, group.alarm, group.alarm);
        assert!(self.partition.stand.get().is_none(), "a replica is registered once");
        self.partition.stand.set(Some(Stand::default()));
        self.tell_stand(&mut group);
    }

    /// It is none any more, whoever still holds it.
    pub(crate) fn leave(self) {
        let Some(stand) = self.partition.stand.take() else { return };
        let (id, mut group) = (self.id(), self.group.borrow_mut());
        self.partition.scrub().forget_mark(&mut group);
        group.places.leave(self.hub(), id);
        self.hub().roster.borrow_mut().leave(id, !group.is_log_replica(), stand);
    }

    /// Something of this group may have changed. While nothing has, this costs next to nothing.
    pub(crate) fn tell_stand(self, group: &mut Group) {
        let Some(before) = self.partition.stand.get() else { return };
        self.partition.scrub().plan_mark(group);
        let stand = self.stand_of(group);
        if stand != before {
            self.partition.stand.set(Some(stand));
            self.hub().roster.borrow_mut().change(self.id(), before, stand);
        }
    }

    fn stand_of(self, group: &Group) -> Stand {
        let (members, own) = (group.replica.configuration(), group.replica.member());
        let leads = self.partition.reign().is_some();
        let is_outside = self.partition.is_removed() || !members.contains(own.id);
        let has_leader = match group.replica.standing() {
            Standing::Leader => true,
            Standing::Follower(leader) => leader.is_some(),
            Standing::Candidate => false,
        };
        // Consensus has set an alarm if it doubts the leader, or leads and misses others. Log replicas and strangers never
        // stand for election, so they doubt nobody.
        let is_calm = has_leader && group.alarm.is_none() && own.kind == MemberKind::Storage && !is_outside;
        Stand {
            led: leads.then_some(members.version),
            is_unsettled: leads && !members.is_settled(),
            is_outside,
            is_restless: !is_calm,
            // Its own damage lasts until the content is replaced, whatever time it is.
            is_damaged: group.places.is_damaged(own.id, Time::default()),
        }
    }
}
