//! Converts between simulator and cluster ids of cores, members, partitions and tables.

use crate::cluster::{self, REPLICAS, ReplicaLocation as Location, Shape};
use crate::items::INDEXES;
use crate::routes::Part;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::{MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use evenkeel_wire::message::NodeAddress;

/// The numbers of successive nodes in one place differ by this; a cluster has fewer nodes.
const NODES_MAX: u32 = 16;
/// The number of the ledger of transactions. Those of global indexes are greater, and of all other tables less.
pub const LEDGER_TABLE: u32 = 1_000;

/// The shard address of a core in this incarnation.
pub fn place(place: cluster::CoreAddr, incarnation: u32) -> ShardAddr {
    let node = u32::try_from(place.node).expect("few nodes") + 1 + NODES_MAX * incarnation;
    ShardAddr { node: NodeId(node), shard: ShardId(u16::try_from(place.core).expect("few cores")) }
}

/// The simulated core of a shard address, of any incarnation.
pub fn core_of(place: ShardAddr) -> cluster::CoreAddr {
    cluster::CoreAddr { node: node_number(place.node).0, core: usize::from(place.shard.0) }
}

/// A node's position and incarnation.
pub fn node_number(node: NodeId) -> (usize, u32) {
    (((node.0 - 1) % NODES_MAX) as usize, (node.0 - 1) / NODES_MAX)
}

/// A member of a group, as the simulator describes it.
pub fn location(descriptor: ReplicaDescriptor) -> Location {
    let incarnation = node_number(descriptor.place.node).1;
    let is_log = descriptor.kind == MemberKind::Log;
    Location { member: descriptor.member.0, is_log, place: core_of(descriptor.place), incarnation }
}

pub fn partition_id(partition: usize) -> PartitionId {
    PartitionId(partition as u64)
}

pub fn partition_number(id: PartitionId) -> usize {
    usize::try_from(id.0).expect("few ids are given")
}

/// A partition's table and key range.
pub fn part(row: &PartitionRow) -> Part {
    Part {
        table: row.table.0,
        generation: row.generation.0,
        lower: row.lower.clone(),
        upper: row.upper.clone(),
        parent: row.parent.map(partition_number),
    }
}

pub fn table_name(table: u32) -> String {
    format!("table-{table}")
}

pub fn table_number(name: &str) -> u32 {
    const OPERATOR_ONLY: &str = "only the operator makes tables and indexes";
    match name.split_once(':') {
        _ if name == LEDGER => LEDGER_TABLE,
        Some((table, index)) => {
            let (number, _) = (1..).zip(INDEXES).find(|(_, known)| *known == index).expect(OPERATOR_ONLY);
            LEDGER_TABLE + 2 * table_number(table) + number
        }
        None => {
            let number = name.strip_prefix("table-").and_then(|number| number.parse().ok());
            number.expect(OPERATOR_ONLY)
        }
    }
}

/// Whether a table is the ledger, or belongs to an index.
pub fn is_hidden(table: u32) -> bool {
    table >= LEDGER_TABLE
}

/// The nodes that there are, as a configuration lists them.
pub fn addresses(shape: &Shape, incarnations: &[u32]) -> Vec<NodeAddress> {
    let node = |(node, &incarnation)| place(cluster::CoreAddr { node, core: 0 }, incarnation).node;
    incarnations.iter().enumerate().map(node).map(|id| address(shape, id)).collect()
}

pub fn address(shape: &Shape, id: NodeId) -> NodeAddress {
    NodeAddress {
        id,
        zone: format!("zone-{}", shape.zone(node_number(id).0)),
        host: format!("node-{id}"),
        port_base: 7000,
        shards: u16::try_from(shape.cores).expect("few cores"),
    }
}

/// The catalogue's initial members, as configured.
pub fn catalogue_replicas(incarnations: &[u32]) -> Vec<ReplicaDescriptor> {
    let descriptor = |(node, &incarnation): (usize, &u32)| ReplicaDescriptor {
        member: MemberId(u32::try_from(node).expect("few nodes") + 1),
        kind: MemberKind::Storage,
        place: place(cluster::CoreAddr { node, core: 0 }, incarnation),
    };
    incarnations.iter().enumerate().take(REPLICAS).map(descriptor).collect()
}
