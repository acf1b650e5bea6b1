//! The leader's decision on orphaned replicas: drop, keep for now, or readmit. It also protects the replicas that a new
//! member on their shard would overwrite.

use super::{Change, ExpiringAddresses, Reconfigurator, ReconfigureError};
use crate::limits::{FULL_SHARD_AVOIDED_FOR, PREEMPT_COOLDOWN, READMISSION_COOLDOWN, READMISSION_TIMEOUT};
use crate::members::CallError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{MemberKind, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr};
use evenkeel_partition::{Membership, Partition};
use evenkeel_wire::message::{PartitionState, TakeBack};
use std::rc::Rc;
use std::time::Duration;

impl<D: Disk, R: Runtime> Reconfigurator<D, R> {
    /// Handles an orphan's poll. On success it may be dropped. If the group lacks a storage replica and the orphan has
    /// data, a new member is created on its shard and reuses that data.
    ///
    /// # Errors
    /// See [`ReconfigureError`]; the orphan must be kept for now.
    pub fn take_back(self: &Rc<Self>, request: &TakeBack) -> Result<(), ReconfigureError> {
        let waits = |reason: &str| Err(ReconfigureError::InProgress(reason.to_owned()));
        let id = request.partition;
        let generation = request.generation;
        let partition = self.led(id, generation)?;
        if partition.may_vote(request.member) {
            return waits("it is a current or pending member of its group");
        }
        let members = partition.redirect().members;
        // The request may be stale: the orphan may have tried an unreachable peer first and been dropped since.
        if members
            .descriptors()
            .any(|descriptor| descriptor.place == request.at && descriptor.member > request.member)
        {
            return waits("a newer replica has replaced it");
        }
        let stand_in = members.descriptors().find(|descriptor| descriptor.kind == MemberKind::Log);
        let replaced = stand_in.filter(|_| request.kind == MemberKind::Storage);
        if let Some(stage) = self.occupied(&members, request, replaced) {
            return waits(stage);
        }
        let made_room = |log: &ReplicaDescriptor| log.place == request.at && request.kind == MemberKind::Log;
        if let Some(ReplicaDescriptor { member: lost, place: to, kind }) = stand_in.filter(made_room) {
            // The log replica was dropped for this replica, which ran out of space. Restore the third voter.
            return self.change(id, generation, Change::Replace { lost, to, kind });
        }
        if let Some(ReplicaDescriptor { member: lost, .. }) = replaced {
            if !self.may_return(request.at) {
                return waits("its node has not been stable for long enough");
            }
            if self.remembers(&self.full, id, request.at)
                && !self.runtime.mutant_enabled(crate::mutants::FREED_SPACE_IGNORED)
            {
                // It has found space after all.
                self.full.borrow_mut().remove(&id);
            }
            return self.change(id, generation, Change::Replace { lost, to: request.at, kind: request.kind });
        }
        // An orphan without data is then of no use, and may block the member that must be added.
        let has_copy = request.kind == MemberKind::Storage
            || self.runtime.mutant_enabled(crate::mutants::EMPTY_ORPHAN_KEPT);
        if has_copy && members.addresses.iter().any(|place| self.shard.is_silent(place.node)) {
            return waits("another replica is on an unreachable node");
        }
        self.change(id, generation, Change::Settle)
    }

    /// The stage of the group's current change, if the orphan must wait for it. `log` is the log replica that may be
    /// substituting for the orphan.
    fn occupied(
        &self,
        members: &Membership,
        query: &TakeBack,
        log: Option<ReplicaDescriptor>,
    ) -> Option<&'static str> {
        let mut in_flight = self.in_flight.borrow_mut();
        let present = in_flight.get(&query.partition).filter(|present| present.failure.is_none())?;
        let change = present.change;
        let stage = present.stage;
        let is_created = present.created.contains(&query.member);
        if log.is_some_and(|log| self.preempts(members, query, &log, &change)) {
            // The preempted command is retried by its requester. It then proceeds even if this orphan is not
            // readmitted.
            in_flight.remove(&query.partition);
            self.remember(&self.preempted, query.partition, query.at, PREEMPT_COOLDOWN);
            return None;
        }
        if is_created && query.kind != change.kind() {
            // It was created to receive a snapshot, but its disk lacks the space.
            self.remember(&self.full, query.partition, query.at, FULL_SHARD_AVOIDED_FOR);
        }
        Some(stage)
    }

    /// Whether a returning replica preempts the current change. It does if that change rebuilds the replica of another
    /// unreachable node: the group has a single storage replica until either finishes, and the returning one lacks only
    /// recent writes.
    fn preempts(
        &self,
        members: &Membership,
        back: &TakeBack,
        log: &ReplicaDescriptor,
        present: &Change,
    ) -> bool {
        let Change::Replace { lost, kind: MemberKind::Storage, .. } = *present else { return false };
        let is_offline = |descriptor: ReplicaDescriptor| {
            descriptor.member == lost
                && descriptor.member != log.member
                && self.shard.is_silent(descriptor.place.node)
        };
        let zone = |place: ShardAddr| self.nodes.zone(place.node);
        members.descriptors().any(is_offline)
            && members.descriptors().all(|other| other == *log || zone(other.place) != zone(back.at))
            && self.may_return(back.at)
            && !self.remembers(&self.preempted, back.partition, back.at)
    }

    /// Fails if a log replica would move to a shard where an orphan awaits readmission. The orphan's data would be
    /// lost, so it gets a few seconds to rejoin early. The shard is queried because the orphan may not have polled yet:
    /// there can be thousands, and leaders change.
    pub(super) async fn spare_orphan(
        &self,
        partition: &Partition<D, R>,
        change: &Change,
    ) -> Result<(), String> {
        let Change::Replace { lost, to, kind: MemberKind::Log } = *change else { return Ok(()) };
        let id = partition.row().id;
        let generation = partition.row().generation;
        let moves = |descriptor: ReplicaDescriptor| {
            descriptor.member == lost && descriptor.kind == MemberKind::Log && descriptor.place != to
        };
        if !partition.redirect().members.descriptors().any(moves) || self.remembers(&self.spared, id, to) {
            return Ok(());
        }
        let query = PartitionState { partition: id, generation };
        let copy = match self.members.query_member(to, &query).await {
            Ok(found) => found,
            Err(CallError::Refused { .. }) => None,
            Err(error) => return Err(self.create_failed(to, &error)),
        };
        if copy.is_none_or(|copy| copy.items == 0) {
            return Ok(());
        }
        self.remember(&self.returning, id, to, READMISSION_TIMEOUT);
        self.remember(&self.spared, id, to, READMISSION_COOLDOWN);
        Err("a former replica on that node is rejoining early".to_owned())
    }

    /// Fails if creating a member on the shard of `lost` could discard a replica that the group cannot spare.
    ///
    /// That the others are also current needs no check. A replica yields only while its log does not grow, so they have
    /// chosen the entry that reserves the new id without it.
    pub(super) async fn check_spare(
        &self,
        partition: &Partition<D, R>,
        lost: &ReplicaDescriptor,
    ) -> Result<(), String> {
        let is_spare = partition.membership().has_two_intact_replicas_besides(lost.member)
            || self.runtime.mutant_enabled(crate::mutants::NEEDED_TREE_DISCARDED);
        if is_spare || self.is_missing(partition, lost).await {
            return Ok(());
        }
        Err(format!("the replica on {} keeps its data until two other full replicas are intact", lost.place))
    }

    /// Whether the group's orphan on this shard must be readmitted early.
    pub(crate) fn is_returning(&self, id: PartitionId, at: ShardAddr) -> bool {
        self.remembers(&self.returning, id, at)
    }

    fn remember(&self, places: &ExpiringAddresses, id: PartitionId, at: ShardAddr, lasts: Duration) {
        let until_ns = self.runtime.now_ns() + lasts.as_nanos() as u64;
        places.borrow_mut().insert(id, (at, until_ns));
    }

    fn remembers(&self, places: &ExpiringAddresses, id: PartitionId, at: ShardAddr) -> bool {
        let known = places.borrow().get(&id).copied();
        known.is_some_and(|(place, until_ns)| place == at && self.runtime.now_ns() < until_ns)
    }

    /// Whether a core's replicas may be readmitted.
    fn may_return(&self, at: ShardAddr) -> bool {
        let map = self.nodes.map();
        let node = map.nodes.iter().find(|node| node.address.id == at.node);
        node.is_some_and(|node| node.life == NodeStatus::Up) && self.shard.is_steady(at)
    }
}
