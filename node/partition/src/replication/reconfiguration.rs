//! Changes of members, as consensus is asked for them.

use super::Surroundings;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Seat;
use evenkeel_paxos::{Input, Output, Refused, Replica, Time};

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Asks consensus for a change that may bring these members in, and does what it asks.
    pub(crate) fn change_members<T>(
        &self,
        add: &[Seat],
        change: impl FnOnce(&mut Replica, Time, &Surroundings<'_, R>, &mut Output) -> Result<T, Refused>,
    ) -> Result<T, Refused> {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        add.iter().for_each(|seat| group.places.learn(&self.hub, seat.member, seat.place));
        // The only member of a group needs no time, but others may be about to come.
        let now = self.hub.now();
        let facts = self.surroundings(&group.places);
        let changed = change(&mut group.replica, now, &facts, &mut group.out)?;
        if !add.is_empty() {
            // What is said to a new member may be lost, and nobody asks for the change again: the leader must look after
            // it, even if nothing else happens in the group.
            group.replica.step(now, Input::Tick, &facts, &mut group.out);
        }
        self.perform(group);
        Ok(changed)
    }
}
