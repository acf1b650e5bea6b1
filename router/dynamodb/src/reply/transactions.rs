//! Transaction responses and cancellation reasons.

use super::{
    CapacityParts, CollectionSize, DUPLICATE_ITEM, ItemFormat, member, push, write_attributes,
    write_collections, write_list, write_parts, write_string,
};
use crate::abbreviation::{ENTRY_MESSAGE_BYTES_MAX, abbreviated};
use crate::error::{ApiError, ErrorKind};
use crate::request::Capacity;
use evenkeel_model::ItemError;
use evenkeel_model::compact::Item;

/// The code of an action that did not cause the cancellation.
const CODE_NONE: &str = "None";

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Cancellation<'a> {
    #[default]
    None,
    /// Its condition failed; includes the current item if requested.
    ConditionFailed(Option<&'a [u8]>),
    /// It inserts an existing item; includes that item if requested.
    Duplicate(Option<&'a [u8]>),
    Conflict,
    Invalid(String),
    /// A key attribute has the wrong type; holds the message.
    KeyType(String),
    /// An index key would be empty; holds the message.
    EmptyIndexKey(String),
    CollectionFull,
    /// It has the error that it would have alone, such as a throttle.
    Refused(ApiError),
}

impl Cancellation<'_> {
    /// The error type and message that the action would have on its own, if any.
    fn as_error(&self) -> Option<(ErrorKind, &str)> {
        Some(match self {
            Cancellation::None => return None,
            Cancellation::ConditionFailed(_) => {
                (ErrorKind::ConditionalCheckFailed, "The conditional request failed")
            }
            Cancellation::Duplicate(_) => (ErrorKind::DuplicateItem, DUPLICATE_ITEM),
            Cancellation::Conflict => (ErrorKind::TransactionConflict, "Transaction is ongoing for the item"),
            Cancellation::Invalid(text) | Cancellation::KeyType(text) | Cancellation::EmptyIndexKey(text) => {
                (ErrorKind::Validation, text.as_str())
            }
            Cancellation::CollectionFull => {
                (ErrorKind::ItemCollectionSizeLimitExceeded, "Collection size exceeded.")
            }
            Cancellation::Refused(error) => (error.kind, error.message.as_str()),
        })
    }

    fn code(&self) -> &'static str {
        self.as_error().map_or(CODE_NONE, |(kind, _)| kind.code())
    }
}

/// The error of a cancelled transaction, with one reason per action.
///
/// # Errors
/// A stored item that is malformed.
pub fn cancelled(mut reasons: Vec<Cancellation<'_>>) -> Result<ApiError, ItemError> {
    // The service looks at the types of all keys before anything else, and stops at the first that is wrong.
    if let Some(first) = reasons.iter().position(|reason| matches!(reason, Cancellation::KeyType(_))) {
        let others = reasons.iter_mut().enumerate().filter(|(index, _)| *index != first);
        for (_, reason) in others {
            *reason = Cancellation::None;
        }
    }
    for reason in &reasons {
        if let Cancellation::EmptyIndexKey(text) = reason {
            return Ok(ApiError::validation(text));
        }
    }
    let codes: Vec<&str> = reasons.iter().map(Cancellation::code).collect();
    let has_invalid_action =
        reasons.iter().any(|reason| matches!(reason.as_error(), Some((ErrorKind::Validation, _))));
    let text = format!(
        "Transaction cancelled, please refer cancellation reasons for specific reasons [{}]",
        codes.join(", ")
    );
    let mut json = vec![b'['];
    for reason in &reasons {
        if json.len() > 1 {
            json.push(b',');
        }
        write_reason(&mut json, reason)?;
    }
    json.push(b']');
    let reasons = String::from_utf8(json).expect("JSON is UTF-8").into_boxed_str();
    Ok(ApiError {
        reasons: Some(reasons),
        has_invalid_action,
        ..ApiError::new(ErrorKind::TransactionCanceled, text)
    })
}

fn write_reason(out: &mut Vec<u8>, reason: &Cancellation<'_>) -> Result<(), ItemError> {
    begin_error(out, reason.as_error());
    if let Cancellation::ConditionFailed(Some(stored)) | Cancellation::Duplicate(Some(stored)) = reason {
        member(out, "Item");
        write_attributes(out, Item::read(stored)?.attributes());
    }
    out.push(b'}');
    Ok(())
}

/// Starts the entry for one action or statement, with its error code and message, if any.
pub(super) fn begin_error(out: &mut Vec<u8>, error: Option<(ErrorKind, &str)>) {
    let code = error.map_or(CODE_NONE, |(kind, _)| kind.code());
    push(out, format_args!("{{\"Code\":\"{code}\""));
    if let Some((_, text)) = error.filter(|(_, text)| !text.is_empty()) {
        member(out, "Message");
        write_string(out, &abbreviated(text, ENTRY_MESSAGE_BYTES_MAX));
    }
}

/// Writes the response to TransactWriteItems: consumed capacity and any collection sizes, by table. An idempotent
/// replay (`before`) is charged as reads.
pub fn write_transacted(
    out: &mut Vec<u8>,
    capacity: Capacity,
    before: bool,
    used: &[(String, CapacityParts)],
    collections: &[(&str, Vec<CollectionSize>)],
) {
    out.push(b'{');
    write_used(out, capacity, units_of_writes(before), used);
    write_collections(out, collections);
    out.push(b'}');
}

/// Writes the response to ExecuteTransaction for writes, which return no items and are charged like TransactWriteItems.
pub fn write_transacted_statements(
    out: &mut Vec<u8>,
    capacity: Capacity,
    before: bool,
    used: &[(String, CapacityParts)],
) {
    out.extend_from_slice(b"{\"Responses\":[]");
    write_used(out, capacity, units_of_writes(before), used);
    out.push(b'}');
}

fn units_of_writes(before: bool) -> &'static str {
    if before { "ReadCapacityUnits" } else { "WriteCapacityUnits" }
}

/// Writes a transaction's consumed capacity by table. `units` is the member name for its kind of units.
fn write_used(out: &mut Vec<u8>, capacity: Capacity, units: &str, used: &[(String, CapacityParts)]) {
    if capacity == Capacity::None {
        return;
    }
    member(out, "ConsumedCapacity");
    write_list(out, *b"[]", used, |out, (table, used)| {
        write_parts(out, table, capacity, used, |out, count| {
            push(out, format_args!("\"CapacityUnits\":{count:?},\"{units}\":{count:?}"));
        });
    });
}

/// Writes the response to TransactGetItems from each read's item and projection.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_transact_get<I: AsRef<[u8]>>(
    out: &mut Vec<u8>,
    capacity: Capacity,
    shown: &[ItemFormat],
    found: &[Option<I>],
    used: &[(String, CapacityParts)],
) -> Result<(), ItemError> {
    out.extend_from_slice(b"{\"Responses\":[");
    for (index, (shown, stored)) in shown.iter().zip(found).enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.push(b'{');
        if let Some(stored) = stored {
            let view = Item::read(stored.as_ref())?;
            if shown.has_any(&view) {
                member(out, "Item");
                shown.write(out, &view);
            }
        }
        out.push(b'}');
    }
    out.push(b']');
    write_used(out, capacity, "ReadCapacityUnits", used);
    out.push(b'}');
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{AttributeValue, Attributes, encode_item};
    use serde_json::{Value, json};

    fn body(error: &ApiError) -> Value {
        let mut out = Vec::new();
        error.write_json(&mut out);
        serde_json::from_slice(&out).unwrap()
    }

    #[test]
    fn each_action_has_its_reason_in_order() {
        let item = encode_item(&Attributes::from_iter([("pk", AttributeValue::S("a".into()))]));
        let refused = |kind| Cancellation::Refused(ApiError::new(kind, "too fast"));
        let reasons = vec![
            Cancellation::ConditionFailed(Some(&item)),
            Cancellation::None,
            Cancellation::ConditionFailed(None),
            Cancellation::Conflict,
            Cancellation::Invalid("no number".into()),
            Cancellation::CollectionFull,
            refused(ErrorKind::ThroughputExceeded),
            refused(ErrorKind::Throttling),
            Cancellation::Duplicate(Some(&item)),
        ];
        let failed = "The conditional request failed";
        let expected = json!({
            "__type": "com.amazonaws.dynamodb.v20120810#TransactionCanceledException",
            "Message": "Transaction cancelled, please refer cancellation reasons for specific reasons [ConditionalCheckFailed, None, ConditionalCheckFailed, TransactionConflict, ValidationError, ItemCollectionSizeLimitExceeded, ProvisionedThroughputExceeded, ThrottlingError, DuplicateItem]",
            "CancellationReasons": [
                {"Code": "ConditionalCheckFailed", "Message": failed, "Item": {"pk": {"S": "a"}}},
                {"Code": "None"},
                {"Code": "ConditionalCheckFailed", "Message": failed},
                {"Code": "TransactionConflict", "Message": "Transaction is ongoing for the item"},
                {"Code": "ValidationError", "Message": "no number"},
                {"Code": "ItemCollectionSizeLimitExceeded", "Message": "Collection size exceeded."},
                {"Code": "ProvisionedThroughputExceeded", "Message": "too fast"},
                {"Code": "ThrottlingError", "Message": "too fast"},
                {"Code": "DuplicateItem", "Message": DUPLICATE_ITEM, "Item": {"pk": {"S": "a"}}},
            ],
        });
        assert_eq!(body(&cancelled(reasons).unwrap()), expected);
    }

    #[test]
    fn keys_of_the_wrong_type_come_first_and_empty_ones_have_no_reasons() {
        let mismatch = || Cancellation::KeyType("Type mismatch for Index Key a".into());
        let empty = || Cancellation::EmptyIndexKey("it is empty".into());
        let codes = |reasons| {
            let error = body(&cancelled(reasons).unwrap());
            let of = |reason: &Value| reason["Code"].as_str().unwrap().to_owned();
            error["CancellationReasons"].as_array().map(|reasons| reasons.iter().map(of).collect::<Vec<_>>())
        };
        let all = vec![Cancellation::Conflict, mismatch(), empty(), mismatch()];
        assert_eq!(codes(all).unwrap(), ["None", "ValidationError", "None", "None"]);
        assert_eq!(codes(vec![Cancellation::Conflict, empty()]), None);
        let error = cancelled(vec![Cancellation::Conflict, empty()]).unwrap();
        assert_eq!((error.kind, error.message.as_str()), (ErrorKind::Validation, "it is empty"));
    }

    #[test]
    fn capacity_is_reported_by_table_and_kind() {
        let used = [("orders".to_owned(), CapacityParts::of_table(8))];
        let key = Attributes::from_iter([("pk", AttributeValue::S("a".into()))]);
        let collections = [("orders", vec![CollectionSize { key, bytes: 3 << 29 }])];
        let written = |capacity, before, collections: &[_]| -> Value {
            let mut out = Vec::new();
            write_transacted(&mut out, capacity, before, &used, collections);
            serde_json::from_slice(&out).unwrap()
        };
        assert_eq!(written(Capacity::None, false, &[]), json!({}));
        let one = json!({"TableName": "orders", "CapacityUnits": 4.0, "ReadCapacityUnits": 4.0});
        assert_eq!(written(Capacity::Total, true, &[]), json!({"ConsumedCapacity": [one]}));
        let units = json!({"CapacityUnits": 4.0, "WriteCapacityUnits": 4.0});
        let expected = json!({
            "ConsumedCapacity": [
                {"TableName": "orders", "CapacityUnits": 4.0, "WriteCapacityUnits": 4.0, "Table": units}
            ],
            "ItemCollectionMetrics": {
                "orders": [{"ItemCollectionKey": {"pk": {"S": "a"}}, "SizeEstimateRangeGB": [1.0, 2.0]}]
            },
        });
        assert_eq!(written(Capacity::Indexes, false, &collections), expected);
        let mut out = Vec::new();
        write_transacted_statements(&mut out, Capacity::Total, false, &used);
        let by_statements = r#"{"Responses":[],"ConsumedCapacity":[{"TableName":"orders","CapacityUnits":4.0,"WriteCapacityUnits":4.0}]}"#;
        assert_eq!(String::from_utf8(out).unwrap(), by_statements);
    }

    #[test]
    fn indexes_count_in_the_total_and_have_their_own_units() {
        let global = vec![("byCity".to_owned(), 2)];
        let used = [("orders".to_owned(), CapacityParts { global, ..CapacityParts::of_table(4) })];
        let mut out = Vec::new();
        write_transacted(&mut out, Capacity::Indexes, false, &used, &[]);
        let units = |count: f64| json!({"CapacityUnits": count, "WriteCapacityUnits": count});
        let expected = json!({
            "ConsumedCapacity": [{
                "TableName": "orders", "CapacityUnits": 3.0, "WriteCapacityUnits": 3.0,
                "Table": units(2.0), "GlobalSecondaryIndexes": {"byCity": units(1.0)},
            }],
        });
        assert_eq!(serde_json::from_slice::<Value>(&out).unwrap(), expected);
    }
}
