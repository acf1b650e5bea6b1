//! Takeover: a new replica reuses the data of a removed one.
//!
//! Data and log are kept up to the last applied entry. Later entries may never have been chosen and the promises were
//! the old replica's, so both are discarded. This takes one WAL record regardless of data size, and replay reproduces
//! it.

use super::Engine;
use super::records::{HERE, control_record, pin};
use crate::{
    error::{PartitionError, Refused},
    limits::META_BYTES_MAX,
    wal::{Durable, record::RecordKind},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, PartitionId, Slot};

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Replaces a partition's description and discards its pending entries and promises. Every entry that the WAL marks
    /// as chosen must already be applied.
    ///
    /// # Errors
    /// The partition is unknown in this generation or sealed, or the WAL rejects the write.
    ///
    /// # Panics
    /// If the partition is a log replica.
    pub fn take_over(
        &self,
        id: PartitionId,
        generation: Generation,
        meta: &[u8],
    ) -> Result<Durable, PartitionError> {
        assert!(meta.len() <= META_BYTES_MAX, "a partition's description is small");
        let mut partitions = self.inner.state.partitions.borrow_mut();
        let present = partitions.get(id).filter(|present| present.status.generation() == generation);
        let present = present.ok_or(PartitionError::Unknown { id, generation })?;
        assert!(!present.content.is_log_replica(), "there is no content to go on with");
        if present.status.is_sealed() {
            return Err(self.inner.state.refuse(Refused::Sealed).into());
        }
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let applied = present.tail.applied();
        let header = control_record(id, generation, RecordKind::TakenOver, applied.slot);
        // Replay would skip the record in a checkpoint's frame.
        log.end_frame();
        let written = log.append(&header, applied.checksum, meta.len(), |payload| {
            payload.copy_from_slice(meta);
        });
        let (frame, segment) = written.map_err(|refused| self.inner.state.refuse(refused))?;
        let taken = partitions.counted(id, |partition| {
            pin(&mut log, partition, segment, Slot(0));
            partition.hand_over(meta);
        });
        taken.expect(HERE);
        Ok(log.commits.wait(frame))
    }
}
