//! The endpoint's event loop.
//!
//! Each turn receives one batch of datagrams and fires due timers. It then serves the ready connections: reads their
//! data, passes frames to the handler, writes the responses and sends. Other tasks that queue output wake the loop
//! once. No borrow is held while the handler runs.
//!
//! If no output is pending, the loop first yields to the tasks woken by frames and to those they wake, including the
//! WAL writer. Sending wakes another core, which may take this one's CPU; by then the WAL write is submitted and all
//! messages go out together.

use crate::{
    connection::{Connection, ConnectionState, Lane, Phase},
    endpoint::{EndpointPhase, EndpointState, Handler},
    limits::{
        CHUNK_BYTES_MAX, EXPIRED_LOG_INTERVAL, LANE_FRAMES_PER_TURN, PROGRESS_BYTES_MIN, ROUNDS_PER_TURN,
        STALL_TIMEOUT, TRANSMIT_BYTES_MAX, TRANSMITS_PER_TURN,
    },
    partial_frames::PartialFrames,
    send_queue::{SendQueue, udp_transmit},
    shared::count,
    tls::identity_of_peer,
    transport::{self, CloseCode, Expired, LossCause},
    unsent::Unsent,
};
use evenkeel_congestion::{ConnectionClass, Deadlines};
use evenkeel_driver::{Readiness, ReceiveBatch, Received, Timer, UdpSocket};
use evenkeel_trust::Fingerprint;
use evenkeel_wire::frame::{self, Frame, FrameError};
use quinn_proto::{
    ConnectionError, DatagramEvent, Dir, EcnCodepoint, Event, Incoming, ReadError, StreamEvent, StreamId,
    VarInt, WriteError,
};
use std::{cell::Cell, future::poll_fn, mem, rc::Rc, task::Poll, time::Instant};

pub struct EventLoop<H: Handler> {
    state: Rc<EndpointState>,
    handler: H,
    batch: ReceiveBatch,
    readiness: Readiness,
    timer: Timer,
    deadlines: Deadlines<Instant>,
    /// At or before the earliest of them. Postponing a deadline does not reset the timer.
    deadline: Option<Instant>,
    /// Connections in this round: input read, output not yet written.
    round: Vec<Rc<ConnectionState>>,
    /// Frames read in this round but not yet passed to the handler.
    frames: Vec<Frame>,
    /// Their lanes, each with its number of frames.
    lanes: Vec<(Lane, usize)>,
    /// For responses that belong to no connection.
    buffer: Vec<u8>,
    outgoing: SendQueue,
    /// When an expired peer certificate was last logged.
    expired_logged: Cell<Option<Instant>>,
    partial_frames: PartialFrames,
    /// When clients were last checked for unread responses.
    stalls_checked: Option<Instant>,
}

impl<H: Handler> EventLoop<H> {
    pub fn new(state: Rc<EndpointState>, handler: H) -> Self {
        EventLoop {
            partial_frames: PartialFrames::new(state.limits.client_buffer_bytes_max),
            stalls_checked: None,
            state,
            handler,
            batch: ReceiveBatch::default(),
            readiness: Readiness::default(),
            timer: Timer::new(),
            deadlines: Deadlines::default(),
            deadline: None,
            round: Vec::new(),
            frames: Vec::new(),
            lanes: Vec::new(),
            buffer: Vec::new(),
            outgoing: SendQueue::default(),
            expired_logged: Cell::new(None),
        }
    }

    pub async fn run(mut self) {
        loop {
            self.state.work.unregister();
            count(&self.state.work.counters.turns, 1);
            // While datagrams keep arriving the executor does not poll the ring, so reap WAL completions, which unblock
            // responses, here.
            self.state.core.poll_completions();
            let mut now = self.state.core.now();
            let has_to_send = !self.state.work.is_empty();
            let mut has_more =
                !self.outgoing.is_blocked() && self.readiness.is_ready() && self.receive(None, now);
            let readable = self.state.own_ports.borrow_mut().readable();
            for socket in readable {
                has_more |= self.receive(Some(&socket), now);
            }
            self.expire(now);
            if self.state.phase.get() == EndpointPhase::Closing {
                self.close_all();
            }
            let lets_run = self.read_ready() && !has_to_send;
            if lets_run {
                // Run the tasks woken by frames, then the tasks they woke.
                self.state.core.yield_now().await;
                self.state.core.yield_now().await;
                now = self.state.core.now();
            }
            self.send_ready(now);
            if self.state.unsent.bytes() > PROGRESS_BYTES_MIN {
                self.close_stalled(now);
            }
            if self.outgoing.is_blocked() {
                self.state.socket.writable().await;
                self.outgoing.flush(&self.state.socket);
            } else if self.state.phase.get() == EndpointPhase::Closing && self.state.work.is_empty() {
                return;
            } else if has_more || !self.state.work.is_empty() {
                if !lets_run {
                    // Yield even under load, so other tasks do not starve.
                    self.state.core.yield_now().await;
                }
            } else {
                self.idle().await;
            }
        }
    }

    /// Waits for a datagram, a deadline, or work from other tasks.
    async fn idle(&mut self) {
        let EventLoop { state, readiness, timer, deadline, .. } = self;
        poll_fn(|context| {
            if !state.work.is_empty() || state.phase.get() == EndpointPhase::Closing {
                return Poll::Ready(());
            }
            state.work.register(context.waker().clone());
            if readiness.poll_ready(&state.socket, context).is_ready()
                || state.own_ports.borrow_mut().poll_any(context)
            {
                return Poll::Ready(());
            }
            timer.poll_at(context, *deadline)
        })
        .await;
    }

    /// Receives one batch from the endpoint's socket or a connection's own; returns whether there may be more.
    fn receive(&mut self, own_socket: Option<&UdpSocket>, now: Instant) -> bool {
        if let Err(error) = own_socket.unwrap_or(&self.state.socket).try_receive(&mut self.batch) {
            tracing::warn!(%error, "receiving failed");
        }
        while let Some(run) = self.batch.pop() {
            self.state.core.busy_poll(self.state.spin);
            self.datagrams(now, run);
        }
        self.batch.is_full()
    }

    fn datagrams(&mut self, now: Instant, run: Received) {
        let counters = &self.state.work.counters;
        count(&counters.bytes_received, run.bytes.len());
        // Datagrams are decrypted in place, and frames are views of them.
        let mut rest = run.bytes;
        let ecn = run.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
        while !rest.is_empty() {
            let datagram = rest.split_to(run.stride.min(rest.len()));
            count(&self.state.work.counters.datagrams_received, 1);
            self.buffer.clear();
            let event = self.state.proto.borrow_mut().handle(
                now,
                run.remote,
                run.local_ip,
                ecn,
                datagram,
                &mut self.buffer,
            );
            match event {
                Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                    let connections = self.state.connections.borrow();
                    if let Some(connection) = &connections[handle.0] {
                        connection.quic.borrow_mut().handle_event(event);
                        self.state.work.add(connection);
                    }
                }
                Some(DatagramEvent::NewConnection(incoming)) => self.accept(now, incoming),
                Some(DatagramEvent::Response(transmit)) => self.respond(&transmit),
                None => {}
            }
        }
    }

    fn accept(&mut self, now: Instant, incoming: Incoming) {
        let state = &self.state;
        let class = ConnectionClass::declared_in(incoming.orig_dst_cid());
        self.buffer.clear();
        if state.is_full(class) || state.phase.get() != EndpointPhase::Open {
            count(&state.work.counters.connections_refused, 1);
            let refusal = state.proto.borrow_mut().refuse(incoming, &mut self.buffer);
            return self.respond(&refusal);
        }
        let accepted = state.proto.borrow_mut().accept(incoming, now, &mut self.buffer, None);
        match accepted {
            Ok((handle, quic)) => drop(state.add(handle, quic, false, class)),
            Err(error) => {
                tracing::debug!(cause = %error.cause, "connection not accepted");
                if let Some(response) = error.response {
                    self.respond(&response);
                }
            }
        }
    }

    /// Sends a connectionless datagram. Dropped if the socket buffer is full.
    fn respond(&self, transmit: &quinn_proto::Transmit) {
        self.state.socket.try_send(&udp_transmit(transmit, &self.buffer));
    }

    /// Fires the timers of connections whose deadline has passed.
    fn expire(&mut self, now: Instant) {
        if self.deadline.is_none_or(|deadline| deadline > now) {
            return;
        }
        let connections = self.state.connections.borrow();
        while let Some(handle) = self.deadlines.pop_due(now) {
            if let Some(connection) = &connections[handle.0] {
                connection.quic.borrow_mut().handle_timeout(now);
                self.state.work.add(connection);
            }
        }
        self.deadline = self.deadlines.earliest();
    }

    /// Disconnects clients that do not take their responses. It needs no timer, because the requests that lack the
    /// memory wake this task.
    fn close_stalled(&mut self, now: Instant) {
        if self.stalls_checked.is_some_and(|checked| now - checked < STALL_TIMEOUT) {
            return;
        }
        self.stalls_checked = Some(now);
        for state in self.state.connections.borrow().iter().flatten() {
            if state.unsent.get().is_some_and(Unsent::check_stalled) {
                tracing::warn!(remote = %state.remote, "closing a connection that does not read its responses");
                let connection = Connection { state: Rc::clone(state) };
                connection.close(CloseCode::Unwanted, "the client does not read its responses");
            }
        }
    }

    fn close_all(&self) {
        self.state.proto.borrow_mut().set_server_config(None);
        let connections: Vec<_> = self.state.connections.borrow().iter().flatten().cloned().collect();
        for state in connections {
            Connection { state }.close(CloseCode::Shutdown, "the endpoint is shutting down");
        }
    }

    /// Reads the ready connections and passes their frames to the handler; returns whether there were any.
    fn read_ready(&mut self) -> bool {
        let mut round = mem::take(&mut self.round);
        self.state.work.take(&mut round);
        for connection in &round {
            self.events(connection);
            self.read(connection);
        }
        self.round = round;
        self.deliver()
    }

    /// Sends these connections' output, and serves any that became ready meanwhile.
    fn send_ready(&mut self, now: Instant) {
        for rounds in 1.. {
            let mut round = mem::take(&mut self.round);
            for connection in round.drain(..) {
                if connection.wants_flush.take() {
                    self.handler.flush(connection.id);
                }
                connection.queued.set(false);
                self.write(&connection);
                self.transmit(&connection, now);
                if self.close(&connection, now) {
                    self.transmit(&connection, now);
                }
                if connection.has_work() {
                    self.state.work.add(&connection);
                }
            }
            self.round = round;
            self.outgoing.flush(&self.state.socket);
            if rounds == ROUNDS_PER_TURN || self.state.work.is_empty() || self.outgoing.is_blocked() {
                return;
            }
            self.read_ready();
        }
    }

    /// Exchanges events between the connection and quinn-proto's endpoint, and handles those meant for this
    /// task.
    fn events(&self, connection: &Rc<ConnectionState>) {
        loop {
            let event = connection.quic.borrow_mut().poll();
            if let Some(event) = event {
                self.event(connection, event);
                continue;
            }
            let event = connection.quic.borrow_mut().poll_endpoint_events();
            let Some(event) = event else { return };
            let drained = event.is_drained();
            let answer = self.state.proto.borrow_mut().handle_event(connection.handle, event);
            if let Some(answer) = answer {
                connection.quic.borrow_mut().handle_event(answer);
            }
            if drained {
                self.state.remove(connection.handle);
            }
        }
    }

    fn event(&self, connection: &Rc<ConnectionState>, event: Event) {
        match event {
            _ if connection.phase.get() == Phase::Lost => {}
            Event::Connected => {
                let identity = connection.quic.borrow().crypto_session().peer_identity();
                connection.key.set(Fingerprint::of_peer(identity.as_deref()));
                let (roles, node) = identity_of_peer(identity);
                connection.roles.set(roles);
                connection.node.set(node);
                if self.state.close_if_revoked(connection) {
                    self.handler.revoked(&Connection { state: Rc::clone(connection) });
                    self.close(connection, self.state.core.now());
                    return;
                }
                if !connection.outgoing && !self.state.confirm_class(connection) {
                    return self.refuse(connection);
                }
                if !connection.outgoing && connection.class.get() != ConnectionClass::Peer {
                    connection.unsent.get_or_init(|| Unsent::new(Rc::clone(&self.state.unsent)));
                }
                connection.phase.set(Phase::Open);
                count(&self.state.work.counters.connections_opened, 1);
                self.state.notify();
                self.handler.opened(&Connection { state: Rc::clone(connection) });
            }
            Event::ConnectionLost { reason } => {
                self.log_expired(connection, &reason);
                self.lost(connection, LossCause::of(&reason), &transport::reason(&reason));
            }
            Event::Stream(StreamEvent::Opened { dir: Dir::Bi }) => loop {
                let stream = connection.quic.borrow_mut().streams().accept(Dir::Bi);
                let Some(stream) = stream else { return };
                connection.lane(stream).queue_read();
            },
            Event::Stream(StreamEvent::Readable { id }) => with_lane(connection, id, Lane::queue_read),
            Event::Stream(StreamEvent::Writable { id }) => {
                connection.wants_flush.set(true);
                with_lane(connection, id, Lane::queue_write);
            }
            Event::Stream(StreamEvent::Stopped { id, .. }) => {
                with_lane(connection, id, |lane| self.end_lane(connection, lane));
            }
            Event::DatagramReceived => self.take_datagrams(connection),
            Event::Stream(_) | Event::HandshakeDataReady | Event::DatagramsUnblocked => {}
        }
    }

    /// Closes a connection that exceeds its limit, before the handler sees it.
    fn refuse(&self, connection: &Rc<ConnectionState>) {
        count(&self.state.work.counters.connections_refused, 1);
        Connection { state: Rc::clone(connection) }.close(CloseCode::Refused, "too many connections");
        self.close(connection, self.state.core.now());
    }

    /// Logs a peer rejected for an expired certificate, which nothing else reports. Rate-limited, since the peer keeps
    /// retrying.
    fn log_expired(&self, connection: &ConnectionState, error: &ConnectionError) {
        if connection.outgoing || Expired::of(error) != Some(Expired::Peer) {
            return;
        }
        let now = self.state.core.now();
        if self.expired_logged.get().is_none_or(|logged| now - logged > EXPIRED_LOG_INTERVAL) {
            self.expired_logged.set(Some(now));
            let reason = transport::reason(error);
            tracing::warn!(remote = %connection.remote, reason, "a connection was refused");
        }
    }

    /// Delivers frames received as datagrams, dropping malformed ones.
    fn take_datagrams(&self, connection: &Rc<ConnectionState>) {
        loop {
            let datagram = connection.quic.borrow_mut().datagrams().recv();
            let Some(bytes) = datagram else { return };
            match frame::open_exact(bytes) {
                Ok(frame) => {
                    count(&self.state.work.counters.frames_received, 1);
                    self.handler.datagram(&Connection { state: Rc::clone(connection) }, frame);
                }
                Err(error) => {
                    tracing::warn!(remote = %connection.remote, %error, "malformed datagram");
                    count(&self.state.work.counters.frames_malformed, 1);
                }
            }
        }
    }

    /// Marks the connection as ended. The first reason wins.
    fn lost(&self, connection: &ConnectionState, cause: LossCause, reason: &str) {
        let before = connection.phase.replace(Phase::Lost);
        if before == Phase::Lost {
            return;
        }
        *connection.lost.borrow_mut() = Some((cause, reason.to_owned()));
        // Lanes and their connection refer to each other, so the cycle is broken here.
        let lanes = mem::take(&mut *connection.lanes.borrow_mut());
        for lane in lanes.values() {
            lane.close();
        }
        if let Some(unsent) = connection.unsent.get() {
            unsent.clear();
        }
        connection.readable.borrow_mut().clear();
        connection.writable.borrow_mut().clear();
        connection.datagrams.borrow_mut().clear();
        self.state.notify();
        if before == Phase::Open {
            count(&self.state.work.counters.connections_lost, 1);
            self.handler.closed(connection.id);
        }
    }

    fn end_lane(&self, connection: &Rc<ConnectionState>, lane: &Lane) {
        let removed = connection.lanes.borrow_mut().remove(&lane.stream());
        if removed.is_none() {
            return;
        }
        lane.close();
        {
            let mut quic = connection.quic.borrow_mut();
            // Either half may be closed already; then there is no need to tell the peer.
            let _ = quic.send_stream(lane.stream()).finish();
            let _ = quic.recv_stream(lane.stream()).stop(VarInt::from_u32(0));
        }
        self.handler.lane_closed(lane);
    }

    fn read(&mut self, connection: &Rc<ConnectionState>) {
        let lanes = mem::take(&mut *connection.readable.borrow_mut());
        for lane in &lanes {
            if lane.begin_read() {
                match self.read_lane(connection, lane) {
                    Ok(Read::Drained) => {}
                    Ok(Read::More) => lane.queue_read(),
                    Ok(Read::Ended) => self.end_lane(connection, lane),
                    Err(error) => self.malformed(connection, &error),
                }
            }
        }
        recycle(lanes, &mut connection.readable.borrow_mut());
    }

    fn read_lane(&mut self, connection: &ConnectionState, lane: &Lane) -> Result<Read, FrameError> {
        let mut quic = connection.quic.borrow_mut();
        let mut stream = quic.recv_stream(lane.stream());
        let Ok(mut chunks) = stream.read(true) else { return Ok(Read::Ended) };
        let mut decoder = lane.decoder().borrow_mut();
        let before = self.frames.len();
        let outcome = loop {
            if self.frames.len() - before >= LANE_FRAMES_PER_TURN {
                break Ok(Read::More);
            }
            let chunk = match chunks.next(CHUNK_BYTES_MAX) {
                Ok(Some(chunk)) => chunk.bytes,
                Ok(None) | Err(ReadError::Reset(_)) => break Ok(Read::Ended),
                Err(ReadError::Blocked) => break Ok(Read::Drained),
            };
            let mut broken = None;
            let cut = decoder.push(chunk, |bytes| match frame::open(bytes) {
                Ok(frame) if broken.is_none() => self.frames.push(frame),
                Ok(_) => {}
                Err(error) => broken = broken.or(Some(error)),
            });
            if let Err(error) = broken.map_or(cut, Err) {
                break Err(error);
            }
        };
        // Safe to ignore: the next transmit checks whether to send a window update.
        let _ = chunks.finalize();
        drop(decoder);
        if connection.unsent.get().is_some() {
            self.partial_frames.update(lane, self.frames.len() > before, || self.state.core.now());
        }
        count(&self.state.work.counters.frames_received, self.frames.len() - before);
        if self.frames.len() > before {
            self.lanes.push((lane.clone(), self.frames.len() - before));
        }
        outcome
    }

    fn malformed(&self, connection: &Rc<ConnectionState>, error: &FrameError) {
        tracing::warn!(remote = %connection.remote, %error, "connection closed after a malformed frame");
        count(&self.state.work.counters.frames_malformed, 1);
        let connection = Connection { state: Rc::clone(connection) };
        connection.close(CloseCode::MalformedFrame, &error.to_string());
    }

    /// Hands frames to the handler; returns whether there were any.
    fn deliver(&mut self) -> bool {
        let has_any = !self.frames.is_empty();
        let mut frames = self.frames.drain(..);
        for (lane, count) in self.lanes.drain(..) {
            let mut batch = frames.by_ref().take(count);
            self.handler.frames(&lane, &mut batch);
            batch.for_each(drop);
        }
        for (lane, header) in self.partial_frames.discarded.drain(..) {
            self.handler.discarded(&lane, &header);
        }
        has_any
    }

    /// Moves queued frames into their streams, as far as the peer's windows allow.
    fn write(&self, connection: &Rc<ConnectionState>) {
        let lanes = mem::take(&mut *connection.writable.borrow_mut());
        for lane in &lanes {
            lane.begin_write();
            // An event signals when a blocked stream is writable again.
            if !matches!(lane.write(), Ok(()) | Err(WriteError::Blocked)) {
                self.end_lane(connection, lane);
            }
        }
        recycle(lanes, &mut connection.writable.borrow_mut());
        let mut datagrams = connection.datagrams.borrow_mut();
        for datagram in datagrams.drain(..) {
            // A full queue drops the oldest datagrams. One larger than the path MTU is dropped too.
            let _ = connection.quic.borrow_mut().datagrams().send(datagram, true);
        }
    }

    /// Closes the connection if requested; everything that could be sent has been sent.
    fn close(&self, connection: &Rc<ConnectionState>, now: Instant) -> bool {
        let close = connection.close.borrow_mut().take();
        let Some((code, reason)) = close.filter(|_| connection.phase.get() != Phase::Lost) else {
            return false;
        };
        connection.quic.borrow_mut().close(now, code.code(), reason.clone().into());
        self.lost(connection, LossCause::of_close(code.code()), &reason);
        true
    }

    /// Sends everything that the connection has to send, and notes its next deadline.
    fn transmit(&mut self, connection: &Rc<ConnectionState>, now: Instant) {
        let mut quic = connection.quic.borrow_mut();
        let datagrams_max = (TRANSMIT_BYTES_MAX / usize::from(quic.current_mtu())).max(1);
        let datagrams_max = datagrams_max.min(self.state.socket.segments_max());
        for attempt in 0.. {
            if attempt == TRANSMITS_PER_TURN || self.outgoing.is_blocked() {
                self.state.work.add(connection);
                break;
            }
            let build = |buffer: &mut Vec<u8>| {
                let transmit = quic.poll_transmit(now, datagrams_max, buffer)?;
                let counters = &self.state.work.counters;
                count(&counters.bytes_sent, transmit.size);
                if let Some(unsent) = connection.unsent.get() {
                    unsent.on_transmitted(transmit.size);
                }
                count(
                    &counters.datagrams_sent,
                    transmit.segment_size.map_or(1, |size| transmit.size.div_ceil(size)),
                );
                Some(transmit)
            };
            let has_sent = match connection.own_socket.get() {
                Some(socket) => self.outgoing.send_now(socket, build),
                None => self.outgoing.push(&self.state.socket, build),
            };
            if !has_sent {
                break;
            }
        }
        // A new connection may already have the handle of a drained one.
        if quic.is_drained() {
            return;
        }
        let deadline = quic.poll_timeout();
        self.deadlines.set(connection.handle, deadline);
        if let Some(deadline) = deadline {
            self.deadline = Some(earlier(self.deadline, deadline));
        }
    }
}

impl<H: Handler> Drop for EventLoop<H> {
    /// Notifies waiters whether the task finished or was dropped.
    fn drop(&mut self) {
        let connections = mem::take(&mut *self.state.connections.borrow_mut());
        for connection in connections.iter().flatten() {
            self.lost(connection, LossCause::Other, "the endpoint is closed");
        }
        for count in &self.state.work.counters.connections {
            count.set(0);
        }
        self.state.own_ports.take();
        self.state.work.take(&mut Vec::new());
        self.state.phase.set(EndpointPhase::Closed);
        self.state.notify();
    }
}

enum Read {
    Drained,
    More,
    Ended,
}

fn with_lane(connection: &ConnectionState, stream: StreamId, act: impl FnOnce(&Lane)) {
    let lane = connection.lanes.borrow().get(&stream).cloned();
    if let Some(lane) = lane {
        act(&lane);
    }
}

/// Puts an emptied list back in place to reuse its memory, and keeps the entries added meanwhile.
fn recycle(mut done: Vec<Lane>, list: &mut Vec<Lane>) {
    done.clear();
    done.append(list);
    *list = done;
}

fn earlier(a: Option<Instant>, b: Instant) -> Instant {
    a.map_or(b, |a| a.min(b))
}
