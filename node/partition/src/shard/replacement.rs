//! What becomes of the member on a shard when another one of its group is to come there.
//!
//! | here | the new member |
//! |---|---|
//! | a member that was replaced, or never taken in | goes on with its copy if that is sound, or else with nothing |
//! | a [broken](crate::shard::broken) copy | begins with nothing in its place |
//! | a member that may still count | does not come yet, and the one here soon makes sure that it counts |
//! | the same member, or a later one | is here already |
//!
//! Member numbers are used once and rise, so the order of two members is the order of their numbers. The new member has
//! promised nothing; what the former one promised and accepted was its own word.

use crate::error::CreateError;
use crate::format::membership::Membership;
use crate::format::note::Note;
use crate::partition::Partition;
use crate::shard::Inner;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{Generation, MemberId, MemberKind, PartitionId, Seat, Slot};
use evenkeel_paxos::Member;
use evenkeel_storage::{Durable, PartitionError, RecoveredPartition};
use std::rc::Rc;

/// How many dropped partitions a shard remembers.
const DROPPED_MAX: usize = 65_536;

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Whether a member, or a later one, is here already.
    ///
    /// # Errors
    /// What is here belongs to a later life of the partition, or is an earlier member that may still count.
    pub fn is_here(&self, row: &PartitionRow, member: Member) -> Result<bool, CreateError> {
        let (partition, asked) = (row.id, row.generation);
        let Some(present) = self.partitions.borrow().get(&partition).cloned() else { return Ok(false) };
        let (here, generation) = (present.member(), present.row().generation);
        if generation > asked {
            return Err(CreateError::Generation { partition, here: generation, asked });
        }
        if generation < asked || present.is_passed_over(member) {
            return Ok(false);
        }
        if here < member.id {
            self.doubted.borrow_mut().insert(partition);
            return Err(CreateError::Present { partition, here, asked: member.id });
        }
        Ok(true)
    }

    /// The copy of a member that was passed over, if the new one can go on with it.
    pub fn left_behind(&self, row: &PartitionRow, by: Member) -> Option<Rc<Partition<D, R>>> {
        let left = self.partitions.borrow().get(&row.id).cloned()?;
        let is_same_life = left.row().generation == row.generation;
        let may_go_on = by.kind == MemberKind::Storage && left.is_sound_copy();
        (is_same_life && left.is_passed_over(by) && may_go_on).then_some(left)
    }

    /// The generation of the copy that a new member is to replace with nothing, if there is one here.
    pub fn former(
        &self,
        id: PartitionId,
        generation: Generation,
        member: Member,
        founders: &[Seat],
    ) -> Result<Option<Generation>, CreateError> {
        let forgotten = CreateError::Forgotten { partition: id, member: member.id };
        let present = self.partitions.borrow().get(&id).cloned();
        if let Some(passed_over) = present.filter(|present| present.is_passed_over(member)) {
            return Ok(Some(passed_over.row().generation).filter(|here| *here == generation));
        }
        let broken = self.broken.borrow();
        let Some(broken) = broken.get(&id) else {
            let may_have_been_here =
                founders.len() > 1 && founders.iter().any(|founder| founder.member == member.id);
            let forgets = self.engine.is_forgetful() || self.dropped.borrow().contains(&(id, generation));
            return if forgets && may_have_been_here { Err(forgotten) } else { Ok(None) };
        };
        if broken.is_protected {
            return Err(CreateError::Quarantined { partition: id });
        }
        let here = broken.copy().generation;
        if here > generation {
            return Err(CreateError::Generation { partition: id, here, asked: generation });
        }
        if here == generation && !broken.gives_way_to(member, founders) {
            return Err(forgotten);
        }
        Ok(Some(here))
    }

    /// Takes note that the member of a partition was dropped: an order to make it may come late, and must not bring it
    /// back without its promises. No start needs to know, because such an order ends with its connection.
    pub fn note_drop(&self, id: PartitionId, generation: Generation) {
        let mut dropped = self.dropped.borrow_mut();
        dropped.insert((id, generation));
        if dropped.len() > DROPPED_MAX {
            // The least id is the oldest one, and only young groups have founders made.
            dropped.pop_first();
        }
    }

    /// Has a new member, with this description, go on with the copy of another one; durable when it returns.
    pub async fn take_over(&self, left: &Partition<D, R>, meta: Vec<u8>) -> Result<(), CreateError> {
        let (id, generation) = (left.row().id, left.row().generation);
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

    /// Puts a new member in the place of a copy that is given up; durable when it returns.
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

    /// Ends the member here: its records are gone, or belong to another one now.
    fn retire(&self, id: PartitionId) {
        if let Some(passed_over) = self.leave(id) {
            passed_over.life.close();
            passed_over.retire();
        }
    }

    /// Takes a new member up. It is there once its beginning is durable.
    async fn begin(&self, durable: Durable, found: &RecoveredPartition) -> Result<(), CreateError> {
        // Its first writes may share the frame of its beginning.
        let partition = self.take_up(found, false);
        durable.await.map_err(PartitionError::from)?;
        let partition = partition.map_err(|fault| CreateError::from((found.id, fault)))?;
        self.enter(partition);
        Ok(())
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether this member was replaced, or was made for a swap that was given up, and another one is to come.
    fn is_passed_over(&self, by: Member) -> bool {
        self.member() < by.id && (self.is_removed() || !self.may_count(self.member()))
    }

    /// Whether the group may count a member: as far as the log here shows it is one, or becomes one by a swap that stands
    /// there and may be chosen.
    pub fn may_count(&self, member: MemberId) -> bool {
        let id = self.row.id;
        let counts = |members: &Membership| members.configuration.contains(member);
        let accepted = (self.engine.applied(id).slot.0 + 1..=self.engine.end(id).slot.0).map(Slot);
        let mut swaps = accepted.filter_map(|slot| {
            let (entry, _) = self.engine.entry(id, slot)?;
            entry.lasting.then(|| Note::members(&entry)).flatten()
        });
        counts(&self.redirect().members) || swaps.any(|members| counts(&members))
    }

    /// Whether another member can go on with the copy here.
    fn is_sound_copy(&self) -> bool {
        let is_settled = {
            let group = self.group.borrow();
            !group.is_log_replica() && !group.is_paused()
        };
        let is_whole = !self.is_damaged() && !self.life.rests() && !self.life.is_over();
        is_settled && is_whole && self.applied() > Slot(0)
    }
}
