//! The service's interface to the network: QUIC in production, lossy links in the simulator.
//!
//! It carries background traffic only, so it is a trait object. Responses go through a [`Channel`](crate::Channel), and
//! replication through the shard's [`Outbox`](evenkeel_partition::Outbox).

use crate::limits::PEER_CALL_TIMEOUT;
use bytes::Bytes;
use evenkeel_control::{CallError, Nodes, Reply};
use evenkeel_model::{ClusterId, ShardAddr};
use evenkeel_wire::frame::OldPeer;
use evenkeel_wire::message::{ArchivedWelcome, Hello, Welcome};
use evenkeel_wire::{Frame, HEADER_BYTES, Kind, Message, Refusal, RefusalCode, decode, encode, frame};
use std::collections::VecDeque;

/// Encodes a request with the id that the transport has chosen for it.
pub type Encoder<'a> = &'a dyn Fn(u64) -> Bytes;

/// An open connection to another shard, with its totals so far.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    /// Identifies the connection.
    pub connection: u64,
    /// The other shard.
    pub to: ShardAddr,
    pub address: std::net::IpAddr,
    pub sent_bytes: u64,
    pub sent_packets: u64,
    pub lost_packets: u64,
}

/// One shard's connections to other shards.
pub trait Transport {
    /// Sends a request at most once, and waits up to [`PEER_CALL_TIMEOUT`] for the response. A new connection begins
    /// with [`hello`] and [`accept_welcome`].
    fn request<'a>(&'a self, to: ShardAddr, request: Encoder<'a>) -> Reply<'a, Frame>;

    /// Repeats the handshake, to learn the nodes and catalogue members that the peer knows now.
    fn handshake(&self, to: ShardAddr) -> Reply<'_, ()>;

    /// Why the last attempt to connect to a shard failed, if it did.
    fn failure(&self, to: ShardAddr) -> Option<String>;

    /// The open connections, if the transport measures them.
    fn paths(&self) -> Vec<Path> {
        Vec::new()
    }

    /// Notifies the shards that share groups with this one that it is overloaded.
    fn announce_overload(&self);

    /// The shards that have recently announced overload, in any order.
    fn overloaded_peers(&self) -> Vec<ShardAddr>;

    /// Notifies peers that this shard now writes its WAL in this version.
    fn announce_log_version(&self, version: u16);
}

impl dyn Transport {
    /// Sends a request and returns the response, of any kind.
    pub(crate) async fn ask<M: Message>(&self, place: ShardAddr, message: &M) -> Result<Frame, CallError> {
        self.request(place, &encoder(message)).await
    }

    /// Sends a request; a response of another kind than `wanted` is an error.
    pub(crate) async fn call<M: Message>(
        &self,
        place: ShardAddr,
        message: &M,
        wanted: Kind,
    ) -> Result<Frame, CallError> {
        let frame = self.ask(place, message).await?;
        if frame.header.kind == wanted as u16 {
            return Ok(frame);
        }
        Err(CallError::Refused { place, message: refusal_text(&frame) })
    }
}

/// The [`Encoder`] of a request between shards.
pub fn encoder<M: Message>(message: &M) -> impl Fn(u64) -> Bytes {
    |request_id| encode(message, request_id, PEER_CALL_TIMEOUT.as_micros() as u64)
}

/// The first request on a connection.
pub fn hello(cluster: ClusterId, incarnation: u64) -> Hello {
    Hello::new(Some(cluster), incarnation)
}

/// Checks a shard's response to [`hello`], and records the nodes and catalogue members that it lists.
///
/// # Errors
/// Why the connection cannot be used.
pub fn accept_welcome(frame: &Frame, place: ShardAddr, nodes: &Nodes) -> Result<(), String> {
    if frame.header.kind == Kind::Refusal as u16 {
        return Err(refusal_text(frame));
    }
    let welcome: &ArchivedWelcome = decode::<Welcome>(frame).map_err(|error| error.to_string())?;
    let found = ShardAddr::from(&welcome.place);
    let version = u16::from(welcome.version);
    OldPeer::check(version).map_err(|old| format!("it {old}; {}", OldPeer::NODE_ADVICE))?;
    if !frame::versions().contains(&version) {
        return Err(format!("the peer chose protocol version {version}, which was not offered"));
    }
    if found != place {
        return Err(format!("its address is used by {found}"));
    }
    for node in welcome.nodes.iter() {
        nodes.add_hint(node.into());
    }
    for holder in welcome.catalogue.iter() {
        nodes.record_holder(holder.into());
    }
    Ok(())
}

/// The text of a frame that is not the expected answer.
pub fn refusal_text(frame: &Frame) -> String {
    if frame.header.kind == Kind::Redirect as u16 {
        return "the replica is not the leader".to_owned();
    }
    match decode::<Refusal>(frame) {
        Ok(refusal) => refusal.message.to_string(),
        Err(error) => error.to_string(),
    }
}

/// `host:port`, as `cluster.metadata` lists a server.
pub(crate) fn host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) fn refusal_code(frame: &Frame) -> Option<RefusalCode> {
    decode::<Refusal>(frame).ok().and_then(|refusal| RefusalCode::from_number(refusal.code.into()))
}

/// Encodes a frame again, with this request id.
pub(crate) fn seal(Frame { header, body }: &Frame, request_id: u64) -> Vec<u8> {
    let mut bytes = [&[0; HEADER_BYTES][..], body].concat();
    frame::seal(&mut bytes, header.kind, request_id, header.timeout_us);
    bytes
}

/// Tries shards in turn and returns the first that succeeds, with its response. A leader hint in an error is tried
/// next.
pub async fn try_in_turn<T, Fut: Future<Output = Result<T, Option<ShardAddr>>>>(
    places: impl IntoIterator<Item = ShardAddr>,
    ask: impl Fn(ShardAddr) -> Fut,
) -> Option<(ShardAddr, T)> {
    let mut next = VecDeque::from_iter(places);
    let mut request = Vec::new();
    while let Some(place) = next.pop_front() {
        if request.contains(&place) {
            continue;
        }
        request.push(place);
        match ask(place).await {
            Ok(reply) => return Some((place, reply)),
            Err(leader) => {
                if let Some(leader) = leader {
                    next.push_front(leader);
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_rejects_the_welcome_of_an_old_peer() {
        let cluster = ClusterId(1);
        let place = ShardAddr::default();
        let accept = |version| {
            let welcome =
                Welcome { cluster, version, place, incarnation: 1, nodes: vec![], catalogue: vec![] };
            accept_welcome(&frame::open(encode(&welcome, 1, 0)).unwrap(), place, &Nodes::new(vec![], vec![]))
        };
        assert_eq!(hello(cluster, 1).version_min, 2, "an old peer must respond with its version");
        assert_eq!(accept(10), Ok(()));
        let error = accept(7).unwrap_err();
        assert!(
            error.starts_with("it runs release 0.2.0") && error.contains("stop all its nodes"),
            "{error}"
        );
    }
}
