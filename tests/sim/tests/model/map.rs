//! Where everything is in a model. It never changes, so every core can say it.

use super::{Model, TABLE, members, mistakes, part};
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::{NodeRow, PartitionRow, TableRow, node_key, partition_key, table_key};
use evenkeel_model::{
    Attributes, Generation, KeyAttribute, KeySchema, KeyType, MemberId, MemberKind, NodeLife, Seat, TableId,
    encode_item,
};
use evenkeel_sim::cluster::{CLIENTS_TABLE, Catalogue, Planned};
use evenkeel_sim::maps::{Located, Mapped};
use evenkeel_sim::names::{addresses, partition_id, place, table_name};
use evenkeel_sim::{Core, Shape};
use evenkeel_wire::message::NodeAddress;

impl Model {
    /// The same for the checkers.
    pub fn mapped(&self) -> Option<Mapped> {
        let Catalogue { tables, nodes, partitions, .. } = self.catalogue()?;
        let located = |(partition, Planned { part, members, .. }): (usize, Planned)| {
            let located = Located {
                generation: part.generation + u32::from(self.errs(mistakes::MAP_INVENTED)),
                lower: part.lower,
                upper: part.upper,
                ballot: (u64::from(self.errs(mistakes::MAP_OUTDATED)), 0),
                leader: members.first().map(|seat| seat.place),
                members: members.iter().map(|seat| (seat.place, seat.incarnation, seat.is_log)).collect(),
            };
            (partition, located)
        };
        Some(Mapped { tables, nodes, partitions: partitions.into_iter().map(located).collect() })
    }
}

/// The map of a model of this size.
pub fn map(shape: &Shape) -> Map {
    let mut map = Map::new();
    let mut put = |key: &[u8], row: &Attributes| map.put(key, &encode_item(row)).expect("rows are whole");
    for NodeAddress { id, zone, host, port_base, shards } in addresses(shape, &vec![0; shape.nodes]) {
        let (store, replaces, life, since_ms) = (0, None, NodeLife::Up, 0);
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
            ..PartitionRow::catalogue(seats(shape, partition))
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
pub fn seats(shape: &Shape, partition: usize) -> Vec<Seat> {
    let seat =
        |(member, at)| Seat { member: MemberId(member), kind: MemberKind::Storage, place: place(at, 0) };
    (1..).zip(members(shape, partition)).map(seat).collect()
}
