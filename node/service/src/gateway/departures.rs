//! Tells paired regions which node certificates this cluster no longer accepts, and stores what they report.
//!
//! The message is a [`ChangeSecurity`] in place of a ping, which is how a region that cannot store it responds. The
//! receiver only ever adds to the sender's row, and applies that row only to the sender's own nodes.

use super::Gateway;
use super::call::{Call, CallResult};
use crate::access::directory::Snapshot;
use crate::response::reply;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_model::catalogue::pairing::Pairings;
use evenkeel_trust::Departures;
use evenkeel_wire::message::{ArchivedChangeSecurity, ChangeSecurity, Done, RegionError, SecurityChanged};
use evenkeel_wire::{FrameHeader, Kind, decode, encode};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A region may have finished its upgrade since, or have been paired again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

impl<D: Disk, R: Runtime> Gateway<D, R> {
    /// Reports each change for as long as it is polled, if this node is a gateway.
    pub(crate) async fn report_departures(self: &Rc<Self>) {
        let mut snapshots = self.context.node.directory.subscribe();
        loop {
            let due = self.due(snapshots.borrow_and_update().as_deref());
            let mut pause = REPEAT_INTERVAL;
            if let Some((departures, pairings)) = &due {
                let name = Departures::setting(self.context.identity.cluster);
                let report =
                    ChangeSecurity { name, value: Some(departures.encode()), expected_revision: None };
                for region in pairings.peers.keys() {
                    let call = Call { request: encode(&report, 0, 0), ..Call::ping(region) };
                    if self.call_within(call, TIMEOUT).await.is_err() {
                        pause = RETRY_PAUSE;
                    }
                }
            }
            let changed =
                async { drop(snapshots.wait_for(|latest| self.due(latest.as_deref()) != due).await) };
            if due.is_some() {
                self.context.runtime.within(pause, changed).await;
            } else {
                changed.await;
            }
        }
    }

    /// What this node must report, and to whom.
    fn due(&self, snapshot: Option<&Snapshot>) -> Option<(Departures, Arc<Pairings>)> {
        let own = self.context.identity.place.node;
        let snapshot =
            snapshot.filter(|known| known.pairings.gateways().iter().any(|one| one.shard.node == own))?;
        let departures = Departures::new(&snapshot.security, &snapshot.removed_nodes);
        (departures != Departures::default()).then(|| (departures, snapshot.pairings.clone()))
    }

    /// On the other region's gateway: adds a report to the sender's row; durable on return.
    pub(super) async fn store_departures(
        &self,
        sender: ClusterId,
        header: &FrameHeader,
        report: &ArchivedChangeSecurity,
    ) -> CallResult {
        let name = Departures::setting(sender);
        let reported = report.value.as_deref().filter(|_| report.name == name).and_then(Departures::decode);
        let reported = reported
            .ok_or_else(|| RegionError::Denied("a region may only report its departures".to_owned()))?;
        let rows = self.context.security_rows().unwrap_or_default();
        let mut known = Departures::of_peer(&rows, sender);
        if known.merge(reported) {
            let expected_revision = Some(rows.get(&name).map_or(0, |row| row.revision));
            let change = ChangeSecurity { name, value: Some(known.encode()), expected_revision };
            let response = self.context.call_leader(&mut None, &change, Kind::SecurityChanged).await;
            if !response
                .is_some_and(|frame| decode::<SecurityChanged>(&frame).is_ok_and(|done| done.is_applied))
            {
                return Err(RegionError::Busy("the departures are not stored yet".to_owned()));
            }
        }
        Ok(reply(header, &Done {}))
    }
}
