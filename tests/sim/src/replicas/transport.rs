//! The service's transport over the simulated network.
//!
//! As on a QUIC stream, a request arrives at most once. If it or its response is lost, the call times out, and the next
//! one begins with a new handshake.

use super::message_tap::{Envelope, Payload};
use super::node::Node;
use crate::archives::CLUSTER;
use crate::cluster::{CoreAddr, Outbox};
use crate::names::{core_of, place};
use crate::swarm::RouteUpdates;
use crate::transactions::ClientMode;
use bytes::Bytes;
use evenkeel_control::{CallError, Nodes, Reply};
use evenkeel_host::Runtime;
use evenkeel_host::memory::TestRuntime;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ItemView, ShardAddr};
use evenkeel_node_service::Transport;
use evenkeel_node_service::limits::PEER_CALL_TIMEOUT;
use evenkeel_node_service::transport::{Encoder, Path, accept_welcome, encoder, hello};
use evenkeel_wire::message::{BeginWithContent, CompareMaps, CreatePartition, MapPart};
use evenkeel_wire::{Frame, Kind, decode, frame};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long an announcement of overload holds.
const OVERLOAD_NS: u64 = 1_500_000_000;

/// Verifies an encoded frame.
pub fn open_frame(bytes: Bytes) -> Frame {
    frame::open(bytes).expect("the simulated network does not corrupt frames")
}

/// The requests of one core.
pub struct Calls {
    own: ShardAddr,
    runtime: TestRuntime,
    outbox: Outbox<Envelope>,
    /// By request id.
    waiting: RefCell<BTreeMap<u64, oneshot::Sender<Frame>>>,
    /// The ids of the requests that have arrived here. The network duplicates messages; streams do not.
    received: RefCell<BTreeSet<u64>>,
    /// When each peer last announced overload.
    pub overloaded: RefCell<BTreeMap<ShardAddr, u64>>,
}

impl Calls {
    pub fn new(own: ShardAddr, runtime: TestRuntime, outbox: Outbox<Envelope>) -> Calls {
        let (waiting, received, overloaded) = Default::default();
        Calls { own, runtime, outbox, waiting, received, overloaded }
    }

    pub fn encode(&self, request: Encoder<'_>) -> Frame {
        open_frame(request(self.runtime.random()))
    }

    pub async fn exchange(&self, to: ShardAddr, request: Frame) -> Result<Frame, CallError> {
        let (id, (sender, receiver)) = (request.header.request_id, oneshot::channel());
        self.waiting.borrow_mut().insert(id, sender);
        self.send(to, Payload::Request(request));
        let response = self.runtime.within(PEER_CALL_TIMEOUT, receiver).await;
        self.waiting.borrow_mut().remove(&id);
        response
            .and_then(Result::ok)
            .ok_or_else(|| CallError::Unreachable { place: to, reason: "timeout".to_owned() })
    }

    /// Whether a request arrives for the first time.
    pub fn is_new(&self, request: &Frame) -> bool {
        self.received.borrow_mut().insert(request.header.request_id)
    }

    /// Delivers a response, unless its call has ended.
    pub fn complete(&self, response: Frame) {
        let waiting = self.waiting.borrow_mut().remove(&response.header.request_id);
        let _ = waiting.map(|waiting| waiting.send(response));
    }

    pub fn send(&self, to: ShardAddr, payload: Payload) {
        self.outbox.send(core_of(to), Envelope { from: self.own, to, payload });
    }
}

/// The transport of a shard, or of the dedicated metadata server beside it. It observes and disturbs requests on the
/// calling core, before they are relayed.
pub struct ShardTransport {
    node: Weak<Node>,
    inner: Rc<dyn Transport>,
    is_dedicated: bool,
}

impl ShardTransport {
    pub fn new(node: Weak<Node>, inner: Rc<dyn Transport>, is_dedicated: bool) -> Rc<ShardTransport> {
        Rc::new(ShardTransport { node, inner, is_dedicated })
    }

    fn node(&self) -> Rc<Node> {
        self.node.upgrade().expect("a core outlives its tasks")
    }

    /// Some runs block one of the two sources of route updates, so that the other one has to suffice.
    fn is_blocked(&self, request: &Frame) -> bool {
        match self.node().start.updates {
            RouteUpdates::All => false,
            RouteUpdates::Reported => decode::<CompareMaps>(request)
                .is_ok_and(|asked| CompareMaps::from(asked).part == MapPart::Words),
            RouteUpdates::Compared => self.is_dedicated && request.header.kind == Kind::AskLed as u16,
        }
    }

    /// Delays an index batch and replays it later, if the run's focus asks for that.
    async fn disturb_batch(&self, to: ShardAddr, batch: Encoder<'_>) {
        let node = self.node();
        let transactions = node.outbox.watch().transactions();
        let delay_ns_max = transactions.rates().batch_delay_ns_max;
        if delay_ns_max == 0 || transactions.mode() != ClientMode::Busy {
            return;
        }
        let delay = Duration::from_nanos(node.runtime.random() % delay_ns_max);
        node.runtime.sleep(delay).await;
        let (calls, replay) = (Rc::clone(&node.calls), node.calls.encode(batch));
        node.runtime.spawn(async move {
            calls.runtime.sleep(delay).await;
            calls.send(to, Payload::Request(replay));
        });
    }

    /// Precedes a restore command with an ordinary create command. It must not create the partition empty.
    async fn create_without_content(&self, to: ShardAddr, request: &Frame) {
        let Ok(begin) = decode::<BeginWithContent>(request) else { return };
        let row = ItemView::check(&begin.row).expect("a stored item is valid").to_attributes();
        let row = PartitionRow::from_attributes(&row).expect("the control plane writes valid rows");
        let (member, kind, store) = (row.founders[0].member, row.founders[0].kind, begin.store.into());
        let create = CreatePartition {
            partition: row.id,
            generation: row.generation,
            member,
            kind,
            store,
            row: &begin.row,
        };
        let _ = self.request(to, &encoder(&create)).await;
    }
}

impl Transport for ShardTransport {
    fn request<'a>(&'a self, to: ShardAddr, encode: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(async move {
            let node = self.node();
            let request = node.calls.encode(encode);
            if self.is_blocked(&request) {
                return Err(CallError::Unreachable { place: to, reason: "blocked in this run".to_owned() });
            }
            node.observe_request(&request);
            if request.header.kind == Kind::TakeChanges as u16 {
                self.disturb_batch(to, encode).await;
            }
            self.create_without_content(to, &request).await;
            let response = self.inner.request(to, encode).await?;
            node.observe_response(&request, &response, self.is_dedicated);
            Ok(response)
        })
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        self.inner.handshake(to)
    }

    fn failure(&self, to: ShardAddr) -> Option<String> {
        self.inner.failure(to)
    }

    fn paths(&self) -> Vec<Path> {
        let node = self.node();
        let path = |(&to, &(sent_packets, lost_packets)): (&CoreAddr, &(u64, u64))| Path {
            connection: (to.node * node.start.shape.cores + to.core) as u64,
            to: place(to, node.start.incarnations[to.node]),
            address: std::net::Ipv4Addr::UNSPECIFIED.into(),
            sent_bytes: 0,
            sent_packets,
            lost_packets,
        };
        node.outbox.packets.borrow().iter().map(path).collect()
    }

    fn announce_overload(&self) {
        self.inner.announce_overload();
    }

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        self.inner.overloaded_peers()
    }

    fn announce_log_version(&self, version: u16) {
        self.inner.announce_log_version(version);
    }
}

/// The connections of one core.
pub struct Connections {
    node: Weak<Node>,
    nodes: Rc<Nodes>,
    connected: RefCell<BTreeSet<ShardAddr>>,
}

impl Connections {
    pub fn new(node: Weak<Node>, nodes: Rc<Nodes>) -> Rc<Connections> {
        Rc::new(Connections { node, nodes, connected: RefCell::default() })
    }

    fn node(&self) -> Rc<Node> {
        self.node.upgrade().expect("a core outlives its tasks")
    }
}

impl Transport for Connections {
    fn request<'a>(&'a self, to: ShardAddr, encode: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(async move {
            let node = self.node();
            if !self.connected.borrow().contains(&to) {
                self.handshake(to).await?;
            }
            let response = node.calls.exchange(to, node.calls.encode(encode)).await;
            match &response {
                Ok(frame) if frame.header.kind == Kind::ResponseBatch as u16 => {
                    node.outbox.note("requests batched")
                }
                Ok(frame)
                    if frame.header.kind == Kind::HealthReportAck as u16
                        && to.shard != node.calls.own.shard =>
                {
                    node.outbox.note("proxy bypassed");
                }
                Ok(_) => {}
                Err(_) => drop(self.connected.borrow_mut().remove(&to)),
            }
            response
        })
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        Box::pin(async move {
            let node = self.node();
            self.nodes.address(to).ok_or(CallError::Unknown { place: to })?;
            let request = node.calls.encode(&encoder(&hello(CLUSTER, node.start.node.incarnation)));
            let welcome = node.calls.exchange(to, request).await?;
            accept_welcome(&welcome, to, &self.nodes).expect("all nodes run one version in one cluster");
            self.connected.borrow_mut().insert(to);
            Ok(())
        })
    }

    fn failure(&self, _: ShardAddr) -> Option<String> {
        None
    }

    fn announce_overload(&self) {
        let node = self.node();
        let groups = node.shard.partitions().into_iter();
        let peers: BTreeSet<ShardAddr> =
            groups.flat_map(|group| group.redirect().members.addresses).collect();
        peers
            .into_iter()
            .filter(|to| *to != node.calls.own)
            .for_each(|to| node.calls.send(to, Payload::Overloaded));
    }

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        let node = self.node();
        let mut overloaded = node.calls.overloaded.borrow_mut();
        overloaded.retain(|_, since_ns| node.runtime.now_ns() < *since_ns + OVERLOAD_NS);
        overloaded.keys().copied().collect()
    }

    /// Simulated nodes write the latest version from the start.
    fn announce_log_version(&self, _: u16) {}
}
