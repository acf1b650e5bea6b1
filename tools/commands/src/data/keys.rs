//! Command-line keys: values only, since the schema supplies names and types.

use crate::error::{CommandError, failure};
use clap::Args;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::limits::{PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX};
use evenkeel_model::{AttributeValue, Attributes, KeyAttribute, KeyValue};
use evenkeel_transfer::convert::cells;

#[derive(Args, Clone, Debug)]
pub struct ItemKey {
    /// The value of the partition key; a binary one in base64.
    #[arg(value_name = "PARTITION-KEY", allow_negative_numbers = true)]
    partition: String,
    /// The value of the sort key, if the table has one.
    #[arg(value_name = "SORT-KEY", allow_negative_numbers = true)]
    sort: Option<String>,
}

impl ItemKey {
    /// The key attributes of an item of this table.
    ///
    /// # Errors
    /// A value of another type, or one too few or too many.
    fn of(&self, table: &TableRow) -> Result<Attributes, CommandError> {
        let schema = &table.schema;
        let partition = (schema.partition.name.clone(), attribute(&schema.partition, &self.partition)?);
        let sort = match (&schema.sort, &self.sort) {
            (None, None) => None,
            (Some(sort), Some(text)) => Some((sort.name.clone(), attribute(sort, text)?)),
            (None, Some(_)) => return Err(no_sort_key(table)),
            (Some(sort), None) => {
                return Err(failure!(
                    "table {} also has the sort key {}; give its value after the value of {}",
                    table.name,
                    sort.name,
                    schema.partition.name
                ));
            }
        };
        Ok([partition].into_iter().chain(sort).collect())
    }

    /// The encoded key of an item of this table.
    ///
    /// # Errors
    /// As of [`ItemKey::of`], and values of no possible length.
    pub fn encoded(&self, table: &TableRow) -> Result<Vec<u8>, CommandError> {
        table.schema.key_of(&self.of(table)?).map_err(|_| {
            failure!(
                "a partition key must have 1 to {PARTITION_KEY_BYTES_MAX} bytes, a sort key 1 to \
                 {SORT_KEY_BYTES_MAX}"
            )
        })
    }
}

/// Parses a key value as an item attribute.
pub fn attribute(of: &KeyAttribute, text: &str) -> Result<AttributeValue, CommandError> {
    let (name, key_type) = (&of.name, of.key_type.name());
    cells::value(text, of.key_type.into())
        .map_err(|reason| failure!("key attribute {name} of type {key_type}: {reason}"))
}

/// A value of a key attribute, as queries take it.
///
/// # Errors
/// It is of another type.
pub fn value(of: &KeyAttribute, text: &str) -> Result<KeyValue, CommandError> {
    let value = attribute(of, text)?;
    Ok(KeyValue::from_attribute(&value, of.key_type).expect("the value was read as one of this type"))
}

pub fn no_sort_key(table: &TableRow) -> CommandError {
    failure!("table {} has no sort key; give only the value of {}", table.name, table.schema.partition.name)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use evenkeel_model::{KeySchema, KeyType, Number, TableId};

    /// A table with these keys, each `name:type`.
    pub fn table(partition: &str, sort: Option<&str>) -> TableRow {
        let key = |text: &str| {
            let (name, key_type) = text.split_once(':').unwrap();
            KeyAttribute { name: name.to_owned(), key_type: KeyType::from_name(key_type).unwrap() }
        };
        let schema = KeySchema { partition: key(partition), sort: sort.map(key) };
        TableRow::new(TableId(1), "voyages", schema)
    }

    fn key(table: &TableRow, partition: &str, sort: Option<&str>) -> Result<Attributes, String> {
        let key = ItemKey { partition: partition.to_owned(), sort: sort.map(str::to_owned) };
        key.of(table).map_err(|error| error.to_string())
    }

    #[test]
    fn values_take_the_types_of_the_keys() {
        let (one, two) = (table("ship:S", None), table("id:N", Some("part:B")));
        let found = key(&one, "-5", None).unwrap();
        assert_eq!(found.get("ship"), Some(&AttributeValue::S("-5".to_owned())));
        let found = key(&two, "-5", Some("AAE=")).unwrap();
        assert_eq!(found.get("id"), Some(&AttributeValue::N(Number::parse("-5").unwrap())));
        assert_eq!(found.get("part"), Some(&AttributeValue::B(vec![0, 1])));
        let empty = ItemKey { partition: String::new(), sort: None }.encoded(&one);
        assert!(empty.unwrap_err().to_string().starts_with("a partition key must have 1 to "));
        let refused = [
            (key(&one, "a", Some("b")), "table voyages has no sort key; give only the value of ship"),
            (key(&two, "5", None), "table voyages also has the sort key part"),
            (key(&two, "five", Some("AAE=")), "key attribute id of type N: \"five\" is not a number"),
            (key(&two, "5", Some("?")), "key attribute part of type B: binary values must be base64"),
        ];
        for (key, expected) in refused {
            let error = key.unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
