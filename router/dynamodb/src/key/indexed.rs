//! Validates the index keys of writes, with DynamoDB's messages. These checks precede conditions; results that depend
//! on the stored item are checked on the node.

use crate::error::{ApiError, ValidationKind};
use evenkeel_expression::{Action, SetOperand, Update};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact::Item;
use evenkeel_model::index::IndexFault;
use evenkeel_model::vector::WriteFault;
use evenkeel_model::{AttributeValue, KeyAttribute};

/// Validates the index keys and vectors of an encoded item.
///
/// # Errors
/// DynamoDB's message for the first index, by name, with an invalid key value.
pub fn check_index_keys(table: &TableRow, item: &[u8]) -> Result<(), ApiError> {
    let features = &table.features;
    if features.local.is_empty() && features.global.is_empty() {
        return Ok(());
    }
    let item = Item::read(item).map_err(|error| ApiError::validation(error.to_string()))?;
    let local = features.local.iter().filter_map(|index| {
        let fault = index.sort.indexed_value(&index.name, &item).err()?;
        Some((index.name.as_str(), WriteFault::from(fault)))
    });
    let global = features.followed().filter_map(|index| {
        let fault = match index.vector() {
            Some(vector) => vector.check(&item).err()?,
            None => index.key()?.indexed_values(&index.name, &item).err()?.into(),
        };
        Some((index.name.as_str(), fault))
    });
    match local.chain(global).min_by_key(|(index, _)| *index) {
        None => Ok(()),
        Some((_, WriteFault::Key(fault))) => Err(rejected(&fault)),
        Some((_, fault)) => Err(ApiError::validation(fault.to_string())),
    }
}

/// Validates the types that an update writes to index keys, where the request alone determines them.
///
/// # Errors
/// DynamoDB's message for the first one that is wrong.
pub fn check_updated_types(table: &TableRow, update: &Update) -> Result<(), ApiError> {
    for action in update.actions.iter().filter(|action| is_top_level(action)) {
        let Some(actual) = written_type(update, action) else { continue };
        let attribute = action.path().root();
        let misfits = keys(table).filter(|(_, key)| key.name == attribute && key.key_type.name() != actual);
        if let Some((index, key)) = misfits.min_by_key(|(index, _)| *index) {
            let index = index.to_owned();
            let attribute = attribute.to_owned();
            return Err(rejected(&IndexFault::Type { index, attribute, expected: key.key_type, actual }));
        }
    }
    Ok(())
}

/// Checks that an update whose types fit sets no key of an index to an empty constant.
///
/// # Errors
/// DynamoDB's message for the first one.
pub fn check_updated_values(table: &TableRow, update: &Update) -> Result<(), ApiError> {
    for action in update.actions.iter().filter(|action| is_top_level(action)) {
        let Action::Set(path, operand) = action else { continue };
        let is_binary = match &update.operands[usize::from(*operand)] {
            SetOperand::Value(AttributeValue::S(text)) if text.is_empty() => false,
            SetOperand::Value(AttributeValue::B(bytes)) if bytes.is_empty() => true,
            _ => continue,
        };
        if keys(table).any(|(_, key)| key.name == path.root()) {
            return Err(rejected(&IndexFault::EmptiedByUpdate { is_binary }));
        }
    }
    Ok(())
}

fn rejected(fault: &IndexFault) -> ApiError {
    ApiError::validation(fault.to_string()).classified(match fault {
        IndexFault::Type { .. } => ValidationKind::KeyType,
        IndexFault::Empty { .. } | IndexFault::EmptiedByUpdate { .. } | IndexFault::Large => {
            ValidationKind::ItemLimit
        }
        _ => ValidationKind::General,
    })
}

/// The attributes in the keys of secondary indexes, each with the name of its index.
fn keys(table: &TableRow) -> impl Iterator<Item = (&str, &KeyAttribute)> {
    let local = table.features.local.iter().map(|index| (index.name.as_str(), &index.sort));
    let global = table.features.followed().filter(|index| !index.is_vector()).flat_map(|index| {
        let attributes = index.typed_attributes();
        attributes.map(move |key| (index.name.as_str(), key))
    });
    local.chain(global)
}

fn is_top_level(action: &Action) -> bool {
    action.path().steps().len() == 1
}

/// The type that an action writes; `None` if it depends on the stored item.
fn written_type(update: &Update, action: &Action) -> Option<&'static str> {
    match action {
        Action::Set(_, operand) => match &update.operands[usize::from(*operand)] {
            SetOperand::Value(value) => Some(value.type_name()),
            SetOperand::ListAppend(..) => Some("L"),
            SetOperand::Plus(..) | SetOperand::Minus(..) => Some("N"),
            SetOperand::Path(_) | SetOperand::IfNotExists(..) => None,
        },
        Action::Add(_, value) | Action::Delete(_, value) => Some(value.type_name()),
        Action::Remove(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{attributes, indexed_table};
    use crate::request::UpdateItem;
    use evenkeel_model::encode_item;

    const MISMATCH: &str = "One or more parameter values were invalid: Type mismatch for Index Key";

    #[test]
    fn index_keys_of_items_are_validated() {
        let check = |more: &str| {
            let item = attributes(&format!(r#"{{"pk":{{"S":"a"}},"sk":{{"N":"1"}}{more}}}"#));
            check_index_keys(&indexed_table(), &encode_item(&item)).map_err(|error| error.message)
        };
        assert_eq!(check(r#","place":{"S":"Hull"},"city":{"S":"York"},"other":{"S":""}"#), Ok(()));
        let mismatch = format!("{MISMATCH} place Expected: S Actual: N IndexName: byPlace");
        assert_eq!(check(r#","place":{"N":"1"}"#), Err(mismatch));
        let first = check(r#","place":{"N":"1"},"city":{"N":"1"}"#).unwrap_err();
        assert!(first.ends_with("IndexName: byCity"), "{first}");
        let empty = check(r#","city":{"S":""}"#).unwrap_err();
        assert!(empty.ends_with("an empty string value. IndexName: byCity, IndexKey: city"), "{empty}");
    }

    #[test]
    fn index_keys_of_updates_are_validated_statically() {
        let check = |expression: &str, value: &str| {
            let values = match value {
                "" => String::new(),
                value => format!(r#","ExpressionAttributeValues":{{":v":{value}}}"#),
            };
            let body = format!(
                r#"{{"TableName":"abc","Key":{{"pk":{{"S":"a"}},"sk":{{"N":"1"}}}},"UpdateExpression":"{expression}"{values}}}"#
            );
            let table = indexed_table();
            let update = UpdateItem::parse(body.as_bytes()).unwrap().update;
            let types = check_updated_types(&table, &update);
            types.and_then(|()| check_updated_values(&table, &update)).map_err(|error| error.message)
        };
        let text = r#"{"S":"x"}"#;
        let number = r#"{"N":"1"}"#;
        for (expression, value) in [
            ("SET city = :v, note = :v", text),
            ("SET note = :v", r#"{"S":""}"#),
            ("SET city = note", ""),
            ("SET city = if_not_exists(note, :v)", number),
            ("SET city.x = :v", number),
            ("ADD hall :v", number),
            ("REMOVE city", ""),
        ] {
            assert_eq!(check(expression, value), Ok(()), "{expression}");
        }
        for (expression, value, actual) in [
            ("SET city = :v", number, "N"),
            ("SET city = note + :v", number, "N"),
            ("SET city = list_append(note, :v)", r#"{"L":[]}"#, "L"),
            ("ADD city :v", number, "N"),
            ("DELETE city :v", r#"{"SS":["x"]}"#, "SS"),
        ] {
            let mismatch = format!("{MISMATCH} city Expected: S Actual: {actual} IndexName: byCity");
            assert_eq!(check(expression, value), Err(mismatch), "{expression}");
        }
        let empty = check("SET city = :v", r#"{"S":""}"#).unwrap_err();
        assert!(empty.contains("The update expression attempted to update a secondary index key"), "{empty}");
    }
}
