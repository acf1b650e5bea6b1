//! The calling shard's side: sends a request through a gateway of its own cluster.

use super::Gateway;
use super::call::{Attempt, CALL_TIMEOUT_MAX, Call, CallResult, check_size};
use crate::response::{Response, reply};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{
    PingRegion, PollRegionCall, RegionCallPending, RegionError, RegionPong, TrafficClass,
};
use evenkeel_wire::{Frame, Message, decode, encode, frame};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long an operator's ping waits. A client gives up on a shard that takes much longer.
const OPERATOR_PING_TIMEOUT: Duration = Duration::from_secs(3);

impl<D: Disk, R: Runtime> Gateway<D, R> {
    /// Sends a request about a table to another region, and returns its handler's response or refusal. Calls are not
    /// ordered, and may be delivered more than once.
    ///
    /// # Errors
    /// See [`RegionError`].
    pub async fn call_region<M: Message>(
        self: &Rc<Self>,
        region: &str,
        table: &str,
        class: TrafficClass,
        timeout: Duration,
        message: &M,
    ) -> Result<Frame, RegionError> {
        let request = encode(message, 0, timeout.as_micros() as u64);
        self.call_region_encoded(region, table, class, timeout, request).await
    }

    /// Like [`Gateway::call_region`], for an encoded frame.
    ///
    /// # Errors
    /// See [`RegionError`].
    pub async fn call_region_encoded(
        self: &Rc<Self>,
        region: &str,
        table: &str,
        class: TrafficClass,
        timeout: Duration,
        request: Bytes,
    ) -> Result<Frame, RegionError> {
        check_size(&request)?;
        let table = Some(table.to_owned());
        let timeout = timeout.min(CALL_TIMEOUT_MAX);
        let call = Call { region: region.to_owned(), table, class, timeout, request };
        frame::open_exact(self.call_within(call, timeout).await?).map_err(|error| {
            RegionError::Unreachable(format!("malformed response from region {region}: {error}"))
        })
    }

    pub(crate) async fn ping_region(self: &Rc<Self>, frame: &Frame) -> Response {
        let call = Call::ping(&decode::<PingRegion>(frame)?.region);
        let began_ns = self.context.runtime.now_ns();
        let error = self.call_within(call, OPERATOR_PING_TIMEOUT).await.err();
        Ok(reply(
            &frame.header,
            &RegionPong { error, round_trip_us: (self.context.runtime.now_ns() - began_ns) / 1000 },
        ))
    }

    /// The current attempt outlives a caller that gives up. Otherwise short timeouts would never detect a dead gateway.
    pub(super) async fn call_within(self: &Rc<Self>, call: Call, timeout: Duration) -> CallResult {
        let pairings = self.pairings_for(&call.region, call.table.as_deref()).await?;
        let mut gateways: Vec<_> = pairings.gateways().iter().map(|gateway| gateway.shard).collect();
        let own = self.context.identity.place;
        let preferred = gateways.iter().position(|gateway| *gateway == own);
        let preferred = preferred.unwrap_or(own.node.0 as usize + usize::from(own.shard.0));
        for gateway in self.local.rank(&call.region, &mut gateways, preferred, self.context.runtime.now_ns())
        {
            drop(self.start_local(Call::ping(&call.region), vec![gateway]));
        }
        let result = self.context.runtime.within(timeout, self.start_local(call.clone(), gateways)).await;
        result.and_then(Result::ok).unwrap_or_else(|| Err(Call { timeout, ..call }.timed_out()))
    }

    fn start_local(self: &Rc<Self>, call: Call, gateways: Vec<ShardAddr>) -> oneshot::Receiver<CallResult> {
        let gateway = Rc::clone(self);
        let (sender, receiver) = oneshot::channel();
        self.spawn_gateway_task(async move {
            let attempt = |shard| gateway.call_through(shard, &call);
            gateway.local.try_each(&gateway.context.runtime, &call.region, gateways, attempt, sender).await;
        });
        receiver
    }

    async fn call_through(self: &Rc<Self>, gateway: ShardAddr, call: &Call) -> Attempt {
        if gateway == self.context.identity.place {
            return Attempt { result: self.send_to_region(call.clone()).await, is_isolated: false };
        }
        let mut response = self.context.transport.ask(gateway, &call.message()).await;
        loop {
            let frame = match response {
                Ok(frame) => frame,
                Err(error) => {
                    return Attempt::failed(RegionError::Unreachable(format!("local gateway: {error}")));
                }
            };
            let Ok(pending) = decode::<RegionCallPending>(&frame) else { return Attempt::read(&frame) };
            response =
                self.context.transport.ask(gateway, &PollRegionCall { ticket: pending.ticket.into() }).await;
        }
    }
}
