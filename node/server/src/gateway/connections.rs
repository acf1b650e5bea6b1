//! A gateway's connections with other regions.
//!
//! Each remote gateway gets one connection per traffic class, so control messages share no queue or window with items.
//! Requests take turns on several lanes, so that a lost packet delays few of them.

use crate::core_types::CoreService;
use crate::dns::DnsCache;
use evenkeel_driver::Core;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::pairing::PeerRegion;
use evenkeel_model::cold::SortedMap;
use evenkeel_node_service::gateway::{LinkReply, RegionLink};
use evenkeel_node_service::transport::Encoder;
use evenkeel_quic::limits::WIDE_AREA_LANES;
use evenkeel_quic::{
    CloseCode, ConnectError, Connection, ConnectionId, Endpoint, Handler, Lane, LossCause, NodeVerifier,
    SERVER_NAME,
};
use evenkeel_trust::{Departures, Fingerprint};
use evenkeel_wire::Frame;
use evenkeel_wire::message::{RegionError, TrafficClass};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};

/// Stands for the region of a peer that was removed. No pairing has this name, so all its requests are denied.
pub const REMOVED: &str = "(removed)";
/// Timeout of name resolution and handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between handshakes with one gateway.
const RECONNECT_INTERVAL_NS: u64 = 200_000_000;
/// A connection takes no more requests than it can carry in this time. Otherwise all requests on a slow link would time
/// out in its queue, and their retries would keep it full.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(2);
/// Nor more than this. The service's budget does not cover requests whose callers have given up.
const UNANSWERED_BYTES_MAX: usize = 32 << 20;

/// A region, the address of one of its gateways, and a class.
type Destination = (String, String, TrafficClass);

#[derive(Clone, Debug, thiserror::Error)]
enum LinkFailure {
    #[error("{0}; check that each side has paired the other's current file")]
    Untrusted(String),
    #[error("{0}")]
    Other(String),
}

impl LinkFailure {
    fn lost(cause: Option<LossCause>, reason: String) -> LinkFailure {
        match cause {
            // After the handshake, a gateway refuses a node only if its certificate is revoked or not paired.
            Some(LossCause::Certificate | LossCause::Refused) => LinkFailure::Untrusted(reason),
            _ => LinkFailure::Other(reason),
        }
    }
}

impl From<ConnectError> for LinkFailure {
    fn from(error: ConnectError) -> LinkFailure {
        match error {
            ConnectError::Lost { cause, .. } => LinkFailure::lost(Some(cause), error.to_string()),
            _ => LinkFailure::Other(error.to_string()),
        }
    }
}

/// The last attempt to connect to a destination.
struct Dialled {
    at_ns: u64,
    lanes: Result<Vec<Lane>, LinkFailure>,
}

/// Locked during a handshake, which concurrent requests share.
type Outbound = Rc<Mutex<Option<Dialled>>>;

/// A connection's requests without a response, with their sizes.
#[derive(Default)]
struct Unanswered {
    requests: SortedMap<u64, (usize, oneshot::Sender<Frame>)>,
    bytes: usize,
}

/// The connections of one gateway port.
pub struct Connections {
    pub endpoint: Endpoint,
    core: Core,
    names: Arc<DnsCache>,
    verifiers: RefCell<SortedMap<String, NodeVerifier>>,
    /// The certificates that each region has ended.
    departures: RefCell<SortedMap<String, Departures>>,
    /// The authenticated region of each connection, in either direction.
    regions: RefCell<SortedMap<ConnectionId, String>>,
    outbound: RefCell<SortedMap<Destination, Outbound>>,
    waiting: RefCell<SortedMap<ConnectionId, Unanswered>>,
    next_request: Cell<u64>,
}

impl Connections {
    pub fn new(core: Core, endpoint: Endpoint, names: Arc<DnsCache>) -> Rc<Connections> {
        let (verifiers, departures, regions, outbound, waiting, next_request) = Default::default();
        Rc::new(Connections {
            endpoint,
            core,
            names,
            verifiers,
            departures,
            regions,
            outbound,
            waiting,
            next_request,
        })
    }

    /// Replaces the trusted regions, and closes the connections of all others and of departed nodes.
    pub fn trust_only(
        &self,
        verifiers: SortedMap<String, NodeVerifier>,
        departures: SortedMap<String, Departures>,
    ) {
        self.outbound.borrow_mut().retain(|(region, ..), _| verifiers.contains_key(region));
        self.verifiers.replace(verifiers);
        self.departures.replace(departures);
        for connection in self.endpoint.list_connections().into_iter().filter(Connection::is_open) {
            self.authenticate(&connection);
        }
    }

    /// Finds the one region whose CA has certified the peer as a node, or closes the connection.
    fn authenticate(&self, connection: &Connection) {
        let verifiers = self.verifiers.borrow();
        let mut regions = self.regions.borrow_mut();
        let matching = verifiers.iter().filter(|(_, verifier)| verifier.accepts(connection));
        let (removed, paired): (Vec<_>, Vec<_>) = matching.partition(|(region, _)| *region == REMOVED);
        let mut matching = if paired.is_empty() { removed } else { paired }.into_iter();
        let before = regions.remove(&connection.id());
        let has_departed = |region: &String| {
            let node = connection.node();
            let key = connection.fingerprint().map(Fingerprint);
            self.departures.borrow().get(region).is_some_and(|departures| departures.contains(node, key))
        };
        match (matching.next(), matching.next()) {
            (Some((region, _)), None) if has_departed(region) => {
                connection
                    .close(CloseCode::Refused, "the certificate's region has removed its node or revoked it");
            }
            (Some((region, _)), None) if before.is_none_or(|before| before == *region) => {
                regions.insert(connection.id(), region.clone());
            }
            _ => connection
                .close(CloseCode::Refused, "the certificate is not that of a node in a paired region"),
        }
    }

    /// Queues a request, unless its connection is congested. The receiver fails if the connection is lost.
    fn send(&self, lane: &Lane, request_id: u64, request: Encoder<'_>) -> Option<oneshot::Receiver<Frame>> {
        let connection = lane.connection();
        let (sender, response) = oneshot::channel();
        let bytes_max = connection.sendable_bytes(QUEUE_TIME_MAX).min(UNANSWERED_BYTES_MAX);
        let mut waiting = self.waiting.borrow_mut();
        if waiting.get(&connection.id()).is_some_and(|unanswered| unanswered.bytes > bytes_max) {
            return None;
        }
        let request = request(request_id);
        let bytes = request.len();
        if lane.send(request).is_ok() {
            let unanswered = waiting.entry(connection.id()).or_default();
            unanswered.bytes += bytes;
            unanswered.requests.insert(request_id, (bytes, sender));
        }
        Some(response)
    }

    fn complete(&self, connection: ConnectionId, response: Frame) {
        if let Some(unanswered) = self.waiting.borrow_mut().get_mut(&connection)
            && let Some((bytes, sender)) = unanswered.requests.remove(&response.header.request_id)
        {
            unanswered.bytes -= bytes;
            // The caller may have given up.
            let _ = sender.send(response);
        }
    }

    async fn lane(&self, destination: Destination, request_id: u64) -> Result<Lane, LinkFailure> {
        let runtime = self.core.runtime();
        let outbound = self.outbound.borrow_mut().entry(destination.clone()).or_default().clone();
        let mut dialled = outbound.lock().await;
        let is_current = |dialled: &Dialled| {
            dialled.lanes.as_ref().is_ok_and(|lanes| !lanes[0].is_closed())
                || runtime.now_ns() < dialled.at_ns + RECONNECT_INTERVAL_NS
        };
        let current = match dialled.take().filter(is_current) {
            Some(current) => current,
            None => {
                let lanes = runtime.within(CONNECT_TIMEOUT, self.connect(&destination)).await;
                let lanes = lanes.unwrap_or_else(|| {
                    Err(LinkFailure::Other(format!("no response on UDP within {CONNECT_TIMEOUT:?}")))
                });
                Dialled { at_ns: runtime.now_ns(), lanes }
            }
        };
        let lanes = dialled.insert(current).lanes.as_ref().map_err(Clone::clone)?;
        Ok(lanes[request_id as usize % lanes.len()].clone())
    }

    async fn connect(&self, (region, address, _): &Destination) -> Result<Vec<Lane>, LinkFailure> {
        let parsed = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) =
            parsed.ok_or_else(|| LinkFailure::Other("the address is not HOST:PORT".to_owned()))?;
        let ip = crate::dns::find(
            &self.names,
            &self.core,
            host.trim_matches(['[', ']']),
            self.endpoint.local_addr().ip(),
        )
        .await
        .map_err(LinkFailure::Other)?;
        let connection = self.endpoint.connect(SocketAddr::new(ip, port), SERVER_NAME).await?;
        if self.regions.borrow().get(&connection.id()) != Some(region) {
            connection.close(CloseCode::Unwanted, "another region was expected");
            return Err(LinkFailure::Untrusted("its certificate is from another region".to_owned()));
        }
        (0..WIDE_AREA_LANES)
            .map(|_| connection.open_lane().map_err(|error| LinkFailure::Other(error.to_string())))
            .collect()
    }
}

impl RegionLink for Connections {
    fn request<'a>(
        &'a self,
        peer: &'a PeerRegion,
        address: &'a str,
        class: TrafficClass,
        request: Encoder<'a>,
    ) -> LinkReply<'a> {
        Box::pin(async move {
            let unreachable = |failure: LinkFailure| {
                RegionError::Unreachable(format!("cannot reach region {} at {address}: {failure}", peer.name))
            };
            let request_id = self.next_request.replace(self.next_request.get() + 1);
            let lane = self
                .lane((peer.name.clone(), address.to_owned(), class), request_id)
                .await
                .map_err(unreachable)?;
            let response = self.send(&lane, request_id, request);
            let busy = || RegionError::Busy(format!("the link to region {} is congested", peer.name));
            let response = response.ok_or_else(busy)?;
            response.await.map_err(|_| {
                let connection = lane.connection();
                let reason = connection.lost().unwrap_or_else(|| "the lane is closed".to_owned());
                unreachable(LinkFailure::lost(connection.loss_cause(), reason))
            })
        })
    }
}

/// Handles the events of a gateway's endpoint.
pub struct GatewayHandler {
    pub connections: Rc<Connections>,
    pub service: Weak<CoreService>,
}

impl Handler for GatewayHandler {
    fn opened(&self, connection: &Connection) {
        self.connections.authenticate(connection);
    }

    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        let connection = lane.connection();
        let region = self.connections.regions.borrow().get(&connection.id()).cloned();
        let Some((region, service)) = region.zip(self.service.upgrade()) else { return };
        for frame in frames {
            if connection.is_outgoing() {
                self.connections.complete(connection.id(), frame);
            } else {
                let lane = lane.clone();
                service.gateway.serve_region(&region, frame, move |response| _ = lane.send(response));
            }
        }
    }

    fn lane_closed(&self, lane: &Lane) {
        lane.connection().close(CloseCode::Unwanted, "a lane has ended");
    }

    fn closed(&self, connection: ConnectionId) {
        self.connections.regions.borrow_mut().remove(&connection);
        self.connections.waiting.borrow_mut().remove(&connection);
    }
}
