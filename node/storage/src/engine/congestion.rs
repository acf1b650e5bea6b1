//! Tells writers when to wait, before the engine would have to reject them.

use super::Engine;
use super::records::can_move;
use crate::Refused;
use crate::limits::{PACED_PART, PENDING_MEMORY_PART};
use crate::wal::log::Class;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Shortage};

/// A follower reports its space once that is below 1/N of the memtable budget.
const REPORTED_SPACE_PART: u64 = 8;
/// It rounds up to 1/N of the budget, so that few appends change the figure. The margin of heavy writers covers that.
const SPACE_STEP_PART: u64 = 4 * PACED_PART;

/// A write's approximate bytes, and how close to the limits it may go.
#[derive(Clone, Copy, Debug)]
pub enum RoomNeeded {
    /// Up to the limits.
    Light(u64),
    /// It leaves part of the memtables and of the WAL queue to others.
    Heavy(u64),
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// What a new write should wait for. `None` on a full disk too, where waiting cannot help.
    #[inline]
    pub fn shortage(&self, id: PartitionId, room: RoomNeeded) -> Option<Shortage> {
        let shortage = self.find_shortage(id, room).filter(|_| !self.is_waiting_futile())?;
        self.inner.schedule.wake_flusher();
        Some(shortage)
    }

    #[inline]
    fn find_shortage(&self, id: PartitionId, room: RoomNeeded) -> Option<Shortage> {
        let partitions = self.inner.state.partitions.borrow();
        let log = self.inner.state.log.borrow();
        let (RoomNeeded::Light(bytes) | RoomNeeded::Heavy(bytes)) = room;
        let is_heavy = matches!(room, RoomNeeded::Heavy(_));
        let frames_max = log.config().frames_queued_max;
        let has_backlog = || !partitions.get(id).is_none_or(can_move);
        if log.queued_frames() > frames_max {
            return Some(Shortage::WalQueue);
        }
        if is_heavy && log.queued_frames() > frames_max / 2 && has_backlog() {
            return Some(Shortage::WalQueue);
        }
        if self.has_many_pending() && has_backlog() {
            return Some(Shortage::Quorum);
        }
        // No flush frees pending entries. If they filled the memtables, leaders would reject each other's for ever.
        if self.has_pending_above(id, partitions.flushable_bytes().1 / PENDING_MEMORY_PART) {
            return Some(Shortage::Quorum);
        }
        // Allows for keys, and for a copy in the change log.
        let growth = 2 * bytes;
        if partitions.is_rationed(id, growth)
            && (is_heavy && self.is_throttled() || growth >= partitions.available_bytes(is_heavy))
        {
            return Some(Shortage::Flush);
        }
        let lacks_segments = || {
            partitions.check_log_share(id, bytes, log.config().wal_bytes_max).is_err()
                || matches!(log.admit(Class::Entry, bytes as usize), Err(Refused::LogFull { .. }))
        };
        (log.ring.is_nearly_full() && lacks_segments()).then_some(Shortage::WalSpace)
    }

    /// Whether the shard's pending entries exceed `bytes`. False for a partition without any, so that a group that is
    /// stuck blocks no other.
    #[inline]
    pub fn has_pending_above(&self, id: PartitionId, bytes: u64) -> bool {
        let partitions = self.inner.state.partitions.borrow();
        partitions.unapplied_bytes() > bytes
            && partitions.get(id).is_some_and(|partition| partition.tail.pending_bytes() > 0)
    }

    /// The memtable bytes that a partition's leader may still fill here, after the `queued_bytes` that have arrived
    /// already. `None` if there is plenty, and on a full disk.
    #[inline]
    pub fn available_bytes_for_leader(&self, id: PartitionId, queued_bytes: u64) -> Option<u64> {
        let partitions = self.inner.state.partitions.borrow();
        if !partitions.is_rationed_for_leader(id) {
            return None;
        }
        let available_bytes = if self.is_throttled() {
            0
        } else {
            partitions.available_bytes(true).saturating_sub(queued_bytes)
        };
        let max = partitions.bytes_max();
        if available_bytes >= max / REPORTED_SPACE_PART || self.is_waiting_futile() {
            return None;
        }
        Some(available_bytes.next_multiple_of((max / SPACE_STEP_PART).next_power_of_two()))
    }

    /// The bytes that all memtables may take.
    pub fn memtable_budget(&self) -> u64 {
        self.inner.state.partitions.borrow().bytes_max()
    }

    /// Resolves once `has_space` holds. It is checked now, and whenever the memtables or the WAL may have more space.
    pub async fn until_space(&self, has_space: impl FnMut() -> bool) {
        self.inner.state.waiters.until(has_space).await;
    }

    /// Lets the callers of [`until_space`](Self::until_space) check again, after an event outside the engine.
    #[inline]
    pub fn wake_waiters(&self) {
        self.inner.state.waiters.wake();
    }

    /// Lets them check again by this time. Any earlier check cancels the request, so `has_space` must repeat it.
    pub fn wake_waiters_at(&self, at_ns: u64) {
        self.inner.state.waiters.wake_at(at_ns);
    }

    /// Whether the throttle's gate is closed. If so, waiters are woken when it opens.
    fn is_throttled(&self) -> bool {
        let state = &self.inner.state;
        let closed_until_ns = state.throttle.borrow().closed_until_ns(state.runtime.now_ns());
        closed_until_ns.inspect(|&at_ns| self.wake_waiters_at(at_ns)).is_some()
    }

    /// Whether a full disk keeps flushes or the WAL from making space.
    pub fn is_waiting_futile(&self) -> bool {
        self.inner.schedule.is_out_of_space() || self.inner.state.log.borrow().ring.is_starved()
    }
}
