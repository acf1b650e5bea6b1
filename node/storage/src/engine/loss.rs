//! Partitions that lost acknowledged data. If other replicas exist, a new incarnation replaces the corrupt one. A sole
//! replica continues without the lost data once the loss is explicitly accepted.

use super::Engine;
use super::checkpoint::error::CheckpointError;
use crate::{error::PartitionError, wal::Durable};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, MemberKind, PartitionId};

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Whether this shard may have lost entire partitions without a trace.
    pub fn may_lack_replicas(&self) -> bool {
        self.inner.state.partitions.borrow().may_lack_replicas
    }

    /// Sets that flag on an empty shard that succeeds a lost one. Durable with the next checkpoint commit.
    pub fn mark_incomplete(&self) {
        self.inner.state.partitions.borrow_mut().may_lack_replicas = true;
    }

    /// Clears that flag once the control plane has handled the missing partitions. Durable with the next checkpoint
    /// commit.
    pub fn confirm_replicas(&self) {
        self.inner.state.partitions.borrow_mut().may_lack_replicas = false;
    }

    /// Atomically drops and recreates a partition.
    ///
    /// # Errors
    /// The partition is unknown in this generation, or the WAL rejects the write.
    pub fn replace_partition(
        &self,
        id: PartitionId,
        former: Generation,
        generation: Generation,
        kind: MemberKind,
        meta: &[u8],
    ) -> Result<Durable, PartitionError> {
        // The drop record starts a frame, which also fits the create record.
        drop(self.submit_drop(id, former)?);
        self.submit_create(kind, id, generation, meta)
    }

    /// Accepts data loss: declares a corrupt partition intact as it is, with the caller's description and state.
    /// Durable on return.
    ///
    /// # Errors
    /// The partition is still marked corrupt; the call may be retried.
    pub async fn repair(&self, id: PartitionId, meta: &[u8], state: &[u8]) -> Result<(), CheckpointError> {
        let missing = {
            let mut partitions = self.inner.state.partitions.borrow_mut();
            let partition = partitions.get_mut(id).ok_or(CheckpointError::Gone { id })?;
            partition.status.describe(meta);
            let missing = partition.found.missing();
            partition.found.set_missing(None);
            missing
        };
        let repaired = match self.inner.trees.checkpoint(id, state).await {
            Ok(()) => self.inner.committer.commit_checkpoint().await,
            failed => failed,
        };
        if repaired.is_err()
            && let Some(partition) = self.inner.state.partitions.borrow_mut().get_mut(id)
        {
            partition.found.set_missing(missing);
        }
        repaired
    }
}
