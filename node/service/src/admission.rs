//! Admits and charges item requests. Requests from nodes and for the catalogue are internal and free. Routers have
//! already charged the table's throughput; for native clients that happens here.

use crate::budget::RequestBudget;
use crate::context::ShardContext;
use crate::meters::{Charge, Meters, Share, Throttled};
use crate::mutants::TABLE_QUOTA_IGNORED;
use crate::response::Rejection;
use crate::session::Session;
use crate::write_queue::WriteQueue;
use evenkeel_admission::AccessKind;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::units::write_units;
use evenkeel_model::{PartitionId, Shortage, Units};
use evenkeel_partition::{Partition, Sizes, WriteError};
use evenkeel_wire::Cause;
use std::cell::Cell;
use std::rc::Rc;

/// An admitted request's reservation, or `None` if it is free.
type Admitted = Result<Option<RequestCharge>, Rejection>;

/// Capacity reserved for a request: from its partition and, for a native client, from its table.
pub(crate) struct RequestCharge {
    charge: Charge,
    share: Option<Share>,
}

impl RequestCharge {
    /// Settles the request's actual cost for this key.
    #[inline]
    pub(crate) fn settle(self, key: &[u8], units: Units) {
        assert!(units >= Units::ZERO, "a request never earns capacity");
        self.charge.count(self.share.is_some());
        self.charge.settle(key, units);
        if let Some(share) = self.share {
            share.settle(units);
        }
    }

    /// Settles a vector search. Its partition pays for the `work`, and its table for the `consumed` capacity.
    pub(crate) fn settle_search(self, tenant: u64, key: &[u8], work: Units, consumed: Units) {
        self.charge.count(self.share.is_some());
        self.charge.settle_search(tenant, key, work);
        if let Some(share) = self.share {
            share.settle(consumed);
        }
    }
}

pub struct Admission<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ShardContext<D, R>>,
    /// The load of its partitions.
    pub meters: Meters<R>,
    /// The memory of requests.
    pub budget: Rc<RequestBudget>,
    /// The writes that wait at the gate.
    pub writes: WriteQueue<D, R>,
    /// Whether this shard is so slow that leaders would serve its reads faster.
    pub(crate) sheds_reads: Cell<bool>,
}

impl<D: Disk, R: Runtime> Admission<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>) -> Self {
        let node = &context.node;
        let core = context.identity.place.shard.0.into();
        let meters = Meters::new(context.runtime.clone(), node.settings.clone(), node.headroom.clone(), core);
        let budget = Rc::new(RequestBudget::new(node.request_memory));
        Self { meters, budget, writes: WriteQueue::new(), sheds_reads: Cell::default(), context }
    }

    /// Admits a request with this estimated cost. Only a vector search has a `tenant`, within whose share the partition's
    /// limit does not reject it.
    pub(crate) async fn admit(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
        tenant: Option<u64>,
    ) -> Admitted {
        let share = self.reserve_share(session, partition, access, units)?;
        if let Some(share) = share.as_ref().filter(|share| !share.turn.is_zero()) {
            // Boxed, because few requests need it.
            Box::pin(self.wait_for_turn(share)).await;
        }
        self.charge(session, partition, access, units, tenant, share)
    }

    async fn wait_for_turn(&self, share: &Share) {
        let _waiting = self.meters.natives.wait();
        let turn = self.context.runtime.sleep(share.turn);
        self.context.shard.waits().during(evenkeel_partition::Wait::Pacing, turn).await;
    }

    /// Like [`Self::admit`], unless the request would have to wait for its table's tokens. Nothing stays reserved then.
    #[inline]
    pub(crate) fn try_admit(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
    ) -> Option<Admitted> {
        match self.reserve_share(session, partition, access, units) {
            Ok(Some(share)) if !share.turn.is_zero() => None,
            share => {
                Some(share.and_then(|share| self.charge(session, partition, access, units, None, share)))
            }
        }
    }

    /// Reserves table throughput, if no router has.
    fn reserve_share(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
    ) -> Result<Option<Share>, Rejection> {
        let needs_share = session.is_native()
            && !is_free(session, partition.row().id)
            && !self.context.runtime.mutant_enabled(TABLE_QUOTA_IGNORED);
        let share = needs_share.then(|| self.meters.take_share(partition, access, units));
        share.transpose().map_err(|refusal| self.throttled(session, partition, access, refusal))
    }

    /// Reserves the partition's capacity.
    fn charge(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
        tenant: Option<u64>,
        share: Option<Share>,
    ) -> Admitted {
        if access == AccessKind::Read
            && let Some(fresher) = partition.fresher_member()
        {
            // It gets no route, which clients would cache with that member as the leader.
            return Err(Rejection::Elsewhere(Box::new(fresher)));
        }
        if is_free(session, partition.row().id) {
            return Ok(None);
        }
        // A slow follower leaves even eventually consistent reads to the leader.
        if self.sheds_reads.get() && partition.tenure().is_none() && partition.is_led() {
            return Err(self
                .context
                .add_route(partition, Rejection::Elsewhere(Box::new(partition.redirect()))));
        }
        match self.meters.begin(partition, access, units, tenant) {
            Ok(charge) => Ok(Some(RequestCharge { charge, share })),
            Err(refusal) => Err(self.throttled(session, partition, access, refusal)),
        }
    }

    /// The rejection of a write at the gate. One for lack of CPU time counts as throttled.
    pub(crate) fn gate_rejection(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        error: WriteError,
    ) -> Rejection {
        if error.shortage() != Some(Shortage::Cpu) || is_free(session, partition.row().id) {
            return error.into();
        }
        self.meters.count(Throttled::NoRoom);
        self.throttled(session, partition, AccessKind::Write, Throttled::NoRoom)
    }

    /// Counts a throttled request, and returns its rejection.
    fn throttled(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        access: AccessKind,
        refusal: Throttled,
    ) -> Rejection {
        assert!(!is_free(session, partition.row().id), "nodes and the catalogue are never throttled");
        // Routers count their own, after retries.
        if session.is_native() {
            self.meters.count_native_throttle(partition, access);
        }
        let id = partition.row().id;
        let (cause, message) = match refusal {
            Throttled::KeyRange if partition.vectors().index().is_some() => {
                let text = format!(
                    "vector searches have reached the work limit of partition {id}; search less often, lower the \
                     top K, or spread the vectors over more HASH values"
                );
                (Cause::KeyRangeThroughput, text)
            }
            Throttled::KeyRange => {
                let units = self.context.node.settings.partition_units();
                let text = format!(
                    "partition {id} has reached its limit of {units} write units per second, or three times \
                     as many read units; spread the load over more keys"
                );
                (Cause::KeyRangeThroughput, text)
            }
            Throttled::Table => {
                let text =
                    "the table's provisioned throughput is exceeded; raise it or reduce the request rate";
                (Cause::TableThroughput, text.to_owned())
            }
            Throttled::OnDemand => {
                let text = "the table's maximum on-demand throughput is exceeded; raise it or reduce the request rate";
                (Cause::OnDemandThroughput, text.to_owned())
            }
            Throttled::NoRoom if access == AccessKind::Write => {
                return WriteError::Shortage(Shortage::Cpu).into();
            }
            Throttled::NoRoom => {
                let text = format!(
                    "this core is saturated and partition {id} has exceeded its allocated capacity; retry \
                     shortly"
                );
                (Cause::ShardSaturated, text)
            }
        };
        Rejection::new(cause, message)
    }
}

fn is_free(session: &Session, partition: PartitionId) -> bool {
    partition == PartitionId::CATALOGUE || session.principal.is_node
}

/// A write's cost; `None` for a duplicate that was already charged.
#[inline]
pub(crate) fn cost(sizes: Sizes) -> Option<Units> {
    sizes.old.max(sizes.new).map(write_units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_costs_by_the_larger_item_unless_it_was_paid_for_before() {
        for (old, new, units) in [
            (None, Some(1025), Some(2)),
            (Some(5000), Some(1), Some(5)),
            (Some(0), Some(0), Some(1)),
            (Some(2000), None, Some(2)),
            (None, None, None),
        ] {
            assert_eq!(cost(Sizes { old, new }), units.map(Units::whole), "{old:?} {new:?}");
        }
    }
}
