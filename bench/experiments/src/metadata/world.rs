//! A synthetic catalogue of any size: tables with equal partition counts, and three replicas per partition across three
//! zones.

use crate::items;
use crate::random::Random;
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::{NodeRow, PartitionRow, TableRow, node_key, partition_key, table_key};
use evenkeel_model::{
    Attributes, MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
    TableId, encode_item,
};

const PER_TABLE: u64 = 100;
const ZONES: u32 = 3;
const NODES_PER_ZONE: u32 = 100;
const SHARDS: u16 = 8;
/// Table and partition ids share one sequence.
const IDS_PER_TABLE: u64 = PER_TABLE + 1;
/// Distance between the lower bounds of a table's partitions.
const STEP: u64 = u64::MAX / PER_TABLE + 1;

/// A synthetic cluster, defined by its table count.
#[derive(Clone, Copy, Debug)]
pub struct World {
    tables: u64,
}

impl World {
    /// Creates a cluster of `partitions` partitions, rounded down to whole tables.
    pub fn of(partitions: u64) -> World {
        World { tables: (partitions / PER_TABLE).max(1) }
    }

    pub fn partitions(self) -> u64 {
        self.tables * PER_TABLE
    }

    /// The map of a server that has read the whole catalogue.
    pub fn map(self) -> Map {
        let mut map = Map::new();
        let mut put = |key: &[u8], row: &Attributes| {
            map.put(key, &encode_item(row)).expect("the row is made as the catalogue makes it");
        };
        for id in 1..=ZONES * NODES_PER_ZONE {
            put(&node_key(NodeId(id)), &node(id).to_attributes());
        }
        for number in 0..self.tables {
            let row = TableRow::new(table_id(number), name(number), items::schema());
            put(&table_key(&row.name), &row.to_attributes());
            for at in 0..PER_TABLE {
                let row = partition(row.id, at);
                put(&partition_key(row.id), &row.to_attributes());
            }
        }
        map
    }

    /// The table and lower bound of the partition with this global index.
    pub fn partition(self, number: u64) -> (TableId, Vec<u8>) {
        (table_id(number / PER_TABLE % self.tables), lower(number % PER_TABLE))
    }

    /// A random table index and key.
    pub fn key(self, random: &mut Random) -> (u64, [u8; 8]) {
        (random.uniform(self.tables), random.bits().to_be_bytes())
    }
}

pub fn name(table: u64) -> String {
    format!("table-{table}")
}

pub fn table_id(table: u64) -> TableId {
    TableId(1 + table * IDS_PER_TABLE)
}

fn lower(at: u64) -> Vec<u8> {
    if at == 0 { Vec::new() } else { (at * STEP).to_be_bytes().to_vec() }
}

fn partition(table: TableId, at: u64) -> PartitionRow {
    let id = table.0 + 1 + at;
    let descriptor = |zone: u32| {
        // Vary the node by partition and by zone.
        let turn = Random(id ^ u64::from(zone) << 60).bits();
        let node = NodeId(1 + zone * NODES_PER_ZONE + (turn % u64::from(NODES_PER_ZONE)) as u32);
        let place = ShardAddr { node, shard: ShardId((turn >> 32) as u16 % SHARDS) };
        ReplicaDescriptor { member: MemberId(zone + 1), kind: MemberKind::Storage, place }
    };
    PartitionRow {
        table,
        lower: lower(at),
        upper: (at + 1 < PER_TABLE).then(|| lower(at + 1)),
        id: PartitionId(id),
        ..PartitionRow::catalogue((0..ZONES).map(descriptor).collect())
    }
}

fn node(id: u32) -> NodeRow {
    NodeRow {
        id: NodeId(id),
        zone: ((id - 1) / NODES_PER_ZONE).to_string(),
        host: format!("db{id}"),
        port_base: 7101,
        shards: SHARDS,
        store: 0,
        replaces: None,
        life: NodeStatus::Up,
        since_ms: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_a_partition_and_that_is_found_by_its_number() {
        let world = World::of(1_000);
        let map = world.map();
        assert_eq!((map.table_count(), map.partition_count()), (10, 1_000));
        for number in 0..world.partitions() {
            let (table, lower) = world.partition(number);
            let found = map.owner(table, &lower).unwrap();
            assert_eq!((found.lower, found.copies.len()), (lower, 3));
        }
        let mut random = Random(1);
        for _ in 0..1_000 {
            let (table, key) = world.key(&mut random);
            assert!(map.owner(table_id(table), &key).is_some_and(|found| found.lower.as_slice() <= &key[..]));
        }
    }
}
