//! Tables with features, and keys as clients encode them.

use super::{ID, Items, World, row};
use evenkeel_host::Mutant;
use evenkeel_model::catalogue::features::{
    Expiry, GlobalIndex, IndexKind, IndexStatus, LocalIndex, Stream, StreamView,
};
use evenkeel_model::catalogue::{TableFeatures, TableRow};
use evenkeel_model::compact::Format;
use evenkeel_model::index::{IndexKey, Projection};
use evenkeel_model::key::encode_key;
use evenkeel_model::system_rows::SystemRange;
use evenkeel_model::{
    AttributeValue, Attributes, KeyAttribute, KeySchema, KeyType, KeyValue, TableId, compact, encode_item,
};
use evenkeel_partition::WriteError;
use evenkeel_partition::mutants;
use evenkeel_storage::RangeQuery;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);

fn attribute(name: &str, key_type: KeyType) -> KeyAttribute {
    KeyAttribute { name: name.to_owned(), key_type }
}

/// A stream with old and new images, enabled at this version.
pub fn stream(since: u64) -> TableFeatures {
    let stream = Stream { view: StreamView::NewAndOldImages, since, made_ms: 0, is_on: true };
    TableFeatures { stream: Some(stream), ..TableFeatures::default() }
}

/// A keys-only global index on `group`.
pub fn by_group(table: u64) -> TableFeatures {
    let index = GlobalIndex {
        name: "byGroup".into(),
        table: TableId(table),
        status: IndexStatus::Active,
        made_ms: 0,
        kind: IndexKind::Secondary(IndexKey {
            partition: vec![attribute("group", KeyType::S)],
            sort: Vec::new(),
        }),
        projection: Projection::KeysOnly,
    };
    TableFeatures { global: vec![index], ..TableFeatures::default() }
}

/// A keys-only local index on `value`, with id 2.
pub fn by_value() -> TableFeatures {
    let sort = attribute("value", KeyType::N);
    let index = LocalIndex { id: 2, name: "byValue".into(), sort, projection: Projection::KeysOnly };
    TableFeatures { local: vec![index], ..TableFeatures::default() }
}

/// Items expire at `until`.
pub fn expiry() -> TableFeatures {
    TableFeatures { expiry: Some(Expiry { attribute: "until".into() }), ..TableFeatures::default() }
}

/// The stored row of the partition's table as of a version.
pub fn table(version: u64, features: TableFeatures) -> Vec<u8> {
    let schema =
        KeySchema { partition: attribute("id", KeyType::S), sort: Some(attribute("number", KeyType::N)) };
    let features = TableFeatures { version, ..features };
    let table = TableRow { version, features, ..TableRow::new(row().table, "orders", schema) };
    encode_item(&table.to_attributes())
}

/// Replicates this version of the table features through a member.
pub fn renew(
    world: &mut World,
    core: usize,
    version: u64,
    features: TableFeatures,
) -> Result<(), WriteError> {
    let (partition, table) = (world.partition(core), table(version, features));
    world
        .run(TIMEOUT, async move { partition.changelog().update_features(&table).await })
        .expect("it is answered")
}

/// A partition key whose items lie between the keys 11 and 19 of the group. Different names give different ones.
pub fn partition_key(name: &str) -> KeyValue {
    let mut all = (0u32..).map(|number| KeyValue::S(format!("{name} {number}")));
    all.find(|key| (11..19).contains(&encode_key(key, None)[0])).expect("one in 32 does")
}

pub fn item_of(pairs: &[(&str, AttributeValue)]) -> Vec<u8> {
    compact::encode(&pairs.iter().cloned().collect::<Attributes>())
}

/// The same in version 1.
pub fn archive_of(pairs: &[(&str, AttributeValue)]) -> Vec<u8> {
    encode_item(&pairs.iter().cloned().collect::<Attributes>())
}

/// The mutants under which a leader stores items in this format.
pub fn writing(format: Format) -> &'static [Mutant] {
    if format == Format::Archive { &[mutants::VERSION_1_ITEMS] } else { &[] }
}

pub fn number(value: u64) -> AttributeValue {
    AttributeValue::N(value.into())
}

/// Everything that a core has applied, whether it is an item or not.
pub fn rows(world: &mut World, core: usize) -> Items {
    let engine = world.engine(core).clone();
    let query = RangeQuery {
        lower: Vec::new(),
        upper: None,
        reverse: false,
        items_max: usize::MAX,
        bytes_max: usize::MAX,
    };
    let read = async move { engine.reader().range(ID, query).await.expect("it can be read") };
    let page = world.run(TIMEOUT, read).expect("it is answered");
    assert!(!page.more, "one page holds it");
    page.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec())).collect()
}

/// The partition's system range.
pub fn margin() -> SystemRange {
    SystemRange::of(&row().lower)
}
