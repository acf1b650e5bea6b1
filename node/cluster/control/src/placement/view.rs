//! The input and output types of the planner.

use super::copysets::Copysets;
use super::node_view::NodeView;
use crate::limits::REPLICAS;
use evenkeel_model::{MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr};
use std::collections::HashMap;
use std::fmt;
use std::rc::Rc;

pub use evenkeel_wire::message::ShardLoad;

/// Each group's step in progress.
pub(super) type ActiveSteps<'a> = HashMap<PartitionId, &'a Step>;

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// Every registered node.
    pub nodes: Vec<NodeView>,
    /// The copysets of these nodes.
    pub copysets: Rc<Copysets>,
    /// Every group, or some of them if there are too many for one plan.
    pub groups: Vec<GroupView>,
    /// Whether groups are omitted, healthy ones first. Node loads then come from their reports, which are slightly
    /// stale and include replicas about to be dropped.
    pub is_partial: bool,
    /// Unfinished steps of earlier plans. Without them, a node's headroom would be allocated twice.
    pub in_flight: Vec<Step>,
    /// The nodes that started empty and are not ready yet. They receive replicas without first having to prove stable.
    pub joining: Vec<NodeId>,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// A partition's group and the load of each replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    pub id: PartitionId,
    /// Size of one replica.
    pub bytes: u64,
    pub descriptors: Vec<ReplicaDescriptor>,
    /// The member that leads, if one is known to.
    pub leader: Option<MemberId>,
    /// The preferred zone for its leader.
    pub leader_zone: Option<Rc<str>>,
    /// Whether leadership must not return to that zone yet.
    pub is_return_delayed: bool,
    /// A member with a recent failed leadership transfer, due to a slow core or disk.
    pub unready: Option<MemberId>,
    /// Requests per second, averaged over minutes so that short peaks cause no moves.
    pub traffic: u64,
    /// Whether its log replica is running out of space because another member lags. Writes are then throttled.
    pub needs_replica: bool,
    /// Whether its members must be left alone for now.
    pub is_busy: bool,
    /// The address of the replica that a log replica replaced. It may return unless the log replica took its shard. If
    /// the address is unknown, the planner waits for any node of the zone that may return. If none is down, the replica
    /// was lost in a brief outage, and is awaited if that was recent.
    pub former: Option<ShardAddr>,
    /// Whether that replica was lost so recently that it may return regardless of its node's uptime. A brief outage
    /// does not change the node state.
    pub is_recent_loss: bool,
    /// Whether it has been missing too long to wait for. Its node may flap forever.
    pub is_overdue: bool,
}

/// The limits of a plan. Those per node are for up to two shards, and grow in proportion beyond that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementLimits {
    /// A node down for this long is replaced. A returned node receives more load only after the same time.
    pub replace_after_ms: u64,
    /// Concurrent incoming repairs per node.
    pub repairs_at_once: u32,
    /// Concurrent non-repair moves per node, incoming or outgoing.
    pub moves_at_once: u32,
    /// Leadership transfers to or from one node per plan.
    pub leads_at_once: u32,
}

impl Default for PlacementLimits {
    fn default() -> PlacementLimits {
        PlacementLimits {
            replace_after_ms: 300_000,
            repairs_at_once: 32,
            moves_at_once: 8,
            leads_at_once: 16,
        }
    }
}

/// An operation on one group. A plan has at most one per group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A new member replaces a follower.
    Replace {
        partition: PartitionId,
        /// The member to remove.
        lost: MemberId,
        /// The new member's address.
        to: ShardAddr,
        kind: MemberKind,
    },
    /// The leader hands over, and a new storage replica then replaces it.
    MoveLeader {
        partition: PartitionId,
        /// The leader.
        lost: MemberId,
        /// The new member's address.
        to: ShardAddr,
        /// The member that leads meanwhile.
        interim: MemberId,
    },
    /// Members are replaced one after another, which takes the group to a copyset.
    Relocate { partition: PartitionId, relocation: Relocation },
    /// Two members join a single-member group.
    Grow {
        partition: PartitionId,
        /// Their addresses.
        to: [ShardAddr; 2],
    },
    /// A leadership transfer.
    Lead {
        partition: PartitionId,
        /// The one that should lead.
        member: MemberId,
    },
}

/// Up to three replacements in one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Relocation {
    lost: [MemberId; REPLICAS],
    to: [ShardAddr; REPLICAS],
    len: usize,
}

impl Relocation {
    /// Each member to remove with its successor's address. The leader comes last.
    pub fn moves(self) -> impl Iterator<Item = (MemberId, ShardAddr)> {
        self.lost.into_iter().zip(self.to).take(self.len)
    }

    pub(super) fn push(&mut self, lost: MemberId, to: ShardAddr) {
        (self.lost[self.len], self.to[self.len]) = (lost, to);
        self.len += 1;
    }
}

impl Step {
    /// The group that it changes.
    pub fn partition(&self) -> PartitionId {
        match *self {
            Step::Replace { partition, .. }
            | Step::MoveLeader { partition, .. }
            | Step::Relocate { partition, .. }
            | Step::Grow { partition, .. }
            | Step::Lead { partition, .. } => partition,
        }
    }

    /// The shards on which it creates storage replicas.
    pub fn new_shards(&self) -> &[ShardAddr] {
        match self {
            Step::Replace { kind: MemberKind::Log, .. } | Step::Lead { .. } => &[],
            Step::Replace { to, .. } | Step::MoveLeader { to, .. } => std::slice::from_ref(to),
            Step::Relocate { relocation, .. } => &relocation.to[..relocation.len],
            Step::Grow { to, .. } => to,
        }
    }
}

/// Partitions whose next step is blocked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedPartitions {
    pub reason: String,
    /// How many partitions wait for this reason.
    pub partitions: u64,
    /// One of them.
    pub example: PartitionId,
}

impl fmt::Display for BlockedPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.partitions {
            1 => write!(f, "partition {} is waiting: {}", self.example, self.reason),
            count => {
                write!(f, "partition {} and {} more are waiting: {}", self.example, count - 1, self.reason)
            }
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, groups most at risk first. All may run concurrently.
    pub steps: Vec<Step>,
    /// Blocked partitions, one entry per reason.
    pub waiting: Vec<BlockedPartitions>,
    /// The progress of the joining nodes.
    pub shares: Vec<(NodeId, Share)>,
}

/// Whether a joining node holds its share of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// No plan could give it replicas yet.
    Unknown,
    /// This partition must move to it, or keeps others from moving.
    Awaits(PartitionId),
    Held,
}
