//! What a plan is made from, and what it consists of.

use crate::registry::reports::KnownNode;
use evenkeel_model::{MemberId, MemberKind, NodeId, NodeLife, PartitionId, Place, Seat};
use std::fmt;

pub use evenkeel_wire::message::ShardLoad;

/// The cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// Every node on record.
    pub nodes: Vec<NodeView>,
    /// Every group, or some of them if there are too many for one plan.
    pub groups: Vec<GroupView>,
    /// Whether groups are left out, first those that lack nothing. Then what nodes carry is taken from their reports.
    /// These are a moment old, and count copies that are about to be dropped.
    pub is_partial: bool,
    /// Steps of earlier plans that have not ended. Without them, a node that is taking copies would seem to have room
    /// for the same copies again.
    pub under_way: Vec<Step>,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// A node, and what it carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// Which one.
    pub id: NodeId,
    /// Its availability zone.
    pub zone: String,
    /// Its shards by number, each as it reported last; the default for one that has not reported.
    pub shards: Vec<ShardLoad>,
    /// Where it is in its life. One that works too slowly to be of use is shown as suspect: then it is given nothing.
    pub life: NodeLife,
    /// Since when, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl NodeView {
    /// Whether it does not come back, or has been down for too long to be waited for.
    pub fn is_given_up(&self, now_ms: u64, replace_after_ms: u64) -> bool {
        match self.life {
            NodeLife::Down => now_ms.saturating_sub(self.since_ms) >= replace_after_ms,
            life => life == NodeLife::Gone,
        }
    }
}

impl From<KnownNode> for NodeView {
    fn from(known: KnownNode) -> NodeView {
        // One that was switched off early is not waited for.
        let life = if known.is_off() { NodeLife::Gone } else { known.life };
        let KnownNode { row, shards, .. } = known;
        NodeView { id: row.id, zone: row.zone, shards, life, since_ms: row.since_ms }
    }
}

/// A partition's group, and how much each of its copies weighs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    /// The partition.
    pub id: PartitionId,
    /// Size of one copy.
    pub bytes: u64,
    /// The members.
    pub seats: Vec<Seat>,
    /// The member that leads, if one is known to.
    pub leader: Option<MemberId>,
    /// A member that could not take the lead lately, because its core or its disk does not keep up.
    pub unready: Option<MemberId>,
    /// Requests a second. An average over minutes keeps short peaks from moving anything.
    pub traffic: u64,
    /// Whether its log replica runs out of room, because another member does not keep up. Then writes are held up.
    pub needs_copy_soon: bool,
    /// Whether its members must be left alone for now.
    pub is_busy: bool,
    /// Where the copy is, or was, for which a log replica stands in. It may come back from there, unless the log replica
    /// has taken its place. If nobody knows the place, any node of the zone that may come back is waited for. If none is
    /// away, the copy was lost by a short silence, and is waited for if that was lately.
    pub former: Option<Place>,
    /// Whether that copy was lost so lately that it may come back however long its node has been up. A short silence
    /// does not show in a node's life.
    pub is_lost_lately: bool,
    /// Whether it has been missing for so long that it is not waited for any more. Its node may come and go for ever.
    pub is_overdue: bool,
}

/// What a plan must keep to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlacementLimits {
    /// A node that has been down for so long is replaced. One that is back is given more to carry only after as long.
    pub replace_after_ms: u64,
    /// Copies that one node takes in at a time because groups lack them.
    pub repairs_at_once: u32,
    /// Copies that one node takes in or gives away at a time although no group lacks one.
    pub moves_at_once: u32,
    /// Groups whose leadership one node gives away or takes over in one plan.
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

/// Something to be done with one group. No group has two steps in one plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A new member takes the seat of another, which does not lead.
    Replace {
        /// The group.
        partition: PartitionId,
        /// The member that goes.
        lost: MemberId,
        /// Where the new one will live.
        to: Place,
        /// What it will keep.
        kind: MemberKind,
    },
    /// Two more members join the only one.
    Grow {
        /// The group.
        partition: PartitionId,
        /// Where they will live.
        to: [Place; 2],
    },
    /// Another member takes the lead.
    Lead {
        /// The group.
        partition: PartitionId,
        /// The one that should lead.
        member: MemberId,
    },
}

impl Step {
    /// The group that it changes.
    pub fn partition(&self) -> PartitionId {
        match *self {
            Step::Replace { partition, .. } | Step::Grow { partition, .. } | Step::Lead { partition, .. } => {
                partition
            }
        }
    }

    /// Where it makes copies.
    pub fn copies_to(&self) -> &[Place] {
        match self {
            Step::Replace { kind: MemberKind::Log, .. } | Step::Lead { .. } => &[],
            Step::Replace { to, .. } => std::slice::from_ref(to),
            Step::Grow { to, .. } => to,
        }
    }
}

/// Partitions that need something that cannot be done now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// What stands in the way, in words for a person.
    pub reason: String,
    /// How many partitions wait for this reason.
    pub partitions: u64,
    /// One of them.
    pub example: PartitionId,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.partitions {
            1 => write!(f, "partition {} is waiting: {}", self.example, self.reason),
            count => {
                write!(f, "partition {} and {} more are waiting: {}", self.example, count - 1, self.reason)
            }
        }
    }
}

/// What should be done now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, those for the most endangered groups first. All of them may be carried out side by side.
    pub steps: Vec<Step>,
    /// What cannot be done, one entry for each reason.
    pub waiting: Vec<Waiting>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::NodeRow;

    #[test]
    fn a_node_that_is_switched_off_before_it_is_empty_is_not_waited_for() {
        let row = NodeRow {
            id: NodeId(3),
            zone: "a".to_owned(),
            host: "127.0.0.1".to_owned(),
            port_base: 7000,
            shards: 1,
            store: 1,
            replaces: None,
            life: NodeLife::Draining,
            since_ms: 5,
        };
        let shards = vec![ShardLoad::default()];
        for (seconds, life) in [(9, NodeLife::Draining), (10, NodeLife::Gone)] {
            let silent_ns = seconds * 1_000_000_000;
            let known = KnownNode { row: row.clone(), life: row.life, silent_ns, shards: shards.clone() };
            let view = NodeView::from(known);
            assert_eq!((view.id, view.life, view.since_ms), (NodeId(3), life, 5));
        }
    }
}
