//! The sending gateway: passes the calls of its cluster to a gateway of the other region.
//!
//! A call may take longer than an RPC within the cluster. Its caller then gets a ticket and polls, and so still notices
//! quickly if this gateway dies.

use super::Gateway;
use super::call::{Attempt, Call, CallResult, PING_TIMEOUT, PendingResult, check_size};
use super::release::too_old;
use crate::limits::PEER_CALL_TIMEOUT;
use crate::response::{Response, reply};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::pairing::Pairings;
use evenkeel_wire::message::{CallRegion, PollRegionCall, RegionCallPending, RegionError, RegionRequest};
use evenkeel_wire::{Frame, decode, encode};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long one poll waits.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

const _: () = assert!(2 * POLL_TIMEOUT.as_millis() <= PEER_CALL_TIMEOUT.as_millis());

impl<D: Disk, R: Runtime> Gateway<D, R> {
    pub(crate) async fn begin_region_call(self: &Rc<Self>, frame: &Frame) -> Response {
        let call = Call::read(decode::<CallRegion>(frame)?, frame);
        let gateway = Rc::clone(self);
        let (sender, result) = oneshot::channel();
        self.spawn_gateway_task(async move { drop(sender.send(gateway.send_to_region(call).await)) });
        Ok(self.await_region_call(frame, result).await)
    }

    pub(crate) async fn poll_region_call(self: &Rc<Self>, frame: &Frame) -> Response {
        let ticket = u64::from(decode::<PollRegionCall>(frame)?.ticket);
        let result = self.pending.calls.borrow_mut().remove(&ticket);
        Ok(match result {
            Some(result) => self.await_region_call(frame, result).await,
            None => self
                .region_response(frame.header.request_id, &Err(self.gateway_error("has dropped the call"))),
        })
    }

    async fn await_region_call(self: &Rc<Self>, frame: &Frame, mut result: PendingResult) -> Bytes {
        if let Some(result) = self.context.runtime.within(POLL_TIMEOUT, &mut result).await {
            let result = result.unwrap_or_else(|_| Err(self.gateway_error("is shutting down")));
            return self.region_response(frame.header.request_id, &result);
        }
        let pending = &self.pending;
        let gateway = Rc::clone(self);
        // A ticket from before a restart must not match.
        let ticket =
            self.context.node.incarnation.wrapping_add(pending.issued.replace(pending.issued.get() + 1));
        let former = pending.calls.borrow_mut().insert(ticket, result);
        assert!(former.is_none(), "a ticket names one call");
        self.spawn_gateway_task(async move {
            gateway.context.runtime.sleep(PEER_CALL_TIMEOUT).await;
            gateway.pending.calls.borrow_mut().remove(&ticket);
        });
        reply(&frame.header, &RegionCallPending { ticket })
    }

    /// Sends a call from this gateway.
    pub(super) async fn send_to_region(self: &Rc<Self>, call: Call) -> CallResult {
        check_size(&call.request)?;
        let pairings = self.pairings_for(&call.region, call.table.as_deref()).await?;
        let cluster = pairings.peers[&call.region].cluster;
        if !self.releases.is_supported(cluster) {
            Box::pin(self.probe_release(&pairings, &call.region, call.table.as_deref())).await?;
            if self.releases.is_old(cluster) {
                return Err(too_old(&pairings, &call.region));
            }
        }
        self.send_unchecked(&pairings, call).await
    }

    /// Sends a call to a paired region, whatever its release.
    pub(super) async fn send_unchecked(self: &Rc<Self>, pairings: &Pairings, call: Call) -> CallResult {
        let mut addresses = pairings.peers[&call.region].gateways.clone();
        let preferred =
            pairings.gateways().iter().position(|gateway| gateway.shard == self.context.identity.place);
        let preferred = preferred.ok_or_else(|| self.gateway_error("is no longer a gateway"))?;
        for address in
            self.remote.rank(&call.region, &mut addresses, preferred, self.context.runtime.now_ns())
        {
            drop(self.start_remote(Call::ping(&call.region), vec![address]));
        }
        let result =
            self.context.runtime.within(call.timeout, self.start_remote(call.clone(), addresses)?).await;
        result.and_then(Result::ok).unwrap_or_else(|| Err(call.timed_out()))
    }

    fn start_remote(
        self: &Rc<Self>,
        call: Call,
        addresses: Vec<String>,
    ) -> Result<PendingResult, RegionError> {
        let reservation =
            self.outbound.reserve(&call.region, &call, self.context.node.settings.region_buffers())?;
        let gateway = Rc::clone(self);
        let (sender, result) = oneshot::channel();
        self.spawn_gateway_task(async move {
            let gateway = &gateway;
            let call = &call;
            let attempt = |address: String| async move {
                gateway
                    .send_to_gateway(&address, call)
                    .await
                    .map_or_else(Attempt::failed, |frame| Attempt::read(&frame))
            };
            gateway.remote.try_each(&gateway.context.runtime, &call.region, addresses, attempt, sender).await;
            drop(reservation);
        });
        Ok(result)
    }

    async fn send_to_gateway(&self, address: &str, call: &Call) -> Result<Frame, RegionError> {
        let pairings = self.pairings_for(&call.region, call.table.as_deref()).await?;
        let link = self.link.borrow().clone();
        let link = link.ok_or_else(|| self.gateway_error("has not opened its port; see that node's log"))?;
        let peer = &pairings.peers[&call.region];
        let request =
            RegionRequest { from: self.context.identity.cluster, to: peer.cluster, call: call.message() };
        let encoder = |request_id| encode(&request, request_id, 0);
        let response = link.request(peer, address, call.class, &encoder);
        self.context
            .runtime
            .within(call.timeout.max(PING_TIMEOUT), response)
            .await
            .unwrap_or_else(|| Err(call.timed_out()))
    }

    fn gateway_error(&self, what: &str) -> RegionError {
        RegionError::Unreachable(format!(
            "the local gateway on node {} {what}",
            self.context.identity.place.node
        ))
    }
}
