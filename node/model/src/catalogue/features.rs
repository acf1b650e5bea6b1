//! Table features: indexes, a stream, TTL.
//!
//! They are part of the table's row. Partitions receive them through their own logs.
//! A global index is a hidden table ([`index_table`]), and so is the transaction ledger ([`ledger`]).

pub mod ledger;

use super::TableRow;
use crate::compact::Item;
use crate::ids::TableId;
use crate::index::{IndexKey, Projection, projected};
use crate::key::{KeyAttribute, KeySchema};
use crate::vector::{Distance, VectorIndex, has_row_key};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeSet;

/// The ledger of transactions.
pub const LEDGER: &str = ":transactions";

/// A table's features: indexes, stream and TTL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableFeatures {
    /// The table row version at which they took effect; 0 if there never were any.
    pub version: u64,
    /// The version that all partitions have received.
    pub told: u64,
    /// What the table is for.
    pub role: Role,
    /// Its local indexes.
    pub local: Vec<LocalIndex>,
    /// Its global indexes, both [secondary](Self::secondary) and [vector](Self::vectors) indexes. The hidden table of a
    /// vector index lists that index, so that its partitions know the definition.
    pub global: Vec<GlobalIndex>,
    /// Its last stream, on or off.
    pub stream: Option<Stream>,
    /// Its TTL setting, if enabled.
    pub expiry: Option<Expiry>,
}

/// What a table is for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// For items of users.
    #[default]
    Table,
    /// Holds the rows of a global index, derived from its base table.
    Index,
    /// For transactions.
    Ledger,
}

/// A local index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalIndex {
    /// The id in its rows' keys: 1 to [`LOCAL_INDEXES_MAX`](crate::limits::LOCAL_INDEXES_MAX).
    pub id: u8,
    /// Its name.
    pub name: String,
    /// Its sort key. The partition key is that of the table.
    pub sort: KeyAttribute,
    /// Its projection.
    pub projection: Projection,
}

/// A global index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GlobalIndex {
    /// Its name.
    pub name: String,
    /// Its hidden table.
    pub table: TableId,
    /// Its lifecycle state.
    pub status: IndexStatus,
    /// When it was requested, in Unix milliseconds.
    pub made_ms: u64,
    /// What it finds items by.
    pub kind: IndexKind,
    /// Its projection.
    pub projection: Projection,
}

/// The kinds of global indexes. They share one lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexKind {
    /// A global secondary index with this key.
    Secondary(IndexKey),
    /// A vector index.
    Vector {
        /// The attribute that holds the vector.
        attribute: String,
        /// The length of the vector.
        dimensions: usize,
        /// The distance function.
        distance: Distance,
        /// The attribute whose value every search must give.
        hash: Option<KeyAttribute>,
        /// The attributes that a search may filter by.
        filters: Vec<KeyAttribute>,
    },
}

/// A global index's lifecycle state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexStatus {
    /// Its hidden table is being created.
    Creating,
    /// It receives changes while existing items are backfilled.
    Backfilling,
    /// The backfill is complete.
    Active,
    /// Its hidden table is being deleted.
    Deleting,
}

/// A stream of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stream {
    /// What its records hold.
    pub view: StreamView,
    /// The version of the row that switched it on.
    pub since: u64,
    /// When that was, in milliseconds since the Unix epoch: its label.
    pub made_ms: u64,
    /// Whether the stream is enabled.
    pub is_on: bool,
}

/// What the records of a stream hold.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamView {
    /// The key of the item.
    KeysOnly,
    /// The item after the change.
    NewImage,
    /// The item before the change.
    OldImage,
    /// Both.
    NewAndOldImages,
}

/// A table's TTL setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The attribute with the expiry time, in Unix seconds.
    pub attribute: String,
}

/// The hidden table of a global index. Names that users give have no colon.
pub fn index_table(table: &str, index: &str) -> String {
    format!("{table}:{index}")
}

/// Whether a table is hidden from users.
pub fn is_hidden(table: &str) -> bool {
    table.contains(':')
}

impl StreamView {
    /// All of them.
    pub const ALL: [StreamView; 4] =
        [StreamView::KeysOnly, StreamView::NewImage, StreamView::OldImage, StreamView::NewAndOldImages];

    /// Its name in DynamoDB's API.
    pub fn name(self) -> &'static str {
        match self {
            StreamView::KeysOnly => "KEYS_ONLY",
            StreamView::NewImage => "NEW_IMAGE",
            StreamView::OldImage => "OLD_IMAGE",
            StreamView::NewAndOldImages => "NEW_AND_OLD_IMAGES",
        }
    }

    /// Parses that name.
    pub fn from_name(name: &str) -> Option<StreamView> {
        StreamView::ALL.into_iter().find(|view| view.name() == name)
    }
}

impl Projection {
    /// Its name in DynamoDB's API.
    pub fn name(&self) -> &'static str {
        match self {
            Projection::All => "ALL",
            Projection::KeysOnly => "KEYS_ONLY",
            Projection::Include(_) => "INCLUDE",
        }
    }
}

impl From<VectorIndex> for GlobalIndex {
    fn from(index: VectorIndex) -> GlobalIndex {
        let VectorIndex { name, attribute, dimensions, distance, hash, filters, projection } = index;
        GlobalIndex::new(
            name,
            IndexKind::Vector { attribute, dimensions, distance, hash, filters },
            projection,
        )
    }
}

impl GlobalIndex {
    /// An index as it is requested. The control plane assigns its hidden table and its time.
    pub fn new(name: impl Into<String>, kind: IndexKind, projection: Projection) -> GlobalIndex {
        let name = name.into();
        GlobalIndex {
            name,
            table: TableId::default(),
            status: IndexStatus::Creating,
            made_ms: 0,
            kind,
            projection,
        }
    }

    /// Whether this is a vector index.
    pub fn is_vector(&self) -> bool {
        matches!(self.kind, IndexKind::Vector { .. })
    }

    /// The key, if this is a secondary index.
    pub fn key(&self) -> Option<&IndexKey> {
        match &self.kind {
            IndexKind::Secondary(key) => Some(key),
            IndexKind::Vector { .. } => None,
        }
    }

    /// The definition, if this is a vector index.
    pub fn vector(&self) -> Option<VectorIndex> {
        let IndexKind::Vector { attribute, dimensions, distance, hash, filters } = &self.kind else {
            return None;
        };
        Some(VectorIndex {
            hash: hash.clone(),
            filters: filters.clone(),
            projection: self.projection.clone(),
            ..VectorIndex::new(&self.name, attribute, *dimensions, *distance)
        })
    }

    /// The attributes whose types the index fixes: its key, or the search schema of a vector index.
    pub fn typed_attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        match &self.kind {
            IndexKind::Secondary(key) => key.partition.iter().chain(key.sort.as_slice()),
            IndexKind::Vector { hash, filters, .. } => hash.as_slice().iter().chain(filters.as_slice()),
        }
    }

    /// The attributes that form a row's key together with the table's key.
    pub fn row_key_attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        match &self.kind {
            IndexKind::Secondary(key) => key.partition.iter().chain(key.sort.as_slice()),
            IndexKind::Vector { hash, .. } => hash.as_slice().iter().chain([].as_slice()),
        }
    }

    /// Whether an item has a valid row key. Only a vector index may omit it nevertheless, for an invalid vector or filter.
    pub fn has_key_for(&self, item: &Item<'_>) -> bool {
        match &self.kind {
            IndexKind::Secondary(key) => matches!(key.indexed_values(&self.name, item), Ok(Some(_))),
            IndexKind::Vector { attribute, hash, .. } => {
                has_row_key(&self.name, attribute, hash.as_ref(), item)
            }
        }
    }

    /// The projected attributes; `None` for all. `schema` is the base table's.
    pub fn held<'a>(&'a self, schema: &'a KeySchema) -> Option<BTreeSet<&'a str>> {
        let vector = match &self.kind {
            IndexKind::Secondary(_) => None,
            IndexKind::Vector { attribute, .. } => Some(attribute.as_str()),
        };
        let keys = self.typed_attributes().chain([&schema.partition]).chain(&schema.sort);
        projected(&self.projection, keys.map(|key| key.name.as_str()).chain(vector))
    }
}

impl TableFeatures {
    /// Whether the table never had any features.
    pub fn is_none(&self) -> bool {
        self.version == 0
    }

    /// The global indexes that get changes.
    pub fn followed(&self) -> impl Iterator<Item = &GlobalIndex> {
        let is_followed =
            |index: &&GlobalIndex| matches!(index.status, IndexStatus::Backfilling | IndexStatus::Active);
        self.global.iter().filter(is_followed).filter(|_| self.role != Role::Index)
    }

    /// Whether an index of any kind and status has this name.
    pub fn has_index(&self, name: &str) -> bool {
        self.local.iter().any(|index| index.name == name)
            || self.global.iter().any(|index| index.name == name)
    }

    /// The global secondary indexes in any status, with their keys.
    pub fn secondary(&self) -> impl Iterator<Item = (&GlobalIndex, &IndexKey)> {
        self.global.iter().filter_map(|index| Some((index, index.key()?)))
    }

    /// The vector indexes in any status, with their definitions.
    pub fn vectors(&self) -> impl Iterator<Item = (&GlobalIndex, VectorIndex)> {
        self.global.iter().filter_map(|index| Some((index, index.vector()?)))
    }
}

impl TableRow {
    /// The definition of the vector index whose hidden table this is.
    #[doc(hidden)]
    pub fn stored_vector_index(&self) -> Option<VectorIndex> {
        if self.features.role == Role::Index { self.features.global.first()?.vector() } else { None }
    }
}

crate::from_archived!(ArchivedStreamView as StreamView);

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::catalogue::RowError;
    use crate::item::ItemView;
    use crate::key::KeyType;
    use crate::value::AttributeValue;

    fn key(name: &str, key_type: KeyType) -> KeyAttribute {
        KeyAttribute { name: name.to_owned(), key_type }
    }

    fn index(name: &str, status: IndexStatus) -> GlobalIndex {
        GlobalIndex {
            name: name.to_owned(),
            table: TableId(9),
            status,
            made_ms: 5,
            kind: IndexKind::Secondary(IndexKey {
                partition: vec![key("a", KeyType::S), key("b", KeyType::N)],
                sort: Vec::new(),
            }),
            projection: Projection::Include(vec!["c".into()]),
        }
    }

    /// Every feature enabled.
    pub fn all() -> TableFeatures {
        use IndexStatus::*;
        let sort = key("at", KeyType::B);
        TableFeatures {
            version: 7,
            told: 6,
            role: Role::Table,
            local: vec![LocalIndex { id: 5, name: "byTime".into(), sort, projection: Projection::All }],
            global: [Creating, Backfilling, Active, Deleting]
                .map(|status| index(&format!("{status:?}"), status))
                .to_vec(),
            stream: Some(Stream { view: StreamView::OldImage, since: 4, made_ms: 3, is_on: false }),
            expiry: Some(Expiry { attribute: "until".into() }),
        }
    }

    #[test]
    fn features_round_trip_through_items() {
        for features in [
            all(),
            TableFeatures { role: Role::Index, ..all() },
            TableFeatures { role: Role::Ledger, ..all() },
        ] {
            assert_eq!(TableFeatures::decode(&features.encode()), Ok(features));
        }
        assert_eq!(TableFeatures::decode(&TableFeatures::default().encode()), Ok(TableFeatures::default()));
        let projection = Projection::KeysOnly;
        let one = GlobalIndex { projection, ..index("i", IndexStatus::Active) };
        assert_eq!(GlobalIndex::decode(&one.encode()), Ok(one));
        assert_eq!(TableFeatures::decode(b"x"), Err(RowError { attribute: "duties" }));
    }

    #[test]
    fn the_rows_of_an_index_have_its_keys_and_those_of_its_table() {
        let schema = KeySchema { partition: key("id", KeyType::S), sort: Some(key("b", KeyType::N)) };
        let mut index = index("i", IndexStatus::Active);
        assert_eq!(index.held(&schema), Some(BTreeSet::from(["a", "b", "c", "id"])));
        index.projection = Projection::All;
        assert_eq!(index.held(&schema), None);
    }

    #[test]
    fn an_index_gets_changes_from_table_creation_until_deletion() {
        let features = all();
        let followed: Vec<&str> = features.followed().map(|index| index.name.as_str()).collect();
        assert_eq!(followed, ["Backfilling", "Active"]);
    }

    #[test]
    fn hidden_table_names_are_invalid_for_users() {
        assert_eq!(index_table("orders", "byCustomer"), "orders:byCustomer");
        assert!(is_hidden(&index_table("a", "b")) && is_hidden(LEDGER) && !is_hidden("orders"));
    }

    /// The names are part of the stored format, and absent features are not stored.
    #[test]
    fn the_names_of_features_are_frozen() {
        let names = |value: &AttributeValue| match value {
            AttributeValue::M(entries) => entries.iter().map(|entry| entry.name.clone()).collect::<Vec<_>>(),
            other => panic!("not a map: {other:?}"),
        };
        let attributes = ItemView::check(&all().encode()).unwrap().to_attributes();
        let first = |name: &str| match attributes.get(name) {
            Some(AttributeValue::L(values)) => names(&values[0]),
            Some(value) => names(value),
            None => panic!("{name} is absent"),
        };
        let whole = AttributeValue::M(attributes.clone().into_vec());
        assert_eq!(names(&whole), ["expiry", "global", "local", "stream", "told", "version"]);
        assert_eq!(first("local"), ["attributes", "id", "name", "projection", "sort_key", "sort_key_type"]);
        assert_eq!(first("stream"), ["is_on", "made_ms", "since", "view"]);
        assert_eq!(first("expiry"), ["attribute"]);
        let global = ["attributes", "made_ms", "name", "partition", "projection", "sort", "status", "table"];
        assert_eq!(first("global"), global);
    }
}
