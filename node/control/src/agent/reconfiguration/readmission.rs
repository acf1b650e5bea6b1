//! What the leader of a group tells members that the group does not count: whether they may go, have to stay for now,
//! or come back.

use super::{Change, Remembered, Succession, Unfinished};
use crate::limits::{
    COPY_RETURNS_WITHIN, COPY_SPARED_AGAIN_AFTER, FULL_SHARD_AVOIDED_FOR, OVERTAKES_AGAIN_AFTER,
};
use crate::members::CallError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{MemberKind, NodeLife, PartitionId, Place, Seat};
use evenkeel_partition::{Membership, Partition};
use evenkeel_wire::message::{PartitionState, TakeBack};
use std::rc::Rc;
use std::time::Duration;

impl<D: Disk, R: Runtime> Succession<D, R> {
    /// Says what becomes of a member that its group does not count. It may be dropped once this succeeds. If its group
    /// lacks a copy and this one has one, a new member is made there, which goes on with what this one holds.
    ///
    /// # Errors
    /// See [`Unfinished`]; the member has to stay for now.
    pub fn take_back(self: &Rc<Self>, asked: &TakeBack) -> Result<(), Unfinished> {
        let waits = |reason: &str| Err(Unfinished::UnderWay(reason.to_owned()));
        let (id, generation) = (asked.partition, asked.generation);
        let partition = self.led(id, generation)?;
        if partition.may_count(asked.member) {
            return waits("it is a current or pending member of its group");
        }
        let members = partition.redirect().members;
        // It may have asked somebody who is away first, and be gone by now.
        if members.seats().any(|seat| seat.place == asked.at && seat.member > asked.member) {
            return waits("a newer replica has replaced it");
        }
        let stand_in = members.seats().find(|seat| seat.kind == MemberKind::Log);
        let stood_for = stand_in.filter(|_| asked.kind == MemberKind::Storage);
        if let Some(stage) = self.occupied(&members, asked, stood_for) {
            return waits(stage);
        }
        let made_room = |log: &Seat| log.place == asked.at && asked.kind == MemberKind::Log;
        if let Some(Seat { member: lost, place: to, kind }) = stand_in.filter(made_room) {
            // It is gone since this member was made, which has found no room. The group needs its third voter again.
            return self.change(id, generation, Change::Replace { lost, to, kind });
        }
        if let Some(Seat { member: lost, .. }) = stood_for {
            if !self.may_return(asked.at) {
                return waits("its node has not been stable for long enough");
            }
            if self.remembers(&self.full, id, asked.at) {
                // It has found room after all.
                self.full.borrow_mut().remove(&id);
            }
            return self.change(id, generation, Change::Replace { lost, to: asked.at, kind: asked.kind });
        }
        // One without a copy has nothing to give then, and may be in the way of the member that has to come.
        let has_copy = asked.kind == MemberKind::Storage;
        if has_copy && members.places.iter().any(|place| self.shard.is_silent(place.node)) {
            return waits("another replica is on an unreachable node");
        }
        self.change(id, generation, Change::Settle)
    }

    /// What is being done with the group of a member that asks, if it has to wait for that. `log` is the log replica
    /// that may be standing in for its copy.
    fn occupied(&self, members: &Membership, asked: &TakeBack, log: Option<Seat>) -> Option<&'static str> {
        let mut under_way = self.under_way.borrow_mut();
        let present = under_way.get(&asked.partition).filter(|present| present.failure.is_none())?;
        let (change, stage, is_made) = (present.change, present.stage, present.made.contains(&asked.member));
        if log.is_some_and(|log| self.comes_first(members, asked, &log, &change)) {
            // Whoever has ordered the other one repeats that. Then it has its turn, even if this copy is not taken in.
            under_way.remove(&asked.partition);
            self.remember(&self.overtook, asked.partition, asked.at, OVERTAKES_AGAIN_AFTER);
            return None;
        }
        if is_made && asked.kind != change.kind() {
            // It was made to copy the content, and the disk has no room for that.
            self.remember(&self.full, asked.partition, asked.at, FULL_SHARD_AVOIDED_FOR);
        }
        Some(stage)
    }

    /// Whether a copy that is back comes before the change that is under way: if that one makes a copy for another
    /// node that is away. Until either is done the group has a single copy, and what is back lacks only what was
    /// written meanwhile.
    fn comes_first(&self, members: &Membership, back: &TakeBack, log: &Seat, present: &Change) -> bool {
        let Change::Replace { lost, kind: MemberKind::Storage, .. } = *present else { return false };
        let is_away = |seat: Seat| {
            seat.member == lost && seat.member != log.member && self.shard.is_silent(seat.place.node)
        };
        let zone = |place: Place| self.nodes.get(place.node).map(|node| node.zone);
        members.seats().any(is_away)
            && zone(back.at) == zone(log.place)
            && self.may_return(back.at)
            && !self.remembers(&self.overtook, back.partition, back.at)
    }

    /// Fails if a log replica is to take the place of another one where a copy waits to be taken back. That copy would
    /// be lost, so it has some seconds to come back early. Its shard is asked, because the copy may not have come to
    /// ask yet: there can be thousands of them, and new leaders.
    pub(super) async fn spare_copy(
        &self,
        partition: &Partition<D, R>,
        change: &Change,
    ) -> Result<(), String> {
        let Change::Replace { lost, to, kind: MemberKind::Log } = *change else { return Ok(()) };
        let (id, generation) = (partition.row().id, partition.row().generation);
        let moves = |seat: Seat| seat.member == lost && seat.kind == MemberKind::Log && seat.place != to;
        if !partition.redirect().members.seats().any(moves) || self.remembers(&self.spared, id, to) {
            return Ok(());
        }
        let question = PartitionState { partition: id, generation };
        let copy = match self.members.ask_member(to, &question).await {
            Ok(found) => found,
            Err(CallError::Refused { .. }) => None,
            Err(error) => return Err(self.unreached(to, &error)),
        };
        if copy.is_none_or(|copy| copy.items == 0) {
            return Ok(());
        }
        self.remember(&self.returning, id, to, COPY_RETURNS_WITHIN);
        self.remember(&self.spared, id, to, COPY_SPARED_AGAIN_AFTER);
        Err("a former replica on that node is rejoining early".to_owned())
    }

    /// Whether a copy of a group has to come back early at this place.
    pub(crate) fn is_returning(&self, id: PartitionId, at: Place) -> bool {
        self.remembers(&self.returning, id, at)
    }

    fn remember(&self, places: &Remembered, id: PartitionId, at: Place, lasts: Duration) {
        let until_ns = self.runtime.now_ns() + lasts.as_nanos() as u64;
        places.borrow_mut().insert(id, (at, until_ns));
    }

    fn remembers(&self, places: &Remembered, id: PartitionId, at: Place) -> bool {
        let known = places.borrow().get(&id).copied();
        known.is_some_and(|(place, until_ns)| place == at && self.runtime.now_ns() < until_ns)
    }

    /// Whether a core may have its members back.
    fn may_return(&self, at: Place) -> bool {
        let map = self.nodes.map();
        let node = map.nodes.iter().find(|node| node.address.id == at.node);
        node.is_some_and(|node| node.life == NodeLife::Up) && self.shard.is_steady(at)
    }
}
