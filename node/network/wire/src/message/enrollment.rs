//! Messages by which empty nodes find a cluster, get their ids and become ready. Those that name the cluster need no
//! handshake.

use super::NodeAddress;
use evenkeel_model::{ClusterId, NodeId, PartitionId, ShardAddr};
use rkyv::{Archive, Deserialize, Serialize};

/// A node with its name.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct NamedNode {
    /// The name, which outlasts the node's data.
    pub name: String,
    /// Identifies the empty data directory.
    pub nonce: u64,
    /// Its address. The id is 0 until one is assigned.
    pub address: NodeAddress,
}

/// Requests a node's [`Membership`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskMembership {
    /// The sender's cluster.
    pub cluster: ClusterId,
}

impl AskMembership {
    /// For a sender that knows no cluster id. Only an empty node accepts it: a member's handshake has the id.
    pub const ANY_CLUSTER: ClusterId = ClusterId(0);
}

/// What a node knows of its cluster without a quorum.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct Membership {
    pub own: NamedNode,
    /// Whether it is a member, or has seen one.
    pub is_formed: bool,
    /// The catalogue's initial members, if it is one of them.
    pub initial_members: Vec<NamedNode>,
    /// The nodes that it knows.
    pub nodes: Vec<NodeAddress>,
    /// Those that it knows to have registered.
    pub registered: Vec<NodeId>,
    /// The catalogue's shards.
    pub catalogue: Vec<ShardAddr>,
}

/// Makes an empty node the first member of a new cluster. The response is `Done`.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct FormCluster {
    pub cluster: ClusterId,
    /// The catalogue's initial members, starting with the receiver.
    pub initial_members: Vec<NamedNode>,
}

/// Requests an id for a node, or records the name of one that has an id.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Enroll {
    pub cluster: ClusterId,
    pub node: NamedNode,
    /// Whether the receiver passes the request on to the catalogue's leader.
    pub forward: bool,
}

/// The response to [`Enroll`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub enum Enrolled {
    /// The node's id; durable.
    As(NodeId),
    /// Why the node must wait.
    Wait(String),
}

/// Asks the catalogue's leader whether a node that started empty must still wait for replicas.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct AskRebuild {
    /// The node, which is registered.
    pub node: NodeId,
    /// Milliseconds since it started. Only a later heartbeat proves that another node has outlived its predecessor.
    pub uptime_ms: u64,
    /// The nodes that were running at some time since it started empty. `None` if it has restarted and does not know.
    pub seen: Option<Vec<NodeId>>,
}

/// The response to [`AskRebuild`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct RebuildState {
    /// One of the partitions that have a quorum and lack a full replica, if there is any.
    pub awaited: Option<PartitionId>,
    /// The nodes that are known to run.
    pub running: Vec<NodeId>,
}

impl NamedNode {
    /// Whether it has an id.
    pub fn is_member(&self) -> bool {
        self.address.id != NodeId(0)
    }
}

evenkeel_model::from_archived!(
    ArchivedNamedNode as NamedNode,
    ArchivedMembership as Membership,
    ArchivedEnrolled as Enrolled,
    ArchivedAskRebuild as AskRebuild,
    ArchivedRebuildState as RebuildState
);
