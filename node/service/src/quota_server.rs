//! Table throughput quotas. Global admission control runs on the catalogue's leader, which every caller can locate. A
//! new leader starts with empty state.

use crate::context::ShardContext;
use crate::identity::CATALOGUE_GENERATION;
use crate::map_server::MapServer;
use crate::response::{Rejection, Response, reply};
use evenkeel_admission::GlobalAdmission;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_wire::message::{TableUse, TakeShares};
use evenkeel_wire::{Frame, decode};
use std::cell::RefCell;
use std::rc::Rc;

/// Divides each table's throughput among routers and shards.
pub(crate) struct QuotaServer<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    maps: Rc<MapServer<D, R>>,
    /// With the catalogue leader's tenure that it belongs to.
    global_admission: RefCell<(Option<u64>, GlobalAdmission)>,
}

impl<D: Disk, R: Runtime> QuotaServer<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>, maps: Rc<MapServer<D, R>>) -> Self {
        Self { global_admission: RefCell::new((None, GlobalAdmission::new(0))), context, maps }
    }

    pub(crate) fn take_shares(&self, frame: &Frame) -> Response {
        let request = TakeShares::from(decode::<TakeShares>(frame)?);
        let catalogue = self.context.partition(PartitionId::CATALOGUE, CATALOGUE_GENERATION)?;
        let Some(tenure) = catalogue.tenure().filter(|_| catalogue.serves()) else {
            return Err(Rejection::Elsewhere(Box::new(catalogue.redirect())));
        };
        let now_us = self.context.runtime.now_ns() / 1000;
        let (known, global_admission) = &mut *self.global_admission.borrow_mut();
        if *known != Some(tenure) {
            (*known, *global_admission) = (Some(tenure), GlobalAdmission::new(now_us));
        }
        let map_updater = self.maps.map_updater();
        let now_ms = self.context.runtime.wall_ns() / 1_000_000;
        let limited_us = |usage: &TableUse| {
            let made_ms =
                map_updater.as_ref().and_then(|map_updater| map_updater.read(|map| map.made_ms(usage.table)));
            1000 * limited_ms(made_ms, usage.version, now_ms)
        };
        Ok(reply(&frame.header, &global_admission.grant(&request, limited_us, now_us)))
    }
}

/// How long a table has had its current limit, from its creation time and settings version. Every version but the first
/// is the time of the change.
fn limited_ms(made_ms: Option<u64>, version: u64, now_ms: u64) -> u64 {
    made_ms.map_or(0, |made_ms| now_ms.saturating_sub(made_ms.max(version)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::FIRST_VERSION;

    #[test]
    fn a_limit_is_as_old_as_its_table_or_its_last_change() {
        let limited = |made_ms, version| limited_ms(made_ms, version, 10_000);
        assert_eq!((limited(Some(4_000), FIRST_VERSION), limited(Some(4_000), 9_000)), (6_000, 1_000));
        assert_eq!((limited(Some(11_000), FIRST_VERSION), limited(None, FIRST_VERSION)), (0, 0));
    }
}
