//! Creating a member on a shard that already has a replica of its group.
//!
//! | existing replica | the new member |
//! |---|---|
//! | replaced, or never admitted | reuses its data if intact, and otherwise starts empty |
//! | [broken](crate::shard::broken) | replaces it and starts empty |
//! | [offers it](crate::snapshot::space), for lack of space | replaces it and starts empty |
//! | possibly still a voter | is rejected for now; the existing one soon verifies its membership |
//! | the same member, or a later one | already exists |
//!
//! Member ids increase and are never reused, so they order members. The new member inherits none of the old one's
//! promises or votes.

use crate::error::CreateError;
use crate::format::entry_metadata::EntryMetadata;
use crate::format::membership::Membership;
use crate::partition::Partition;
use crate::shard::Inner;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, MemberId, MemberKind, PartitionId, ReplicaDescriptor, Slot};
use evenkeel_paxos::Member;
use evenkeel_storage::{Durable, PartitionError, RecoveredPartition};
use std::rc::Rc;

/// How many dropped partitions a shard remembers.
const DROPPED_MAX: usize = 65_536;

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Whether this member, or a later one, already exists here.
    ///
    /// # Errors
    /// The local replica has a later generation, or is an earlier member that may still be a voter.
    pub fn is_here(&self, row: &PartitionRow, member: Member) -> Result<bool, CreateError> {
        let partition = row.id;
        let asked = row.generation;
        let Some(present) = self.partitions.borrow().get(&partition).cloned() else { return Ok(false) };
        let here = present.member();
        let generation = present.row().generation;
        if generation > asked {
            return Err(CreateError::Generation { partition, here: generation, asked });
        }
        if generation < asked || present.is_superseded(member) {
            return Ok(false);
        }
        if here < member.id {
            self.doubted.borrow_mut().insert(partition);
            return Err(CreateError::Present { partition, here, asked: member.id });
        }
        Ok(true)
    }

    /// A superseded replica whose data the new member can reuse.
    pub fn superseded(&self, row: &PartitionRow, by: Member) -> Option<Rc<Partition<D, R>>> {
        let left = self.partitions.borrow().get(&row.id).cloned()?;
        let is_same_life = left.row().generation == row.generation;
        let may_proceed =
            by.kind == MemberKind::Storage && left.is_reusable() && !left.space_wait().yields_to(by);
        (is_same_life && left.is_superseded(by) && may_proceed).then_some(left)
    }

    /// The generation of a local replica that an empty new member must replace, if any.
    pub fn former(
        &self,
        id: PartitionId,
        generation: Generation,
        member: Member,
        initial_members: &[ReplicaDescriptor],
    ) -> Result<Option<Generation>, CreateError> {
        let forgotten = CreateError::Forgotten { partition: id, member: member.id };
        let present = self.partitions.borrow().get(&id).cloned();
        if let Some(passed_over) = present.filter(|present| present.is_superseded(member)) {
            return Ok(Some(passed_over.row().generation).filter(|here| *here == generation));
        }
        let broken = self.broken.borrow();
        let Some(broken) = broken.get(&id) else {
            let may_have_been_here = initial_members.len() > 1
                && initial_members.iter().any(|initial| initial.member == member.id);
            let forgets = self.may_have_lost(id) || self.dropped.borrow().contains(&(id, generation));
            return if forgets && may_have_been_here { Err(forgotten) } else { Ok(None) };
        };
        if broken.is_protected {
            return Err(CreateError::Quarantined { partition: id });
        }
        let here = broken.copy().generation;
        if here > generation {
            return Err(CreateError::Generation { partition: id, here, asked: generation });
        }
        if here == generation && !broken.is_replaceable_by(member, initial_members) {
            return Err(forgotten);
        }
        Ok(Some(here))
    }

    /// Records a drop, so that a late create command cannot resurrect the replica without its promises. It need not be
    /// durable, because such a command ends with its connection.
    pub fn record_drop(&self, id: PartitionId, generation: Generation) {
        let mut dropped = self.dropped.borrow_mut();
        dropped.insert((id, generation));
        if dropped.len() > DROPPED_MAX {
            // The lowest id is the oldest, and initial members are created only for new groups.
            dropped.pop_first();
        }
    }

    /// Creates a member with this description on another replica's data; durable on return.
    pub async fn take_over(&self, left: &Partition<D, R>, meta: Vec<u8>) -> Result<(), CreateError> {
        let id = left.row().id;
        let generation = left.row().generation;
        let begun = Some(left.state().to_vec());
        let durable = self.engine.take_over(id, generation, &meta)?;
        self.retire(id);
        let applied = self.engine.applied(id);
        let found = RecoveredPartition {
            id,
            generation,
            meta,
            last_slot: applied.slot,
            last_timestamp: self.engine.last_timestamp(id),
            applied,
            begun,
            ..RecoveredPartition::default()
        };
        self.begin(durable, &found).await
    }

    /// Replaces a discarded replica with a new member; durable on return.
    pub async fn replace(
        &self,
        former: Generation,
        kind: MemberKind,
        found: &RecoveredPartition,
    ) -> Result<(), CreateError> {
        let RecoveredPartition { id, generation, meta, .. } = found;
        let durable = self.engine.replace_partition(*id, former, *generation, kind, meta)?;
        self.broken.borrow_mut().remove(id);
        self.retire(*id);
        self.begin(durable, found).await
    }

    /// Stops the local replica, whose records are gone or now belong to another member.
    pub(super) fn retire(&self, id: PartitionId) {
        if let Some(replica) = self.leave(id) {
            replica.close();
            replica.retire();
        }
    }

    /// Opens a new replica and waits until its creation is durable.
    async fn begin(&self, durable: Durable, found: &RecoveredPartition) -> Result<(), CreateError> {
        // Its first writes may share the frame of its creation.
        let partition = self.reopen(found, false);
        durable.await.map_err(PartitionError::from)?;
        let partition = partition.map_err(|fault| CreateError::from((found.id, fault)))?;
        self.enter(partition);
        Ok(())
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether `by` supersedes this member, which was replaced, was created for an aborted swap, or needs its space.
    fn is_superseded(&self, by: Member) -> bool {
        self.member() < by.id
            && (self.is_removed() || !self.may_vote(self.member()) || self.space_wait().yields_to(by))
    }

    /// Whether the local log shows a member as a voter, or has a swap that may be chosen and would make it one.
    pub fn may_vote(&self, member: MemberId) -> bool {
        let id = self.row.id;
        let counts = |members: &Membership| members.configuration.contains(member);
        let accepted = (self.engine.applied(id).slot.0 + 1..=self.engine.end(id).slot.0).map(Slot);
        let mut swaps = accepted.filter_map(|slot| {
            let (entry, _) = self.engine.entry(id, slot)?;
            if entry.lasting { EntryMetadata::members(&entry) } else { None }
        });
        counts(&self.redirect().members) || swaps.any(|members| counts(&members))
    }

    /// Whether another member can reuse this replica's data.
    pub(crate) fn is_reusable(&self) -> bool {
        self.is_intact() && self.applied() > Slot(0)
    }

    /// The same, except that it may not have applied anything yet.
    pub(crate) fn is_intact(&self) -> bool {
        let is_settled = {
            let group = self.group.borrow();
            !group.is_log_replica() && !group.is_paused()
        };
        let is_intact = !self.is_damaged() && !self.lifecycle.is_suspended() && !self.lifecycle.is_stopped();
        is_settled && is_intact
    }
}
