//! Sessions: the authenticated peer of a connection, its handshake and its limit of requests in flight.

use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::response::Rejection;
use bytes::{Bytes, BytesMut};
use evenkeel_model::{ClusterId, NodeId};
use evenkeel_wire::frame::{OldPeer, common_version, versions};
use evenkeel_wire::message::Hello;
use evenkeel_wire::node_times::stale_bits;
use evenkeel_wire::{
    Cause, Frame, FrameHeader, Kind, Message, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, decode, encode_into,
    encode_with,
};
use std::any::Any;
use std::cell::Cell;
use std::net::SocketAddr;

/// What a peer's certificate proves. It may have several roles.
#[derive(Clone, Copy, Debug, Default)]
pub struct Principal {
    pub is_node: bool,
    /// It is a router, which enforces table throughput itself.
    pub is_router: bool,
    pub is_admin: bool,
    /// It is a dedicated metadata server.
    pub is_metadata: bool,
    /// It is a console, and has no other role.
    pub is_console: bool,
    /// It is an application, an operator's tool or a metadata server.
    pub is_client: bool,
    /// The node that the certificate names; 0 if all nodes share it.
    pub node: Option<NodeId>,
}

impl Principal {
    /// Whether the certificate is valid for this node.
    pub fn may_be(self, node: NodeId) -> bool {
        self.is_node && self.node.is_some_and(|named| named == node || named == NodeId(0))
    }

    pub fn node(node: NodeId) -> Principal {
        Principal { is_node: true, node: Some(node), ..Principal::default() }
    }
}

/// The stream on which requests arrive and their responses leave. Responses to a peer that is gone are dropped.
pub trait Channel {
    fn session(&self) -> &Session;

    /// Sends an encoded response.
    fn send(&self, request: &FrameHeader, response: Bytes);

    /// Sends the response that `append` adds to a buffer, which should be the send buffer.
    fn send_with(&self, request: &FrameHeader, append: &dyn Fn(&mut BytesMut)) {
        self.send(request, encode_with(append));
    }

    /// Whether the transport's own buffers can take this much more. If not, responses need a permit.
    fn has_room(&self, _bytes: usize) -> bool {
        true
    }

    /// Drops a permit once the responses so far have been sent.
    fn keep_until_sent(&self, _permit: Box<dyn Any>) {}

    /// Whether its requests are the writes of one batch, which has been counted as a request already.
    fn is_batch(&self) -> bool {
        false
    }
}

impl dyn Channel + '_ {
    /// Encodes the response to a read in the send buffer.
    #[inline]
    pub(crate) fn reply(&self, request: &FrameHeader, response: &impl Message, is_stale: bool) {
        self.send_with(request, &|buffer| {
            encode_into(buffer, response, request.request_id, stale_bits(is_stale))
        });
    }
}

/// The server's state of one connection.
pub struct Session {
    pub(crate) principal: Principal,
    is_established: Cell<bool>,
    /// The request version of its handshake.
    pub(crate) version: Cell<u16>,
    in_flight: Cell<u32>,
    user: Option<String>,
    address: Option<SocketAddr>,
    /// The hash of the peer's public key.
    pub(crate) fingerprint: Option<[u8; 32]>,
    /// Whether the node has recorded that enforcement would deny this peer.
    pub(crate) is_reported: Cell<bool>,
}

impl Session {
    /// A session that must begin with a handshake.
    pub fn new(principal: Principal) -> Session {
        Session {
            principal,
            is_established: Cell::new(false),
            version: Cell::new(evenkeel_wire::frame::REQUESTS.highest),
            in_flight: Cell::new(0),
            user: None,
            address: None,
            fingerprint: None,
            is_reported: Cell::new(false),
        }
    }

    /// A session within one program, which needs no handshake.
    pub fn established(principal: Principal) -> Session {
        Session { is_established: Cell::new(true), ..Session::new(principal) }
    }

    /// Sets the user to which the peer's certificate is bound, and the peer's address.
    #[must_use]
    pub fn with_peer(self, user: Option<String>, address: impl Into<Option<SocketAddr>>) -> Session {
        Session { user, address: address.into(), ..self }
    }

    #[must_use]
    pub fn with_fingerprint(self, fingerprint: Option<[u8; 32]>) -> Session {
        Session { fingerprint, ..self }
    }

    /// The name of the user of an application's certificate.
    #[inline]
    pub fn user(&self) -> Option<&str> {
        self.user_id().map(name_of_user)
    }

    /// That user as `NAME`, or as `NAME/GENERATION` if earlier users had its name.
    #[inline]
    pub(crate) fn user_id(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The peer's address, unless it is in this process.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Names the peer in messages.
    pub fn caller(&self) -> String {
        match (self.user(), self.principal) {
            (Some(user), _) => format!("user {user}"),
            (_, Principal { is_admin: true, .. }) => "admin".to_owned(),
            (_, Principal { is_node: true, node: Some(NodeId(0)), .. }) => "node".to_owned(),
            (_, Principal { is_node: true, node, .. }) => format!("node {}", node.unwrap_or_default()),
            (_, Principal { is_router: true, .. }) => "router".to_owned(),
            (_, Principal { is_metadata: true, .. }) => "metadata server".to_owned(),
            (_, Principal { is_console: true, .. }) => "console".to_owned(),
            _ => "unbound client".to_owned(),
        }
    }

    /// Whether no router has charged its requests to their table.
    #[inline]
    pub(crate) fn is_native(&self) -> bool {
        self.principal.is_client && !self.principal.is_router
    }

    #[inline]
    pub(crate) fn begin(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    #[inline]
    pub(crate) fn end(&self) {
        self.in_flight.set(self.in_flight.get() - 1);
    }

    /// Rejects a request that exceeds the limit or precedes the handshake.
    #[inline]
    pub(crate) fn check(&self, kind: Option<Kind>) -> Result<(), Rejection> {
        if self.in_flight.get() > REQUESTS_IN_FLIGHT_MAX {
            let message =
                format!("more than {REQUESTS_IN_FLIGHT_MAX} requests are in flight on this connection");
            return Err(Rejection::new(Cause::TooManyRequests, message));
        }
        if !self.is_established.get()
            && !matches!(kind, Some(Kind::Hello | Kind::AskMembership | Kind::AskPanic | Kind::Enroll))
        {
            return Err(Rejection::new(Cause::Mismatch, "the first message on a connection must be Hello"));
        }
        Ok(())
    }

    /// Checks the peer's `Hello`, and chooses the protocol version.
    pub(crate) fn negotiate(&self, own: ClusterId, frame: &Frame) -> Result<u16, Rejection> {
        let hello = decode::<Hello>(frame)?;
        hello.cluster.iter().try_for_each(|wanted| check_cluster(own, wanted.0.into()))?;
        let lowest = u16::from(hello.version_min);
        let highest = u16::from(hello.version_max);
        let version = choose_version(own, lowest, highest)
            .map_err(|text| Rejection::new(Cause::VersionMismatch, text))?;
        self.is_established.set(true);
        self.version.set(version);
        Ok(version)
    }
}

/// The name in a [`Session::user_id`].
#[inline]
pub(crate) fn name_of_user(id: &str) -> &str {
    id.split_once('/').map_or(id, |(name, _)| name)
}

/// Rejects a request for another cluster.
pub(crate) fn check_cluster(own: ClusterId, wanted: u128) -> Result<(), Rejection> {
    if wanted == own.0 {
        return Ok(());
    }
    Err(Rejection::new(
        Cause::OtherCluster,
        format!("this server belongs to cluster {own}, not to {wanted:032x}"),
    ))
}

/// The highest common version, or the message for a peer that is too old or too new.
fn choose_version(cluster: ClusterId, lowest: u16, highest: u16) -> Result<u16, String> {
    // At the words "belongs to cluster", an old router exits with this message. Otherwise it would wait for ever.
    OldPeer::check(highest).map_err(|old| {
        format!(
            "the connecting program {old}; upgrade that program, because this server belongs to cluster {cluster}, \
             which has been upgraded"
        )
    })?;
    common_version(versions(), lowest..=highest).ok_or_else(|| {
        format!(
            "the server supports protocol versions {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION}, and the client \
             supports {lowest} to {highest}; upgrade the server"
        )
    })
}

/// Prepares a frame for a task. A long poll gets a copy, because it would pin a receive buffer for many seconds.
pub(crate) fn detach(frame: Frame) -> Frame {
    match Kind::from_number(frame.header.kind) {
        Some(Kind::CompareMaps) => Frame { body: Bytes::copy_from_slice(&frame.body), ..frame },
        _ => frame,
    }
}

/// Rejects requests from any peer but this node.
pub(crate) fn only_from(session: &Session, node: NodeId) -> Result<(), Rejection> {
    if session.principal.may_be(node) {
        return Ok(());
    }
    let text = format!("the peer's certificate was not issued for node {node}");
    Err(Rejection::new(Cause::Forbidden, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_mismatch_says_which_side_to_upgrade() {
        let choose = |lowest, highest| choose_version(ClusterId(1), lowest, highest);
        assert_eq!((choose(2, 10), choose(2, 99)), (Ok(10), Ok(PROTOCOL_VERSION)));
        let old = choose(2, 9).unwrap_err();
        for part in ["runs release 0.4.0 (request version 9)", "upgrade that program", "belongs to cluster"] {
            assert!(old.contains(part), "{old}");
        }
        assert!(choose(99, 99).unwrap_err().ends_with("the client supports 99 to 99; upgrade the server"));
    }
}
