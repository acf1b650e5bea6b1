//! A core's QUIC endpoint, both client and server: one socket and all its connections.

use crate::transport::BindError;
use crate::{
    connection::{Connection, ConnectionId, ConnectionState, Lane, Phase},
    event_loop::EventLoop,
    limits::EndpointLimits,
    own_ports::{OWN_PORTS_MAX, OwnPorts},
    shared::{Counters, EndpointStatistics, Work},
    tls::{Role, Roles},
    transport::{self, CloseCode, LossCause},
    unsent::UnsentTotal,
};
use evenkeel_congestion::ConnectionClass;
use evenkeel_driver::{Core, UdpSocket};
use evenkeel_trust::Trust;
use evenkeel_wire::frame::{Frame, FrameHeader};
use quinn_proto::ConnectionHandle;
use std::{
    cell::{Cell, OnceCell, RefCell},
    fmt,
    future::{Future, poll_fn},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

/// Receives the events of a core's connections. The endpoint's task makes one call at a time. A call must
/// not wait, but may send, open, hold and close freely.
pub trait Handler {
    /// Handles the frames that a turn has read from a lane, in order. Their checksums are valid. A body pins a whole
    /// receive buffer, so do not keep it beyond the request.
    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>);

    /// A client's frame was discarded as it arrived, for lack of memory. The lane continues with the next frame.
    fn discarded(&self, lane: &Lane, header: &FrameHeader) {
        let _ = (lane, header);
    }

    /// A whole frame that came in a datagram; as [`Handler::frames`].
    fn datagram(&self, connection: &Connection, frame: Frame) {
        let _ = (connection, frame);
    }

    /// A connection is about to send, after [`Connection::request_flush`] or because a lane has room again. What is
    /// queued now leaves in this turn.
    fn flush(&self, connection: ConnectionId) {
        let _ = connection;
    }

    /// A connection is established, whichever side opened it.
    fn opened(&self, connection: &Connection);

    /// A connection is rejected instead, because the peer's certificate is revoked.
    fn revoked(&self, connection: &Connection) {
        let _ = connection;
    }

    /// A lane ended before its connection: the peer wants no more answers on the lane.
    fn lane_closed(&self, lane: &Lane) {
        let _ = lane;
    }

    /// A connection that was [`opened`](Handler::opened) has ended; called once, after its last frame.
    fn closed(&self, connection: ConnectionId);
}

#[derive(Clone)]
pub struct EndpointConfig {
    /// Where to listen; port 0 for any.
    pub addr: SocketAddr,
    /// TLS configuration for incoming connections; `None` accepts none.
    pub server_tls: Option<Arc<rustls::ServerConfig>>,
    /// TLS configuration for outgoing connections.
    pub client_tls: Arc<rustls::ClientConfig>,
    /// A secret that stays the same when the process restarts, so that peers notice the restart at once;
    /// `None` for a random one.
    pub reset_key: Option<[u8; 32]>,
    /// Time after the last datagram for which the endpoint polls before it sleeps. While requests keep
    /// coming this saves the cost of waking up, but it uses the core's idle time. Zero never polls.
    pub spin: Duration,
    pub limits: EndpointLimits,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    #[error("cannot connect to {address}: {reason}")]
    Invalid { address: SocketAddr, reason: String },
    /// The peer refused, did not answer, or has the wrong identity.
    #[error("connection to {address} failed: {reason}")]
    Lost { address: SocketAddr, cause: LossCause, reason: String },
    #[error("too many connections, at most {max} are allowed")]
    TooMany { max: u32 },
    #[error("the endpoint is shutting down")]
    Shutdown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointPhase {
    Open,
    Closing,
    Closed,
}

pub struct EndpointState {
    pub core: Core,
    pub socket: UdpSocket,
    pub own_ports: RefCell<OwnPorts>,
    pub proto: RefCell<quinn_proto::Endpoint>,
    /// By the index that quinn-proto assigns.
    pub connections: RefCell<Vec<Option<Rc<ConnectionState>>>>,
    pub work: Rc<Work>,
    pub unsent: Rc<UnsentTotal>,
    pub phase: Cell<EndpointPhase>,
    pub limits: EndpointLimits,
    pub spin: Duration,
    local: SocketAddr,
    client: RefCell<quinn_proto::ClientConfig>,
    trust: RefCell<Option<Arc<Trust>>>,
    next_id: Cell<u64>,
    running: Cell<bool>,
    /// Tasks that wait for the end of a handshake or of the endpoint.
    waiting: RefCell<Vec<Waker>>,
}

impl EndpointState {
    /// Whether a class has reached its limit.
    pub fn is_full(&self, class: ConnectionClass) -> bool {
        self.work.counters.connections_of(class).get() >= self.limits.connections_max(class)
    }

    /// Corrects the declared class of an incoming connection by its certificate. Returns false if that class is full.
    ///
    /// Canaries have their routers' certificates, so those may use the operators' reserve too.
    pub fn confirm_class(&self, connection: &ConnectionState) -> bool {
        let roles = connection.roles.get();
        let declared = connection.class.get();
        let is_operator =
            [Role::Admin, Role::Router, Role::Console].into_iter().any(|role| roles.contains(role));
        let class = match declared {
            _ if roles.contains(Role::Node) || roles.contains(Role::Metadata) => ConnectionClass::Peer,
            ConnectionClass::Operator if is_operator => ConnectionClass::Operator,
            _ => ConnectionClass::Client,
        };
        if class != declared && self.is_full(class) {
            return false;
        }
        self.work.counters.connections_of(declared).update(|count| count - 1);
        self.work.counters.connections_of(class).update(|count| count + 1);
        connection.class.set(class);
        true
    }

    /// Starts closing a connection if the peer's certificate is revoked, and returns whether it is.
    pub fn close_if_revoked(&self, connection: &Rc<ConnectionState>) -> bool {
        let trust = self.trust.borrow();
        let is_revoked = |key: &_| trust.as_ref().is_some_and(|trust| trust.is_revoked(*key));
        let Some(key) = connection.key.get().filter(is_revoked) else { return false };
        let reason = format!("certificate {key} is revoked");
        Connection { state: Rc::clone(connection) }.close(CloseCode::Refused, &reason);
        true
    }

    /// Adds a connection that quinn-proto has created.
    pub fn add(
        &self,
        handle: ConnectionHandle,
        quic: quinn_proto::Connection,
        outgoing: bool,
        class: ConnectionClass,
    ) -> Rc<ConnectionState> {
        let id = ConnectionId(self.next_id.get());
        self.next_id.set(id.0 + 1);
        let connection = Rc::new(ConnectionState {
            id,
            handle,
            remote: quic.remote_address(),
            outgoing,
            own_socket: OnceCell::new(),
            quic: RefCell::new(quic),
            phase: Cell::new(Phase::Handshake),
            roles: Cell::new(Roles::default()),
            node: Cell::new(None),
            key: Cell::new(None),
            datagrams: RefCell::default(),
            lanes: RefCell::default(),
            readable: RefCell::default(),
            writable: RefCell::default(),
            close: RefCell::default(),
            lost: RefCell::default(),
            class: Cell::new(class),
            queued: Cell::new(false),
            wants_flush: Cell::new(false),
            work: Rc::clone(&self.work),
            unsent: OnceCell::new(),
            lane_outgoing_bytes_max: self.limits.lane_outgoing_bytes_max,
        });
        let mut connections = self.connections.borrow_mut();
        if connections.len() <= handle.0 {
            connections.resize(handle.0 + 1, None);
        }
        connections[handle.0] = Some(Rc::clone(&connection));
        self.work.counters.connections_of(class).update(|count| count + 1);
        self.work.add(&connection);
        connection
    }

    /// Removes a connection that quinn-proto has finished with.
    pub fn remove(&self, handle: ConnectionHandle) {
        let removed = self.connections.borrow_mut()[handle.0].take();
        if let Some(connection) = removed {
            connection.own_socket.get().inspect(|socket| self.own_ports.borrow_mut().remove(socket));
            self.work.counters.connections_of(connection.class.get()).update(|count| count - 1);
        }
    }

    /// Wakes the tasks that wait for a handshake or for the end, so that they check again.
    pub fn notify(&self) {
        for waker in self.waiting.take() {
            waker.wake();
        }
    }
}

/// The endpoint of a core.
#[derive(Clone)]
pub struct Endpoint {
    state: Rc<EndpointState>,
}

impl Endpoint {
    /// Binds the socket. Nothing is received before [`run`](Endpoint::run).
    pub fn bind(core: &Core, config: EndpointConfig) -> Result<Endpoint, BindError> {
        let address = config.addr;
        let failed = |source| BindError::Address { address, source };
        let server = config.server_tls.map(|tls| transport::server(tls, config.limits)).transpose()?;
        let client = transport::client(config.client_tls, config.limits)?;
        let socket = core.bind_udp(address).map_err(failed)?;
        let local = socket.local_addr().map_err(failed)?;
        let endpoint = transport::endpoint(config.reset_key.as_ref());
        let proto = quinn_proto::Endpoint::new(endpoint, server, !socket.may_fragment(), None);
        let state = EndpointState {
            core: core.clone(),
            socket,
            own_ports: RefCell::default(),
            proto: RefCell::new(proto),
            connections: RefCell::default(),
            work: Rc::default(),
            unsent: Rc::new(UnsentTotal::new(config.limits.client_buffer_bytes_max)),
            phase: Cell::new(EndpointPhase::Open),
            limits: config.limits,
            spin: config.spin,
            local,
            client: RefCell::new(client),
            trust: RefCell::default(),
            next_id: Cell::new(1),
            running: Cell::new(false),
            waiting: RefCell::default(),
        };
        Ok(Endpoint { state: Rc::new(state) })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.state.local
    }

    /// Replaces the TLS identity for new incoming and outgoing connections. Open connections and handshakes in progress
    /// keep theirs.
    ///
    /// # Errors
    /// [`BindError::CipherSuite`]; then nothing has changed.
    pub fn renew(
        &self,
        server_tls: Option<Arc<rustls::ServerConfig>>,
        client_tls: Arc<rustls::ClientConfig>,
    ) -> Result<(), BindError> {
        let server = server_tls.map(|tls| transport::server(tls, self.state.limits)).transpose()?;
        let client = transport::client(client_tls, self.state.limits)?;
        self.state.client.replace(client);
        // An endpoint that shuts down accepts nothing any more.
        if self.state.phase.get() == EndpointPhase::Open {
            self.state.proto.borrow_mut().set_server_config(server);
        }
        Ok(())
    }

    /// Closes the connections of revoked peers in both directions, and rejects new ones. Call it again when the list grows.
    pub fn reject_revoked(&self, trust: &Arc<Trust>) {
        self.state.trust.replace(Some(Arc::clone(trust)));
        for connection in self.list_connections() {
            self.state.close_if_revoked(&connection.state);
        }
    }

    /// All connections, in any state.
    pub fn list_connections(&self) -> Vec<Connection> {
        self.state.connections.borrow().iter().flatten().cloned().map(|state| Connection { state }).collect()
    }

    pub fn statistics(&self) -> EndpointStatistics {
        let counters: &Counters = &self.state.work.counters;
        counters.snapshot(self.state.limits.client_connections_max)
    }

    /// Number of connections, in any state.
    pub fn connections(&self) -> usize {
        self.state.work.counters.connections.iter().map(|count| count.get() as usize).sum()
    }

    /// Serves the socket until [`shutdown`](Endpoint::shutdown). Spawn this on the core.
    ///
    /// # Panics
    /// If the endpoint is already running.
    pub fn run(&self, handler: impl Handler + 'static) -> impl Future<Output = ()> + 'static {
        assert!(!self.state.running.replace(true), "an endpoint runs once");
        EventLoop::new(Rc::clone(&self.state), handler).run()
    }

    /// Opens a connection and waits until it is established. Dropping the future abandons it.
    pub async fn connect(&self, address: SocketAddr, server_name: &str) -> Result<Connection, ConnectError> {
        self.connect_as(ConnectionClass::Peer, address, server_name).await
    }

    /// Like [`connect`](Endpoint::connect), but declares this class to the server.
    pub async fn connect_as(
        &self,
        class: ConnectionClass,
        address: SocketAddr,
        server_name: &str,
    ) -> Result<Connection, ConnectError> {
        self.connect_over(None, class, address, server_name).await
    }

    /// Like [`connect`](Endpoint::connect), but from a new local port. Networks choose a path by the pair of ports, so this
    /// may avoid a broken one. Such a connection is less efficient, because its datagrams are not batched with others.
    pub async fn connect_from_fresh_port(
        &self,
        address: SocketAddr,
        server_name: &str,
    ) -> Result<Connection, ConnectError> {
        if self.state.own_ports.borrow().is_full() {
            return Err(ConnectError::TooMany { max: OWN_PORTS_MAX });
        }
        let socket = self.state.core.bind_udp(SocketAddr::new(self.state.local.ip(), 0));
        let socket = socket.map_err(|error| ConnectError::Invalid { address, reason: error.to_string() })?;
        self.connect_over(Some(Rc::new(socket)), ConnectionClass::Peer, address, server_name).await
    }

    async fn connect_over(
        &self,
        own_socket: Option<Rc<UdpSocket>>,
        class: ConnectionClass,
        address: SocketAddr,
        server_name: &str,
    ) -> Result<Connection, ConnectError> {
        let state = &self.state;
        if state.phase.get() != EndpointPhase::Open {
            return Err(ConnectError::Shutdown);
        }
        if state.is_full(ConnectionClass::Peer) {
            return Err(ConnectError::TooMany { max: state.limits.peer_connections_max });
        }
        let begun = {
            let now = state.core.now();
            let mut client = state.client.borrow().clone();
            class.declare(&mut client);
            state.proto.borrow_mut().connect(now, client, address, server_name)
        };
        let (handle, quic) =
            begun.map_err(|error| ConnectError::Invalid { address, reason: error.to_string() })?;
        let connection = state.add(handle, quic, true, ConnectionClass::Peer);
        if let Some(socket) = own_socket {
            state.own_ports.borrow_mut().add(Rc::clone(connection.own_socket.get_or_init(|| socket)));
        }
        let attempt = Attempt(Connection { state: connection });
        poll_fn(|context| match attempt.0.state.phase.get() {
            Phase::Handshake if state.phase.get() == EndpointPhase::Closed => {
                Poll::Ready(Err(ConnectError::Shutdown))
            }
            Phase::Handshake => {
                state.waiting.borrow_mut().push(context.waker().clone());
                Poll::Pending
            }
            Phase::Open => Poll::Ready(Ok(attempt.0.clone())),
            Phase::Lost => {
                let reason = attempt.0.lost().unwrap_or_default();
                let cause = attempt.0.loss_cause().unwrap_or(LossCause::Other);
                Poll::Ready(Err(ConnectError::Lost { address, cause, reason }))
            }
        })
        .await
    }

    /// Accepts nothing more, closes every connection, sends everything that is left, and resolves when
    /// [`run`](Endpoint::run) has ended.
    pub async fn shutdown(&self) {
        let state = &self.state;
        if state.phase.get() == EndpointPhase::Open {
            state.phase.set(EndpointPhase::Closing);
            state.work.wake();
        }
        if !state.running.get() {
            state.phase.set(EndpointPhase::Closed);
        }
        poll_fn(|context| {
            if state.phase.get() == EndpointPhase::Closed {
                return Poll::Ready(());
            }
            state.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Endpoint");
        debug.field("local", &self.state.local).field("phase", &self.state.phase.get());
        debug.field("connections", &self.connections()).finish_non_exhaustive()
    }
}

/// A connection being established. Dropping this abandons the connection.
struct Attempt(Connection);

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.0.state.phase.get() == Phase::Handshake {
            self.0.close(CloseCode::Unwanted, "the connection is no longer needed");
        }
    }
}
