//! The model's static route map, which every core can serve.

use super::{Model, TABLE, members, mutants, part};
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::{NodeRow, PartitionRow, TableRow, node_key, partition_key, table_key};
use evenkeel_model::{
    Attributes, Generation, KeyAttribute, KeySchema, KeyType, MemberId, MemberKind, NodeStatus,
    ReplicaDescriptor, TableId, encode_item,
};
use evenkeel_sim::cluster::{CLIENTS_TABLE, Catalogue, PlannedPartition};
use evenkeel_sim::maps::{ClusterView, LocatedPartition};
use evenkeel_sim::names::{addresses, partition_id, place, table_name};
use evenkeel_sim::{Core, Shape};
use evenkeel_wire::message::NodeAddress;

impl Model {
    /// The same for the checkers.
    pub fn mapped(&self) -> Option<ClusterView> {
        let Catalogue { tables, nodes, partitions, .. } = self.catalogue()?;
        let located = |(partition, PlannedPartition { part, members, .. }): (usize, PlannedPartition)| {
            let located = LocatedPartition {
                generation: part.generation + u32::from(self.mutant_enabled(mutants::MAP_INVENTED)),
                lower: part.lower,
                upper: part.upper,
                ballot: (u64::from(self.mutant_enabled(mutants::MAP_OUTDATED)), 0),
                leader: members.first().map(|descriptor| descriptor.place),
                members: members
                    .iter()
                    .map(|descriptor| (descriptor.place, descriptor.incarnation, descriptor.is_log))
                    .collect(),
            };
            (partition, located)
        };
        Some(ClusterView { tables, nodes, partitions: partitions.into_iter().map(located).collect() })
    }
}

/// The map of a model of this size.
pub fn map(shape: &Shape) -> Map {
    let mut map = Map::new();
    let mut put = |key: &[u8], row: &Attributes| map.put(key, &encode_item(row)).expect("rows are whole");
    for NodeAddress { id, zone, host, port_base, shards } in addresses(shape, &vec![0; shape.nodes]) {
        let (store, replaces, life, since_ms) = (0, None, NodeStatus::Up, 0);
        let node = NodeRow { id, zone, host, port_base, shards, store, replaces, life, since_ms };
        put(&node_key(id), &node.to_attributes());
    }
    for partition in 0..shape.partitions {
        let part = part(shape, partition);
        let row = PartitionRow {
            table: TableId(TABLE),
            generation: Generation(part.generation),
            lower: part.lower,
            upper: part.upper,
            id: partition_id(partition),
            ..PartitionRow::catalogue(descriptors(shape, partition))
        };
        put(&partition_key(row.id), &row.to_attributes());
    }
    let partition = KeyAttribute { name: "id".to_owned(), key_type: KeyType::S };
    let schema = KeySchema { partition, sort: None };
    let table = TableRow::new(TableId(TABLE), table_name(CLIENTS_TABLE), schema);
    put(&table_key(&table.name), &table.to_attributes());
    map
}

/// The replicas of a partition; member 1 leads.
pub fn descriptors(shape: &Shape, partition: usize) -> Vec<ReplicaDescriptor> {
    let descriptor = |(member, at)| ReplicaDescriptor {
        member: MemberId(member),
        kind: MemberKind::Storage,
        place: place(at, 0),
    };
    (1..).zip(members(shape, partition)).map(descriptor).collect()
}
