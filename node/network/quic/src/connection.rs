//! Handles of connections and lanes, for handlers and other tasks of the core.
//!
//! Nothing here sends. A handle queues what its caller wants and notifies the endpoint's task. No borrow of
//! a connection's state outlives a method of this module, so handlers may call any of them.

use crate::{
    limits::CONNECTION_UNACKNOWLEDGED_BYTES_MAX,
    shared::{Work, count},
    tls::Roles,
    transport::{CloseCode, LossCause},
    unsent::Unsent,
};
use bytes::Bytes;
use evenkeel_congestion::ConnectionClass;
use evenkeel_driver::UdpSocket;
use evenkeel_model::NodeId;
use evenkeel_trust::Fingerprint;
use evenkeel_wire::{FrameDecoder, SendBuffer};
use quinn_proto::{ConnectionHandle, Dir, StreamId, WriteError};
use rustc_hash::FxHashMap;
use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    fmt,
    net::SocketAddr,
    rc::Rc,
    slice,
    time::Duration,
};

/// Identifies a connection of one endpoint; never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ConnectionId(pub u64);

/// Identifies a lane of one endpoint; never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LaneId {
    pub connection: ConnectionId,
    /// Its stream within the connection.
    pub stream: u64,
}

/// The connection or the lane is closed; nothing more will be sent or received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the connection is closed")]
pub struct Closed;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Handshake,
    Open,
    Lost,
}

pub struct ConnectionState {
    pub id: ConnectionId,
    pub handle: ConnectionHandle,
    pub remote: SocketAddr,
    pub outgoing: bool,
    /// Set if it does not use the endpoint's port.
    pub own_socket: OnceCell<Rc<UdpSocket>>,
    pub quic: RefCell<quinn_proto::Connection>,
    pub phase: Cell<Phase>,
    pub roles: Cell<Roles>,
    /// The node named in the peer's certificate.
    pub node: Cell<Option<NodeId>>,
    /// The key of the peer's certificate.
    pub key: Cell<Option<Fingerprint>>,
    /// Datagrams to be sent.
    pub datagrams: RefCell<Vec<Bytes>>,
    pub lanes: RefCell<FxHashMap<StreamId, Lane>>,
    /// Lanes that may have something to read.
    pub readable: RefCell<Vec<Lane>>,
    /// Lanes with something to write.
    pub writable: RefCell<Vec<Lane>>,
    pub close: RefCell<Option<(CloseCode, String)>>,
    /// Why it ended, once it has.
    pub lost: RefCell<Option<(LossCause, String)>>,
    /// The limit that it counts against.
    pub class: Cell<ConnectionClass>,
    /// Whether it is in the work queue.
    pub queued: Cell<bool>,
    pub wants_flush: Cell<bool>,
    pub work: Rc<Work>,
    pub lane_outgoing_bytes_max: usize,
    /// Set if the peer is a client. The traffic of nodes keeps the cluster alive, and is not limited here.
    pub unsent: OnceCell<Unsent>,
}

impl ConnectionState {
    /// Whether there are lanes to be read or written.
    pub fn has_work(&self) -> bool {
        !(self.readable.borrow().is_empty() && self.writable.borrow().is_empty())
    }

    /// The lane of a stream; created now if it is new.
    pub fn lane(self: &Rc<Self>, stream: StreamId) -> Lane {
        let make = || Lane {
            state: Rc::new(LaneState {
                connection: Rc::clone(self),
                stream,
                decoder: RefCell::default(),
                outgoing: RefCell::default(),
                in_readable: Cell::new(false),
                in_writable: Cell::new(false),
                unread: Cell::new(false),
                held: Cell::new(false),
                has_reservation: Cell::new(false),
                closed: Cell::new(false),
            }),
        };
        self.lanes.borrow_mut().entry(stream).or_insert_with(make).clone()
    }
}

/// A handle of one connection.
#[derive(Clone)]
pub struct Connection {
    pub(crate) state: Rc<ConnectionState>,
}

impl Connection {
    pub fn id(&self) -> ConnectionId {
        self.state.id
    }

    pub fn remote_address(&self) -> SocketAddr {
        self.state.remote
    }

    /// The roles that the peer's certificate allows.
    pub fn roles(&self) -> Roles {
        self.state.roles.get()
    }

    /// The node named in the peer's certificate.
    pub fn node(&self) -> Option<NodeId> {
        self.state.node.get()
    }

    /// SHA-256 of the peer's public key, once the handshake is complete.
    pub fn fingerprint(&self) -> Option<[u8; 32]> {
        self.state.key.get().map(|key| key.0)
    }

    /// The user named in the peer's certificate: `NAME`, or `NAME/GENERATION`.
    pub fn user(&self) -> Option<String> {
        crate::tls::user_of_peer(self.state.quic.borrow().crypto_session().peer_identity()?)
    }

    /// Maximum size of a datagram in bytes; `None` if the peer takes none.
    pub fn datagram_bytes_max(&self) -> Option<usize> {
        self.state.quic.borrow_mut().datagrams().max_size()
    }

    /// The figures of its path, if that leads to another region.
    pub fn long_path(&self) -> Option<evenkeel_congestion::LongPath> {
        evenkeel_congestion::LongPath::of(&self.state.quic.borrow())
    }

    /// Queues a frame as an unreliable, unordered datagram. A frame larger than the path MTU is always dropped.
    ///
    /// # Errors
    /// The connection is closed.
    pub fn send_datagram(&self, frame: Bytes) -> Result<(), Closed> {
        if self.state.phase.get() == Phase::Lost {
            return Err(Closed);
        }
        self.state.datagrams.borrow_mut().push(frame);
        count(&self.state.work.counters.frames_sent, 1);
        self.state.work.add(&self.state);
        Ok(())
    }

    /// Schedules a call of [`Handler::flush`](crate::Handler::flush) at the end of this event loop turn.
    pub fn request_flush(&self) {
        if self.is_open() && !self.state.wants_flush.replace(true) {
            self.state.work.add(&self.state);
        }
    }

    /// How much it can send in this time, at its current congestion window and round trip.
    pub fn sendable_bytes(&self, within: Duration) -> usize {
        let quic = self.state.quic.borrow();
        (quic.congestion_state().window() as f64 * within.div_duration_f64(quic.rtt())) as usize
    }

    /// Limits the bytes that it takes from its lanes to the current congestion window, plus what it sends in `extra`.
    /// Returns its rate in bytes per second.
    pub fn limit_buffering(&self, extra: Duration) -> usize {
        let mut quic = self.state.quic.borrow_mut();
        let window = quic.congestion_state().window().min(CONNECTION_UNACKNOWLEDGED_BYTES_MAX);
        let rate = window * 1_000_000 / (quic.rtt().as_micros() as u64).max(1);
        let bytes = window + rate * extra.as_micros() as u64 / 1_000_000;
        quic.set_send_window(bytes.min(CONNECTION_UNACKNOWLEDGED_BYTES_MAX));
        rate as usize
    }

    /// Its totals of packets and bytes.
    pub fn statistics(&self) -> quinn_proto::ConnectionStats {
        self.state.quic.borrow().stats()
    }

    /// Whether this side opened the connection.
    pub fn is_outgoing(&self) -> bool {
        self.state.outgoing
    }

    /// Whether frames can be exchanged.
    pub fn is_open(&self) -> bool {
        self.state.phase.get() == Phase::Open
    }

    /// Why the connection ended, once it has.
    pub fn lost(&self) -> Option<String> {
        self.state.lost.borrow().as_ref().map(|(_, reason)| reason.clone())
    }

    /// `None` until the connection has ended.
    pub fn loss_cause(&self) -> Option<LossCause> {
        self.state.lost.borrow().as_ref().map(|(cause, _)| *cause)
    }

    /// Opens a lane. The peer sees it when the first frame is sent.
    ///
    /// # Errors
    /// The connection is closed, or has as many lanes as the peer allows.
    pub fn open_lane(&self) -> Result<Lane, Closed> {
        if self.state.phase.get() == Phase::Lost {
            return Err(Closed);
        }
        let stream = self.state.quic.borrow_mut().streams().open(Dir::Bi).ok_or(Closed)?;
        Ok(self.state.lane(stream))
    }

    /// Closes the connection. Frames queued just before may be lost.
    pub fn close(&self, code: CloseCode, reason: &str) {
        if self.state.phase.get() != Phase::Lost {
            self.state.close.borrow_mut().get_or_insert_with(|| (code, reason.to_owned()));
            self.state.work.add(&self.state);
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Connection");
        debug.field("id", &self.state.id.0).field("remote", &self.state.remote);
        debug.field("roles", &self.roles()).field("phase", &self.state.phase.get()).finish()
    }
}

struct LaneState {
    connection: Rc<ConnectionState>,
    stream: StreamId,
    decoder: RefCell<FrameDecoder>,
    outgoing: RefCell<SendBuffer>,
    in_readable: Cell<bool>,
    in_writable: Cell<bool>,
    /// There may be something to read, but reading has been put off.
    unread: Cell<bool>,
    held: Cell<bool>,
    /// Whether its incomplete frame has reserved memory.
    has_reservation: Cell<bool>,
    closed: Cell<bool>,
}

/// A handle of one bidirectional stream of frames.
#[derive(Clone)]
pub struct Lane {
    state: Rc<LaneState>,
}

impl Lane {
    pub fn id(&self) -> LaneId {
        LaneId {
            connection: self.state.connection.id,
            stream: self.state.stream.index() << 1 | self.initiator(),
        }
    }

    fn initiator(&self) -> u64 {
        u64::from(self.state.stream.initiator() == quinn_proto::Side::Server)
    }

    pub fn connection(&self) -> Connection {
        Connection { state: Rc::clone(&self.state.connection) }
    }

    /// The roles that the peer's certificate allows.
    pub fn roles(&self) -> Roles {
        self.state.connection.roles.get()
    }

    /// Queues a complete frame. It is sent at the end of this event loop turn, with everything else queued by then.
    ///
    /// An open lane always accepts a frame. Backpressure bounds the queue: a lane with too much queued is not read, so
    /// no new requests arrive.
    ///
    /// # Errors
    /// The lane or its connection is closed.
    pub fn send(&self, frame: Bytes) -> Result<(), Closed> {
        self.send_with_next(frame)?;
        self.flush();
        Ok(())
    }

    /// Queues a frame without flushing. It goes out with the next one [sent](Lane::send), or at [`Lane::flush`].
    ///
    /// # Errors
    /// The lane or its connection is closed.
    pub fn send_with_next(&self, frame: Bytes) -> Result<(), Closed> {
        self.encode(|outgoing| outgoing.push(frame))
    }

    /// Lets `encode` build one frame in the send buffer, without flushing. It must not use the lane.
    ///
    /// # Errors
    /// The lane or its connection is closed.
    pub fn encode<T>(&self, encode: impl FnOnce(&mut SendBuffer) -> T) -> Result<T, Closed> {
        if self.is_closed() {
            return Err(Closed);
        }
        count(&self.state.connection.work.counters.frames_sent, 1);
        let mut outgoing = self.state.outgoing.borrow_mut();
        let bytes_before = outgoing.len();
        let result = encode(&mut outgoing);
        if let Some(unsent) = self.unsent() {
            unsent.on_queued(outgoing.len() - bytes_before);
        }
        Ok(result)
    }

    /// Whether this much more may be queued within
    /// [`client_buffer_bytes_max`](crate::EndpointLimits::client_buffer_bytes_max). If not, the caller must limit what it
    /// sends, with [`keep_until_sent`](Lane::keep_until_sent).
    #[inline]
    pub fn has_room(&self, bytes: usize) -> bool {
        self.unsent().is_none_or(|unsent| unsent.has_room(bytes))
    }

    /// Drops `guard` when a client's connection has transmitted what is queued now, or has ended. A client that stops
    /// reading meanwhile is disconnected. Dropping the guard must not use the connection.
    pub fn keep_until_sent(&self, guard: Box<dyn Any>) {
        if let Some(unsent) = self.unsent() {
            unsent.keep(guard);
        }
    }

    #[inline]
    fn unsent(&self) -> Option<&Unsent> {
        self.state.connection.unsent.get()
    }

    /// Sends all queued frames.
    pub fn flush(&self) {
        if self.outgoing_bytes() > 0 {
            self.queue_write();
            self.state.connection.work.add(&self.state.connection);
        }
    }

    /// Hands the bytes that were [sent](Lane::send) to the connection, and returns whether it took them all. If not,
    /// [`Handler::flush`](crate::Handler::flush) is called when it has room again.
    pub fn write_now(&self) -> bool {
        self.outgoing_bytes() == 0 || self.write().is_ok()
    }

    /// Bytes queued and not yet handed to the connection.
    pub fn outgoing_bytes(&self) -> usize {
        self.state.outgoing.borrow().len()
    }

    /// Sets the lane's priority among those of the connection. Bytes of lanes with a greater value are sent
    /// first. A lane begins with 0.
    pub fn set_priority(&self, priority: i32) {
        let connection = &self.state.connection;
        if !self.is_closed() {
            // A stream that has ended needs no priority.
            let _ = connection.quic.borrow_mut().send_stream(self.state.stream).set_priority(priority);
        }
    }

    /// Pauses reading, for example when the lane has enough requests in flight. Frames received in this turn are still
    /// delivered.
    pub fn hold(&self) {
        self.state.held.set(true);
    }

    /// Continues to read the lane.
    pub fn resume(&self) {
        if self.state.held.replace(false) {
            self.resume_read();
        }
    }

    /// Whether nothing more can be sent.
    pub fn is_closed(&self) -> bool {
        self.state.closed.get() || self.state.connection.phase.get() == Phase::Lost
    }

    pub(crate) fn stream(&self) -> StreamId {
        self.state.stream
    }

    pub(crate) fn decoder(&self) -> &RefCell<FrameDecoder> {
        &self.state.decoder
    }

    pub(crate) fn has_reservation(&self) -> &Cell<bool> {
        &self.state.has_reservation
    }

    /// Marks the lane as readable.
    pub(crate) fn queue_read(&self) {
        if !self.state.in_readable.replace(true) {
            self.state.connection.readable.borrow_mut().push(self.clone());
        }
    }

    /// Records that the lane left the readable list; returns whether to read it now.
    pub(crate) fn begin_read(&self) -> bool {
        self.state.in_readable.set(false);
        let full = self.outgoing_bytes() > self.state.connection.lane_outgoing_bytes_max;
        let wanted = !full && !self.state.held.get() && !self.state.closed.get();
        self.state.unread.set(!wanted);
        wanted
    }

    /// Schedules a write: the lane has new data or is no longer blocked.
    pub(crate) fn queue_write(&self) {
        if !self.state.in_writable.replace(true) {
            self.state.connection.writable.borrow_mut().push(self.clone());
        }
    }

    pub(crate) fn begin_write(&self) {
        self.state.in_writable.set(false);
    }

    /// Moves queued bytes into the stream, and resumes reading if that takes the queue below its limit.
    pub(crate) fn write(&self) -> Result<(), WriteError> {
        let bytes_before = self.outgoing_bytes();
        let written = self.state.outgoing.borrow_mut().drain(|chunk| {
            let mut quic = self.state.connection.quic.borrow_mut();
            quic.send_stream(self.state.stream).write_chunks(slice::from_mut(chunk)).map(drop)
        });
        if let Some(unsent) = self.unsent() {
            unsent.on_written(bytes_before - self.outgoing_bytes());
        }
        let limit = self.state.connection.lane_outgoing_bytes_max;
        if bytes_before > limit && self.outgoing_bytes() <= limit {
            self.resume_read();
        }
        written
    }

    fn resume_read(&self) {
        if self.state.unread.replace(false) {
            self.queue_read();
            self.state.connection.work.add(&self.state.connection);
        }
    }

    /// Ends the lane on this side; everything queued is dropped.
    pub(crate) fn close(&self) {
        self.state.closed.set(true);
        self.state.decoder.take();
        let dropped_bytes = self.state.outgoing.take().len();
        if let Some(unsent) = self.unsent() {
            unsent.on_written(dropped_bytes);
            unsent.on_transmitted(dropped_bytes);
        }
    }
}

impl fmt::Debug for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Lane");
        debug.field("id", &self.id()).field("outgoing_bytes", &self.outgoing_bytes());
        debug.field("held", &self.state.held.get()).field("closed", &self.is_closed()).finish_non_exhaustive()
    }
}
