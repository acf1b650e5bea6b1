//! The model of a table with the longest names and keys: its features, and what it must contain.

use super::values::{Shape, key_value};
use evenkeel_model::limits::{
    ITEM_BYTES_MAX, KEY_ATTRIBUTE_NAME_BYTES_MAX, PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX,
    TABLE_NAME_BYTES_MAX,
};
use evenkeel_model::{AttributeValue, Attributes};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const EXPIRES: &str = "expires";
const TABLE_KEY: [&str; 2] = ["p", "s"];
/// The key attributes of all global indexes. The second is also the sort key of all local ones.
const INDEX_KEY: [&str; 2] = ["g", "h"];

/// The numbers in an item's partition key and sort key.
pub type Key = (u16, u16);

#[derive(Clone, Default)]
pub struct Table {
    pub name: String,
    /// All of them project all attributes.
    pub local_indexes: usize,
    /// The first projects all attributes, the others only keys.
    pub global_indexes: usize,
    /// How many records the stream must have, if there is one.
    pub stream_records: Option<usize>,
    pub items: BTreeMap<Key, Attributes>,
    /// Every key that a request has named.
    pub touched: BTreeSet<Key>,
}

/// A table or index name of the greatest length.
pub fn long_name(name: &str) -> String {
    format!("{name:_<TABLE_NAME_BYTES_MAX$}")
}

fn attribute_name(name: &str) -> String {
    format!("{name:_<KEY_ATTRIBUTE_NAME_BYTES_MAX$}")
}

fn key_pair([partition, sort]: [&str; 2], key: Key) -> [(String, AttributeValue); 2] {
    [
        (attribute_name(partition), key_value(PARTITION_KEY_BYTES_MAX, key.0)),
        (attribute_name(sort), key_value(SORT_KEY_BYTES_MAX, key.1)),
    ]
}

pub fn key_attributes(key: Key) -> Attributes {
    key_pair(TABLE_KEY, key).into_iter().collect()
}

/// The attribute by which all indexes sort, with a value.
pub fn index_sort_key(number: u16) -> (String, AttributeValue) {
    let [_, sort] = key_pair(INDEX_KEY, (0, number));
    sort
}

pub fn with(item: &Attributes, attribute: (String, AttributeValue)) -> Attributes {
    item.iter().map(|one| (one.name.clone(), one.value.clone())).chain([attribute]).collect()
}

/// An item of exactly `bytes` that is in every index. Items of different versions differ.
pub fn item(key: Key, version: u16, shape: Shape, bytes: usize) -> Attributes {
    let keys = key_pair(TABLE_KEY, key).into_iter().chain(key_pair(INDEX_KEY, (0, version)));
    // In the year 2286, and of the greatest size that a time in seconds has.
    let never = (EXPIRES.to_owned(), AttributeValue::N(9_999_999_999_u64.into()));
    let mut attributes: Vec<_> = keys.chain([never]).collect();
    for (name, shape, spare) in [("v", shape, 1), ("w", Shape::Binary, 0)] {
        let used: usize = attributes.iter().map(|(name, value)| name.len() + value.size_bytes()).sum();
        attributes.push((name.to_owned(), shape.value(bytes - used - name.len() - spare)));
    }
    attributes.into_iter().collect()
}

/// What an index that projects only keys holds of an item.
pub fn keys_only(item: &Attributes) -> Attributes {
    Attributes::new(
        item.iter().filter(|one| one.name.len() == KEY_ATTRIBUTE_NAME_BYTES_MAX).cloned().collect(),
    )
}

fn key_schema([partition, sort]: [&str; 2]) -> Value {
    json!([
        { "AttributeName": attribute_name(partition), "KeyType": "HASH" },
        { "AttributeName": attribute_name(sort), "KeyType": "RANGE" },
    ])
}

fn index(name: &str, key: [&str; 2], projects_all: bool) -> Value {
    let projection = if projects_all { "ALL" } else { "KEYS_ONLY" };
    json!({ "IndexName": long_name(name), "KeySchema": key_schema(key), "Projection": { "ProjectionType": projection } })
}

pub fn global_index(number: usize) -> Value {
    index(&format!("global{number}"), INDEX_KEY, number == 0)
}

fn local_index(number: usize) -> Value {
    index(&format!("local{number}"), [TABLE_KEY[0], INDEX_KEY[1]], true)
}

pub fn stream() -> Value {
    json!({ "StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES" })
}

impl Table {
    /// The largest item: its rows in local indexes count towards the limit.
    pub fn item_bytes_max(&self) -> usize {
        ITEM_BYTES_MAX / (1 + self.local_indexes)
    }

    pub fn attribute_definitions(&self) -> Value {
        let names = TABLE_KEY.iter().chain(INDEX_KEY.iter().filter(|_| self.global_indexes > 0));
        names.map(|name| json!({ "AttributeName": attribute_name(name), "AttributeType": "B" })).collect()
    }

    pub fn indexes(&self) -> impl Iterator<Item = Value> {
        (0..self.local_indexes).map(local_index).chain((0..self.global_indexes).map(global_index))
    }

    pub fn definition(&self) -> Value {
        let mut body = json!({
            "TableName": self.name,
            "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": key_schema(TABLE_KEY),
            "AttributeDefinitions": self.attribute_definitions(),
        });
        if self.local_indexes > 0 {
            body["LocalSecondaryIndexes"] = (0..self.local_indexes).map(local_index).collect();
        }
        if self.global_indexes > 0 {
            body["GlobalSecondaryIndexes"] = (0..self.global_indexes).map(global_index).collect();
        }
        if self.stream_records.is_some() {
            body["StreamSpecification"] = stream();
        }
        body
    }

    pub fn apply(&mut self, key: Key, item: Option<Attributes>) {
        let old = self.items.remove(&key);
        if let Some(records) = &mut self.stream_records {
            *records += usize::from(old != item);
        }
        self.items.extend(item.map(|item| (key, item)));
    }
}
