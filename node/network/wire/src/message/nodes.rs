//! Node addresses, the shards' per-second heartbeats to the catalogue's leader, and operator requests about nodes.

use evenkeel_model::{Generation, MemberId, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr};
use rkyv::{Archive, Deserialize, Serialize};

/// Where a node is: shard `n` listens on UDP port `port_base + n`.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Hash)]
#[warn(missing_docs)]
pub struct NodeAddress {
    /// The node.
    pub id: NodeId,
    /// Its availability zone.
    pub zone: String,
    /// IP address or name.
    pub host: String,
    /// UDP port of shard 0.
    pub port_base: u16,
    /// How many shards it has.
    pub shards: u16,
}

/// A shard's disk usage and load.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[warn(missing_docs)]
pub struct ShardLoad {
    /// Disk bytes used by its WAL and trees.
    pub used_bytes: u64,
    /// Disk bytes still available.
    pub free_bytes: u64,
    /// Its replicas, excluding log replicas.
    pub partitions: u32,
    /// How many of them lead.
    pub leaders: u32,
    /// Item requests per second, averaged over a few minutes.
    pub traffic: u64,
}

/// A group, as its leader knows it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct GroupReport {
    pub partition: PartitionId,
    pub generation: Generation,
    pub leader: MemberId,
    /// The membership version.
    pub version: u32,
    pub descriptors: Vec<ReplicaDescriptor>,
    /// Size of its items by DynamoDB's rules, in bytes.
    pub bytes: u64,
    /// The leader's item requests per second, averaged over a few minutes.
    pub traffic: u64,
    /// Whether its log replica is running out of space because another member lags.
    pub needs_replica: bool,
}

/// A shard's heartbeat to the catalogue's leader, once per second. Its size is bounded: excess groups are reported
/// later.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct ShardReport {
    pub place: ShardAddr,
    /// Chosen at random when the node started.
    pub incarnation: u64,
    /// Its disk usage and load.
    pub load: ShardLoad,
    /// The version of the map that it has; 0 for none.
    pub map_version: u64,
    /// Groups it leads that have an unacknowledged membership change or need another replica soon.
    pub changed: Vec<GroupReport>,
    /// The id of this list of changes.
    pub upto: u64,
    /// A few of the other groups it leads, round-robin.
    pub led: Vec<GroupReport>,
}

/// The response to [`ShardReport`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ShardReportAck {
    /// The last list of changes fully recorded in the catalogue; 0 for none.
    pub upto: u64,
    /// The cluster map, if the shard's version differs.
    pub map: Option<ClusterMap>,
}

/// Each shard's copy of the node list, available even while the catalogue has no leader.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClusterMap {
    /// Identifies the content; not monotonic. 0 for no map.
    pub version: u64,
    /// All nodes that belong to the cluster, or did.
    pub nodes: Vec<MapNode>,
    /// The shards that hold the catalogue.
    pub catalogue: Vec<ShardAddr>,
}

/// A node as the catalogue knows it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Hash)]
pub struct MapNode {
    /// Which node, and where it listens.
    pub address: NodeAddress,
    /// Its disk id.
    pub store: u128,
    pub life: NodeStatus,
}

/// Asks the control plane to change a node's state.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct ChangeNode {
    pub node: NodeId,
    pub change: NodeChange,
}

/// Drains all these nodes, or none if some replicas would have no destination. The response is `Done`.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct DrainNodes {
    /// The nodes that leave together.
    pub nodes: Vec<NodeId>,
}

/// An operator's action on a node.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub enum NodeChange {
    /// Moves its replicas to other nodes, so that it can be shut down. Without a destination, they wait for one.
    Drain,
    /// Cancels a drain.
    KeepOn,
    /// Removes it permanently. Rejected while it holds needed replicas, unless it is down.
    Remove,
}

/// Requests the cluster's status.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct DescribeCluster {}

/// The state of a cluster's nodes, replicas and repairs.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[warn(missing_docs)]
pub struct ClusterState {
    /// The nodes, by id.
    pub nodes: Vec<NodeState>,
    /// The replication factor: as many as the zones allow, at most three.
    pub copies_wanted: u8,
    /// Numbers of partitions with 0, 1, 2 and 3 intact replicas on running nodes.
    pub partitions: [u64; 4],
    /// Partitions in which a log replica stands in for a full one.
    pub stand_ins: u64,
    /// Re-replication progress, if any is pending.
    pub healing: Option<HealingState>,
    /// Some under-replicated partitions, fewest replicas first.
    pub endangered: Vec<EndangeredPartition>,
    /// Human-readable descriptions of blocked work, with the reasons.
    pub waiting: Vec<String>,
    /// How long a node may be down before its replicas are recreated elsewhere, in milliseconds.
    pub replace_after_ms: u64,
}

/// A node's status.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub struct NodeState {
    /// Which node, and where it listens.
    pub address: NodeAddress,
    /// Its state.
    pub life: NodeStatus,
    /// Milliseconds in that state; `None` if not recorded.
    pub life_ms: Option<u64>,
    /// Milliseconds since its last heartbeat.
    pub silent_ms: u64,
    /// Replicas that the catalogue assigns to it and that are still needed.
    pub copies: u64,
    /// The sum of its shards' last reported loads.
    pub load: ShardLoad,
}

/// Re-replication progress.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub struct HealingState {
    /// Replicas still to create.
    pub left: u64,
    /// Replicas created since re-replication began, plus those remaining.
    pub total: u64,
    /// Estimated milliseconds remaining at the rate so far; `None` until the first replica is done.
    pub left_ms: Option<u64>,
}

/// An under-replicated partition.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
pub struct EndangeredPartition {
    /// Which one.
    pub partition: PartitionId,
    /// Its intact, in-sync replicas on running nodes.
    pub copies: u8,
    /// Its members on running nodes, including log replicas. Replicas that are quarantined or receiving a snapshot do
    /// not count.
    pub voters: u8,
    /// The nodes whose replicas must be recreated elsewhere.
    pub lost: Vec<NodeId>,
}

#[warn(missing_docs)]
impl ClusterState {
    /// How many under-replicated partitions reject writes because a majority of their members is down.
    pub fn without_quorum(&self) -> usize {
        self.endangered.iter().filter(|partition| !self.has_quorum(partition)).count()
    }

    /// A group has one member or three, and a replica on a stopped node counts as lost. So a single voter is the
    /// group's only member if no replica is lost that way and no second one is listed.
    fn has_quorum(&self, partition: &EndangeredPartition) -> bool {
        let runs = |id: &NodeId| {
            let node = self.nodes.iter().find(|node| node.address.id == *id);
            node.is_some_and(|node| !matches!(node.life, NodeStatus::Down | NodeStatus::Gone))
        };
        match partition.voters {
            0 => false,
            1 => partition.lost.len() < 2 && partition.lost.iter().all(runs),
            _ => true,
        }
    }
}

evenkeel_model::from_archived!(
    ArchivedNodeAddress as NodeAddress,
    ArchivedShardLoad as ShardLoad,
    ArchivedGroupReport as GroupReport,
    ArchivedShardReport as ShardReport,
    ArchivedShardReportAck as ShardReportAck,
    ArchivedClusterMap as ClusterMap,
    ArchivedNodeChange as NodeChange,
    ArchivedClusterState as ClusterState,
    ArchivedNodeState as NodeState,
    ArchivedHealingState as HealingState,
    ArchivedEndangeredPartition as EndangeredPartition
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{HealthReport, HealthReportAck};
    use crate::{decode, encode, frame};
    use evenkeel_model::{MemberKind, ShardId};

    #[test]
    fn shard_report_and_ack_round_trip() {
        let place = ShardAddr { node: NodeId(3), shard: ShardId(1) };
        let group = GroupReport {
            partition: PartitionId(7),
            generation: Generation(2),
            leader: MemberId(4),
            version: 1,
            descriptors: vec![ReplicaDescriptor { member: MemberId(4), kind: MemberKind::Log, place }],
            bytes: 1 << 33,
            traffic: 9,
            needs_replica: true,
        };
        let load = ShardLoad { used_bytes: 1, free_bytes: 2, partitions: 3, leaders: 4, traffic: 5 };
        let report = ShardReport {
            place,
            incarnation: 11,
            load,
            map_version: 12,
            changed: vec![group.clone()],
            upto: 13,
            led: vec![GroupReport { version: 0, ..group }],
        };
        let frame =
            frame::open(encode(&HealthReport { report: report.clone(), health: Default::default() }, 1, 0))
                .unwrap();
        assert_eq!(HealthReport::from(decode::<HealthReport>(&frame).unwrap()).report, report);
        let zone = "a".to_owned();
        let host = "::1".to_owned();
        let address = NodeAddress { id: NodeId(3), zone, host, port_base: 7101, shards: 2 };
        let nodes = vec![MapNode { address, store: 5 << 100, life: NodeStatus::Draining }];
        let map = ClusterMap { version: 14, nodes, catalogue: vec![place] };
        let heard = ShardReportAck { upto: 13, map: Some(map) };
        let frame =
            frame::open(encode(&HealthReportAck { heard: heard.clone(), is_behind: false }, 1, 0)).unwrap();
        assert_eq!(HealthReportAck::from(decode::<HealthReportAck>(&frame).unwrap()).heard, heard);
    }

    #[test]
    fn a_partition_takes_writes_while_most_of_its_members_run() {
        let node = |(id, life): (u32, NodeStatus)| {
            let address = NodeAddress {
                id: NodeId(id),
                zone: "a".to_owned(),
                host: "db".to_owned(),
                port_base: 1,
                shards: 1,
            };
            NodeState { address, life, life_ms: None, silent_ms: 0, copies: 1, load: ShardLoad::default() }
        };
        let lives = [NodeStatus::Up, NodeStatus::Down, NodeStatus::Gone, NodeStatus::Draining];
        let mut state = ClusterState {
            nodes: (1..).zip(lives).map(node).collect(),
            copies_wanted: 3,
            partitions: [0; 4],
            ..ClusterState::default()
        };
        let cases: [(u8, &[u32], bool); 7] = [
            (2, &[2], true),
            (1, &[2, 3], false),
            // The third member was a log replica.
            (1, &[2], false),
            (1, &[9], false),
            (0, &[2], false),
            // It has one member, and gets two more.
            (1, &[], true),
            // It has one, which leaves its node.
            (1, &[4], true),
        ];
        for (voters, lost, has_quorum) in cases {
            let lost = lost.iter().copied().map(NodeId).collect();
            state.endangered =
                vec![EndangeredPartition { partition: PartitionId(7), copies: 1, voters, lost }];
            assert_eq!(state.without_quorum() == 0, has_quorum, "{:?}", state.endangered);
        }
    }
}
