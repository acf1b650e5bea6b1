//! Shares a node's RPC connections between its shards.
//!
//! A request to shard `k` of any node is sent by the local shard `k`, modulo the shard count: its *proxy*. A core thus
//! has one outbound and one inbound connection per node, whatever the number of cores, and no core forwards everything.
//! The receiver sees an ordinary request. A proxy that does not pick up its calls is bypassed, so a stalled shard
//! silences only itself.

mod batch;
pub(crate) mod inbox;
#[cfg(test)]
mod tests;

use crate::identity::Identity;
use crate::limits::PEER_CALL_TIMEOUT;
use crate::node_state::NodeState;
use crate::transport::{Encoder, Path, Transport, accept_welcome, encoder, hello, seal};
use evenkeel_control::{CallError, Nodes, Reply};
use evenkeel_host::Runtime;
use evenkeel_host::join::unless;
use evenkeel_model::ShardAddr;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::{Hello, NodeAddress};
use evenkeel_wire::{Frame, frame};
use inbox::{Batch, Call, CallResult, Inbox};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A proxy that leaves a call in its inbox for this long is bypassed until it runs again.
const PICKUP_TIMEOUT: Duration = Duration::from_millis(250);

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
    batches: RefCell<SortedMap<(ShardAddr, u16), Rc<Batch>>>,
    /// The destinations whose last call failed at another proxy.
    failures: RefCell<SortedMap<ShardAddr, String>>,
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
        let weak = Rc::downgrade(&relay);
        let inboxes = relay.inboxes.clone();
        let own = relay.index();
        relay.runtime.spawn(async move {
            loop {
                let calls = inboxes[own].take().await;
                let Some(relay) = weak.upgrade() else { return };
                for call in calls {
                    relay.accept(call);
                }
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
            let inbox = &self.inboxes[proxy];
            let (reply, mut result) = oneshot::channel();
            let id = inbox.push(Call { to, address: address.clone(), request: request.clone(), reply });
            let _cancel = scopeguard::guard((), |()| drop(inbox.lock().calls.remove(&id)));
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
        self.nodes.add_hint(call.address.clone());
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
