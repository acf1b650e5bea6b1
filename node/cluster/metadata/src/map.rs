//! Tables by name, and their partitions by key.

mod lookup;

pub use lookup::LookupBuffers;

use crate::page::Entry;
use crate::route;
use crate::tree::{SearchResult, Tree};
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::catalogue::{
    NodeRow, PartitionRow, RowError, TableRow, TableStatus, nodes_prefix, partitions_prefix, security_prefix,
    tables_prefix, users_prefix,
};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::compact::Item;
use evenkeel_model::key::{collection_prefix, decode_key, encode_item_key};
use evenkeel_model::{
    Attributes, Ballot, ItemError, ItemView, KeySchema, KeyValue, MemberKind, NodeId, ShardAddr, TableId,
    encode_item,
};
use evenkeel_wire::message::{NodeAddress, PartitionLocation, RouteVersion};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Bytes of a table's id at the beginning of a route's key.
const TABLE_BYTES: usize = 8;

/// The tables, partitions, nodes and users of a cluster, and the partitions' locations.
#[derive(Debug)]
pub struct Map {
    /// Rows of tables, nodes, users and security settings, by their keys in the catalogue.
    pub(crate) rows: BTreeMap<Vec<u8>, Arc<[u8]>>,
    /// Their hashes, by the same keys.
    pub(crate) row_hashes: Tree,
    /// Partitions by [`route_key`]. Each ends where the next one begins.
    pub(crate) routes: Tree,
    /// Tables by name.
    tables: HashMap<String, KnownTable>,
    /// Each table's creation time, in milliseconds since the Unix epoch.
    made_ms: HashMap<TableId, u64>,
    nodes: BTreeMap<NodeId, NodeRow>,
    /// The same nodes' addresses, as returned by lookups.
    addresses: FxHashMap<NodeId, NodeAddress>,
    /// Partitions without a table, by their keys in the catalogue. A table's row is written after those of its
    /// partitions.
    waiting: SortedMap<Vec<u8>, PartitionRow>,
    /// The tables that are the remnants of deleted ones.
    remnants: BTreeSet<TableId>,
    /// Those added since [`Map::take_missing_routes`].
    new_remnants: Vec<TableId>,
    kinds: [(Kind, Vec<u8>); 5],
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRow {
    /// It is not a stored item.
    #[error(transparent)]
    Item(#[from] ItemError),
    /// The row does not match its key.
    #[error(transparent)]
    Row(#[from] RowError),
}

#[derive(Debug)]
struct KnownTable {
    id: TableId,
    row: Arc<[u8]>,
    /// Boxed, because few lookups need it.
    schema: Box<KeySchema>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Table,
    Partition,
    Node,
    User,
    Security,
}

/// The table's id, and then the encoded key.
pub(crate) fn route_key(table: TableId, key: &[u8]) -> Vec<u8> {
    [table.0.to_be_bytes().as_slice(), key].concat()
}

/// Whether two route versions refer to the same partition and generation.
pub(crate) fn is_same(one: RouteVersion, other: RouteVersion) -> bool {
    (one.partition, one.generation) == (other.partition, other.generation)
}

impl Default for Map {
    fn default() -> Map {
        Map::new()
    }
}

impl Map {
    pub fn new() -> Map {
        let kinds = [
            (Kind::Table, tables_prefix()),
            (Kind::Partition, partitions_prefix()),
            (Kind::Node, nodes_prefix()),
            (Kind::User, users_prefix()),
            (Kind::Security, security_prefix()),
        ];
        Map {
            rows: BTreeMap::new(),
            row_hashes: Tree::new(|_, hash| [u64::from_le_bytes(hash.try_into().expect("eight bytes")), 0]),
            routes: Tree::new(route::hashes),
            tables: HashMap::new(),
            made_ms: HashMap::new(),
            nodes: BTreeMap::new(),
            addresses: FxHashMap::default(),
            waiting: SortedMap::new(),
            remnants: BTreeSet::new(),
            new_remnants: Vec::new(),
            kinds,
        }
    }

    /// Applies a catalogue row, given as encoded key and stored item. A full load is faster if tables come first.
    ///
    /// # Errors
    /// The row is invalid; lookups are unaffected. If it is a valid stored item, it is still passed to other maps,
    /// because newer releases may be able to read it.
    pub fn put(&mut self, key: &[u8], item: &[u8]) -> Result<(), InvalidRow> {
        let Some(kind) = self.kind_of(key) else { return Ok(()) };
        let attributes = ItemView::parse(item)?.to_attributes();
        if let Kind::Partition = kind {
            let row = PartitionRow::from_attributes(&attributes)?;
            if self.made_ms.contains_key(&row.table) {
                self.place(&location_of(&row));
            } else if row.table != TableId::CATALOGUE {
                self.waiting.insert(key.to_vec(), row);
            }
            return Ok(());
        }
        let mut attributes = attributes.into_vec();
        if matches!(kind, Kind::Table) {
            TableRow::retain_routing_tags(&mut attributes);
        }
        // Omit the write timestamp, so that equal rows have equal bytes everywhere.
        self.put_row(key, &encode_item(&Attributes::new(attributes)))
    }

    /// Stores a table, node or user row in the form exchanged between maps.
    pub(crate) fn put_row(&mut self, key: &[u8], row: &[u8]) -> Result<(), InvalidRow> {
        let kind = match self.kind_of(key) {
            Some(Kind::Partition) | None => return Ok(()),
            Some(kind) => kind,
        };
        let row: Arc<[u8]> = Arc::from(row);
        self.row_hashes.put(key, &xxh3_64_with_seed(&row, xxh3_64(key)).to_le_bytes());
        self.rows.insert(key.to_vec(), Arc::clone(&row));
        let attributes = ItemView::parse(&row)?.to_attributes();
        match kind {
            Kind::Table => self.add_table(TableRow::from_attributes(&attributes)?, row),
            Kind::Node => {
                let node = NodeRow::from_attributes(&attributes)?;
                self.addresses.insert(node.id, address_of(&node));
                self.nodes.insert(node.id, node);
            }
            Kind::Partition | Kind::User | Kind::Security => {}
        }
        Ok(())
    }

    fn add_table(&mut self, table: TableRow, row: Arc<[u8]>) {
        let TableRow { id, name, schema, created_ms, status, .. } = table;
        if remnant_of(&name).is_some() && self.remnants.insert(id) && status == TableStatus::Active {
            self.new_remnants.push(id);
        }
        let former = self.tables.insert(name, KnownTable { id, row, schema: Box::new(schema) });
        if let Some(former) = former.filter(|former| former.id != id) {
            self.drop_partitions(former.id);
        }
        if self.made_ms.insert(id, created_ms).is_some() {
            return;
        }
        type Rows = SortedMap<Vec<u8>, PartitionRow>;
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (own, others): (Rows, Rows) = waiting.partition(|(_, partition)| partition.table == id);
        self.waiting = others;
        for partition in own.values() {
            self.place(&location_of(partition));
        }
    }

    /// Applies the deletion of a catalogue row. A table's partitions are removed with it. A split partition has already
    /// been replaced by its left child.
    pub fn remove(&mut self, key: &[u8]) {
        self.waiting.remove(key);
        if self.rows.remove(key).is_none() {
            return;
        }
        self.row_hashes.remove(key);
        let name = name_in(key).unwrap_or_default();
        match self.kind_of(key) {
            Some(Kind::Table) => {
                if let Some(table) = self.tables.remove(&name) {
                    if remnant_of(&name).is_some() {
                        self.remnants.remove(&table.id);
                    }
                    self.drop_partitions(table.id);
                }
            }
            Some(Kind::Node) => {
                if let Ok(id) = name.parse() {
                    self.nodes.remove(&NodeId(id));
                    self.addresses.remove(&NodeId(id));
                }
            }
            Some(Kind::Partition | Kind::User | Kind::Security) | None => {}
        }
    }

    /// Whether a remnant has arrived after its table's routes were removed. The caller must then load them again.
    pub fn take_missing_routes(&mut self) -> bool {
        std::mem::take(&mut self.new_remnants).into_iter().any(|id| self.owner(id, b"").is_none())
    }

    fn drop_partitions(&mut self, table: TableId) {
        if self.remnants.contains(&table) {
            return;
        }
        self.made_ms.remove(&table);
        let beginning = table.0.to_be_bytes();
        let from = self.routes.from(self.routes.rank(&beginning));
        let own = from.take_while(|route| route.begins_with(&beginning));
        let own: Vec<Vec<u8>> = own.map(|route| route.key_suffix(0)).collect();
        for key in &own {
            self.routes.remove(key);
        }
    }

    /// Sets a partition's location from the catalogue, unless its leader has reported a newer one.
    pub(crate) fn place(&mut self, location: &PartitionLocation) {
        let key = route_key(location.table, &location.lower);
        let is_newer = |known: RouteVersion| is_same(known, location.word) && known > location.word;
        if !self.routes.get(&key).map(route::word).is_some_and(is_newer) {
            self.routes.put(&key, &route::write(location));
        }
    }

    /// Applies a leader's route update, direct or relayed. Returns whether it changed the map. Only the catalogue can
    /// add partitions.
    pub fn merge_route(&mut self, location: &PartitionLocation) -> bool {
        let key = route_key(location.table, &location.lower);
        let is_older = |known: RouteVersion| is_same(known, location.word) && known < location.word;
        let is_new = self.routes.get(&key).map(route::word).is_some_and(is_older);
        if is_new {
            self.routes.put(&key, &route::write(location));
        }
        is_new
    }

    /// The partition that owns an encoded key: the last one that begins at the key, or below it.
    pub fn owner(&self, table: TableId, key: &[u8]) -> Option<PartitionLocation> {
        // Appending a 0 gives a key's immediate successor.
        self.last_before(table, &[table.0.to_be_bytes().as_slice(), key, &[0]].concat())
    }

    /// The partition that owns the greatest keys below an encoded key, or the last one if there is no bound.
    pub fn below(&self, table: TableId, upper: Option<&[u8]>) -> Option<PartitionLocation> {
        let next = TableId(table.0.saturating_add(1));
        self.last_before(table, &upper.map_or_else(|| route_key(next, b""), |upper| route_key(table, upper)))
    }

    /// The partition that begins at this encoded key.
    pub fn get(&self, table: TableId, lower: &[u8]) -> Option<PartitionLocation> {
        self.ceiling(table, lower).filter(|found| found.lower == lower)
    }

    /// The first partition that begins at an encoded key, or above it.
    pub fn ceiling(&self, table: TableId, key: &[u8]) -> Option<PartitionLocation> {
        let mut routes = self.routes.from(self.routes.rank(&route_key(table, key)));
        let route = routes.next()?;
        route.begins_with(&table.0.to_be_bytes()).then(|| to_location(route, routes.next()))
    }

    /// The first partition that begins above an encoded key.
    pub fn above(&self, table: TableId, key: &[u8]) -> Option<PartitionLocation> {
        self.ceiling(table, &[key, &[0]].concat())
    }

    /// The partitions of a table that own keys with this prefix, in order.
    pub fn with_prefix(&self, table: TableId, prefix: &[u8]) -> impl Iterator<Item = PartitionLocation> {
        let all = self.between(table, prefix, None);
        all.take_while(move |entry| entry.lower.as_slice() <= prefix || entry.lower.starts_with(prefix))
    }

    /// The partitions of a table that own keys from `lower` on and before `upper`, in order.
    pub fn between(
        &self,
        table: TableId,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> impl Iterator<Item = PartitionLocation> {
        let first = self.owner(table, lower).map_or_else(Vec::new, |owner| owner.lower);
        let mut routes = self.routes.from(self.routes.rank(&route_key(table, &first))).peekable();
        std::iter::from_fn(move || {
            let route = routes.next()?;
            let location = to_location(route, routes.peek().copied());
            let is_wanted = upper.is_none_or(|upper| location.lower.as_slice() < upper);
            (location.table == table && is_wanted).then_some(location)
        })
    }

    fn last_before(&self, table: TableId, end: &[u8]) -> Option<PartitionLocation> {
        location_in(table, self.routes.last_before(end)?)
    }

    /// All nodes, by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.values()
    }

    /// The rows of tables, nodes or users that begin with this prefix, each with its key.
    pub fn rows<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let from = self.rows.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let of_prefix = from.take_while(move |(key, _)| key.starts_with(prefix));
        of_prefix.map(|(key, row)| (key.as_slice(), &**row))
    }

    /// A table's creation time, in milliseconds since the Unix epoch.
    pub fn made_ms(&self, table: TableId) -> Option<u64> {
        self.made_ms.get(&table).copied()
    }

    pub fn table_count(&self) -> usize {
        self.tables.len()
    }

    pub fn partition_count(&self) -> usize {
        self.routes.len()
    }

    pub fn partition_bytes(&self) -> usize {
        self.routes.bytes()
    }

    fn kind_of(&self, key: &[u8]) -> Option<Kind> {
        self.kinds.iter().find(|(_, prefix)| key.starts_with(prefix)).map(|(kind, _)| *kind)
    }
}

/// The identifying part of a row key: a table name, or the digits of a node id.
fn name_in(key: &[u8]) -> Option<String> {
    match decode_key(key)? {
        (_, Some(KeyValue::S(name))) => Some(name),
        _ => None,
    }
}

/// A partition that was found, if it is one of this table.
fn location_in(table: TableId, (route, next): SearchResult<'_>) -> Option<PartitionLocation> {
    (route.beginning() == table.0.to_be_bytes()).then(|| to_location(route, next))
}

/// Builds a partition's location from its entry and the next one.
pub(crate) fn to_location(route: Entry<'_>, next: Option<Entry<'_>>) -> PartitionLocation {
    let mut location = PartitionLocation::default();
    read_location(route, next, &mut location);
    location
}

/// The same, reusing the memory of another location.
fn read_location(route: Entry<'_>, next: Option<Entry<'_>>, location: &mut PartitionLocation) {
    let table: [u8; TABLE_BYTES] = route.beginning();
    location.table = TableId(u64::from_be_bytes(table));
    route.copy_key(TABLE_BYTES, &mut location.lower);
    match next.filter(|next| next.beginning() == table) {
        Some(next) => next.copy_key(TABLE_BYTES, location.upper.get_or_insert_default()),
        None => location.upper = None,
    }
    route::read(route.value, location);
}

/// A partition's location according to the catalogue.
fn location_of(row: &PartitionRow) -> PartitionLocation {
    let of_kind = |kind: MemberKind| -> Vec<ShardAddr> {
        row.replicas
            .iter()
            .filter(|descriptor| descriptor.kind == kind)
            .map(|descriptor| descriptor.place)
            .collect()
    };
    PartitionLocation {
        table: row.table,
        lower: row.lower.clone(),
        upper: row.upper.clone(),
        word: RouteVersion {
            partition: row.id,
            generation: row.generation,
            version: 0,
            ballot: Ballot::default(),
        },
        copies: of_kind(MemberKind::Storage),
        logs: of_kind(MemberKind::Log),
    }
}

fn address_of(node: &NodeRow) -> NodeAddress {
    let NodeRow { id, port_base, shards, .. } = *node;
    NodeAddress { id, zone: node.zone.clone(), host: node.host.clone(), port_base, shards }
}

/// The encoded key of an untrusted item, or the smallest key with its partition key.
fn key_in(schema: &KeySchema, item: &[u8]) -> Option<Vec<u8>> {
    let item = Item::check(item).ok()?;
    let named = [Some(&schema.partition), schema.sort.as_ref()].into_iter().flatten();
    let known = named.filter_map(|key| Some((key.name.as_str(), item.get(&key.name)?.to_value())));
    let known: Attributes = known.collect();
    let first = || schema.partition.value_in(&known).ok().map(|partition| collection_prefix(&partition));
    encode_item_key(schema, &known).or_else(first)
}
