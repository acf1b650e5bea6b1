//! A connection to one shard: two lanes and their in-flight requests.

use crate::client::local_entropy;
use crate::erased::{AnyMessage, BoxFuture};
use crate::limits::{
    CONNECT_HEAD_START, CONNECT_TIMEOUT, CONNECTION_UNACKNOWLEDGED_BYTES_MAX, CONNECTION_WINDOW_BYTES,
    DATAGRAM_SENT_BYTES_MAX, IDLE_TIMEOUT_MS, KEEP_ALIVE, LANE_WINDOW_BYTES, REQUESTS_IN_FLIGHT_MAX,
    SILENT_TICKS_MAX, WATCH_TICK,
};
use crate::tls::SERVER_NAME;
use crate::transport::addresses::host_and_port;
use crate::transport::endpoint::{Endpoint, Lane, SharedConnection, UNNEEDED};
use crate::transport::exchange::call_once;
use crate::transport::identity::ClientTls;
use crate::transport::links::Link;
use crate::transport::pending::{ConnectionLost, InlineRequest, Waiter};
use crate::transport::race::first;
use bytes::Bytes;
use evenkeel_caller::{Cause, Counters, Error, LaneChoice, RequestWriter, SeedFailure, Target, Tokens, lock};
use evenkeel_congestion::DnsCache;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{ClusterId, NodeId, ShardAddr};
use evenkeel_trust::Trust;
use evenkeel_wire::frame::OldPeer;
use evenkeel_wire::message::{
    ArchivedWelcome, AskMembership, Hello, Membership, NamedNode, NodeAddress, Ping, Welcome,
};
use evenkeel_wire::{Frame, Kind, Message, Refusal, decode, encode};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, IdleTimeout, MtuDiscoveryConfig, VarInt};
use std::collections::HashSet;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// A node's handshake information about itself and its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    pub(crate) cluster: ClusterId,
    pub(crate) place: ShardAddr,
    pub(crate) nodes: Vec<NodeAddress>,
    pub(crate) catalogue: Vec<ShardAddr>,
}

impl Handshake {
    /// The addresses of the catalogue's replicas.
    pub(crate) fn catalogue_targets(&self) -> Vec<Target> {
        self.catalogue.iter().filter_map(|&place| Target::find(&self.nodes, place)).collect()
    }
}

impl From<&ArchivedWelcome> for Handshake {
    fn from(welcome: &ArchivedWelcome) -> Handshake {
        Handshake {
            cluster: ClusterId(welcome.cluster.0.into()),
            place: (&welcome.place).into(),
            nodes: welcome.nodes.iter().map(NodeAddress::from).collect(),
            catalogue: welcome.catalogue.iter().map(ShardAddr::from).collect(),
        }
    }
}

/// A connection that may still be handshaking. Dropping it closes it.
struct OpenConnection(Arc<SharedConnection>);

impl Deref for OpenConnection {
    type Target = Arc<SharedConnection>;

    fn deref(&self) -> &Arc<SharedConnection> {
        &self.0
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.fail(UNNEEDED);
    }
}

/// An established connection. Dropping it closes it.
pub(crate) struct Connection {
    line: OpenConnection,
    pub(crate) address: SocketAddr,
    in_flight: Semaphore,
    handshake: Handshake,
}

/// A request that has a slot on a connection. Dropping it discards the response.
pub(crate) struct OpenRequest<'a> {
    line: &'a Arc<SharedConnection>,
    lane: Lane,
    waiter: Waiter<'a>,
    /// A large frame that has to wait for the bulk lane.
    unsent: Option<Bytes>,
    _permit: SemaphorePermit<'a>,
}

/// A readable connection error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct ConnectFailure {
    reason: Arc<str>,
    /// The address of a server that runs, but whose handshake has failed.
    pub(crate) rejected_by: Option<SocketAddr>,
    cause: Option<Cause>,
    old_node: Option<OldPeer>,
}

impl ConnectFailure {
    pub(crate) fn new(reason: impl Display) -> ConnectFailure {
        ConnectFailure { reason: reason.to_string().into(), rejected_by: None, cause: None, old_node: None }
    }

    /// The error of a seed whose release cannot work with this client. Retrying does not help.
    pub(crate) fn as_mismatch(&self, address: &str) -> Option<Error> {
        let cause = self.cause.filter(|cause| *cause == Cause::VersionMismatch)?;
        let node_version = self.old_node.map(|old| old.version);
        Some(Error::Mismatch { cause, node_version, message: format!("{address}: {self}") })
    }

    pub(crate) fn of_seed(&self, address: String) -> SeedFailure {
        SeedFailure::new(address, self.to_string(), self.cause)
    }
}

/// Where the addresses of a host name come from, in the order in which they are tried.
#[derive(Clone, Copy)]
enum AddressSource {
    LastGood,
    Dns,
    Cluster,
}

pub(crate) struct Dialer {
    endpoint: Endpoint,
    pub(crate) tls: ClientTls,
    cluster: Option<ClusterId>,
    incarnation: u64,
    counters: Arc<Counters>,
    started: Instant,
    /// All node addresses, as reported by nodes.
    nodes: Mutex<Vec<NodeAddress>>,
    names: Arc<DnsCache>,
    /// The client's write tokens, whose session changes with its connections.
    pub(crate) tokens: Arc<Tokens>,
}

impl Dialer {
    pub(crate) fn new(
        endpoint: Endpoint,
        tls: ClientTls,
        cluster: Option<ClusterId>,
        incarnation: u64,
        counters: Arc<Counters>,
    ) -> Dialer {
        let started = Instant::now();
        let nodes = Mutex::default();
        let tokens = Arc::new(Tokens::new(local_entropy()));
        Dialer {
            endpoint,
            tls,
            cluster,
            incarnation,
            counters,
            started,
            nodes,
            names: Arc::default(),
            tokens,
        }
    }

    /// Microseconds since the client began.
    pub(crate) fn clock_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn nodes(&self) -> Vec<NodeAddress> {
        lock(&self.nodes).clone()
    }

    /// Starts from the nodes that the parent process knew.
    pub(crate) fn inherit_nodes(&self, parent: &Dialer) {
        *lock(&self.nodes) = crate::fork::inherit(&parent.nodes);
    }

    /// A shard's address, if its node is known.
    pub(crate) fn target(&self, place: ShardAddr) -> Option<Target> {
        Target::find(&lock(&self.nodes), place)
    }

    /// Records the addresses reported by a node; the newest win.
    fn learn(&self, latest: &[NodeAddress]) {
        let mut nodes = lock(&self.nodes);
        for node in latest {
            match nodes.iter_mut().find(|known| known.id == node.id) {
                Some(known) => known.clone_from(node),
                None => nodes.push(node.clone()),
            }
        }
        self.tls.addresses.save(&nodes);
    }

    /// Forgets the nodes that a current list omits. Handshakes only add nodes, because a server that has just started
    /// knows few.
    pub(crate) fn retain_nodes(&self, current: &[NodeAddress]) {
        let ids: HashSet<NodeId> = current.iter().map(|node| node.id).collect();
        lock(&self.nodes).retain(|node| ids.contains(&node.id));
        self.learn(current);
    }

    /// Repeats a connection's handshake, to learn what its server knows now.
    pub(crate) async fn repeat_handshake(&self, link: &Arc<Link>) -> Option<Handshake> {
        let frame = call_once(link, &self.hello(), Kind::Welcome).await.ok()?;
        Some(Handshake::from(decode::<Welcome>(&frame).ok()?))
    }

    fn hello(&self) -> Hello {
        Hello::new(self.cluster, self.incarnation)
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// All addresses of `host:port`; none if DNS fails.
    pub(crate) async fn resolve(&self, address: &str) -> Vec<SocketAddr> {
        let Some((host, port)) = host_and_port(address) else { return Vec::new() };
        let resolved = timeout(CONNECT_TIMEOUT, self.names.resolve(host, sleep)).await;
        resolved.into_iter().flatten().flatten().map(|ip| SocketAddr::new(ip, port)).collect()
    }

    /// Connects to `host:port` and handshakes. Of several resolved addresses, the first to respond wins.
    pub(crate) async fn dial(&self, address: &str) -> Result<Connection, ConnectFailure> {
        self.dial_for(address, None).await
    }

    /// Like [`dial`](Dialer::dial), but accepts only the link's own server.
    pub(crate) fn dial_for<'a>(
        &'a self,
        address: &'a str,
        link: Option<&'a Link>,
    ) -> BoxFuture<'a, Result<Connection, ConnectFailure>> {
        Box::pin(async move {
            let result = self.dial_any(address, link).await;
            match &result {
                Ok(connection) => {
                    self.learn(&connection.handshake().nodes);
                    self.counters.connections.add(1);
                    tracing::debug!(address, "connected");
                }
                Err(error) => {
                    self.counters.connections_failed.add(1);
                    tracing::debug!(address, %error, "cannot connect");
                }
            }
            result
        })
    }

    /// Tries a host's last good address, then DNS, then the address at which other nodes see it.
    async fn dial_any(&self, address: &str, link: Option<&Link>) -> Result<Connection, ConnectFailure> {
        let unresolved =
            |reason: &str| ConnectFailure::new(format_args!("the name cannot be resolved: {reason}"));
        let (host, port) =
            host_and_port(address).ok_or_else(|| unresolved("an address must be HOST:PORT"))?;
        if let Ok(address) = address.parse() {
            return self.dial_with_timeout(address, link).await;
        }
        let last_good = self.tls.addresses.last_good(host);
        let dial_from = |source: AddressSource| async move {
            let mut found = match (source, link) {
                (AddressSource::LastGood, _) => Vec::from_iter(last_good),
                (AddressSource::Dns, _) => {
                    // A link soon tries again. A seed may have to wait for a second name server.
                    let limit = if link.is_some() { CONNECT_TIMEOUT } else { Duration::MAX };
                    let resolved = timeout(limit, self.names.resolve(host, sleep)).await;
                    resolved
                        .map_err(|_| unresolved("DNS does not respond"))?
                        .map_err(|reason| unresolved(&reason))?
                }
                (AddressSource::Cluster, Some(link)) => link.locate().await.unwrap_or_default(),
                (AddressSource::Cluster, None) => Vec::new(),
            };
            // Nodes configured with host names listen on IPv4 by default.
            found.sort_indirect_by_key(IpAddr::is_ipv6);
            self.dial_first(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect(), link).await
        };
        let sources = [AddressSource::LastGood, AddressSource::Dns, AddressSource::Cluster];
        let connected = first(sources.map(dial_from).into(), CONNECT_HEAD_START).await;
        let connection =
            connected.map_err(|mut failures| failures.swap_remove(AddressSource::Dns as usize))?;
        self.tls.addresses.record(host, connection.address.ip());
        Ok(connection)
    }

    /// Connects to the first address that answers.
    async fn dial_first(
        &self,
        addresses: Vec<SocketAddr>,
        link: Option<&Link>,
    ) -> Result<Connection, ConnectFailure> {
        let dialed = addresses.into_iter().map(|address| self.dial_with_timeout(address, link)).collect();
        let connected = first(dialed, CONNECT_HEAD_START).await;
        connected.map_err(|failures| {
            let telling =
                failures.into_iter().max_by_key(|failure| failure.cause == Some(Cause::VersionMismatch));
            telling.unwrap_or_else(|| ConnectFailure::new("the name has no address"))
        })
    }

    async fn dial_with_timeout(
        &self,
        address: SocketAddr,
        link: Option<&Link>,
    ) -> Result<Connection, ConnectFailure> {
        let late =
            |_| Err(ConnectFailure::new(format_args!("{address} did not answer in {CONNECT_TIMEOUT:?}")));
        let name = link.map_or(SERVER_NAME, |link| link.name);
        let connection = timeout(CONNECT_TIMEOUT, self.dial_one(address, name)).await.unwrap_or_else(late)?;
        let found @ ShardAddr { node, shard } = connection.handshake.place;
        if link.is_none_or(|link| link.target().place == found) {
            Ok(connection)
        } else {
            Err(ConnectFailure::new(format_args!("{address} is used by node {node}, shard {shard}")))
        }
    }

    /// The node at this address. Unlike a handshake, this also works with an empty node.
    pub(crate) async fn identify(&self, address: SocketAddr, cluster: ClusterId) -> Option<NamedNode> {
        let response = self.ask_once(address, AskMembership { cluster }).await?;
        Some(NamedNode::from(&decode::<Membership>(&response).ok()?.own))
    }

    /// Sends a request that needs no handshake, on a connection of its own.
    pub(crate) async fn ask_once(&self, address: SocketAddr, request: impl Message) -> Option<Frame> {
        let line = self.connect(address, SERVER_NAME).ok()?;
        timeout(CONNECT_TIMEOUT, first_request(&line, request)).await.ok()?.ok()
    }

    fn connect(&self, address: SocketAddr, name: &str) -> Result<OpenConnection, ConnectFailure> {
        let mut config = quic_config(self.tls.get()).map_err(ConnectFailure::new)?;
        self.tls.class.declare(&mut config);
        Ok(OpenConnection(self.endpoint.connect(config, address, name)))
    }

    async fn dial_one(&self, address: SocketAddr, name: &str) -> Result<Connection, ConnectFailure> {
        let trust = Arc::clone(self.tls.trust());
        let mut changes = trust.changes();
        let epoch = *changes.borrow_and_update();
        let line = self.connect(address, name)?;
        let handshake = self.send_hello(&line, address).await?;
        check_revocation(&trust, &line)?;
        // This precedes every request on the connection, so clones that send new writes on it have different sessions.
        self.tokens.renew(line.nonce.get().copied().unwrap_or_else(local_entropy));
        let watched = line.clone();
        let started = self.started;
        evenkeel_tasks::spawn(async move {
            let distrusted = async {
                while changes.changed().await.is_ok() && *changes.borrow() == epoch {
                    check_revocation(&trust, &watched)?;
                }
                Err::<(), _>(ConnectFailure::new("a CA is no longer trusted"))
            };
            tokio::select! {
                () = watch(watched.clone(), started) => {}
                Err(reason) = distrusted => watched.fail(&reason),
            }
        });
        Ok(Connection { line, address, in_flight: Semaphore::new(REQUESTS_IN_FLIGHT_MAX), handshake })
    }

    async fn send_hello(
        &self,
        line: &Arc<SharedConnection>,
        address: SocketAddr,
    ) -> Result<Handshake, ConnectFailure> {
        let answer = first_request(line, self.hello()).await?;
        if answer.header.kind == Kind::Refusal as u16 {
            let refusal = Refusal::read(&answer).map_err(ConnectFailure::new)?;
            let reason = format!("the node refused: {}", refusal.message).into();
            return Err(ConnectFailure {
                reason,
                rejected_by: Some(address),
                cause: refusal.cause(),
                old_node: None,
            });
        }
        let welcome = decode::<Welcome>(&answer).map_err(ConnectFailure::new)?;
        let version = u16::from(welcome.version);
        if let Err(old) = OldPeer::check(version) {
            let node = ShardAddr::from(&welcome.place).node;
            let server =
                if node == NodeId(0) { "the metadata server".to_owned() } else { format!("node {node}") };
            return Err(ConnectFailure {
                reason: format!("{server} {old}; {}", OldPeer::NODE_ADVICE).into(),
                rejected_by: Some(address),
                cause: Some(Cause::VersionMismatch),
                old_node: Some(old),
            });
        }
        if !evenkeel_wire::frame::versions().contains(&version) {
            let text = format_args!("the node chose protocol version {version}, which was not offered");
            return Err(ConnectFailure::new(text));
        }
        let handshake = Handshake::from(welcome);
        match self.cluster {
            Some(wanted) if wanted != handshake.cluster => {
                let found = handshake.cluster;
                let failure =
                    ConnectFailure::new(format_args!("the node belongs to cluster {found}, not {wanted}"));
                Err(ConnectFailure { cause: Some(Cause::OtherCluster), ..failure })
            }
            _ => Ok(handshake),
        }
    }
}

async fn first_request(line: &Arc<SharedConnection>, request: impl Message) -> Result<Frame, ConnectFailure> {
    let waiter = line.pending.wait().map_err(ConnectFailure::new)?;
    let timeout_us = u64::try_from(CONNECT_TIMEOUT.as_micros()).expect("seconds fit");
    line.send(Lane::Small, encode(&request, waiter.id(), timeout_us));
    waiter.await.map_err(ConnectFailure::new)
}

fn check_revocation(trust: &Trust, line: &SharedConnection) -> Result<(), ConnectFailure> {
    match line.key.get().filter(|key| trust.is_revoked(**key)) {
        Some(key) => Err(ConnectFailure::new(format_args!("the server's certificate {key} is revoked"))),
        None => Ok(()),
    }
}

/// Closes the connection if requests are outstanding and the node sends nothing. Otherwise only sends keep-alives.
/// Stops soon after the connection closes.
async fn watch(line: Arc<SharedConnection>, started: Instant) {
    // A live node acknowledges this, however slow its responses are.
    let ping = || line.send(Lane::Small, encode(&Ping {}, 0, 0));
    let mut received = line.received();
    let mut silent = 0;
    while !line.pending.is_lost() {
        if !line.pending.is_waiting() {
            tokio::select! {
                () = line.pending.until_waiting() => (received, silent) = (line.received(), 0),
                () = sleep_until(next_keep_alive(started, Instant::now())) => {
                    ping();
                    continue;
                }
            }
        }
        sleep(WATCH_TICK).await;
        line.pending.tick(Instant::now());
        let now = line.received();
        if now != received || !line.pending.is_waiting() {
            (received, silent) = (now, 0);
            continue;
        }
        silent += 1;
        if silent >= SILENT_TICKS_MAX {
            return line.fail("the node stopped responding");
        }
        ping();
    }
}

/// The next keep-alive time. It is aligned across a client's connections, so that the client wakes once.
fn next_keep_alive(started: Instant, now: Instant) -> Instant {
    let passed = now.saturating_duration_since(started).div_duration_f64(KEEP_ALIVE);
    started + KEEP_ALIVE.mul_f64(passed.floor() + 1.0)
}

impl Connection {
    pub(crate) fn handshake(&self) -> &Handshake {
        &self.handshake
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.line.pending.is_lost()
    }

    /// See [`SharedConnection::run`].
    pub(crate) fn run(&self, inline_request: Arc<dyn InlineRequest>) {
        self.line.run(inline_request);
    }

    /// Sends a message and waits for the response. Only the node observes the timeout.
    pub(crate) async fn request(
        &self,
        message: &dyn AnyMessage,
        timeout_us: u64,
    ) -> Result<Frame, ConnectionLost> {
        let mut request = self.open(LaneChoice::BySize).await?;
        request.write(|out| message.write_to(out), timeout_us);
        request.reply().await
    }

    /// Waits until the connection and the lane can take another request.
    pub(crate) async fn open(&self, choice: LaneChoice) -> Result<OpenRequest<'_>, ConnectionLost> {
        let permit = self.in_flight.acquire().await.expect("the semaphore is never closed");
        // Take the slot first: liveness is checked only while a request is pending.
        let request = self.take_slot(choice, permit)?;
        self.line.ready(request.lane).await;
        Ok(request)
    }

    /// Like [`open`](Self::open), if that would succeed at once.
    pub(crate) fn try_open(&self, choice: LaneChoice) -> Option<OpenRequest<'_>> {
        let request = self.take_slot(choice, self.in_flight.try_acquire().ok()?).ok()?;
        (!self.line.is_blocked(request.lane)).then_some(request)
    }

    fn take_slot<'a>(
        &'a self,
        choice: LaneChoice,
        permit: SemaphorePermit<'a>,
    ) -> Result<OpenRequest<'a>, ConnectionLost> {
        let lane = if choice == LaneChoice::Bulk { Lane::Bulk } else { Lane::Small };
        Ok(OpenRequest {
            line: &self.line,
            lane,
            waiter: self.line.pending.wait()?,
            unsent: None,
            _permit: permit,
        })
    }
}

impl OpenRequest<'_> {
    /// Encodes the frame, and sends it unless it is large.
    pub(crate) fn write(&mut self, encode: impl FnOnce(RequestWriter<'_>), timeout_us: u64) {
        let request_id = self.waiter.id();
        self.unsent =
            self.line.append(self.lane, |buffer| encode(RequestWriter { buffer, request_id, timeout_us }));
    }

    /// Whether the written frame may reach the node.
    pub(crate) fn is_sent(&self) -> bool {
        self.unsent.is_none()
    }

    /// Waits for the response to a sent frame, but not beyond the next liveness check.
    pub(crate) fn reply_before_tick(
        &mut self,
    ) -> impl Future<Output = Option<Result<Frame, ConnectionLost>>> {
        self.waiter.before_tick()
    }

    /// Sends a large frame, and waits for the response.
    pub(crate) async fn reply(&mut self) -> Result<Frame, ConnectionLost> {
        if self.unsent.is_some() {
            self.line.ready(Lane::Bulk).await;
        }
        if let Some(frame) = self.unsent.take() {
            self.line.send(Lane::Bulk, frame);
        }
        (&mut self.waiter).await
    }
}

/// How quinn is set up for connections to nodes.
pub(crate) fn quic_config(tls: Arc<rustls::ClientConfig>) -> Result<ClientConfig, &'static str> {
    let crypto = QuicClientConfig::try_from(tls)
        .map_err(|_| "the TLS configuration lacks the cipher suite that QUIC needs")?;
    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(DATAGRAM_SENT_BYTES_MAX);
    let mut transport = evenkeel_congestion::transport_config();
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(0))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .max_idle_timeout(Some(IdleTimeout::from(VarInt::from_u32(IDLE_TIMEOUT_MS))))
        .stream_receive_window(VarInt::from_u32(LANE_WINDOW_BYTES))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
        .send_window(CONNECTION_UNACKNOWLEDGED_BYTES_MAX)
        .datagram_receive_buffer_size(None)
        .mtu_discovery_config(Some(discovery));
    let mut config = ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::new(transport));
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::dialer;
    use crate::testing::Cluster;
    use std::net::UdpSocket;

    #[test]
    fn keep_alives_are_aligned_across_connections() {
        let started = Instant::now();
        let next = |periods: f64| next_keep_alive(started, started + KEEP_ALIVE.mul_f64(periods)) - started;
        assert_eq!([0.0, 7.1, 7.9, 8.0].map(next), [1, 8, 8, 9].map(|periods| periods * KEEP_ALIVE));
    }

    #[tokio::test]
    async fn an_old_node_is_reported_with_its_version_although_another_seed_is_invalid() {
        let cluster = Cluster::start().await;
        cluster.data().version = 9;
        let mut config = cluster.config();
        config.seeds.insert(0, "no port".to_owned());
        let error = crate::Client::connect(config).await.unwrap_err();
        assert!(
            matches!(error, Error::Mismatch { node_version: Some(9), .. }) && !error.is_retry_safe(),
            "{error:?}"
        );
        for part in [&cluster.config().seeds[0], "node 1 runs release 0.4.0", "stop all its nodes"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        cluster.data().version = 10;
        cluster.client().await;
    }

    #[tokio::test]
    async fn a_connection_renews_the_session_with_bits_from_its_handshake() {
        let cluster = Cluster::start().await;
        let dialer = dialer(&cluster.config(), Arc::default()).unwrap();
        let expected = Tokens::clone(&dialer.tokens);
        let mut nonces = HashSet::new();
        for _ in 0..2 {
            let connection = dialer.dial(&cluster.config().seeds[0]).await.unwrap();
            let nonce = *connection.line.nonce.get().unwrap();
            assert!(nonces.insert(nonce));
            expected.renew(nonce);
            assert_eq!(dialer.tokens.session(), expected.session());
        }
    }

    #[tokio::test]
    async fn a_name_may_resolve_to_unreachable_addresses() {
        let cluster = Cluster::start().await;
        let dialer = dialer(&cluster.config(), Arc::default()).unwrap();
        let away = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let away = away.iter().map(UdpSocket::local_addr);
        let here = [cluster.endpoints()[0].local_addr()];
        let addresses = away.chain(here).map(Result::unwrap).collect();
        let began = Instant::now();
        dialer.dial_first(addresses, None).await.unwrap();
        assert!(began.elapsed() < 3 * CONNECT_TIMEOUT, "they are not awaited one by one");
    }
}
