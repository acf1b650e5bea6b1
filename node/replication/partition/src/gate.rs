//! The write gate: the one place that decides whether a write may be proposed now.
//!
//! The gate comes before the proposal, so a write that it delays or rejects has no effect. It stops writers short of the
//! engine's limits, which leaves room for followers' entries and for the writes that free space. The engine still checks
//! each entry's exact size. A write that it rejects can [wait here again](Partition::shortage_of).

use crate::error::WriteError;
use crate::hub::waits::Wait;
use crate::partition::Partition;
use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Shortage};
use evenkeel_storage::RoomNeeded;
use std::time::Duration;

/// How long a write without a client waits. The attempts of its sender together outlast a failover.
const INTERNAL_WAIT: Duration = Duration::from_millis(500);
/// A prepare waits only briefly for room, because the transaction's other parts may hold locks.
const PREPARE_YIELD_NS: u64 = 100_000_000;

/// How far a write yields to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteClass {
    /// It commits a transaction that has passed the gate and holds locks, so it waits only for a log replica.
    Decided,
    /// It frees space or serves the cluster, so it waits only for the group's replication.
    Exempt,
    /// It is within its table's allowance, and may use the room that heavy writes leave.
    Light,
    /// It is heavy at first, and later waits only for bandwidth.
    Prepare,
    Heavy,
}

/// A write that asks to be proposed. Times are those of the core's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct WriteDemand {
    pub class: WriteClass,
    /// About its size.
    pub bytes: u64,
    pub arrived_ns: u64,
    /// When it stops waiting.
    pub deadline_ns: u64,
}

impl WriteDemand {
    pub fn new(class: WriteClass, bytes: u64, arrived_ns: u64, max_wait: Duration) -> WriteDemand {
        WriteDemand { class, bytes, arrived_ns, deadline_ns: arrived_ns + max_wait.as_nanos() as u64 }
    }

    /// The room that it waits for; `None` if it goes on without.
    #[inline]
    pub fn room(&self, now_ns: u64) -> Option<RoomNeeded> {
        match self.class {
            WriteClass::Decided | WriteClass::Exempt => None,
            WriteClass::Light => Some(RoomNeeded::Light(self.bytes)),
            WriteClass::Prepare if now_ns >= self.arrived_ns + PREPARE_YIELD_NS => None,
            WriteClass::Prepare | WriteClass::Heavy => Some(RoomNeeded::Heavy(self.bytes)),
        }
    }

    /// A write may spend half as long in a link's queue as at the gate.
    #[inline]
    fn tolerated_backlog(&self) -> Duration {
        Duration::from_nanos((self.deadline_ns - self.arrived_ns) / 2)
    }
}

/// The gate's decision.
#[derive(Clone, Debug)]
pub enum Admission {
    Go,
    Wait(Shortage),
    Reject(WriteError),
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Decides whether a write may be proposed. After [`Admission::Wait`], the [waiters](Shard::until_gate) are woken when
    /// that may have changed. A replica that does not lead lets every write go, to be redirected.
    #[inline]
    pub fn admit(&self, write: &WriteDemand, now_ns: u64) -> Admission {
        if self.tenure().is_none() || self.is_closed() {
            return Admission::Go;
        }
        // All repairs depend on the catalogue.
        if self.row.id != PartitionId::CATALOGUE {
            match self.replication_shortage(write, now_ns) {
                Ok(None) => {}
                Ok(Some(shortage)) => return Admission::Wait(shortage),
                Err(error) => return Admission::Reject(error),
            }
        }
        if write.class > WriteClass::Exempt && self.awaits_bandwidth(write.tolerated_backlog()) {
            return Admission::Wait(Shortage::Link);
        }
        let Some(shortage) = write.room(now_ns).and_then(|room| self.room_shortage(room)) else {
            return Admission::Go;
        };
        if write.class == WriteClass::Prepare {
            self.engine.wake_waiters_at(write.arrived_ns + PREPARE_YIELD_NS);
        }
        Admission::Wait(shortage)
    }

    #[inline]
    fn replication_shortage(&self, write: &WriteDemand, now_ns: u64) -> Result<Option<Shortage>, WriteError> {
        // A growing backlog delays each write a little longer, which slows its writers gradually.
        let is_delayed_by = |delay: Duration| {
            let until_ns = write.deadline_ns.min(write.arrived_ns + delay.as_nanos() as u64);
            if now_ns < until_ns {
                self.engine.wake_waiters_at(until_ns);
            }
            now_ns < until_ns
        };
        let is_new = write.class != WriteClass::Decided;
        if is_new && let Some(delay) = self.catch_up().write_delay() {
            if is_delayed_by(delay) {
                return Ok(Some(Shortage::CatchUp));
            }
            if self.catch_up().is_at_limit() {
                return Err(WriteError::Shortage(Shortage::CatchUp));
            }
        }
        if self.retention().write_delay()?.is_some_and(is_delayed_by) {
            return Ok(Some(Shortage::LogReplica));
        }
        Ok((is_new && self.group.borrow().replica.has_pending_change()).then_some(Shortage::Membership))
    }

    #[inline]
    fn room_shortage(&self, room: RoomNeeded) -> Option<Shortage> {
        if let Some(shortage) = self.engine.shortage(self.row.id, room) {
            return Some(shortage);
        }
        // The followers' margin is left to light writes.
        if matches!(room, RoomNeeded::Heavy(_)) && self.replication().quorum_lacks_space() {
            self.replication().wake_at_report_expiry();
            return Some(Shortage::FollowerMemory);
        }
        self.awaits_disk_space().then_some(Shortage::FollowerDisk)
    }

    /// What a write that was rejected after the gate may wait for. Space can vanish while it reads its item.
    pub fn shortage_of(&self, error: &WriteError) -> Option<Shortage> {
        error.shortage().filter(|_| !self.engine.is_waiting_futile())
    }

    /// Waits at the gate. This is for writers with a few writes at a time, which need no queue.
    ///
    /// # Errors
    /// The gate's rejection, or the shortage that remains at the deadline.
    pub async fn until_admitted(&self, write: &WriteDemand) -> Result<(), WriteError> {
        let runtime = &self.hub.runtime;
        let admit = || self.admit(write, runtime.now_ns());
        let mut admission = admit();
        if let Admission::Wait(shortage) = admission {
            let decided = self.engine.until_space(|| !matches!(admit(), Admission::Wait(_)));
            let decided = self.hub.waits.during(Wait::Gate(shortage), decided);
            let max_wait = Duration::from_nanos(write.deadline_ns.saturating_sub(runtime.now_ns()));
            // Boxed, because few writes wait.
            Box::pin(runtime.within(max_wait, decided)).await;
            admission = admit();
        }
        match admission {
            Admission::Go => Ok(()),
            Admission::Wait(shortage) => Err(WriteError::Shortage(shortage)),
            Admission::Reject(error) => Err(error),
        }
    }

    /// The demand of a write that begins now, and that no service has admitted.
    pub(crate) fn internal_demand(&self) -> WriteDemand {
        WriteDemand::new(WriteClass::Exempt, 0, self.hub.runtime.now_ns(), INTERNAL_WAIT)
    }

    /// Waits at the gate with that demand.
    pub(crate) async fn pass_gate(&self) -> Result<(), WriteError> {
        self.until_admitted(&self.internal_demand()).await
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Waits until `is_ready` holds. It is checked now, and after each event that can end a shortage. Cancel-safe.
    pub async fn until_gate(&self, is_ready: impl FnMut() -> bool) {
        self.core.engine.until_space(is_ready).await;
    }

    /// Requests such a check by this time. Any earlier check cancels the request.
    pub fn recheck_gate_at(&self, at_ns: u64) {
        self.core.engine.wake_waiters_at(at_ns);
    }
}
