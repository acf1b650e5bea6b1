//! Copies that lost something they had acknowledged, as found at a start.
//!
//! Such a copy is *broken*: its log lost records. (Damaged content is another matter: a member mends that and keeps its
//! number, see `scrub/repair.rs`.) A broken member may have forgotten what it promised, so it takes no further part in its
//! group: it hears nothing, says nothing and answers nobody. If there are other copies, a fresh member takes its place,
//! under a number that was never used, and copies what they have. The broken copy is kept until then, because the
//! others may be broken too.
//!
//! The only copy of a partition stays as it is until somebody [accepts the loss](Shard::accept_loss). Then it goes on
//! with what is left.

use crate::error::{CreateError, RecoverError, RowFault};
use crate::format::membership::{Charter, Membership};
use crate::format::metadata::Metadata;
use crate::partition::Partition;
use crate::shard::recovery::Described;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, PartitionId, Seat};
use evenkeel_paxos::{Member, MemberId};
use evenkeel_storage::{Missing, RecoveredPartition};
use std::rc::Rc;

/// A copy that nobody may rely on.
pub(crate) struct Broken {
    /// What was recovered, without entries.
    found: RecoveredPartition,
    /// Which member it was, unless that is lost too.
    charter: Option<Charter>,
    /// Members, outcomes, settings and duties, as they are written down.
    pub state: Rc<[u8]>,
    missing: Missing,
    is_only: bool,
    /// It is [quarantined](crate::shard::quarantine), and healing must not replace it.
    pub is_protected: bool,
    /// If it is quarantined: the partitions whose catalogue rows show that it is still needed.
    pub lineage: Vec<PartitionId>,
}

/// What is known of a broken copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenCopy {
    /// Of which partition.
    pub id: PartitionId,
    /// In which life.
    pub generation: Generation,
    /// Which member it was, unless that is lost.
    pub member: Option<MemberId>,
    /// Whether it is known to be the only copy.
    pub is_only: bool,
    /// What it lacks.
    pub missing: Missing,
}

impl Broken {
    /// What recovery has found, with what could be read of its description.
    pub fn new(mut found: RecoveredPartition, described: Result<Described, RowFault>) -> Broken {
        let (is_protected, lineage) = (false, Vec::new());
        let missing = found.missing.take().unwrap_or_default();
        (found.noted, found.pending, found.lasting, found.begun) = (Vec::new(), Vec::new(), Vec::new(), None);
        let Ok(Described { charter, membership, meta, .. }) = described else {
            return Broken {
                found,
                charter: None,
                state: Rc::from([]),
                missing,
                is_only: false,
                is_protected,
                lineage,
            };
        };
        let is_only = membership.configuration.ids() == [charter.member.id];
        let state = meta.encode(&membership);
        Broken { found, charter: Some(charter), state, missing, is_only, is_protected, lineage }
    }

    /// What is known of it.
    pub fn copy(&self) -> BrokenCopy {
        BrokenCopy {
            id: self.found.id,
            generation: self.found.generation,
            member: self.charter.as_ref().map(|charter| charter.member.id),
            is_only: self.is_only,
            missing: self.missing,
        }
    }

    /// Whether this copy may be replaced by the given member.
    pub fn gives_way_to(&self, member: Member, founders: &[Seat]) -> bool {
        match &self.charter {
            Some(charter) => member.id > charter.member.id,
            None => founders.iter().all(|founder| member.id > founder.member),
        }
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The copies here that nobody may rely on and that healing may replace, by partition.
    pub fn broken(&self) -> Vec<BrokenCopy> {
        let all = self.core.broken.borrow();
        let mut broken: Vec<_> = all.values().filter(|one| !one.is_protected).map(Broken::copy).collect();
        broken.sort_unstable_by_key(|copy| copy.id);
        broken
    }

    /// The copy of a partition, if nobody may rely on it.
    pub fn broken_copy(&self, id: PartitionId) -> Option<BrokenCopy> {
        self.core.broken.borrow().get(&id).map(|broken| broken.copy())
    }

    /// Whether members may have been lost here without a trace. If so, no founder of a group is created here, because
    /// it may have been here before.
    pub fn is_forgetful(&self) -> bool {
        self.core.engine.is_forgetful()
    }

    /// Called once every member that the catalogue places here is here or has been replaced.
    pub fn forget_no_more(&self) {
        self.core.engine.forget_no_more();
    }

    /// Tells the only copy of a partition which partition and which member it is, if it has lost that too.
    pub fn remind(&self, id: PartitionId, stored_row: &[u8], seat: Seat) {
        let mut broken = self.core.broken.borrow_mut();
        let Some(broken) = broken.get_mut(&id).filter(|broken| broken.charter.is_none()) else { return };
        let founders = Membership::first(&[seat]);
        broken.state = Metadata::default().encode(&founders);
        broken.charter = Some(Charter { member: seat.into(), founders, row: stored_row.to_vec() });
        broken.is_only = true;
    }

    /// Lets the only copy of a partition go on without what it lacks; durable when it returns. A copy that has lost its
    /// description must be [reminded](Self::remind) first.
    ///
    /// # Errors
    /// See [`RecoverError`]; the copy is as it was.
    pub async fn accept_loss(&self, id: PartitionId) -> Result<(), RecoverError> {
        if self.is_quarantined(id) {
            return Err(RecoverError::Quarantined(id));
        }
        // Taken out, so that nobody else begins the same meanwhile.
        let broken = self.core.broken.borrow_mut().remove(&id).ok_or(RecoverError::Whole(id))?;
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
    async fn accept_loss(&self, broken: &Broken) -> Result<Rc<Partition<D, R>>, RecoverError> {
        let id = broken.found.id;
        let charter = broken.charter.as_ref().filter(|_| broken.is_only);
        let meta = charter.ok_or(RecoverError::HasOthers(id))?.encode();
        let begun = Some(broken.state.to_vec());
        let found = RecoveredPartition { meta: meta.clone(), begun, ..broken.found.clone() };
        let malformed = |fault| RecoverError::Row(CreateError::from((id, fault)));
        self.describe(&found).map_err(malformed)?;
        self.engine.mend(id, &meta, &broken.state).await?;
        self.take_up(&found, false).map_err(malformed)
    }
}
