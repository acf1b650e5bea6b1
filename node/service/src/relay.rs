//! Shares a node's RPC connections between its shards.
//!
//! A request to shard `k` of any node is sent by the local shard `k`, modulo the shard count: its *proxy*. A core thus
//! has one outbound and one inbound connection per node, whatever the number of cores, and no core forwards everything.
//! The receiver sees an ordinary request. A proxy that does not pick up its calls is bypassed, so a stalled shard
//! silences only itself.

mod batch;
#[cfg(test)]
mod tests;

use crate::limits::PEER_CALL_TIMEOUT;
use crate::service::{Identity, NodeState};
use crate::transport::{Encoder, Path, Transport, accept_welcome, encoder, hello};
use batch::Batch;
use evenkeel_control::{CallError, DropGuard, Nodes, Reply};
use evenkeel_host::Runtime;
use evenkeel_host::join::unless;
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{Hello, NodeAddress};
use evenkeel_wire::{Frame, HEADER_BYTES, frame};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// A proxy that leaves a call in its inbox for this long is bypassed until it runs again.
const PICKUP_TIMEOUT: Duration = Duration::from_millis(250);

type CallResult = Result<Frame, CallError>;

/// A request on its way to a proxy.
struct Call {
    to: ShardAddr,
    /// The destination's node, as the caller knows it.
    address: NodeAddress,
    request: Frame,
    /// Receives `None` if the proxy declines to send the request.
    reply: oneshot::Sender<Option<CallResult>>,
}

/// The calls that wait for one shard. Each has a waiting caller, which bounds their number.
#[derive(Default)]
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
    arrived: Notify,
}

#[derive(Default)]
struct Queue {
    calls: BTreeMap<u64, Call>,
    last_id: u64,
    is_stalled: bool,
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, call: Call) -> u64 {
        let mut queue = self.lock();
        queue.last_id += 1;
        let id = queue.last_id;
        queue.calls.insert(id, call);
        drop(queue);
        self.arrived.notify_one();
        id
    }

    /// Takes an overdue call back, unless the proxy has it. The pending notification ends the stall later.
    fn retract(&self, id: u64) -> bool {
        let mut queue = self.lock();
        let is_retracted = queue.calls.remove(&id).is_some();
        queue.is_stalled |= is_retracted;
        is_retracted
    }

    async fn take(&self) -> impl Iterator<Item = Call> {
        self.arrived.notified().await;
        let mut queue = self.lock();
        queue.is_stalled = false;
        std::mem::take(&mut queue.calls).into_values()
    }
}

/// A shard's [`Transport`] over the connections of its whole node.
pub struct Relay<R: Runtime> {
    own: ShardAddr,
    hello: Hello,
    nodes: Rc<Nodes>,
    /// By shard.
    inboxes: Arc<[Inbox]>,
    direct: Rc<dyn Transport>,
    runtime: R,
    /// The batches that still accept calls, by destination and request kind.
    batches: RefCell<BTreeMap<(ShardAddr, u16), Rc<Batch>>>,
    /// The destinations whose last call failed at another proxy.
    failures: RefCell<BTreeMap<ShardAddr, String>>,
}

impl<R: Runtime> Relay<R> {
    /// Starts to forward the calls of sibling shards over `direct`, which must also reach this shard itself.
    pub fn start(identity: &Identity, node: &NodeState, direct: Rc<dyn Transport>, runtime: R) -> Rc<Self> {
        let relay = Rc::new(Relay {
            own: identity.place,
            hello: hello(identity.cluster, node.incarnation),
            nodes: identity.nodes.clone(),
            inboxes: node.inboxes.clone(),
            direct,
            runtime,
            batches: RefCell::default(),
            failures: RefCell::default(),
        });
        let (weak, inboxes, own) = (Rc::downgrade(&relay), relay.inboxes.clone(), relay.index());
        relay.runtime.spawn(async move {
            loop {
                let calls = inboxes[own].take().await;
                let Some(relay) = weak.upgrade() else { return };
                calls.for_each(|call| relay.accept(call));
            }
        });
        relay
    }

    fn index(&self) -> usize {
        self.own.shard.0.into()
    }

    /// The shard that sends to this destination. A sibling is its own proxy even if it is stalled.
    fn proxy(&self, to: ShardAddr) -> usize {
        let count = self.inboxes.len();
        let mut candidates = (0..count).map(|step| (usize::from(to.shard.0) + step) % count);
        let is_usable = |&shard: &usize| {
            to.node == self.own.node || shard == self.index() || !self.inboxes[shard].lock().is_stalled
        };
        candidates.find(is_usable).expect("this shard is a candidate")
    }

    async fn call(&self, to: ShardAddr, encode: Encoder<'_>) -> CallResult {
        let Some(address) = self.nodes.get(to.node).filter(|_| self.inboxes.len() > 1) else {
            return self.direct.request(to, encode).await;
        };
        let request = frame::open(encode(0)).expect("sealed in the same expression");
        loop {
            let proxy = self.proxy(to);
            let (inbox, (reply, mut result)) = (&self.inboxes[proxy], oneshot::channel());
            let id = inbox.push(Call { to, address: address.clone(), request: request.clone(), reply });
            let _cancel = DropGuard(|| drop(inbox.lock().calls.remove(&id)));
            let is_local = to.node == self.own.node;
            let timeout = if is_local { PEER_CALL_TIMEOUT } else { PICKUP_TIMEOUT };
            let mut outcome = self.runtime.within(timeout, &mut result).await;
            if outcome.is_none() && !is_local {
                if proxy != self.index() && inbox.retract(id) {
                    continue;
                }
                // One timeout to connect, and one for the response.
                outcome = self.runtime.within(2 * PEER_CALL_TIMEOUT, &mut result).await;
            }
            return match outcome.and_then(Result::ok) {
                Some(Some(result)) => result,
                Some(None) => self.direct.request(to, encode).await,
                None => {
                    let reason = format!("shard {proxy} of this node is not responding");
                    Err(CallError::Unreachable { place: to, reason })
                }
            };
        }
    }

    /// Takes on a call as its proxy.
    fn accept(self: &Rc<Self>, call: Call) {
        self.nodes.hear_of(call.address.clone());
        let is_same =
            |known: NodeAddress| known.host == call.address.host && known.port_base == call.address.port_base;
        if !self.nodes.get(call.to.node).is_some_and(is_same) {
            // The node has moved, and the caller's address may be the newer one.
            let _ = call.reply.send(None);
        } else if let Some(linger) = self.linger(&call) {
            self.add_to_batch(call, linger);
        } else {
            let relay = Rc::clone(self);
            self.runtime.spawn(async move { relay.forward(call).await });
        }
    }

    /// Sends one request, unless its caller gives up.
    async fn forward(&self, Call { to, request, mut reply, .. }: Call) {
        let encode = |request_id| seal(&request, request_id).into();
        if let Some(result) = unless(reply.closed(), self.direct.request(to, &encode)).await {
            let _ = reply.send(Some(result));
        }
    }
}

/// Encodes a frame again, with this request id.
pub(crate) fn seal(Frame { header, body }: &Frame, request_id: u64) -> Vec<u8> {
    let mut bytes = [&[0; HEADER_BYTES][..], body].concat();
    frame::seal(&mut bytes, header.kind, request_id, header.timeout_us);
    bytes
}

impl<R: Runtime> Transport for Relay<R> {
    fn request<'a>(&'a self, to: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(async move {
            let result = self.call(to, request).await;
            match result.as_ref().err().filter(|_| self.proxy(to) != self.index()) {
                Some(error) => self.failures.borrow_mut().insert(to, error.to_string()),
                None => self.failures.borrow_mut().remove(&to),
            };
            result
        })
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        Box::pin(async move {
            let welcome = self.request(to, &encoder(&self.hello)).await?;
            accept_welcome(&welcome, to, &self.nodes)
                .map_err(|reason| CallError::Unreachable { place: to, reason })
        })
    }

    fn failure(&self, to: ShardAddr) -> Option<String> {
        self.failures.borrow().get(&to).cloned().or_else(|| self.direct.failure(to))
    }

    fn paths(&self) -> Vec<Path> {
        self.direct.paths()
    }

    fn announce_overload(&self) {
        self.direct.announce_overload();
    }

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        self.direct.overloaded_peers()
    }

    fn announce_log_version(&self, version: u16) {
        self.direct.announce_log_version(version);
    }
}
