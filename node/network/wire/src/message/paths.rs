//! Messages that work around a broken path or a slow shard.

use evenkeel_model::{NodeId, ShardAddr};
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// Asks a shard to pass a request on to one that the client cannot reach. The response is that of the inner request, or
/// `Unsupported` if nothing was passed on.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Detour<'a> {
    pub to: ShardAddr,
    /// The request, a whole frame.
    #[rkyv(with = InlineAsBox)]
    pub frame: &'a [u8],
}

/// The second leg of a [`Detour`]: the request, and the client as the sending node has authenticated it.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Detoured<'a> {
    pub is_router: bool,
    pub is_admin: bool,
    /// Whether it is an application or an operator's tool.
    pub is_client: bool,
    /// The user of its certificate.
    pub user: Option<String>,
    /// The hash of its public key.
    pub fingerprint: Option<[u8; 32]>,
    pub address: Option<SocketAddr>,
    /// The request, a whole frame.
    #[rkyv(with = InlineAsBox)]
    pub frame: &'a [u8],
}

/// Requests the IP address at which the receiver is connected to a node.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct LocateNode {
    pub node: NodeId,
}

/// The response to [`LocateNode`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct NodeLocation {
    /// One address per connection, without duplicates.
    pub addresses: Vec<IpAddr>,
}

/// Sent by a shard that is slow, or suspects itself or the receiver. The response is the receiver's [`Performance`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct ComparePerformance {
    pub from: ShardAddr,
    /// Whether it has found itself slow, and must not be given leadership.
    pub is_slow: bool,
    /// Whether it loses packets to the receiver.
    pub is_path_lossy: bool,
}

/// A shard's measurements of the last second.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Performance {
    /// The latency of drive reads, if there were any.
    pub read_us: Option<u64>,
    /// The latency of WAL writes, if there were any.
    pub write_us: Option<u64>,
    /// The percentage of packets lost to each node.
    pub loss: Vec<(NodeId, u8)>,
}

evenkeel_model::from_archived!(ArchivedPerformance as Performance);
