//! Logical split: replaces a partition with two children in constant time.
//!
//! ```text
//! split ── record in the log, children in memory ── … ── tree split ── commit ── the manifest has the children
//! ```
//!
//! The children share the parent's memtable and tree, each clipped to its key range, and continue its log after its
//! last entry. Nothing is copied and no request waits. Replay repeats the split from its record, so any WAL prefix
//! yields either the parent or both children.
//!
//! On disk the parent remains until the physical split ([`split_tree`](crate::TreeWriter::split_tree)). Until then the
//! children have no checkpoints and skip consistency points.

use super::Engine;
use super::records::{HERE, control_record};
use crate::wal::split::Child;
use crate::{
    error::{PartitionError, Refused},
    limits::META_BYTES_MAX,
    mutants,
    wal::{Durable, record::RecordKind, recovery::RecordLocation, split::encode_split},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Replaces a partition with two children: the first gets the keys before `key`, the second the rest. Both accept
    /// records immediately; the split is durable when the result resolves. Recovery gives the parent's entry metadata
    /// to both.
    ///
    /// # Errors
    /// A child's id is in use, the partition is sealed, or the WAL rejects the write. Nothing has changed.
    ///
    /// # Panics
    /// If the partition is unknown, is a log replica, or has pending entries.
    pub fn split(
        &self,
        id: PartitionId,
        key: &[u8],
        children: [Child<'_>; 2],
    ) -> Result<Durable, PartitionError> {
        assert!(children.iter().all(|child| child.meta.len() <= META_BYTES_MAX), "descriptions are small");
        assert!(children[0].id != children[1].id, "the children are two");
        let mut partitions = self.inner.state.partitions.borrow_mut();
        for id in children.map(|child| child.id) {
            if let Some(present) = partitions.get(id) {
                return Err(PartitionError::Exists { id, generation: present.status.generation() });
            }
        }
        let parent = partitions.get(id).expect(HERE);
        if parent.status.is_sealed() {
            return Err(self.inner.state.refuse(Refused::Sealed).into());
        }
        let end = parent.tail.end();
        let damage = parent.content.damage().cloned();
        assert_eq!(parent.tail.applied(), end, "a partition is split behind its last entry");
        let mut log = self.inner.state.log.borrow_mut();
        if let Some(reason) = log.stopped() {
            return Ok(log.commits.refused(reason));
        }
        let header = control_record(id, parent.status.generation(), RecordKind::Split, end.slot);
        let payload = encode_split(key, &children);
        // Replay would skip the record in a checkpoint's frame.
        log.end_frame();
        let written = log.append(&header, end.checksum, payload.len(), |bytes| {
            bytes.copy_from_slice(&payload);
        });
        let (frame, segment) = written.map_err(|refused| self.inner.state.refuse(refused))?;
        log.ring.pin(segment);
        partitions.split(id, end, RecordLocation { segment, frame }, key, &children);
        let durable = log.commits.wait(frame);
        drop((partitions, log));
        self.inner.trees.unpin_consistency_trees(id);
        if !self.inner.state.runtime.mutant_enabled(mutants::PIN_LOST_IN_SPLIT) {
            self.inner.state.pages.widen_pins(id);
        }
        if let Some(damage) = damage {
            for child in &children {
                self.inner.damage.record_damage(child.id, damage.clone());
            }
        }
        self.inner.schedule.wake_flusher();
        Ok(durable)
    }
}
