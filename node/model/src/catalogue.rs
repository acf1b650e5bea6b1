//! The cluster catalogue: tables and partitions, stored as items of partition 0.
//!
//! The catalogue is an ordinary table with a string partition key and a string sort key:
//!
//! | pk | sk | row |
//! |---|---|---|
//! | `table` | table name | [`TableRow`] |
//! | `global` | table name | its replicas in other regions, `global::GlobalTableRow` |
//! | `partition` | partition id, 20 digits | [`PartitionRow`] |
//! | `node` | node id, 10 digits | [`NodeRow`] |
//! | `sequence` | `id` | the highest allocated id, [`SequenceRow`] |
//! | `told` | table id, 20 digits | the settings version that all its partitions have, [`SettingsAckRow`] |
//! | `user` | user name | [`UserRow`] |
//! | `security` | setting name | [`SecurityRow`] |
//! | `recovery` | table id, 20 digits | point-in-time recovery settings, [`RecoveryRow`] |
//! | `origin` | partition id, 20 digits | the source of a partition being restored, [`OriginRow`] |
//!
//! This module only converts rows to and from attributes; the control plane writes them. A partition's own log is
//! authoritative for its membership. Its row lists the members at the time of writing, which callers try first.

use crate::ids::{Generation, MemberId, NodeId, PartitionId, ShardId, TableId};
use crate::key::{KeyAttribute, KeySchema, KeyType, KeyValue, collection_prefix, encode_key};
use crate::place::{MemberKind, ReplicaDescriptor, ShardAddr};
use crate::system_rows::SystemRange;
use crate::value::{AttributeValue, Attributes};

#[doc(hidden)]
pub mod enrollment;
pub mod features;
#[doc(hidden)]
pub mod global;
mod nodes;
pub mod pairing;
mod partition_settings;
mod permissions;
#[doc(hidden)]
pub mod quotas;
mod reader;
mod recovery;
mod security;
mod settings;
mod splits;
#[doc(hidden)]
pub mod streams;
#[doc(hidden)]
pub mod stretched;
mod table;
#[doc(hidden)]
pub mod timelines;
mod users;
#[doc(hidden)]
pub mod zones;

pub use features::{TableFeatures, is_hidden};
pub use nodes::*;
pub use partition_settings::*;
pub use permissions::*;
pub use recovery::*;
pub use security::*;
pub use settings::*;
pub use splits::*;
pub use table::{
    ArchivedThroughput, TableRow, TableStatus, Throughput, ThroughputResolver, UnknownAttributes,
};
pub use users::*;

pub use reader::RowError;
pub(crate) use reader::{Reader, integer, integer_in, map, text};

const TABLE: &str = "table";
const PARTITION: &str = "partition";
const SEQUENCE: &str = "sequence";
const USER: &str = "user";

/// The key schema of the catalogue itself.
pub fn schema() -> KeySchema {
    let attribute = |name: &str| KeyAttribute { name: name.to_owned(), key_type: KeyType::S };
    KeySchema { partition: attribute("pk"), sort: Some(attribute("sk")) }
}

fn row_key(kind: &str, name: &str) -> Vec<u8> {
    encode_key(&KeyValue::S(kind.to_owned()), Some(&KeyValue::S(name.to_owned())))
}

/// Key of a table's row.
pub fn table_key(name: &str) -> Vec<u8> {
    row_key(TABLE, name)
}

/// Key of a partition's row.
pub fn partition_key(id: PartitionId) -> Vec<u8> {
    row_key(PARTITION, &format!("{:020}", id.0))
}

/// Key of the id allocator's row.
pub fn sequence_key() -> Vec<u8> {
    row_key(SEQUENCE, "id")
}

/// The common prefix of the keys of all tables' rows, which sort by table name.
pub fn tables_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(TABLE.to_owned()))
}

/// The common prefix of the keys of all partitions' rows.
pub fn partitions_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(PARTITION.to_owned()))
}

/// A partition: a contiguous range of one table's encoded keys, and the location of its replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionRow {
    /// The table it belongs to.
    pub table: TableId,
    /// Inclusive lower bound; empty for the first partition.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` for the last partition.
    pub upper: Option<Vec<u8>>,
    /// Its identity.
    pub id: PartitionId,
    /// Counts changes of range or owner.
    pub generation: Generation,
    /// Its group's initial members.
    pub founders: Vec<ReplicaDescriptor>,
    /// Its members; the first one should lead.
    pub replicas: Vec<ReplicaDescriptor>,
    /// Members not yet known to have been created.
    pub unmade: Vec<MemberId>,
    /// The planned split. Recorded before the group is asked to split, and kept until the children have rows.
    pub split: Option<PlannedSplit>,
    /// The partition it was split from.
    pub parent: Option<PartitionId>,
}

/// The highest table or partition id allocated so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SequenceRow {
    /// That id.
    pub last: u64,
}

impl PartitionRow {
    /// The catalogue's own partition, which owns every key of the catalogue.
    pub fn catalogue(replicas: Vec<ReplicaDescriptor>) -> PartitionRow {
        PartitionRow {
            table: TableId::CATALOGUE,
            lower: Vec::new(),
            upper: None,
            id: PartitionId::CATALOGUE,
            generation: Generation(1),
            founders: replicas.clone(),
            replicas,
            unmade: Vec::new(),
            split: None,
            parent: None,
        }
    }

    /// Whether the partition owns this encoded key.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// Whether a split at this key leaves both children key space for system rows, and the existing ones in the left
    /// child.
    pub fn may_part_at(&self, key: &[u8]) -> bool {
        let own = SystemRange::of(&self.lower);
        let right = SystemRange::of(key);
        let has_room = self.upper.as_deref().is_none_or(|upper| right.end() <= upper);
        own.end() <= key && self.owns(key) && has_room
    }

    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let mut pairs = vec![
            ("pk", text(PARTITION)),
            ("sk", text(&format!("{:020}", self.id.0))),
            ("id", integer(self.id.0)),
            ("table", integer(self.table.0)),
            ("lower", AttributeValue::B(self.lower.clone())),
            ("generation", integer(self.generation.0.into())),
            ("founders", descriptors(&self.founders)),
            ("replicas", descriptors(&self.replicas)),
        ];
        if let Some(upper) = &self.upper {
            pairs.push(("upper", AttributeValue::B(upper.clone())));
        }
        // In a list of their own, so that clients of earlier builds can read the members.
        let logs = self.replicas.iter().filter(|descriptor| descriptor.kind == MemberKind::Log);
        let logs: Vec<MemberId> = logs.map(|descriptor| descriptor.member).collect();
        for (name, members) in [("logs", &logs), ("unmade", &self.unmade)] {
            if !members.is_empty() {
                let members = members.iter().map(|member| integer(member.0.into()));
                pairs.push((name, AttributeValue::L(members.collect())));
            }
        }
        if let Some(split) = &self.split {
            pairs.extend(split.to_pairs());
        }
        if let Some(parent) = self.parent {
            pairs.push(("parent", integer(parent.0)));
        }
        pairs.into_iter().collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<PartitionRow, RowError> {
        let row = Reader::new(attributes);
        let mut replicas = row.list("replicas", descriptor)?;
        let logs = row.members_if_any("logs")?;
        for descriptor in replicas.iter_mut().filter(|descriptor| logs.contains(&descriptor.member)) {
            descriptor.kind = MemberKind::Log;
        }
        Ok(PartitionRow {
            table: TableId(row.integer("table")?),
            lower: row.binary("lower")?,
            upper: row.has("upper").then(|| row.binary("upper")).transpose()?,
            id: PartitionId(row.integer("id")?),
            generation: Generation(row.integer("generation")?),
            founders: row.list("founders", descriptor)?,
            replicas,
            unmade: row.members_if_any("unmade")?,
            split: PlannedSplit::from_row(&row)?,
            parent: row.integer_if_any("parent")?.map(PartitionId),
        })
    }
}

/// The initial members that load restored content: the only one, or the first two of three. So every majority includes
/// one with the full content.
pub fn loaders(initial_members: &[ReplicaDescriptor]) -> &[ReplicaDescriptor] {
    &initial_members[..initial_members.len().min(2)]
}

/// Encodes members as a list of number triples, without their kind.
fn descriptors(descriptors: &[ReplicaDescriptor]) -> AttributeValue {
    let one = |descriptor: &ReplicaDescriptor| {
        let numbers = [descriptor.member.0, descriptor.place.node.0, descriptor.place.shard.0.into()];
        AttributeValue::L(numbers.into_iter().map(|number| integer(number.into())).collect())
    };
    AttributeValue::L(descriptors.iter().map(one).collect())
}

fn descriptor(value: &AttributeValue) -> Option<ReplicaDescriptor> {
    let AttributeValue::L(numbers) = value else { return None };
    let [member, node, shard] = numbers.as_slice() else { return None };
    let place = ShardAddr { node: NodeId(integer_in(node)?), shard: ShardId(integer_in(shard)?) };
    Some(ReplicaDescriptor { member: MemberId(integer_in(member)?), kind: MemberKind::Storage, place })
}

impl SequenceRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        [("pk", text(SEQUENCE)), ("sk", text("id")), ("last", integer(self.last))].into_iter().collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<SequenceRow, RowError> {
        Ok(SequenceRow { last: Reader::new(attributes).integer("last")? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn table() -> TableRow {
        let schema = KeySchema {
            partition: KeyAttribute { name: "customer".into(), key_type: KeyType::S },
            sort: Some(KeyAttribute { name: "at".into(), key_type: KeyType::N }),
        };
        TableRow {
            status: TableStatus::Creating,
            created_ms: 1_700_000_000_123,
            throughput: Some(Throughput { read_units: 5, write_units: 6 }),
            deletion_protection: true,
            ..TableRow::new(TableId(7), "orders", schema)
        }
    }

    #[test]
    fn rows_round_trip_through_items() {
        let tags = [("team", "sea"), ("cost", "")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let on_demand = TableRow {
            throughput: None,
            on_demand_since_ms: Some(5),
            tags: tags.into_iter().collect(),
            ..table()
        };
        let rates = |read_units| Rates { read_units, write_units: Some(4) };
        let set = TableRow {
            settings: TableSettings {
                class: Some(TableClass::StandardInfrequentAccess),
                class_changed_ms: Some(3),
                on_demand_max: rates(None),
                warm: rates(Some(2)),
                restored: Some(Restored { source: TableId(5), at_ms: 4 }),
                import: Some(ImportStage::Complete),
            },
            is_split: true,
            features: features::tests::all(),
            ..table()
        };
        assert!(table().to_attributes().get("duties").is_none(), "earlier programs had none");
        for row in [table(), on_demand, set] {
            assert_eq!(TableRow::from_attributes(&row.to_attributes()), Ok(row));
        }
        let descriptor = |member, kind, node| {
            let place = ShardAddr { node: NodeId(node), shard: ShardId(2) };
            ReplicaDescriptor { member: MemberId(member), kind, place }
        };
        let storage = MemberKind::Storage;
        let last = PartitionRow::catalogue(vec![
            descriptor(1, storage, 1),
            descriptor(2, storage, 2),
            descriptor(3, storage, 3),
        ]);
        let replicas = vec![descriptor(4, MemberKind::Log, 7), descriptor(2, storage, 2)];
        let first = PartitionRow {
            id: PartitionId(9),
            upper: Some(vec![8]),
            replicas,
            unmade: vec![MemberId(4)],
            split: Some(PlannedSplit { key: vec![5], left: PartitionId(10), right: PartitionId(11) }),
            parent: Some(PartitionId(6)),
            ..last.clone()
        };
        for row in [first, last] {
            assert_eq!(PartitionRow::from_attributes(&row.to_attributes()), Ok(row));
        }
    }

    #[test]
    fn the_member_encoding_is_frozen() {
        let place = ShardAddr { node: NodeId(7), shard: ShardId(2) };
        let numbers = AttributeValue::L([4u64, 7, 2].map(integer).to_vec());
        for kind in [MemberKind::Storage, MemberKind::Log] {
            let row = PartitionRow::catalogue(vec![ReplicaDescriptor { member: MemberId(4), kind, place }]);
            let replicas = AttributeValue::L(vec![numbers.clone()]);
            assert_eq!(row.to_attributes().get("replicas"), Some(&replicas), "{kind:?}");
        }
    }

    #[test]
    fn a_split_key_leaves_both_children_space_for_system_rows() {
        let bound = |hash: u64, rest: &[u8]| [&hash.to_be_bytes()[..], rest].concat();
        let lower = bound(7, b"");
        let upper = Some(bound(9, b"S"));
        let row = PartitionRow { lower, upper, ..PartitionRow::catalogue(Vec::new()) };
        for (key, may) in [
            (bound(7, b""), false),
            (bound(7, &[0, 0, 0, 2, 5]), false),
            (bound(7, &[0, 0, 0, 0xFF]), true),
            (bound(7, b"S"), true),
            (bound(9, b""), true),
            (bound(9, b"Sa"), false),
            (bound(6, b"S"), false),
        ] {
            assert_eq!(row.may_part_at(&key), may, "{key:?}");
        }
        let upper = Some(bound(9, &[0, 0, 0, 5]));
        assert!(!PartitionRow { upper, ..row }.may_part_at(&bound(9, b"")), "there is no room behind it");
    }

    #[test]
    fn a_row_without_an_attribute_names_it() {
        assert_eq!(TableRow::from_attributes(&Attributes::default()), Err(RowError { attribute: "id" }));
    }

    #[test]
    fn row_keys_start_with_their_prefixes() {
        assert!(table_key("orders").starts_with(&tables_prefix()));
        assert!(partition_key(PartitionId(3)).starts_with(&partitions_prefix()));
        assert_eq!(
            crate::key::encode_item_key(&schema(), &table().to_attributes()),
            Some(table_key("orders"))
        );
    }
}
