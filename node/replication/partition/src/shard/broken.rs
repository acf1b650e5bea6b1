//! Replicas found at startup to have lost acknowledged records.
//!
//! Such a replica is *broken*. (Damaged data is different: the replica repairs it and keeps its id, see
//! `scrub/repair.rs`.) It may have lost its promises, so it neither sends nor handles messages or requests. If there
//! are other replicas, a new member with a fresh id replaces it and is rebuilt from them. The broken replica is kept
//! until then, because the others may be broken too.
//!
//! A partition's only replica stays offline until an operator [accepts the loss](Shard::accept_loss). It then resumes
//! with the remaining data.

use crate::error::{CreateError, InvalidRow, RecoverError};
use crate::format::membership::{BootstrapRecord, Membership};
use crate::format::metadata::Metadata;
use crate::partition::Partition;
use crate::shard::recovery::RecoveredMember;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{Generation, PartitionId, ReplicaDescriptor};
use evenkeel_paxos::{Member, MemberId};
use evenkeel_storage::{Missing, RecoveredPartition};
use std::rc::Rc;

pub(crate) struct BrokenState {
    /// What was recovered, without entries.
    found: RecoveredPartition,
    /// Which member it was, unless that is lost too.
    bootstrap_record: Option<BootstrapRecord>,
    /// The encoded membership, write outcomes, settings and table features.
    pub state: Rc<[u8]>,
    missing: Missing,
    is_only: bool,
    /// It is [quarantined](crate::shard::quarantine), and healing must not replace it.
    pub is_protected: bool,
    /// If it is quarantined: the partitions whose catalogue rows show that it is still needed.
    pub lineage: Vec<PartitionId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenReplica {
    pub id: PartitionId,
    pub generation: Generation,
    /// Which member it was, unless that is lost.
    pub member: Option<MemberId>,
    /// Whether it is known to be the only replica.
    pub is_only: bool,
    pub missing: Missing,
}

impl BrokenState {
    /// What recovery has found, with what could be read of its description.
    pub fn new(mut found: RecoveredPartition, described: Result<RecoveredMember, InvalidRow>) -> BrokenState {
        let missing = found.missing.take().unwrap_or_default();
        found.recent = Vec::new();
        found.pending = Vec::new();
        found.lasting = Vec::new();
        found.begun = None;
        let Ok(RecoveredMember { bootstrap_record, membership, meta, .. }) = described else {
            return BrokenState {
                found,
                bootstrap_record: None,
                state: Rc::from([]),
                missing,
                is_only: false,
                is_protected: false,
                lineage: Vec::new(),
            };
        };
        let is_only = membership.configuration.ids() == [bootstrap_record.member.id];
        let state = meta.encode(&membership);
        BrokenState {
            found,
            bootstrap_record: Some(bootstrap_record),
            state,
            missing,
            is_only,
            is_protected: false,
            lineage: Vec::new(),
        }
    }

    /// Describes the replica.
    pub fn copy(&self) -> BrokenReplica {
        BrokenReplica {
            id: self.found.id,
            generation: self.found.generation,
            member: self.bootstrap_record.as_ref().map(|bootstrap_record| bootstrap_record.member.id),
            is_only: self.is_only,
            missing: self.missing,
        }
    }

    /// Whether the given member may replace this replica.
    pub fn is_replaceable_by(&self, member: Member, initial_members: &[ReplicaDescriptor]) -> bool {
        match &self.bootstrap_record {
            Some(bootstrap_record) => member.id > bootstrap_record.member.id,
            None => initial_members.iter().all(|initial| member.id > initial.member),
        }
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The broken replicas that repair may replace, by partition.
    pub fn broken(&self) -> Vec<BrokenReplica> {
        let all = self.core.broken.borrow();
        let mut broken: Vec<_> =
            all.values().filter(|one| !one.is_protected).map(BrokenState::copy).collect();
        broken.sort_indirect_by_key(|copy| copy.id);
        broken
    }

    /// A partition's replica, if it is broken.
    pub fn broken_replica(&self, id: PartitionId) -> Option<BrokenReplica> {
        self.core.broken.borrow().get(&id).map(|broken| broken.copy())
    }

    /// Whether replicas may have been lost here without a trace. If so, no initial member is created, because it may
    /// have existed before.
    pub fn may_lack_replicas(&self) -> bool {
        self.core.engine.may_lack_replicas()
    }

    /// Exempts the partitions from this id on, which were created after the shard started.
    pub fn set_first_new(&self, id: PartitionId) {
        self.core.first_new.set(Some(self.core.first_new.get().map_or(id, |known| known.min(id))));
    }

    /// Called once every member that the catalogue places here is here or has been replaced.
    pub fn confirm_replicas(&self) {
        self.core.engine.confirm_replicas();
    }

    /// Restores the partition row and member identity of a sole replica that has lost them too.
    pub fn restore_row(&self, id: PartitionId, stored_row: &[u8], descriptor: ReplicaDescriptor) {
        let mut broken = self.core.broken.borrow_mut();
        let Some(broken) = broken.get_mut(&id).filter(|broken| broken.bootstrap_record.is_none()) else {
            return;
        };
        let initial_members = Membership::first(&[descriptor]);
        broken.state = Metadata::default().encode(&initial_members);
        broken.bootstrap_record =
            Some(BootstrapRecord { member: descriptor.into(), initial_members, row: stored_row.to_vec() });
        broken.is_only = true;
    }

    /// Resumes a partition's only replica without its lost records; durable on return. A lost description must first be
    /// restored with `restore_row`.
    ///
    /// # Errors
    /// See [`RecoverError`]; the replica is unchanged.
    pub async fn accept_loss(&self, id: PartitionId) -> Result<(), RecoverError> {
        if self.is_quarantined(id) {
            return Err(RecoverError::Quarantined(id));
        }
        // Remove it to exclude a concurrent call.
        let broken = self.core.broken.borrow_mut().remove(&id).ok_or(RecoverError::Intact(id))?;
        match self.core.accept_loss(&broken).await {
            Ok(partition) => self.core.admit(partition),
            Err(error) => {
                self.core.broken.borrow_mut().insert(id, broken);
                return Err(error);
            }
        }
        Ok(())
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Whether a replica of this partition may have been lost here without a trace.
    pub fn may_have_lost(&self, id: PartitionId) -> bool {
        self.engine.may_lack_replicas() && self.first_new.get().is_none_or(|first| id < first)
    }

    async fn accept_loss(&self, broken: &BrokenState) -> Result<Rc<Partition<D, R>>, RecoverError> {
        let id = broken.found.id;
        if !broken.is_only {
            return Err(RecoverError::HasOthers(id));
        }
        let meta = broken.bootstrap_record.as_ref().ok_or(RecoverError::HasOthers(id))?.encode();
        let begun = Some(broken.state.to_vec());
        let found = RecoveredPartition { meta: meta.clone(), begun, ..broken.found.clone() };
        let malformed = |fault| RecoverError::Row(CreateError::from((id, fault)));
        self.describe(&found).map_err(malformed)?;
        self.engine.repair(id, &meta, &broken.state).await?;
        self.reopen(&found, false).map_err(malformed)
    }
}
