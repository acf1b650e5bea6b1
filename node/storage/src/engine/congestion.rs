//! Tells writers when to wait, before the engine would have to reject them.

use super::Engine;
use super::records::can_move;
use crate::Refused;
use crate::limits::PENDING_MEMORY_PART;
use crate::wal::log::Class;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;

/// A write's approximate bytes, and how close to the limits it may go.
#[derive(Clone, Copy, Debug)]
pub enum WriteDemand {
    /// Up to the limits.
    Light(u64),
    /// It leaves part of the memtables and of the WAL queue to others.
    Heavy(u64),
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Whether a new write should wait for a flush or for WAL writes. False on a full disk, where waiting cannot help.
    #[inline]
    pub fn is_congested(&self, id: PartitionId, demand: WriteDemand) -> bool {
        let (partitions, log) = (self.inner.state.partitions.borrow(), self.inner.state.log.borrow());
        let (WriteDemand::Light(bytes) | WriteDemand::Heavy(bytes)) = demand;
        let is_heavy = matches!(demand, WriteDemand::Heavy(_));
        let is_queue_long = |divisor| log.queued_frames() > log.config().frames_queued_max / divisor;
        let has_backlog = || !partitions.get(id).is_none_or(can_move);
        // No flush frees pending entries. If they filled the memtables, leaders would reject each other's for ever.
        let pins_memory = || {
            partitions.unapplied_bytes() > partitions.flushable_bytes().1 / PENDING_MEMORY_PART
                && partitions.get(id).is_some_and(|partition| partition.tail.pending_bytes() > 0)
        };
        let lacks_segments = || {
            partitions.check_log_share(id, bytes, log.config().wal_bytes_max).is_err()
                || matches!(log.admit(Class::Entry, bytes as usize), Err(Refused::LogFull { .. }))
        };
        let is_congested = is_queue_long(1)
            || (is_heavy && is_queue_long(2) || self.has_many_pending()) && has_backlog()
            || pins_memory()
            || partitions.awaits_flush(id, bytes, is_heavy)
            || log.ring.is_nearly_full() && lacks_segments();
        if !is_congested || self.inner.schedule.is_out_of_space() || log.ring.is_starved() {
            return false;
        }
        self.inner.schedule.wake_flusher();
        true
    }
}
