//! The receiving gateway: checks each request against the current pairing before its handler runs.

use super::Gateway;
use super::call::{Call, CallResult, Origin, check_size};
use super::release::too_old;
use crate::response::reply;
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ClusterId;
use evenkeel_wire::message::{
    AskPeerTrust, ChangeSecurity, Done, REGION_REMOVED, RegionError, RegionRequest,
};
use evenkeel_wire::{Frame, Kind, decode, frame};
use std::rc::Rc;
use std::time::Duration;

/// How long a request waits for the probe of its sender's release. It is served if that fails, as over a one-way link.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl<D: Disk, R: Runtime> Gateway<D, R> {
    /// Starts a request from a region that the transport has authenticated. Responds once, unless the shard stops.
    pub fn serve_region(self: &Rc<Self>, region: &str, frame: Frame, respond: impl FnOnce(Bytes) + 'static) {
        let gateway = Rc::clone(self);
        let region = region.to_owned();
        self.spawn_gateway_task(async move {
            let request_id = frame.header.request_id;
            let result = gateway.receive_from_region(region, frame).await;
            if matches!(result, Err(RegionError::Denied(_))) {
                gateway.context.counts.denied.update(|count| count + 1);
            }
            respond(gateway.region_response(request_id, &result));
        });
    }

    async fn receive_from_region(self: &Rc<Self>, region: String, envelope: Frame) -> CallResult {
        let request =
            decode::<RegionRequest>(&envelope).map_err(|error| RegionError::Denied(error.to_string()))?;
        let from = ClusterId(request.from.0.into());
        let to = ClusterId(request.to.0.into());
        let call = Call::read(&request.call, &envelope);
        drop(envelope);
        check_size(&call.request)?;
        let _reservation =
            self.inbound.reserve(&region, &call, self.context.node.settings.region_buffers())?;
        let pairings = self.pairings_for(&region, call.table.as_deref()).await;
        let is_removed = self
            .context
            .pairings()
            .is_some_and(|known| known.removed.iter().any(|former| former.cluster == from));
        if is_removed && to == self.context.identity.cluster {
            return Err(RegionError::Denied(REGION_REMOVED.to_owned()));
        }
        let pairings = pairings?;
        let peer = &pairings.peers[&region];
        let own = pairings.name().unwrap_or_default();
        if from != peer.cluster {
            return Err(outdated(own, &region));
        }
        if to != self.context.identity.cluster || call.region != own {
            return Err(outdated(&region, own));
        }
        let inner =
            frame::open_exact(call.request).map_err(|error| RegionError::Denied(error.to_string()))?;
        if inner.header.kind == Kind::AskVersions as u16 {
            // Only supported releases probe. Probing back would never end.
            self.releases.record_supported(from);
        } else if !self.releases.is_supported(from) {
            let probe = Box::pin(self.probe_release(&pairings, &region, call.table.as_deref()));
            self.context.runtime.within(PROBE_TIMEOUT, probe).await;
            if self.releases.is_old(from) {
                return Err(too_old(&pairings, &region));
            }
        }
        if let Ok(theirs) = decode::<AskPeerTrust>(&inner) {
            return Ok(reply(&inner.header, &self.compare_trust(peer, theirs)));
        }
        if let (Ok(report), None) = (decode::<ChangeSecurity>(&inner), &call.table) {
            return self.store_departures(from, &inner.header, report).await;
        }
        // Without a table it is a ping, and reaches no handler.
        let Some(table) = call.table else { return Ok(reply(&inner.header, &Done {})) };
        let origin = Origin { region, cluster: from, table, forwarding: peer.forwarding };
        let response = self.context.dispatch_from_region(&origin, &inner).await;
        let response = response.unwrap_or_else(|rejection| rejection.reply(&inner.header));
        check_size(&response).map(|()| response)
    }
}

/// The error for a pairing in `holder` that does not describe today's `subject`.
fn outdated(holder: &str, subject: &str) -> RegionError {
    RegionError::Denied(format!(
        "the pairing in {holder} has another cluster id or name for {subject}; export the pairing file of {subject} \
         again, and pass it to `evenkeel region pair` in {holder}"
    ))
}
