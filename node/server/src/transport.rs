//! Connects the service to QUIC: frames become requests, and the service's calls use [`Peers`].

use crate::channels::Channels;
use crate::core_types::CoreService;
use crate::links::Links;
use crate::peers::Peers;
use evenkeel_control::{CallError, Reply};
use evenkeel_driver::CoreRuntime;
use evenkeel_host::Runtime;
use evenkeel_model::ShardAddr;
use evenkeel_node_service::enrollment::Applicant;
use evenkeel_node_service::transport::{Encoder, Path};
use evenkeel_node_service::{MetadataService, Principal, Session, Transport, reply};
use evenkeel_quic::{Connection, ConnectionId, Handler, Lane, Role};
use evenkeel_wire::{Frame, FrameHeader, Kind};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Interval at which a shard closes idle RPC connections to shards of other numbers.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The connections of one core.
pub struct QuicTransport {
    peers: Rc<Peers>,
    /// A dedicated metadata server has no replication links.
    links: Option<Rc<Links>>,
    channels: Channels,
    /// The shard on this core, which is reached without a connection.
    local: RefCell<Weak<CoreService>>,
}

impl QuicTransport {
    /// A transport without connections.
    pub fn new(runtime: CoreRuntime, peers: Rc<Peers>, links: Option<Rc<Links>>) -> Rc<QuicTransport> {
        Rc::new(QuicTransport { peers, links, channels: Channels::new(runtime), local: RefCell::default() })
    }

    /// Makes this the transport of a shard.
    pub fn attach(&self, service: &Rc<CoreService>) {
        self.local.replace(Rc::downgrade(service));
        let runtime = service.context.runtime;
        let own = service.context.identity.place.shard;
        let peers = Rc::downgrade(&self.peers);
        runtime.spawn(async move {
            while peers.upgrade().map(|peers| peers.close_idle(own)).is_some() {
                runtime.until_round(IDLE_CHECK_INTERVAL).await;
            }
        });
    }

    fn opened(&self, connection: &Connection) {
        self.channels.open(connection.id(), Self::session(connection));
    }

    fn session(connection: &Connection) -> Session {
        let has = |role| connection.roles().contains(role);
        let principal = Principal {
            is_node: has(Role::Node),
            is_router: has(Role::Router),
            is_admin: has(Role::Admin),
            is_metadata: has(Role::Metadata),
            is_console: has(Role::Console),
            is_client: has(Role::Client) || has(Role::Admin) || has(Role::Metadata) || has(Role::Console),
            node: connection.node(),
        };
        Session::new(principal)
            .with_peer(connection.user(), connection.remote_address())
            .with_fingerprint(connection.fingerprint())
    }

    /// Returns whether the connection had a session.
    fn closed(&self, connection: ConnectionId) -> bool {
        self.peers.closed(connection);
        self.channels.close(connection)
    }

    /// Returns a frame that is a request. Handles responses and pings.
    #[inline]
    fn accept(&self, lane: &Lane, frame: Frame) -> Option<Frame> {
        if frame.header.kind & 0x8000 != 0 {
            self.peers.answered(lane.id().connection, frame);
            return None;
        }
        // QUIC has already acknowledged a ping.
        (frame.header.kind != Kind::Ping as u16).then_some(frame)
    }
}

impl Transport for QuicTransport {
    fn request<'a>(&'a self, to: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame> {
        let local = self.local.borrow().upgrade().filter(|service| service.context.identity.place == to);
        let Some(service) = local else { return Box::pin(self.peers.call(to, request)) };
        let stopped = move || CallError::Unreachable { place: to, reason: "it is shutting down".to_owned() };
        let response = service.context.serve_sibling(request(0));
        Box::pin(async move { response.await.ok_or_else(stopped) })
    }

    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()> {
        Box::pin(self.peers.repeat_hello(to))
    }

    fn failure(&self, to: ShardAddr) -> Option<String> {
        self.peers.failure(to)
    }

    fn paths(&self) -> Vec<Path> {
        let path = |(to, connection): (ShardAddr, Connection)| {
            let totals = connection.statistics();
            Path {
                connection: connection.id().0,
                to,
                address: connection.remote_address().ip(),
                sent_bytes: totals.udp_tx.bytes,
                sent_packets: totals.path.sent_packets,
                lost_packets: totals.path.lost_packets,
            }
        };
        self.links
            .iter()
            .flat_map(|links| links.connections())
            .chain(self.peers.connections())
            .map(path)
            .collect()
    }

    fn announce_overload(&self) {
        if let Some(links) = &self.links {
            links.announce_busy();
        }
    }

    fn overloaded_peers(&self) -> Vec<ShardAddr> {
        self.links.as_ref().map_or_else(Vec::new, |links| links.busy())
    }

    fn announce_log_version(&self, version: u16) {
        if let Some(links) = &self.links {
            links.set_log_version(version);
        }
    }
}

/// Handles the events of a shard's endpoint.
pub struct ShardHandler {
    pub service: Rc<CoreService>,
    pub transport: Rc<QuicTransport>,
    pub links: Rc<Links>,
}

impl ShardHandler {
    /// Returns a frame that is a request for the service. Handles all others.
    #[inline]
    fn accept(&self, lane: &Lane, frame: Frame) -> Option<Frame> {
        if Links::handles(frame.header.kind) {
            self.datagram(&lane.connection(), frame);
            return None;
        }
        if frame.header.kind == Kind::Join as u16 {
            let channel = self.transport.channels.of(lane)?;
            let join = || Ok(reply(&frame.header, &self.links.join(lane, &frame)?));
            channel.send(&frame.header, self.service.serve_with(channel.session(), &frame.header, join));
            return None;
        }
        self.transport.accept(lane, frame)
    }
}

impl Handler for ShardHandler {
    fn opened(&self, connection: &Connection) {
        self.transport.opened(connection);
        self.service.context.counts.opened();
    }

    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        let mut requests = frames.filter_map(|frame| self.accept(lane, frame)).peekable();
        if requests.peek().is_some()
            && let Some(channel) = self.transport.channels.of(lane)
        {
            self.service.serve(&channel, &mut requests);
        }
    }

    fn discarded(&self, lane: &Lane, header: &FrameHeader) {
        if let Some(channel) = self.transport.channels.of(lane) {
            self.service.reject_discarded(&*channel, header);
        }
    }

    fn revoked(&self, connection: &Connection) {
        self.service.auditor.audit_revoked(&QuicTransport::session(connection));
    }

    fn lane_closed(&self, lane: &Lane) {
        self.transport.channels.close_lane(lane);
    }

    fn datagram(&self, connection: &Connection, frame: Frame) {
        if Links::handles(frame.header.kind) {
            self.links.receive(connection, frame, |from, message| self.service.receive(from, message));
        }
    }

    fn flush(&self, connection: ConnectionId) {
        self.links.flush(connection);
    }

    fn closed(&self, connection: ConnectionId) {
        self.links.lost(connection);
        if self.transport.closed(connection) {
            self.service.context.counts.closed();
        }
    }
}

/// Handles the events of an endpoint that only calls seeds, or that of an empty node.
pub struct ApplicantHandler {
    pub applicant: Option<Rc<Applicant>>,
    pub transport: Rc<QuicTransport>,
}

impl Handler for ApplicantHandler {
    fn opened(&self, _: &Connection) {}

    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        for request in frames.filter_map(|frame| self.transport.accept(lane, frame)) {
            if let Some(applicant) = &self.applicant {
                let _ = lane.send(applicant.serve(&QuicTransport::session(&lane.connection()), &request));
            }
        }
    }

    fn closed(&self, connection: ConnectionId) {
        self.transport.closed(connection);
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

    fn frames(&self, lane: &Lane, frames: impl Iterator<Item = Frame>) {
        if let Some(channel) = self.transport.channels.of(lane) {
            self.service.serve(&channel, &mut frames.filter_map(|frame| self.transport.accept(lane, frame)));
        }
    }

    fn revoked(&self, connection: &Connection) {
        self.service.audit_revoked(&QuicTransport::session(connection));
    }

    fn lane_closed(&self, lane: &Lane) {
        self.transport.channels.close_lane(lane);
    }

    fn closed(&self, connection: ConnectionId) {
        self.transport.closed(connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_kind_is_counted_separately() {
        let kinds = (0..0x8000).filter_map(Kind::from_number);
        // These get no response.
        let is_request = |kind: &Kind| *kind != Kind::Ping && !Links::handles(*kind as u16);
        let missing: Vec<Kind> =
            kinds.filter(is_request).filter(|kind| !Kind::COUNTED.contains(kind)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
