//! Shard addresses, replica descriptors and node states.

use crate::ids::{MemberId, NodeId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use std::fmt;

/// A shard address: one core of the cluster.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The node.
    pub node: NodeId,
    /// Its shard.
    pub shard: ShardId,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {} of node {}", self.shard, self.node)
    }
}

impl From<&ArchivedPlace> for Place {
    fn from(archived: &ArchivedPlace) -> Self {
        Place { node: (&archived.node).into(), shard: (&archived.shard).into() }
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

impl From<&ArchivedMemberKind> for MemberKind {
    fn from(archived: &ArchivedMemberKind) -> Self {
        match archived {
            ArchivedMemberKind::Storage => MemberKind::Storage,
            ArchivedMemberKind::Log => MemberKind::Log,
        }
    }
}

/// A replica descriptor: a group member, its kind and its shard.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seat {
    /// Which member.
    pub member: MemberId,
    /// Its kind.
    pub kind: MemberKind,
    /// Its shard.
    pub place: Place,
}

impl From<&ArchivedSeat> for Seat {
    fn from(archived: &ArchivedSeat) -> Self {
        Seat {
            member: (&archived.member).into(),
            kind: (&archived.kind).into(),
            place: (&archived.place).into(),
        }
    }
}

/// A node's lifecycle state.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeLife {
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

impl NodeLife {
    /// All states, in order.
    pub const ALL: [NodeLife; 6] = [
        NodeLife::Joining,
        NodeLife::Up,
        NodeLife::Suspect,
        NodeLife::Down,
        NodeLife::Draining,
        NodeLife::Gone,
    ];

    /// Its name in the catalogue and in output.
    pub fn name(self) -> &'static str {
        match self {
            NodeLife::Joining => "joining",
            NodeLife::Up => "up",
            NodeLife::Suspect => "suspect",
            NodeLife::Down => "down",
            NodeLife::Draining => "draining",
            NodeLife::Gone => "gone",
        }
    }

    /// Parses a state name.
    pub fn from_name(name: &str) -> Option<NodeLife> {
        NodeLife::ALL.into_iter().find(|life| life.name() == name)
    }
}

impl fmt::Display for NodeLife {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl From<&ArchivedNodeLife> for NodeLife {
    fn from(archived: &ArchivedNodeLife) -> Self {
        match archived {
            ArchivedNodeLife::Joining => NodeLife::Joining,
            ArchivedNodeLife::Up => NodeLife::Up,
            ArchivedNodeLife::Suspect => NodeLife::Suspect,
            ArchivedNodeLife::Down => NodeLife::Down,
            ArchivedNodeLife::Draining => NodeLife::Draining,
            ArchivedNodeLife::Gone => NodeLife::Gone,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_life_is_found_by_its_name() {
        for life in NodeLife::ALL {
            assert_eq!(NodeLife::from_name(life.name()), Some(life));
        }
        assert_eq!(NodeLife::from_name("asleep"), None);
    }
}
