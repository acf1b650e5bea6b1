//! Entries retained for other replicas.
//!
//! A log replica keeps each entry in memory and in the WAL until it is [applied](Engine::apply), which discards it.
//! Long-lived entries are rewritten so that WAL segments can be recycled. A storage replica retains the segments only
//! until WAL pressure makes flushes due, since its tree has the data too.
//!
//! The caller decides which entries are needed.

use super::{Engine, Position};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Retains a storage replica's log after `slot` while space allows; `None` keeps only what this shard needs.
    pub fn retain_after(&self, id: PartitionId, slot: Option<Slot>) {
        if let Some(partition) = self.inner.state.partitions.borrow_mut().get_mut(id) {
            partition.tail.retain_after(slot);
        }
        self.inner.schedule.wake_flusher();
    }

    /// Memory used by a log replica's retained entries, and its soft limit. Small entries are charged far more than
    /// their size, because consensus must report each to its peers after a restart.
    pub fn log_replica_bytes(&self, id: PartitionId) -> (u64, u64) {
        let partitions = self.inner.state.partitions.borrow();
        let log_max = self.inner.state.log.borrow().config().wal_bytes_max;
        let bytes = partitions.get(id).map_or(0, |partition| partition.content.waiting_bytes());
        (bytes, partitions.waiting_max(log_max))
    }

    /// A partition's last applied position; the log's start if the partition is unknown.
    pub fn applied(&self, id: PartitionId) -> Position {
        let partitions = self.inner.state.partitions.borrow();
        partitions.get(id).map_or(Position::default(), |partition| partition.tail.applied())
    }
}
