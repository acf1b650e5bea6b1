//! Validates requests against table and index schemas, with DynamoDB's messages, and encodes their keys and ranges.

mod indexed;
mod range;
mod source;

use crate::attribute::ITEM_TOO_LARGE;
use crate::error::{ApiError, ValidationKind};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::key::encode_key;
use evenkeel_model::limits::{
    ITEM_BYTES_MAX, NESTING_LEVELS_MAX, PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX,
};
use evenkeel_model::{Attributes, KeyAttribute, KeyFault, KeySchema, KeyType, KeyValue};

pub use indexed::{check_index_keys, check_updated_types, check_updated_values};
pub use range::{KeyRange, query_range, scan_range};
pub(crate) use source::IndexRow;
#[cfg(test)]
pub(crate) use source::tests::{attributes, table as indexed_table};
pub use source::{Index, Source, check_not_vector, no_such_index};

/// The encoded key of an item to be written, after checks of the item as a whole.
///
/// # Errors
/// A key attribute that is absent, of another type, empty or too long; an item that is too large.
pub fn item_key(schema: &KeySchema, item: &Attributes) -> Result<Vec<u8>, ApiError> {
    checked_item_key(schema, item, rejected)
}

/// Like [`item_key`], with the error messages of batch writes.
///
/// # Errors
/// As [`item_key`].
pub fn batch_item_key(schema: &KeySchema, item: &Attributes) -> Result<Vec<u8>, ApiError> {
    checked_item_key(schema, item, |fault| match fault {
        KeyFault::Missing(_) | KeyFault::Type(..) => {
            ApiError::validation("The provided key element does not match the schema")
        }
        fault => rejected(fault),
    })
}

fn checked_item_key(
    schema: &KeySchema,
    item: &Attributes,
    misfit: impl Fn(KeyFault<'_>) -> ApiError,
) -> Result<Vec<u8>, ApiError> {
    let key = schema.key_of(item).map_err(misfit)?;
    if item.iter().any(|attribute| attribute.name.is_empty()) {
        return Err(item_limit("1 validation error detected: Empty attribute name"));
    }
    if item.size_bytes() > ITEM_BYTES_MAX {
        return Err(item_limit(ITEM_TOO_LARGE));
    }
    debug_assert!(
        item.iter().all(|a| a.value.nesting_is_allowed()),
        "decoding stops at {NESTING_LEVELS_MAX}"
    );
    Ok(key)
}

/// The encoded key that a request names by exactly the key attributes.
///
/// # Errors
/// Attributes that are not exactly the key's, an empty value, or one that is too long.
pub fn exact_key(schema: &KeySchema, key: &Attributes) -> Result<Vec<u8>, ApiError> {
    let mismatch = || ApiError::validation("The provided key element does not match the schema");
    let (partition, sort) = exact_values(schema, key).ok_or_else(mismatch)?;
    check_length(&schema.partition, &partition, false)?;
    if let (Some(attribute), Some(sort)) = (&schema.sort, &sort) {
        check_length(attribute, sort, true)?;
    }
    Ok(encode_key(&partition, sort.as_ref()))
}

fn exact_values(schema: &KeySchema, key: &Attributes) -> Option<(KeyValue, Option<KeyValue>)> {
    let value = |of: &KeyAttribute| of.value_in(key).ok();
    if key.as_slice().len() != 1 + usize::from(schema.sort.is_some()) {
        return None;
    }
    let partition = value(&schema.partition)?;
    match &schema.sort {
        None => Some((partition, None)),
        Some(sort) => Some((partition, Some(value(sort)?))),
    }
}

pub(crate) fn check_length(attribute: &KeyAttribute, key: &KeyValue, is_sort: bool) -> Result<(), ApiError> {
    let bytes_max = if is_sort { SORT_KEY_BYTES_MAX } else { PARTITION_KEY_BYTES_MAX };
    attribute.check_length(key, bytes_max).map_err(rejected)
}

fn item_limit(text: impl Into<String>) -> ApiError {
    ApiError::validation(text).classified(ValidationKind::ItemLimit)
}

fn rejected(fault: KeyFault<'_>) -> ApiError {
    match fault {
        KeyFault::Missing(KeyAttribute { name, .. }) => {
            ApiError::invalid_values(format_args!("Missing the key {name} in the item"))
        }
        KeyFault::Type(KeyAttribute { name, key_type }, actual) => ApiError::invalid_values(format_args!(
            "Type mismatch for key {name} expected: {} actual: {actual}",
            key_type.name()
        ))
        .classified(ValidationKind::KeyType),
        KeyFault::Empty(KeyAttribute { name, key_type }) => {
            let kind = if *key_type == KeyType::B { "binary" } else { "string" };
            item_limit(format!(
                "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty {kind} value. Key: {name}"
            ))
        }
        KeyFault::Long { bytes_max, .. } => {
            let which = if bytes_max == SORT_KEY_BYTES_MAX { "rangekey" } else { "hashkey" };
            ApiError::invalid_values(format_args!(
                "Size of {which} has exceeded the maximum size limit of{bytes_max} bytes"
            ))
        }
    }
}

/// The attributes in the keys of a table and of its indexes, each once.
pub fn key_attributes(table: &TableRow) -> Vec<&KeyAttribute> {
    let schema = &table.schema;
    let features = &table.features;
    let global = features.global.iter().flat_map(|index| index.typed_attributes());
    let own = std::iter::once(&schema.partition).chain(&schema.sort);
    let mut attributes: Vec<&KeyAttribute> = Vec::new();
    for attribute in own.chain(features.local.iter().map(|index| &index.sort)).chain(global) {
        if !attributes.contains(&attribute) {
            attributes.push(attribute);
        }
    }
    attributes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_keys_get_dynamodb_errors() {
        let schema = indexed_table().schema;
        let cases = [
            (
                r#"{"sk":{"N":"1"}}"#,
                "One or more parameter values were invalid: Missing the key pk in the item",
            ),
            (
                r#"{"pk":{"N":"1"},"sk":{"N":"1"}}"#,
                "One or more parameter values were invalid: Type mismatch for key pk expected: S actual: N",
            ),
            (
                r#"{"pk":{"S":""},"sk":{"N":"1"}}"#,
                "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty string value. Key: pk",
            ),
        ];
        for (json, text) in cases {
            assert_eq!(item_key(&schema, &attributes(json)).unwrap_err().message, text, "{json}");
        }
        for json in [
            r#"{"pk":{"S":"a"}}"#,
            r#"{"pk":{"S":"a"},"sk":{"S":"b"}}"#,
            r#"{"pk":{"S":"a"},"sk":{"N":"1"},"x":{"N":"1"}}"#,
        ] {
            let error = exact_key(&schema, &attributes(json)).unwrap_err();
            assert_eq!(error.message, "The provided key element does not match the schema", "{json}");
        }
        let long = format!(r#"{{"pk":{{"S":"{}"}},"sk":{{"N":"1"}}}}"#, "x".repeat(2049));
        assert!(item_key(&schema, &attributes(&long)).unwrap_err().message.contains("2048 bytes"));
        let large =
            format!(r#"{{"pk":{{"S":"a"}},"sk":{{"N":"1"}},"x":{{"S":"{}"}}}}"#, "x".repeat(400 * 1024));
        let error = item_key(&schema, &attributes(&large)).unwrap_err();
        assert_eq!(error.message, "Item size has exceeded the maximum allowed size");
    }
}
