//! Requests for many items, each handled on its own.

use super::item::{Extracted, PathStep};
use super::{Capacity, RequestItem};
use crate::attribute::{JsonAttributes, JsonItem};
use crate::bounded::{BatchTables, BoundedList, TableEntries};
use crate::constraint::Constraints;
use crate::decode::{decode_batch, decode_items, flag};
use crate::error::ApiError;
use crate::expression::{Placeholders, Projection, ProjectionTotal, parse_projection};
use crate::legacy::{self, check_mixed};
use crate::table_name::TableName;
use evenkeel_model::Attributes;
use evenkeel_model::limits::{BATCH_GET_KEYS_MAX, BATCH_WRITE_ITEMS_MAX};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchJson {
    request_items: Option<BatchTables<TableWritesJson>>,
    return_consumed_capacity: Option<String>,
    return_item_collection_metrics: Option<String>,
}

type TableWritesJson = BoundedList<BatchEntryJson, BATCH_WRITE_ITEMS_MAX>;

impl TableEntries for TableWritesJson {
    const BATCH_MAX: usize = BATCH_WRITE_ITEMS_MAX;

    fn count(&self) -> usize {
        self.length
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchEntryJson {
    put_request: Option<PutRequestJson>,
    delete_request: Option<DeleteRequestJson>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PutRequestJson {
    item: Option<JsonItem>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DeleteRequestJson {
    key: Option<JsonAttributes>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum BatchWrite {
    Put(RequestItem),
    Delete(Attributes),
}

impl BatchWrite {
    /// Its item in stored form; `None` for a delete.
    pub fn encoded_item(&self) -> Option<&[u8]> {
        match self {
            BatchWrite::Put(item) => Some(item.encoded()),
            BatchWrite::Delete(_) => None,
        }
    }

    /// The attributes of its item, or of its key.
    pub fn attributes(&self) -> &Attributes {
        match self {
            BatchWrite::Put(item) => item,
            BatchWrite::Delete(key) => key,
        }
    }
}

/// Up to 25 writes, each independent of the others.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchWriteItem {
    pub writes: Vec<(TableName, Vec<BatchWrite>)>,
    pub capacity: Capacity,
    /// Whether to return item collection metrics.
    pub metrics: bool,
}

impl BatchWriteItem {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items`.
    pub fn parse(body: &[u8]) -> Result<BatchWriteItem, ApiError> {
        BatchWriteItem::parse_fast(body).map_or_else(|| BatchWriteItem::parse_general(body), Ok)
    }

    pub(super) fn parse_fast(body: &[u8]) -> Option<BatchWriteItem> {
        use PathStep::{EachElement, EachTable, Member};
        let path = [Member("RequestItems"), EachTable, EachElement, Member("PutRequest"), Member("Item")];
        let Extracted { rest, mut items, .. } = Extracted::of(body, &path)?;
        let mut request = BatchWriteItem::parse_general(&rest).ok()?;
        for (table, writes) in &mut request.writes {
            let mut of_table = items.extract_if(.., |(name, _)| *name == table.as_given());
            for write in writes {
                if let BatchWrite::Put(item) = write {
                    *item = of_table.next()?.1;
                }
            }
        }
        // Some are left if a table occurs twice. Only its last list counts.
        items.is_empty().then_some(request)
    }

    pub(super) fn parse_general(body: &[u8]) -> Result<BatchWriteItem, ApiError> {
        let json: BatchJson = decode_batch(body)?;
        let mut constraints = Constraints::default();
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        let metrics = json.return_item_collection_metrics.as_deref();
        constraints.one_of("returnItemCollectionMetrics", metrics, &["SIZE", "NONE"]);
        let metrics = metrics == Some("SIZE");
        let items = constraints.required("requestItems", json.request_items);
        let items: Vec<_> = items
            .into_iter()
            .flat_map(|tables| tables.0)
            .map(|(name, writes)| (constraints.batch_key(name), writes))
            .collect();
        constraints.check()?;
        let count: usize = items.iter().map(|(_, writes)| writes.length).sum();
        if items.is_empty() {
            return Err(ApiError::validation("The requestItems parameter is required for BatchWriteItem"));
        }
        if items.iter().any(|(_, writes)| !(1..=BATCH_WRITE_ITEMS_MAX).contains(&writes.length)) {
            return Err(write_count_error(
                items.iter().map(|(table, writes)| (table.as_given(), writes.length)),
            ));
        }
        if count > BATCH_WRITE_ITEMS_MAX {
            return Err(ApiError::validation("Too many items requested for the BatchWriteItem call"));
        }
        let mut writes = Vec::with_capacity(items.len());
        for (table, entries) in items {
            let each: Result<Vec<BatchWrite>, ApiError> =
                entries.members.into_iter().map(batch_write).collect();
            writes.push((table, each?));
        }
        Ok(BatchWriteItem { writes, capacity, metrics })
    }
}

/// The error for a table with no or too many writes. DynamoDB prints all writes; this prints only their count.
fn write_count_error<'a>(counts: impl Iterator<Item = (&'a str, usize)>) -> ApiError {
    let writes = |count| if count == 0 { String::new() } else { format!("{count} writes") };
    let tables: Vec<String> = counts.map(|(table, count)| format!("{table}=[{}]", writes(count))).collect();
    ApiError::violation(format!(
        "Value '{{{}}}' at 'requestItems' failed to satisfy constraint: Map value must satisfy constraint: [Member must have length less than or equal to {BATCH_WRITE_ITEMS_MAX}, Member must have length greater than or equal to 1]",
        tables.join(", ")
    ))
}

fn batch_write(entry: BatchEntryJson) -> Result<BatchWrite, ApiError> {
    let missing = |member: &str| {
        ApiError::violation(format!(
            "Value null at 'requestItems.member.{member}' failed to satisfy constraint: Member must not be null"
        ))
    };
    match (entry.put_request, entry.delete_request) {
        (Some(put), None) => match put.item {
            Some(item) => Ok(BatchWrite::Put(item.0.into())),
            None => Err(missing("putRequest.item")),
        },
        (None, Some(delete)) => match delete.key {
            Some(key) => Ok(BatchWrite::Delete(key.0)),
            None => Err(missing("deleteRequest.key")),
        },
        _ => Err(ApiError::validation(
            "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes",
        )),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchGetJson {
    request_items: Option<BatchTables<KeysJson>>,
    return_consumed_capacity: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeysJson {
    keys: Option<BoundedList<JsonAttributes, BATCH_GET_KEYS_MAX>>,
    #[serde(default, deserialize_with = "flag")]
    consistent_read: Option<bool>,
    projection_expression: Option<String>,
    expression_attribute_names: Option<BTreeMap<String, String>>,
    attributes_to_get: Option<Vec<String>>,
}

impl TableEntries for KeysJson {
    const BATCH_MAX: usize = BATCH_GET_KEYS_MAX;

    fn count(&self) -> usize {
        self.keys.as_ref().map_or(0, |keys| keys.length)
    }
}

impl KeysJson {
    fn projection(&self) -> Result<Option<Projection>, ApiError> {
        let names = self.expression_attribute_names.clone();
        let placeholders = Placeholders::new(names, None, self.projection_expression.is_some(), "")?;
        let projection = match &self.projection_expression {
            Some(source) => Some(parse_projection(source, &placeholders)?),
            None => legacy::projection(self.attributes_to_get.as_deref())?,
        };
        placeholders.check_used()?;
        Ok(projection)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct BatchKeys {
    pub table: TableName,
    pub keys: Vec<Attributes>,
    pub consistent: bool,
    /// The projection; `None` for whole items.
    pub projection: Option<Projection>,
    /// The projection as it was requested; it is returned with the keys that were not read.
    pub input: RequestedProjection,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedProjection {
    pub expression: Option<String>,
    pub names: BTreeMap<String, String>,
    pub attributes: Option<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BatchGetItem {
    pub tables: Vec<BatchKeys>,
    pub capacity: Capacity,
}

impl BatchGetItem {
    /// Decodes and checks a body.
    ///
    /// # Errors
    /// See `decode_items`.
    pub fn parse(body: &[u8]) -> Result<BatchGetItem, ApiError> {
        let json: BatchGetJson = decode_items(body)?;
        let mut constraints = Constraints::default();
        let capacity = Capacity::parse(&mut constraints, json.return_consumed_capacity.as_deref());
        let items = constraints.required("requestItems", json.request_items);
        let items: Vec<(TableName, KeysJson)> = items
            .into_iter()
            .flat_map(|tables| tables.0)
            .map(|(name, keys)| (constraints.batch_key(name), keys))
            .collect();
        constraints.check()?;
        let violation = |path: &str, constraint: &str| {
            ApiError::violation(format!("Value at '{path}' failed to satisfy constraint: {constraint}"))
        };
        if items.is_empty() {
            return Err(violation("RequestItems", "Member must have length greater than or equal to 1"));
        }
        let mut count = 0;
        for (table, json) in &items {
            let path = format!("RequestItems.{}.member.Keys", table.as_given());
            let keys = json.count();
            count += keys;
            if keys == 0 {
                return Err(violation(&path, "Member must have length greater than or equal to 1"));
            }
            if count > BATCH_GET_KEYS_MAX {
                let text = format!("Member must have length less than or equal to {BATCH_GET_KEYS_MAX}");
                return Err(violation(&path, &text));
            }
        }
        // All tables of a request have the same kind of parameter.
        let any = |given: fn(&KeysJson) -> bool| items.iter().any(|(_, json)| given(json));
        check_mixed(
            &[("AttributesToGet", any(|json| json.attributes_to_get.is_some()))],
            &[("ProjectionExpression", any(|json| json.projection_expression.is_some()))],
        )?;
        let mut tables = Vec::with_capacity(items.len());
        let mut projections = ProjectionTotal::default();
        for (table, json) in items {
            let projection = json.projection()?;
            projections.add(projection.as_ref())?;
            let keys = json.keys.map(|keys| keys.members).unwrap_or_default();
            tables.push(BatchKeys {
                table,
                keys: keys.into_iter().map(|key| key.0).collect(),
                consistent: json.consistent_read.unwrap_or(false),
                projection,
                input: RequestedProjection {
                    expression: json.projection_expression,
                    names: json.expression_attribute_names.unwrap_or_default(),
                    attributes: json.attributes_to_get,
                },
            });
        }
        Ok(BatchGetItem { tables, capacity })
    }
}
