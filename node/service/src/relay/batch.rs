//! Combines the heartbeats, or the quota requests, of a node's shards in one message. The shards start together, so
//! their rounds nearly coincide.

use super::Relay;
use super::inbox::Call;
use crate::transport::{refusal_text, seal};
use bytes::Bytes;
use evenkeel_control::CallError;
use evenkeel_host::Runtime;
use evenkeel_host::join::all;
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{HealthReportAck, RequestBatch, ResponseBatch};
use evenkeel_wire::{Frame, Kind, decode, encode, frame};
use std::rc::Rc;
use std::time::Duration;

/// How long a heartbeat waits for those of the other shards.
const HEARTBEAT_LINGER: Duration = Duration::from_millis(100);
/// The same for a quota request. Few shards may send one, so the whole time usually passes.
const QUOTA_LINGER: Duration = Duration::from_millis(10);
/// A batch is sent once it has this size, and a request of this size is sent alone.
const BATCH_BYTES: usize = 1 << 20;

impl<R: Runtime> Relay<R> {
    /// How long a call may wait for others, if it is batched. A node that is still joining does not wait.
    pub(super) fn linger(&self, call: &Call) -> Option<Duration> {
        let linger = match Kind::from_number(call.request.header.kind)? {
            Kind::HealthReport => HEARTBEAT_LINGER,
            Kind::TakeShares => QUOTA_LINGER,
            _ => return None,
        };
        let has_joined = self.nodes.map().version != 0;
        (has_joined && call.to.node != self.own.node && call.request.body.len() < BATCH_BYTES)
            .then_some(linger)
    }

    pub(super) fn add_to_batch(self: &Rc<Self>, call: Call, linger: Duration) {
        let key = (call.to, call.request.header.kind);
        let batch = self.batches.borrow_mut().entry(key).or_default().clone();
        let (count, bytes) = {
            let mut calls = batch.calls.borrow_mut();
            calls.push(call);
            (calls.len(), calls.iter().map(|call| call.request.body.len()).sum::<usize>())
        };
        if count == self.inboxes.len() || bytes >= BATCH_BYTES {
            self.batches.borrow_mut().remove(&key);
            batch.full.notify_one();
        }
        if count == 1 {
            let relay = Rc::clone(self);
            self.runtime.spawn(async move {
                if relay.runtime.within(linger, batch.full.notified()).await.is_none() {
                    relay.batches.borrow_mut().remove(&key);
                }
                relay.send_batch(key.0, batch.calls.take()).await;
            });
        }
    }

    async fn send_batch(&self, to: ShardAddr, mut calls: Vec<Call>) {
        calls.retain(|call| !call.reply.is_closed());
        let results = match self.exchange_batch(to, &calls).await {
            Ok(Some(responses)) => responses.into_iter().map(Ok).collect(),
            Ok(None) => return drop(all(calls.into_iter().map(|call| self.forward(call))).await),
            Err(error) => vec![Err(error); calls.len()],
        };
        assert_eq!(results.len(), calls.len(), "each call gets its own response");
        for (call, result) in calls.into_iter().zip(results) {
            let _ = call.reply.send(Some(result));
        }
    }

    /// Returns each call's response, or `None` if the calls must be sent separately.
    async fn exchange_batch(&self, to: ShardAddr, calls: &[Call]) -> Result<Option<Vec<Frame>>, CallError> {
        if calls.len() < 2 {
            return Ok(None);
        }
        let batch = RequestBatch { frames: calls.iter().map(|call| seal(&call.request, 0)).collect() };
        let response = self.direct.ask(to, &batch).await?;
        let responses = self.unpack(&response).await.filter(|responses| responses.len() == calls.len());
        responses.map(Some).ok_or_else(|| CallError::Refused { place: to, message: refusal_text(&response) })
    }

    /// Splits a response, and copies the cluster map into the acknowledgements that follow it.
    async fn unpack(&self, response: &Frame) -> Option<Vec<Frame>> {
        let mut responses = Vec::new();
        let mut map = None;
        for bytes in decode::<ResponseBatch>(response).ok()?.frames.iter() {
            let mut response = frame::open_exact(Bytes::copy_from_slice(bytes)).ok()?;
            if let Ok(mut ack) = decode::<HealthReportAck>(&response).map(HealthReportAck::from) {
                ack.heard.map = ack.heard.map.or(map);
                response = frame::open(encode(&ack, 0, 0)).ok()?;
                map = ack.heard.map;
            }
            responses.push(response);
            self.runtime.yield_if_due().await;
        }
        Some(responses)
    }
}
