//! Admits and charges item requests. Requests from nodes and for the catalogue are internal and free. Routers have
//! already charged the table's throughput; for native clients that happens here.

use crate::meters::{Charge, Share, Throttled};
use crate::mutants::TABLE_QUOTA_IGNORED;
use crate::response::Rejection;
use crate::service::Service;
use crate::session::Session;
use evenkeel_admission::AccessKind;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::units::write_units;
use evenkeel_model::{PartitionId, Units};
use evenkeel_partition::{Outcome, Partition};
use evenkeel_wire::RefusalCode;

/// Capacity reserved for a request: from its partition and, for a native client, from its table.
pub(super) struct RequestCharge<'a> {
    charge: Charge,
    share: Option<Share<'a>>,
}

impl RequestCharge<'_> {
    /// Settles the request's actual cost for this key.
    #[inline]
    pub(super) fn pay(self, key: &[u8], units: Units) {
        self.charge.count(self.share.is_some());
        self.charge.pay(key, units);
        self.share.into_iter().for_each(|share| share.pay(units));
    }
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Admits a request with this estimated cost. Returns `None` if it is free.
    pub(super) async fn admit(
        &self,
        session: &Session,
        partition: &Partition<D, R>,
        access: AccessKind,
        units: Units,
    ) -> Result<Option<RequestCharge<'_>>, Rejection> {
        if partition.row().id == PartitionId::CATALOGUE || session.principal.is_node {
            return Ok(None);
        }
        let refused = |refusal| {
            // Routers count their own, after retries.
            if session.is_native() {
                self.meters.count_native_throttle(partition, access);
            }
            self.throttled(refusal, partition)
        };
        let needs_share = session.is_native() && !self.runtime.mutant_enabled(TABLE_QUOTA_IGNORED);
        let share = needs_share.then(|| self.meters.take_share(partition, access, units));
        let share = share.transpose().map_err(refused)?;
        if let Some(turn) = share.as_ref().map(|share| share.turn).filter(|turn| !turn.is_zero()) {
            let _waiting = self.meters.natives.wait();
            // Boxed, because few requests need it.
            Box::pin(self.runtime.sleep(turn)).await;
        }
        let charge = self.meters.begin(partition, access, units).map_err(refused)?;
        Ok(Some(RequestCharge { charge, share }))
    }

    /// The rejection for a throttled request.
    fn throttled(&self, refusal: Throttled, partition: &Partition<D, R>) -> Rejection {
        let id = partition.row().id;
        let (code, message) = match refusal {
            Throttled::KeyRange => {
                let units = self.node.settings.partition_units();
                let text = format!(
                    "partition {id} has reached its limit of {units} write units per second, or three times \
                     as many read units; spread the load over more keys"
                );
                (RefusalCode::KeyRangeThroughput, text)
            }
            Throttled::Table => {
                let text =
                    "the table's provisioned throughput is exceeded; raise it or reduce the request rate";
                (RefusalCode::TableThroughput, text.to_owned())
            }
            Throttled::OnDemand => {
                let text = "the table's maximum on-demand throughput is exceeded; raise it or reduce the request rate";
                (RefusalCode::OnDemandThroughput, text.to_owned())
            }
            Throttled::NoRoom => {
                let text = format!(
                    "this core is saturated and partition {id} has exceeded its allocated capacity; retry \
                     shortly"
                );
                (RefusalCode::Overloaded, text)
            }
        };
        Rejection::new(code, message)
    }
}

/// A write's cost; `None` for a duplicate that was already charged.
#[inline]
pub(super) fn cost(outcome: &Outcome) -> Option<Units> {
    let sizes = match outcome {
        Outcome::Written(written) => written.sizes,
        Outcome::ConditionFailed { sizes, .. } => *sizes,
    };
    sizes.old.max(sizes.new).map(write_units)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_partition::Sizes;

    #[test]
    fn a_write_costs_by_the_larger_item_unless_it_was_paid_for_before() {
        for (old, new, units) in [
            (None, Some(1025), Some(2)),
            (Some(5000), Some(1), Some(5)),
            (Some(0), Some(0), Some(1)),
            (Some(2000), None, Some(2)),
            (None, None, None),
        ] {
            let failed = Outcome::ConditionFailed { old: None, sizes: Sizes { old, new } };
            assert_eq!(cost(&failed), units.map(Units::whole), "{old:?} {new:?}");
        }
    }
}
