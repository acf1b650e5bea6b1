//! RPCs from this shard to others, over connections that are opened on demand and reopened when lost. A call is one
//! request and one response frame, matched by request id.

use crate::dns::{self, DnsCache};
use evenkeel_control::{CallError, Nodes};
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_model::{ClusterId, NodeId, ShardAddr, ShardId};
use evenkeel_node_service::limits::PEER_CALL_TIMEOUT;
use evenkeel_node_service::transport::{Encoder, accept_welcome, encoder, hello};
use evenkeel_quic::{
    CloseCode, ConnectError, Connection, ConnectionId, Endpoint, Lane, SERVER_NAME, node_name,
};
use evenkeel_wire::message::{LocateNode, NodeLocation};
use evenkeel_wire::{Frame, decode};
use rustc_hash::{FxHashMap, FxHashSet};
use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a host's resolved address is tried alone.
const DNS_HEAD_START: Duration = Duration::from_millis(50);
/// How long the shard's own port may take to connect after a fresh one has. A peer that was only down answers both.
const USUAL_PORT_GRACE: Duration = Duration::from_millis(100);
/// Connection timeout of a seed.
const SEED_TIMEOUT: Duration = Duration::from_secs(1);

/// Serialises connection attempts to a shard, and holds the time and error of the last failure.
type Gate = Rc<tokio::sync::Mutex<Option<(u64, CallError)>>>;

/// A shard's outbound connections and their pending requests.
pub struct Peers {
    core: Core,
    endpoint: Endpoint,
    cluster: ClusterId,
    /// The node that this shard belongs to.
    own: NodeId,
    incarnation: u64,
    nodes: Rc<Nodes>,
    names: Arc<DnsCache>,
    links: RefCell<FxHashMap<ShardAddr, Lane>>,
    /// The shards that were called since the last [`Peers::close_idle`].
    used: RefCell<FxHashSet<ShardAddr>>,
    /// Held by the task that opens a connection; keeps the last failure.
    gates: RefCell<FxHashMap<ShardAddr, Gate>>,
    /// The addresses that did not respond to the last attempt from this shard's port.
    silent: RefCell<FxHashSet<SocketAddr>>,
    waiting: RefCell<FxHashMap<u64, (ConnectionId, oneshot::Sender<Frame>)>>,
    next_request: Cell<u64>,
}

impl Peers {
    /// Connections over this endpoint, none made yet.
    pub fn new(
        core: Core,
        endpoint: Endpoint,
        cluster: ClusterId,
        own: NodeId,
        incarnation: u64,
        nodes: Rc<Nodes>,
        names: Arc<DnsCache>,
    ) -> Peers {
        Peers {
            core,
            endpoint,
            cluster,
            own,
            incarnation,
            nodes,
            names,
            links: RefCell::default(),
            used: RefCell::default(),
            gates: RefCell::default(),
            silent: RefCell::default(),
            waiting: RefCell::default(),
            next_request: Cell::new(1),
        }
    }

    /// Sends a request to a shard and waits for the answer, of whatever kind.
    ///
    /// # Errors
    /// [`CallError::Unknown`] and [`CallError::Unreachable`].
    pub async fn call(self: &Rc<Self>, place: ShardAddr, request: Encoder<'_>) -> Result<Frame, CallError> {
        let lane = self.lane(place).await?;
        self.exchange(&lane, request).await.map_err(|reason| self.retire(place, lane, reason))
    }

    /// Stops using a connection after a failed call, and closes it once its other calls have ended.
    fn retire(&self, place: ShardAddr, lane: Lane, reason: String) -> CallError {
        if self.links.borrow().get(&place).is_some_and(|current| current.id() == lane.id()) {
            self.links.borrow_mut().remove(&place);
            let runtime = self.core.runtime();
            runtime.spawn(async move {
                runtime.sleep(PEER_CALL_TIMEOUT).await;
                lane.connection().close(CloseCode::Unwanted, "a call failed");
            });
        }
        CallError::Unreachable { place, reason }
    }

    /// Closes the connections that were unused since the last time, except to shards with the number `kept`.
    pub fn close_idle(&self, kept: ShardId) {
        let used = self.used.take();
        let waiting = self.waiting.borrow();
        self.links.borrow_mut().retain(|place, lane| {
            let is_needed = place.shard == kept
                || used.contains(place)
                || waiting.values().any(|(connection, _)| *connection == lane.id().connection);
            if !is_needed {
                lane.connection().close(CloseCode::Unwanted, "idle");
            }
            is_needed
        });
    }

    /// The open connections.
    pub fn connections(&self) -> Vec<(ShardAddr, Connection)> {
        self.links.borrow().iter().map(|(place, lane)| (*place, lane.connection())).collect()
    }

    /// Handles a response on an outbound connection.
    pub fn answered(&self, connection: ConnectionId, frame: Frame) {
        let mut waiting = self.waiting.borrow_mut();
        let request_id = frame.header.request_id;
        if waiting.get(&request_id).is_some_and(|(sent_on, _)| *sent_on == connection)
            && let Some((_, waiting)) = waiting.remove(&request_id)
        {
            // The waiting task may have given up in the meantime.
            let _ = waiting.send(frame);
        }
    }

    /// Handles a closed connection and fails its pending requests.
    pub fn closed(&self, connection: ConnectionId) {
        self.links.borrow_mut().retain(|_, lane| lane.id().connection != connection);
        self.waiting.borrow_mut().retain(|_, (sent_on, _)| *sent_on != connection);
    }

    async fn lane(self: &Rc<Self>, place: ShardAddr) -> Result<Lane, CallError> {
        self.used.borrow_mut().insert(place);
        if let Some(lane) = self.links.borrow().get(&place) {
            return Ok(lane.clone());
        }
        // The attempt outlives a caller that times out. Otherwise a slow peer would spend its time on abandoned handshakes.
        let peers = Rc::clone(self);
        let (sender, receiver) = oneshot::channel();
        self.core.runtime().spawn(async move { drop(sender.send(peers.open_shared(place).await)) });
        let stopped = |_| CallError::Unreachable { place, reason: "this shard is shutting down".to_owned() };
        receiver.await.map_err(stopped)?
    }

    /// Opens the connection that all calls to a shard share, unless a concurrent attempt does.
    async fn open_shared(&self, place: ShardAddr) -> Result<Lane, CallError> {
        let asked_ns = self.core.runtime().now_ns();
        let gate = self.gates.borrow_mut().entry(place).or_default().clone();
        let mut failed = gate.lock().await;
        if let Some(lane) = self.links.borrow().get(&place) {
            return Ok(lane.clone());
        }
        // Reuse the error of an attempt that failed after this call began.
        if let Some((_, error)) = failed.as_ref().filter(|(at_ns, _)| *at_ns >= asked_ns) {
            return Err(error.clone());
        }
        match self.open(place, PEER_CALL_TIMEOUT).await {
            Ok(lane) => {
                *failed = None;
                self.links.borrow_mut().insert(place, lane.clone());
                Ok(lane)
            }
            Err(error) => {
                *failed = Some((self.core.runtime().now_ns(), error.clone()));
                Err(error)
            }
        }
    }

    /// Why a connection to a shard could not be made, if the last attempt failed.
    pub fn failure(&self, place: ShardAddr) -> Option<String> {
        let gate = self.gates.borrow().get(&place)?.clone();
        let failed = gate.try_lock().ok()?;
        failed.as_ref().map(|(_, error)| error.to_string())
    }

    /// All addresses of a host.
    pub async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        dns::find_all(&self.names, &self.core, host, self.endpoint.local_addr().ip()).await
    }

    /// Sends one request to whichever node is at an address, on a connection of its own.
    pub async fn call_address(&self, address: SocketAddr, request: Encoder<'_>) -> Result<Frame, String> {
        let lane = self.dial(async { Ok(address.ip()) }, address.port(), SERVER_NAME, SEED_TIMEOUT).await?;
        let _end =
            scopeguard::guard((), |()| lane.connection().close(CloseCode::Unwanted, "the call has ended"));
        self.exchange(&lane, request).await
    }

    /// Connects to whichever node is at an address. `None` if nothing responds in time.
    pub async fn connect_address(
        &self,
        address: SocketAddr,
        timeout: Duration,
    ) -> Option<Result<Lane, String>> {
        Some(match self.core.runtime().within(timeout, self.endpoint.connect(address, SERVER_NAME)).await? {
            Ok(connection) => connection.open_lane().map_err(|_| lost(&connection)),
            Err(error) => Err(error.to_string()),
        })
    }

    /// Records the address from which a node has connected.
    pub fn observe(&self, host: &str, address: IpAddr) {
        self.names.observe(host, address);
    }

    async fn dial(
        &self,
        host: impl Future<Output = Result<IpAddr, String>>,
        port: u16,
        name: &str,
        timeout: Duration,
    ) -> Result<Lane, String> {
        let connecting = async {
            self.connect(SocketAddr::new(host.await?, port), name).await.map_err(|error| error.to_string())
        };
        let connection = self.core.runtime().within(timeout, connecting).await;
        let connection = connection.ok_or_else(|| format!("no connection within {timeout:?}"))??;
        connection.open_lane().map_err(|_| lost(&connection))
    }

    /// Both ends have fixed ports, so all attempts would take the same path through a bundle of links. If the last one got no
    /// response, a fresh port is therefore tried too.
    async fn connect(&self, address: SocketAddr, name: &str) -> Result<Connection, ConnectError> {
        let was_silent = self.silent.borrow().contains(&address);
        let mut usual = pin!(async {
            // The caller's timeout cancels the attempt.
            let mark = scopeguard::guard((), |()| _ = self.silent.borrow_mut().insert(address));
            let connected = self.endpoint.connect(address, name).await;
            scopeguard::ScopeGuard::into_inner(mark);
            self.silent.borrow_mut().remove(&address);
            connected
        });
        let fresh = tokio::select! {
            biased;
            connected = &mut usual => return connected,
            Ok(fresh) = self.endpoint.connect_from_fresh_port(address, name), if was_silent => fresh,
        };
        let fresh =
            scopeguard::guard(fresh, |fresh| fresh.close(CloseCode::Unwanted, "another connection is used"));
        if let Some(connected) = self.core.runtime().within(USUAL_PORT_GRACE, usual).await {
            return connected;
        }
        tracing::warn!(%address, "the path from this shard's port loses all packets; using another port");
        Ok(scopeguard::ScopeGuard::into_inner(fresh))
    }

    /// Opens a dedicated connection to a shard, performs the handshake and returns the first lane. `timeout` covers the
    /// first round trip only, so that a dead peer fails quickly and a slow one can finish.
    ///
    /// # Errors
    /// [`CallError::Unknown`] and [`CallError::Unreachable`].
    pub async fn open(&self, place: ShardAddr, timeout: Duration) -> Result<Lane, CallError> {
        let (host, port) = self.nodes.address(place).ok_or(CallError::Unknown { place })?;
        let local = self.endpoint.local_addr().ip();
        let resolve = || async {
            if place.node == self.own {
                // Its own host name may resolve locally to an address it does not listen on.
                Ok(local_address(local))
            } else {
                dns::find(&self.names, &self.core, &host, local).await
            }
        };
        let connect = async |address: Option<IpAddr>| {
            let address = async {
                match address {
                    Some(address) => Ok(address),
                    None => resolve().await,
                }
            };
            let lane = self.dial(address, port, &node_name(place.node), timeout).await?;
            let failure = RefCell::new(Some("the connection is no longer needed".to_owned()));
            let _end = scopeguard::guard((), |()| {
                if let Some(reason) = failure.take() {
                    lane.connection().close(CloseCode::Unwanted, &reason);
                }
            });
            let greeted = self.handshake(&lane, place).await;
            failure.replace(greeted.clone().err());
            greeted.map(|()| lane.clone())
        };
        // DNS may be stale, and an observed address may be that of a NAT gateway. So both are tried.
        let mut by_name = pin!(connect(None));
        let mut by_observation = pin!(async {
            let address =
                self.core.runtime().within(timeout, self.locate(place.node, &host, resolve())).await??;
            connect(Some(address)).await.ok()
        });
        let opened = tokio::select! {
            biased;
            opened = &mut by_name => opened,
            observed = &mut by_observation => return match observed {
                Some(lane) => Ok(lane),
                None => by_name.await.map_err(|reason| CallError::Unreachable { place, reason }),
            },
        };
        match opened {
            Ok(lane) => Ok(lane),
            Err(reason) => by_observation.await.ok_or(CallError::Unreachable { place, reason }),
        }
    }

    /// The address at which the cluster sees a node, if its host name resolves to another.
    async fn locate(
        &self,
        node: NodeId,
        host: &str,
        resolved: impl Future<Output = Result<IpAddr, String>>,
    ) -> Option<IpAddr> {
        if node == self.own || host.parse::<IpAddr>().is_ok() {
            return None;
        }
        let runtime = self.core.runtime();
        runtime.sleep(DNS_HEAD_START).await;
        let others: Vec<Lane> = self
            .links
            .borrow()
            .iter()
            .filter(|(place, _)| place.node != node)
            .map(|(_, lane)| lane.clone())
            .collect();
        if let Some(other) = others.get(runtime.random() as usize % others.len().max(1))
            && let Some(Ok(frame)) =
                runtime.within(DNS_HEAD_START, self.exchange(other, &encoder(&LocateNode { node }))).await
            && let Ok([address]) = decode::<NodeLocation>(&frame).map(|location| &location.addresses[..])
        {
            self.observe(host, address.as_ipaddr());
        }
        let observed = dns::reachable(&[self.names.observed(host)?], self.endpoint.local_addr().ip())?;
        (resolved.await != Ok(observed)).then_some(observed)
    }

    /// Performs the handshake and records the peer's cluster information.
    async fn handshake(&self, lane: &Lane, place: ShardAddr) -> Result<(), String> {
        let frame = self.exchange(lane, &encoder(&hello(self.cluster, self.incarnation))).await?;
        accept_welcome(&frame, place, &self.nodes)
    }

    /// Requests a node's address from the catalogue's shards, except `own`. Responses are recorded asynchronously.
    pub fn discover(self: &Rc<Self>, node: NodeId, own: ShardAddr) {
        tracing::debug!(%node, "looking up node address");
        for holder in self.nodes.holders() {
            if holder == own || self.nodes.address(holder).is_none() {
                continue;
            }
            let peers = Rc::clone(self);
            self.core.runtime().spawn(async move {
                // A holder that does not answer does not matter; there are others.
                let _ = peers.repeat_hello(holder).await;
            });
        }
    }

    /// Repeats the handshake to refresh the cluster information.
    ///
    /// # Errors
    /// [`CallError::Unknown`] and [`CallError::Unreachable`].
    pub async fn repeat_hello(self: &Rc<Self>, place: ShardAddr) -> Result<(), CallError> {
        let lane = self.lane(place).await?;
        self.handshake(&lane, place).await.map_err(|reason| self.retire(place, lane, reason))
    }

    /// Sends a request on an outbound lane and waits for the response.
    ///
    /// # Errors
    /// A human-readable reason.
    pub async fn exchange(&self, lane: &Lane, request: Encoder<'_>) -> Result<Frame, String> {
        let request_id = self.next_request.replace(self.next_request.get() + 1);
        let (sender, receiver) = oneshot::channel();
        self.waiting.borrow_mut().insert(request_id, (lane.id().connection, sender));
        // The caller may cancel.
        let _end = scopeguard::guard((), |()| {
            self.waiting.borrow_mut().remove(&request_id);
        });
        let sent = lane.send(request(request_id));
        match sent {
            Ok(()) => match self.core.runtime().within(PEER_CALL_TIMEOUT, receiver).await {
                Some(answer) => answer.map_err(|_| lost(&lane.connection())),
                None => Err(format!("no response within {PEER_CALL_TIMEOUT:?}")),
            },
            Err(_) => Err(lost(&lane.connection())),
        }
    }
}

/// The address for reaching this node's other cores, which share its listen address.
fn local_address(listen: IpAddr) -> IpAddr {
    match listen {
        IpAddr::V4(any) if any.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(any) if any.is_unspecified() => Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(),
        one => one,
    }
}

/// Describes a lost connection, with the reason if known.
fn lost(connection: &Connection) -> String {
    let reason = connection.lost().map(|reason| format!(": {reason}"));
    format!("the connection was lost{}", reason.unwrap_or_default())
}
