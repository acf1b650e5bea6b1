//! Relays DynamoDB API calls between the routers of paired regions.
//!
//! Nodes cannot connect to routers, so a call waits in the memory of the receiving catalogue leader until a router polls
//! for it. That router authorizes and executes it. Outcomes are kept for a while, because gateways may deliver twice.

use crate::context::ShardContext;
use crate::gateway::{Gateway, Origin};
use crate::identity::CATALOGUE_GENERATION;
use crate::response::{Rejection, Response, reply};
use crate::transport::refusal_text;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_wire::message::{
    CallOutcome, DeliverCall, Done, FinishCall, ForwardCall, RegionError, TakeCall, TakenCall, TrafficClass,
};
use evenkeel_wire::{Cause, Frame, Kind, decode};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// The longest wait of one request at the leader: less than the timeouts of calls between shards, and of shutdown.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the receiving region works on a call. No router starts it later.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(12);
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
const CALLS_MAX: usize = 256;
/// Enough for a resource policy or a full set of tags, in escaped JSON.
const CALL_BYTES_MAX: usize = 256 << 10;

/// The calls that a catalogue leader has received, oldest first.
#[derive(Default)]
pub(crate) struct CallQueue {
    entries: RefCell<VecDeque<Entry>>,
    changed: Notify,
}

struct Entry {
    id: u128,
    expires_ns: u64,
    /// `None` once a router has taken it.
    call: Option<ForwardCall>,
    outcome: Option<CallOutcome>,
}

impl CallQueue {
    /// Adds a call, unless it is known or the queue is full. The gateway repeats it in any case.
    fn offer(&self, call: ForwardCall, now_ns: u64) {
        let mut entries = self.entries.borrow_mut();
        if entries.iter().any(|entry| entry.id == call.id) {
            return;
        }
        if entries.len() >= CALLS_MAX {
            let is_over = |entry: &Entry| entry.outcome.is_some() || entry.expires_ns <= now_ns;
            let Some(oldest) = entries.iter().position(is_over) else { return };
            entries.remove(oldest);
        }
        let expires_ns = now_ns + DELIVERY_TIMEOUT.as_nanos() as u64;
        entries.push_back(Entry { id: call.id, expires_ns, call: Some(call), outcome: None });
        assert!(entries.len() <= CALLS_MAX, "the queue is bounded");
        self.changed.notify_waiters();
    }

    fn take(&self, now_ns: u64) -> Option<ForwardCall> {
        self.entries
            .borrow_mut()
            .iter_mut()
            .find_map(|entry| entry.call.take().filter(|_| now_ns < entry.expires_ns))
    }

    fn finish(&self, id: u128, outcome: CallOutcome) {
        if let Some(entry) = self.entries.borrow_mut().iter_mut().find(|entry| entry.id == id) {
            entry.outcome = Some(outcome);
        }
        self.changed.notify_waiters();
    }

    fn outcome(&self, id: u128) -> Option<CallOutcome> {
        self.entries.borrow().iter().find(|entry| entry.id == id)?.outcome.clone()
    }

    async fn until<T>(&self, check: impl Fn() -> Option<T>) -> T {
        loop {
            match check() {
                Some(found) => return found,
                None => self.changed.notified().await,
            }
        }
    }
}

fn outcome_in(response: &Frame) -> CallOutcome {
    decode::<CallOutcome>(response).map_or_else(|_| CallOutcome::Unknown(refusal_text(response)), Into::into)
}

fn check_size(frame: &Frame) -> Result<(), Rejection> {
    if frame.body.len() > CALL_BYTES_MAX {
        let text = format!("a request for another region is limited to {CALL_BYTES_MAX} bytes");
        return Err(Rejection::new(Cause::Invalid, text));
    }
    Ok(())
}

/// A shard's part in forwarded calls.
pub(crate) struct CallRelay<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    gateway: Rc<Gateway<D, R>>,
    queue: CallQueue,
}

impl<D: Disk, R: Runtime> CallRelay<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>, gateway: Rc<Gateway<D, R>>) -> Self {
        Self { queue: CallQueue::default(), context, gateway }
    }

    /// Sends a local router's call to its region.
    pub(crate) async fn forward_call(&self, frame: &Frame) -> Response {
        check_size(frame)?;
        let request = DeliverCall(decode::<ForwardCall>(frame)?.into());
        let ForwardCall { region, table, .. } = &request.0;
        let outcome = match self
            .gateway
            .call_region(region, table, TrafficClass::Control, CALL_TIMEOUT, &request)
            .await
        {
            Ok(response) => outcome_in(&response),
            Err(RegionError::Denied(reason)) => CallOutcome::Denied(reason),
            Err(error) => CallOutcome::Unknown(error.to_string()),
        };
        Ok(reply(&frame.header, &outcome))
    }

    /// On a gateway: passes another region's call to the catalogue leader, and waits for its outcome.
    pub(crate) async fn receive_call(&self, origin: &Origin, frame: &Frame) -> Response {
        check_size(frame)?;
        let region = origin.region.clone();
        let table = origin.table.clone();
        if !origin.forwarding {
            let reason = format!("its pairing with {region} lacks --forward-control-plane");
            return Ok(reply(&frame.header, &CallOutcome::Denied(reason)));
        }
        let call = ForwardCall::from(&decode::<DeliverCall>(frame)?.0);
        let request = DeliverCall(ForwardCall { region, table, ..call });
        let mut leader = None;
        let delivery = async {
            loop {
                match self
                    .context
                    .call_leader(&mut leader, &request, Kind::CallOutcome)
                    .await
                    .as_ref()
                    .map(outcome_in)
                {
                    None | Some(CallOutcome::Unknown(_)) => self.context.runtime.sleep(RETRY_PAUSE).await,
                    Some(outcome) => return outcome,
                }
            }
        };
        let outcome = self.context.runtime.within(DELIVERY_TIMEOUT, Box::pin(delivery)).await;
        Ok(reply(&frame.header, &outcome.unwrap_or_else(unanswered)))
    }

    pub(crate) async fn deliver_call(&self, frame: &Frame) -> Response {
        let call = ForwardCall::from(&decode::<DeliverCall>(frame)?.0);
        let queue = self.call_queue()?;
        let id = call.id;
        queue.offer(call, self.context.runtime.now_ns());
        let outcome = self.context.runtime.within(POLL_TIMEOUT, queue.until(|| queue.outcome(id))).await;
        Ok(reply(&frame.header, &outcome.unwrap_or_else(unanswered)))
    }

    pub(crate) async fn take_call(&self, frame: &Frame) -> Response {
        decode::<TakeCall>(frame)?;
        let queue = self.call_queue()?;
        let call = self
            .context
            .runtime
            .within(POLL_TIMEOUT, queue.until(|| queue.take(self.context.runtime.now_ns())))
            .await;
        Ok(reply(&frame.header, &TakenCall(call)))
    }

    pub(crate) fn finish_call(&self, frame: &Frame) -> Response {
        let request = decode::<FinishCall>(frame)?;
        self.call_queue()?.finish(request.id.into(), (&request.outcome).into());
        Ok(reply(&frame.header, &Done {}))
    }

    fn call_queue(&self) -> Result<&CallQueue, Rejection> {
        self.context.leader(PartitionId::CATALOGUE, CATALOGUE_GENERATION).map(|_| &self.queue)
    }
}

fn unanswered() -> CallOutcome {
    CallOutcome::Unknown("no router of the region has responded".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(id: usize) -> ForwardCall {
        ForwardCall { id: id as u128, ..ForwardCall::default() }
    }

    #[test]
    fn a_call_runs_once_and_never_late() {
        let queue = CallQueue::default();
        let done = CallOutcome::Success(Vec::new());
        queue.offer(call(1), 0);
        assert_eq!(queue.take(0), Some(call(1)));
        queue.finish(1, done.clone());
        queue.offer(call(1), 0);
        assert_eq!((queue.take(0), queue.outcome(1)), (None, Some(done)));
        queue.offer(call(2), 0);
        assert_eq!(queue.take(DELIVERY_TIMEOUT.as_nanos() as u64), None);
    }

    #[test]
    fn a_full_queue_evicts_only_calls_that_are_over() {
        let queue = CallQueue::default();
        for id in 0..=CALLS_MAX {
            queue.offer(call(id), 0);
        }
        assert!(std::iter::from_fn(|| queue.take(0)).eq((0..CALLS_MAX).map(call)));
        queue.finish(7, CallOutcome::Success(Vec::new()));
        queue.offer(call(CALLS_MAX), 0);
        assert_eq!((queue.take(0), queue.outcome(7)), (Some(call(CALLS_MAX)), None));
    }
}
