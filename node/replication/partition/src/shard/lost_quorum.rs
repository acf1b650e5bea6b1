//! Resumes a partition from its last replica, after the other members have lost their data for good.
//!
//! This overrides consensus, so only an operator may request it. The replica applies every entry that it has accepted,
//! since any of them may have been acknowledged. It then becomes the sole member under a new id, which makes the membership
//! newer than any that the catalogue or a client knows. The group grows back to three like any other.

use crate::error::{CreateError, RecoverError};
use crate::format::entry_metadata::EntryMetadata;
use crate::format::membership::{BootstrapRecord, Membership};
use crate::partition::Partition;
use crate::shard::recovery::RecoveredMember;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, MemberId, MemberKind, PartitionId, Slot, encode_item};
use evenkeel_paxos::{Configuration, Member};
use evenkeel_storage::{CheckpointError, PartitionError, RecoveredPartition};
use std::ops::ControlFlow;
use std::time::Duration;

/// Member ids and configuration versions skip this many, which the lost members may have used unseen.
const NUMBERS_SKIPPED: u32 = 1000;
/// How the checkpoint waits for a flush that is in progress.
const CHECKPOINT_PAUSE: Duration = Duration::from_millis(100);
const CHECKPOINT_ATTEMPTS_MAX: usize = 600;

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Makes the local replica the only member of its group; durable on return. The caller must know that the other
    /// members can never return. Returns the last slot that is kept.
    ///
    /// # Errors
    /// See [`RecoverError`]. The replica keeps its data, and the call may be repeated.
    pub async fn resume_alone(&self, id: PartitionId, generation: Generation) -> Result<Slot, RecoverError> {
        let core = &self.core;
        let engine = &self.core.engine;
        let logged = |error| CreateError::from(PartitionError::Log(error));
        engine.until_written().await.map_err(logged)?;
        let old = self.serving(id, generation).filter(|old| old.is_intact() && !old.is_split());
        let old = old.ok_or(RecoverError::Incomplete(id))?;
        // After a restart, it may not know that any of its entries were chosen.
        if engine.end(id).slot == Slot(0) {
            return Err(RecoverError::Incomplete(id));
        }
        let (member, sole) = core.sole_membership(&old).ok_or(RecoverError::Incomplete(id))?;
        let found = core.stop_and_apply(&old, member, &sole);
        let malformed = |fault| CreateError::from((id, fault));
        let described = core.describe(&found).map_err(malformed)?;
        let mut stored = core
            .store_identity(id, &found.meta, &described.meta.encode(&sole))
            .await
            .map_err(RecoverError::from);
        if engine.generation(id) != Some(generation) {
            return Err(RecoverError::Unknown(id));
        }
        if engine.end(id).slot > found.applied.slot {
            let discarded = engine.take_over(id, generation, &found.meta).map_err(CreateError::from)?;
            stored = stored.and(discarded.await.map_err(|error| logged(error).into()));
        }
        // After a failure it is no voter of the old membership, and so only keeps the data.
        let described =
            if stored.is_ok() { RecoveredMember { membership: sole, ..described } } else { described };
        core.enter(core.open(described, &found, false).map_err(malformed)?);
        stored.map(|()| found.applied.slot)
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    fn sole_membership(&self, old: &Partition<D, R>) -> Option<(Member, Membership)> {
        let known = old.redirect().members.configuration;
        let id = MemberId(known.id_max.max(old.member()).0.checked_add(NUMBERS_SKIPPED)?);
        let member = Member { id, kind: MemberKind::Storage };
        // An even version with a reserved id is settled: no earlier member is still needed.
        let version = known.version.checked_add(NUMBERS_SKIPPED)? & !1;
        let configuration = Configuration::restore(version, MemberId(id.0.checked_add(1)?), &[member])?;
        Some((member, Membership { configuration, addresses: vec![self.hub.config.place] }))
    }

    /// Stops a replica, and applies its accepted entries. A split is left out, because its children would have no quorum.
    fn stop_and_apply(&self, old: &Partition<D, R>, member: Member, sole: &Membership) -> RecoveredPartition {
        let id = old.row().id;
        let generation = old.row().generation;
        let begun = Some(old.state().to_vec());
        let promised = old.group.borrow().replica.promised();
        self.retire(id);
        let end = self.engine.end(id).slot;
        let mut recent = Vec::new();
        let is_split =
            self.engine.entry(id, end).is_some_and(|(entry, _)| EntryMetadata::split(&entry).is_some());
        let kept = Slot(end.0 - u64::from(is_split));
        if kept > self.engine.applied(id).slot {
            self.engine.apply(id, kept, |entry| {
                self.hub.absent_keys.borrow_mut().invalidate(id, entry);
                recent.push(entry.clone());
                ControlFlow::Continue(())
            });
        }
        let applied = self.engine.applied(id);
        let row = encode_item(&old.row().to_attributes());
        RecoveredPartition {
            id,
            generation,
            meta: BootstrapRecord { member, initial_members: sole.clone(), row }.encode(),
            promised,
            last_slot: applied.slot,
            last_timestamp: self.engine.last_timestamp(id),
            applied,
            begun,
            recent,
            ..RecoveredPartition::default()
        }
    }

    /// Commits a replica's bootstrap record and state in one checkpoint.
    async fn store_identity(
        &self,
        id: PartitionId,
        meta: &[u8],
        state: &[u8],
    ) -> Result<(), CheckpointError> {
        for _ in 0..CHECKPOINT_ATTEMPTS_MAX {
            match self.engine.repair(id, meta, state).await {
                Err(CheckpointError::InProgress { .. }) => self.hub.runtime.sleep(CHECKPOINT_PAUSE).await,
                result => return result,
            }
        }
        Err(CheckpointError::InProgress { id })
    }
}
