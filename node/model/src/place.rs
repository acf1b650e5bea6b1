//! Shard addresses, replica descriptors and node states.

use crate::ids::{MemberId, NodeId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use std::fmt;

/// A shard address: one core of the cluster.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct ShardAddr {
    /// The node.
    pub node: NodeId,
    /// Its shard.
    pub shard: ShardId,
}

impl fmt::Display for ShardAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {} of node {}", self.shard, self.node)
    }
}

impl From<&ArchivedShardAddr> for ShardAddr {
    fn from(archived: &ArchivedShardAddr) -> Self {
        ShardAddr { node: (&archived.node).into(), shard: (&archived.shard).into() }
    }
}

/// The data that a member keeps.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MemberKind {
    /// The log and the tree. Such a member may lead and serve reads.
    Storage,
    /// The recent log only. Such a member votes but never leads.
    Log,
}

/// A replica descriptor: a group member, its kind and its shard.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaDescriptor {
    /// Which member.
    pub member: MemberId,
    /// Its kind.
    pub kind: MemberKind,
    /// Its shard.
    pub place: ShardAddr,
}

/// A node's lifecycle state.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub enum NodeStatus {
    /// Registered, but has not reported yet. Receives no replicas.
    Joining,
    /// Reporting and accepting replicas.
    #[default]
    Up,
    /// Briefly unreachable. Replicas move neither to it nor from it.
    Suspect,
    /// Unreachable for longer. Its replicas are replaced unless it returns.
    Down,
    /// Running while its replicas move away, so that it can be shut down.
    Draining,
    /// Permanently removed. Its replicas are replaced.
    Gone,
}

impl NodeStatus {
    /// All states, in order.
    pub const ALL: [NodeStatus; 6] = [
        NodeStatus::Joining,
        NodeStatus::Up,
        NodeStatus::Suspect,
        NodeStatus::Down,
        NodeStatus::Draining,
        NodeStatus::Gone,
    ];

    /// Its name in the catalogue and in output.
    pub fn name(self) -> &'static str {
        match self {
            NodeStatus::Joining => "joining",
            NodeStatus::Up => "up",
            NodeStatus::Suspect => "suspect",
            NodeStatus::Down => "down",
            NodeStatus::Draining => "draining",
            NodeStatus::Gone => "gone",
        }
    }

    /// Parses a state name.
    pub fn from_name(name: &str) -> Option<NodeStatus> {
        NodeStatus::ALL.into_iter().find(|status| status.name() == name)
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

crate::from_archived!(
    ArchivedMemberKind as MemberKind,
    ArchivedReplicaDescriptor as ReplicaDescriptor,
    ArchivedNodeStatus as NodeStatus
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_status_parses_from_its_name() {
        for status in NodeStatus::ALL {
            assert_eq!(NodeStatus::from_name(status.name()), Some(status));
        }
        assert_eq!(NodeStatus::from_name("asleep"), None);
    }
}
