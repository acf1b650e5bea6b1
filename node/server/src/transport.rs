//! Connects the service to QUIC: frames become requests, and the service's calls use [`Peers`].

use crate::links::Links;
use crate::peers::Peers;
use crate::shard::CoreService;
use bytes::Bytes;
use evenkeel_control::Reply;
use evenkeel_driver::CoreRuntime;
use evenkeel_host::Runtime;
use evenkeel_model::ShardAddr;
use evenkeel_node_service::transport::Encoder;
use evenkeel_node_service::{MetadataService, Principal, Request, Session, Transport, reply};
use evenkeel_quic::{Connection, ConnectionId, Handler, Lane, Role};
use evenkeel_wire::message::LOOKUPS_UNAWAITED_US;
use evenkeel_wire::{Frame, FrameHeader, Kind};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

/// How long responses to background look-ups are delayed, so that several share a datagram. At 1,000 look-ups per
/// second an acknowledgement is due by then anyway.
const UNAWAITED_HELD: Duration = Duration::from_millis(5);
/// Maximum delayed responses per core.
const UNAWAITED_HELD_MAX: usize = 256;

/// The connections of one core.
pub struct QuicTransport {
    runtime: CoreRuntime,
    peers: Rc<Peers>,
    /// A dedicated metadata server has no replication links.
    links: Option<Rc<Links>>,
    sessions: RefCell<HashMap<ConnectionId, Rc<Session>>>,
    /// The lane of each response that is being held back.
    unawaited: RefCell<Vec<Lane>>,
}

impl QuicTransport {
    /// A transport without connections.
    pub fn new(runtime: CoreRuntime, peers: Rc<Peers>, links: Option<Rc<Links>>) -> Rc<QuicTransport> {
        let (sessions, unawaited) = Default::default();
        Rc::new(QuicTransport { runtime, peers, links, sessions, unawaited })
    }

    fn opened(&self, connection: &Connection) {
        let has = |role| connection.roles().contains(role);
        let principal = Principal {
            is_node: has(Role::Node),
            is_router: has(Role::Router),
            is_client: has(Role::Client) || has(Role::Admin) || has(Role::Metadata),
            node: connection.node(),
        };
        self.sessions.borrow_mut().insert(connection.id(), Rc::new(Session::new(principal)));
    }

    /// Returns whether the connection had a session.
    fn closed(&self, connection: ConnectionId) -> bool {
        self.peers.closed(connection);
        self.sessions.borrow_mut().remove(&connection).is_some()
    }

    /// Turns a frame into a request, unless it is a response or a ping.
    #[inline]
    fn accept(
        self: &Rc<Self>,
        lane: &Lane,
        frame: Frame,
    ) -> Option<Request<impl FnOnce(&FrameHeader, Bytes) + use<>>> {
        if frame.header.kind & 0x8000 != 0 {
            self.peers.answered(lane.id().connection, frame);
            return None;
        }
        if frame.header.kind == Kind::Ping as u16 {
            // QUIC has acknowledged it already.
            return None;
        }
        let session = self.sessions.borrow().get(&lane.id().connection).cloned()?;
        let (transport, lane) = (Rc::clone(self), lane.clone());
        let respond = move |request: &FrameHeader, response| transport.respond(request, lane, response);
        Some(Request { session, frame, respond })
    }

    /// Sends a response, unless the client is gone. One to look-ups that the client does not wait for leaves with the
    /// next response on its lane, or after a moment, which saves the client wake-ups.
    fn respond(self: Rc<Self>, request: &FrameHeader, lane: Lane, response: Bytes) {
        if request.kind != Kind::LookUps as u16 || request.timeout_us != LOOKUPS_UNAWAITED_US {
            let _ = lane.send(response);
            return;
        }
        let _ = lane.send_with_next(response);
        self.unawaited.borrow_mut().push(lane);
        let (count, runtime) = (self.unawaited.borrow().len(), self.runtime);
        if count == 1 {
            runtime.spawn(async move {
                runtime.sleep(UNAWAITED_HELD).await;
                self.flush_unawaited();
            });
        } else if count >= UNAWAITED_HELD_MAX {
            self.flush_unawaited();
        }
    }

    fn flush_unawaited(&self) {
        self.unawaited.borrow_mut().drain(..).for_each(|lane| lane.flush());
    }
}

impl Transport for QuicTransport {
    fn request<'a>(&'a self, to: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame> {
        Box::pin(self.peers.ask(to, request))
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        Box::pin(self.peers.greet_again(to))
    }

    fn failure(&self, to: ShardAddr) -> Option<String> {
        self.peers.failure(to)
    }

    fn announce_overload(&self) {
        self.links.iter().for_each(|links| links.say_no_room());
    }

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        self.links.as_ref().map_or_else(Vec::new, |links| links.busy())
    }

    fn announce_log_version(&self, version: u16) {
        self.links.iter().for_each(|links| links.write_log_in(version));
    }
}

/// Handles the events of a shard's endpoint.
pub struct ShardHandler {
    pub service: Rc<CoreService>,
    pub transport: Rc<QuicTransport>,
    pub links: Rc<Links>,
}

impl Handler for ShardHandler {
    fn opened(&self, connection: &Connection) {
        self.transport.opened(connection);
        self.service.counts.opened();
    }

    fn frame(&self, lane: &Lane, frame: Frame) {
        if Links::takes(frame.header.kind) {
            return self.datagram(&lane.connection(), frame);
        }
        match self.transport.accept(lane, frame) {
            Some(Request { session, frame, respond }) if frame.header.kind == Kind::Join as u16 => {
                let join = || Ok(reply(&frame.header, &self.links.join(lane, &frame)?));
                respond(&frame.header, self.service.serve_with(&session, &frame.header, join));
            }
            request => self.service.serve(request),
        }
    }

    fn datagram(&self, connection: &Connection, frame: Frame) {
        if Links::takes(frame.header.kind)
            && let Some((from, message)) = self.links.receive(connection, frame)
        {
            self.service.receive(from, message);
        }
    }

    fn closed(&self, connection: ConnectionId) {
        self.links.lost(connection);
        if self.transport.closed(connection) {
            self.service.counts.closed();
        }
    }
}

/// Handles the events of a dedicated metadata server's endpoint.
pub struct MetadataHandler {
    pub service: Rc<MetadataService<CoreRuntime>>,
    pub transport: Rc<QuicTransport>,
}

impl Handler for MetadataHandler {
    fn opened(&self, connection: &Connection) {
        self.transport.opened(connection);
    }

    fn frame(&self, lane: &Lane, frame: Frame) {
        self.service.serve(self.transport.accept(lane, frame));
    }

    fn closed(&self, connection: ConnectionId) {
        self.transport.closed(connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_node_service::requests::COUNTED;

    #[test]
    fn every_kind_of_request_is_counted_apart() {
        let kinds = (0..0x8000).filter_map(Kind::from_number);
        // These get no response.
        let is_request = |kind: &Kind| *kind != Kind::Ping && !Links::takes(*kind as u16);
        let missing: Vec<Kind> = kinds.filter(is_request).filter(|kind| !COUNTED.contains(kind)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
