//! The in-memory cluster's catalogue and items.

use super::transactions::Part;
use evenkeel_metadata::Map;
use evenkeel_model::catalogue::{
    NodeRow, PartitionRow, PlannedSplit, TableRow, node_key, partition_key, table_key,
};
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::key::even_bounds;
use evenkeel_model::{
    Attributes, Ballot, ClusterId, Generation, ItemView, MemberId, MemberKind, NodeId, NodeStatus,
    PartitionId, ReplicaDescriptor, ShardAddr, ShardId, Slot, TableId, encode_item,
};
use evenkeel_wire::message::{ArchivedWriteToken, NodeAddress, PartitionLocation, RouteVersion, ShardState};
use std::collections::BTreeMap;

/// The id of every in-memory cluster.
pub const CLUSTER: ClusterId = ClusterId(77);

/// A partition's ID is its table's ID times this, plus its index.
const PARTITIONS_OF_A_TABLE_MAX: u64 = 100;

/// The cluster's state.
#[derive(Default)]
pub struct Data {
    /// All partitions; the catalogue is one of them.
    pub partitions: BTreeMap<PartitionId, Partition>,
    /// Where the nodes are.
    pub nodes: Vec<NodeAddress>,
    /// The nodes that serve metadata.
    pub servers: Vec<NodeId>,
    /// The protocol version in handshakes.
    pub version: u16,
    /// Request counts by node.
    pub asked: BTreeMap<NodeId, RequestCounts>,
    /// The route map, according to the catalogue.
    pub(super) map: Map,
    /// The number of tables created by clients.
    tables_created: u64,
}

/// A node's request counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Table and route look-ups.
    pub look_ups: u64,
    /// Item requests.
    pub requests: u64,
}

/// A partition and its items.
pub struct Partition {
    /// Where it is. The first replica leads.
    pub row: PartitionRow,
    /// The ballot round, incremented on leader changes.
    pub round: u64,
    /// Stored items by their encoded keys.
    pub items: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Its table; `None` for the catalogue.
    pub(super) table: Option<TableRow>,
    /// Write results by session and sequence number, to deduplicate retries.
    done: BTreeMap<(u128, u64), WriteResult>,
    /// Counts the writes of items.
    pub(super) written: Slot,
    /// The records of its table's stream.
    pub(super) records: Vec<(FeedPosition, Vec<u8>)>,
    /// The position after the last expired record.
    pub(super) trimmed: FeedPosition,
    /// The slot of the split that created it.
    pub(super) begins: Slot,
    /// The stream shards of its ancestors.
    pub(super) ended: Vec<ShardState>,
    /// Prepared transactions, by ID.
    pub(super) prepared: BTreeMap<u128, Part>,
    /// Hashes of committed transactions, by token.
    pub(super) names: BTreeMap<u128, u64>,
}

/// The content of a write response.
#[derive(Clone)]
pub(super) struct WriteResult {
    pub(super) old: Option<Vec<u8>>,
    pub(super) new: Option<Vec<u8>>,
}

/// The first replica of a partition.
pub(super) fn replica(node: NodeId) -> ReplicaDescriptor {
    let place = ShardAddr { node, shard: ShardId(0) };
    ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place }
}

impl Data {
    /// Adds a partition without items.
    pub(super) fn own(&mut self, row: PartitionRow) {
        let partition = Partition {
            row,
            round: 1,
            items: BTreeMap::new(),
            table: None,
            done: BTreeMap::new(),
            written: Slot(0),
            records: Vec::new(),
            trimmed: FeedPosition::default(),
            begins: Slot(0),
            ended: Vec::new(),
            prepared: BTreeMap::new(),
            names: BTreeMap::new(),
        };
        self.partitions.insert(partition.row.id, partition);
    }

    fn catalogue(&mut self) -> &mut Partition {
        self.partitions.get_mut(&PartitionId::CATALOGUE).expect("every cluster has one")
    }

    /// Writes a row of the catalogue.
    pub fn write_row(&mut self, key: Vec<u8>, row: &Attributes) {
        let row = encode_item(row);
        self.map.put(&key, &row).expect("it is a row of the catalogue");
        self.catalogue().items.insert(key, row);
    }

    /// Removes a row of the catalogue.
    pub fn remove_row(&mut self, key: &[u8]) {
        self.map.remove(key);
        self.catalogue().items.remove(key);
    }

    pub(super) fn join(&mut self, node: NodeAddress) {
        let NodeAddress { id, port_base, shards, .. } = node;
        let row = NodeRow {
            id,
            zone: node.zone.clone(),
            host: node.host.clone(),
            port_base,
            shards,
            store: id.0.into(),
            replaces: None,
            life: NodeStatus::Up,
            since_ms: 0,
        };
        self.write_row(node_key(id), &row.to_attributes());
        self.nodes.push(node);
    }

    /// The table of this name.
    pub fn table(&mut self, name: &str) -> Option<TableRow> {
        let row = self.catalogue().items.get(&table_key(name))?;
        let row = ItemView::parse(row).expect("it was encoded here").to_attributes();
        Some(TableRow::from_attributes(&row).expect("it was written here"))
    }

    /// Adds a table of this many partitions, spread over the nodes.
    pub fn add_table(&mut self, table: &TableRow, partitions: usize) {
        assert!(partitions as u64 <= PARTITIONS_OF_A_TABLE_MAX, "{partitions} partitions have no numbers");
        let lowers = even_bounds(partitions);
        for (index, lower) in lowers.iter().enumerate() {
            let node = self.nodes[index % self.nodes.len()].id;
            let partition = PartitionRow {
                table: table.id,
                lower: lower.clone(),
                upper: lowers.get(index + 1).cloned(),
                id: PartitionId(table.id.0 * PARTITIONS_OF_A_TABLE_MAX + index as u64),
                generation: Generation(1),
                founders: Vec::new(),
                replicas: vec![replica(node)],
                unmade: Vec::new(),
                split: None,
                parent: None,
            };
            self.write_row(partition_key(partition.id), &partition.to_attributes());
            self.own(partition);
        }
        self.write_table(table);
    }

    /// Splits a partition. The left child keeps the stream records.
    pub fn split(&mut self, id: PartitionId, split: &PlannedSplit) {
        let mut whole = self.partitions.remove(&id).expect("it is there");
        let [left, right] = whole.row.halves(split, whole.row.generation, &whole.row.replicas);
        self.remove_row(&partition_key(id));
        for half in [&left, &right] {
            self.write_row(partition_key(half.id), &half.to_attributes());
            self.own(half.clone());
        }
        // As on nodes, the split takes a slot, and both children continue after it.
        whole.written.0 += 1;
        let mut ended = whole.shards();
        let begins = whole.written;
        for shard in &mut ended {
            shard.ends = shard.ends.or(Some(whole.written));
        }
        let items = whole.items.split_off(&split.key);
        let table = whole.table.clone();
        let half = self.partitions.get_mut(&right.id).expect("it was added");
        (half.items, half.table, half.written, half.begins) = (items, table, begins, begins);
        self.partitions.insert(left.id, Partition { row: left, ended, begins, ..whole });
    }

    /// Writes a table's row and updates its partitions.
    pub fn write_table(&mut self, table: &TableRow) {
        self.write_row(table_key(&table.name), &table.to_attributes());
        let own = self.partitions.values_mut().filter(|partition| partition.row.table == table.id);
        for partition in own {
            partition.table = Some(table.clone());
            // The slot at which a disabled stream ends has no record.
            partition.written.0 += u64::from(table.features.stream.is_some_and(|stream| !stream.is_on));
        }
    }

    /// Removes a table and its partitions.
    pub fn remove_table(&mut self, table: &TableRow) {
        let is_own = |partition: &&Partition| partition.row.table == table.id;
        let own: Vec<PartitionId> = self.partitions.values().filter(is_own).map(|one| one.row.id).collect();
        for id in own {
            self.partitions.remove(&id);
            self.remove_row(&partition_key(id));
        }
        self.remove_row(&table_key(&table.name));
    }

    /// Allocates an ID for a table created by a client.
    pub(super) fn next_table(&mut self) -> TableId {
        self.tables_created += 1;
        // The client's own tests use lower IDs.
        TableId(1000 + self.tables_created)
    }
}

impl Partition {
    /// Its route, as its leader would report it.
    pub(super) fn location(&self) -> PartitionLocation {
        let PartitionRow { table, id: partition, generation, .. } = self.row;
        let of_kind = |kind: MemberKind| -> Vec<ShardAddr> {
            self.row
                .replicas
                .iter()
                .filter(|descriptor| descriptor.kind == kind)
                .map(|descriptor| descriptor.place)
                .collect()
        };
        let ballot = Ballot { round: self.round, replica: self.row.replicas[0].member.0 };
        PartitionLocation {
            table,
            lower: self.row.lower.clone(),
            upper: self.row.upper.clone(),
            word: RouteVersion { partition, generation, version: 1, ballot },
            copies: of_kind(MemberKind::Storage),
            logs: of_kind(MemberKind::Log),
        }
    }

    /// The result of the write with this token, if applied.
    pub(super) fn done(&self, token: &ArchivedWriteToken) -> Option<&WriteResult> {
        let name = (u128::from(token.session), u64::from(token.sequence));
        self.done.get(&name)
    }

    /// Keeps a write's result for as long as its client may retry.
    pub(super) fn keep(&mut self, token: &ArchivedWriteToken, done: WriteResult) {
        let session = u128::from(token.session);
        let lowest = u64::from(token.lowest);
        self.done.retain(|(writer, sequence), _| *writer != session || *sequence >= lowest);
        self.done.insert((session, token.sequence.into()), done);
    }
}
