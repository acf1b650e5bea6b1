//! Keys from Rust's own values, and ranges of sort keys.

use super::value::Binary;
use crate::api::attributes::{SortCondition, check_key_value, exact_key, key_mismatch};
use crate::api::table_lookup::KeyHint;
use evenkeel_caller::Error;
use evenkeel_model::key::encode_key;
use evenkeel_model::limits::{PARTITION_KEY_BYTES_MAX, SORT_KEY_BYTES_MAX};
use evenkeel_model::{Attributes, KeyFault, KeySchema, KeyValue, Number};
use std::convert::identity;

/// Types usable as a key attribute: strings, integers, [`Number`], [`Binary`] and [`KeyValue`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the value of a key",
    note = "pass a string, an integer, a `Number` or a `Binary`"
)]
pub trait ToKeyValue {
    /// The value.
    fn into_key_value(self) -> KeyValue;
}

/// Values of consecutive key attributes of an index: a single value, or a tuple of up to four.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the value of an index key",
    note = "pass a string, an integer, a `Number`, a `Binary`, or a tuple of two to four of them"
)]
pub trait ToKeyValues {
    /// The first value, and the others.
    fn into_key_values(self) -> (KeyValue, Vec<KeyValue>);
}

impl<T: ToKeyValue> ToKeyValues for T {
    fn into_key_values(self) -> (KeyValue, Vec<KeyValue>) {
        (self.into_key_value(), Vec::new())
    }
}

macro_rules! key_tuples {
    ($(($($type:ident $field:tt),+))*) => {$(
        impl<A: ToKeyValue, $($type: ToKeyValue),+> ToKeyValues for (A, $($type),+) {
            fn into_key_values(self) -> (KeyValue, Vec<KeyValue>) {
                (self.0.into_key_value(), vec![$(self.$field.into_key_value()),+])
            }
        }
    )*};
}

key_tuples! { (B 1) (B 1, C 2) (B 1, C 2, D 3) }

/// Types usable as a primary key: a partition key value, a pair of partition and sort key, or [`Attributes`] with
/// exactly the key attributes.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not the key of an item",
    note = "pass a string, an integer, a `Number`, a `Binary`, a pair of them, or `Attributes`"
)]
pub trait ToKey {
    /// The key.
    fn into_key(self) -> ItemKey;
}

/// A primary key not yet validated against a schema.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ItemKey {
    /// The partition key and, in tables that have one, the sort key.
    Values(KeyValue, Option<KeyValue>),
    /// The key attributes by their names.
    Attributes(Attributes),
}

macro_rules! key_values {
    ($($type:ty => $make:path;)*) => {$(
        impl ToKeyValue for $type {
            fn into_key_value(self) -> KeyValue {
                $make(self)
            }
        }

        impl ToKey for $type {
            fn into_key(self) -> ItemKey {
                ItemKey::Values(self.into_key_value(), None)
            }
        }
    )*};
}

key_values! {
    &str => text;
    &String => text;
    String => KeyValue::S;
    i8 => signed;
    i16 => signed;
    i32 => signed;
    i64 => signed;
    u8 => unsigned;
    u16 => unsigned;
    u32 => unsigned;
    u64 => unsigned;
    usize => place;
    Number => KeyValue::N;
    Binary => binary;
    KeyValue => identity;
}

fn text(text: &str) -> KeyValue {
    KeyValue::S(text.to_owned())
}

fn signed(value: impl Into<i64>) -> KeyValue {
    let text = value.into().to_string();
    KeyValue::N(Number::parse(&text).expect("an integer of 64 bits has less than 38 digits"))
}

fn unsigned(value: impl Into<u64>) -> KeyValue {
    KeyValue::N(Number::from(value.into()))
}

fn place(value: usize) -> KeyValue {
    unsigned(value as u64)
}

fn binary(Binary(bytes): Binary) -> KeyValue {
    KeyValue::B(bytes)
}

impl<P: ToKeyValue, S: ToKeyValue> ToKey for (P, S) {
    fn into_key(self) -> ItemKey {
        ItemKey::Values(self.0.into_key_value(), Some(self.1.into_key_value()))
    }
}

impl ToKey for Attributes {
    fn into_key(self) -> ItemKey {
        ItemKey::Attributes(self)
    }
}

impl ItemKey {
    /// Validates and encodes the key.
    pub(super) fn encode(&self, schema: &KeySchema) -> Result<Vec<u8>, Error> {
        let (partition, sort) = match self {
            ItemKey::Attributes(attributes) => return exact_key(schema, attributes),
            ItemKey::Values(partition, sort) => (partition, sort.as_ref()),
        };
        check_key_value(&schema.partition, partition, PARTITION_KEY_BYTES_MAX)?;
        match (&schema.sort, sort) {
            (None, None) => {}
            (Some(attribute), Some(sort)) => check_key_value(attribute, sort, SORT_KEY_BYTES_MAX)?,
            (Some(attribute), None) => return Err(key_mismatch(KeyFault::Missing(attribute))),
            (None, Some(_)) => {
                return Err(Error::invalid("the table has no sort key, but the key has a second value"));
            }
        }
        Ok(encode_key(partition, sort))
    }

    /// The routing hint available without the schema.
    pub(super) fn hint(&self) -> KeyHint {
        match self {
            ItemKey::Values(partition, sort) => KeyHint::at(encode_key(partition, sort.as_ref())),
            ItemKey::Attributes(attributes) => KeyHint::among(attributes),
        }
    }

    /// The key attributes by their names.
    pub(crate) fn attributes(&self, schema: &KeySchema) -> Attributes {
        match self {
            ItemKey::Attributes(attributes) => attributes.clone(),
            ItemKey::Values(partition, sort) => {
                let sort = schema.sort.as_ref().zip(sort.as_ref());
                let values = [(&schema.partition, partition)].into_iter().chain(sort);
                values.map(|(attribute, value)| (attribute.name.as_str(), value.to_attribute())).collect()
            }
        }
    }
}

/// Sort keys from Rust's own values.
impl SortCondition {
    /// Equal to the value.
    pub fn equals(value: impl ToKeyValue) -> SortCondition {
        SortCondition::Equals(value.into_key_value())
    }

    /// Less than the value.
    pub fn less_than(value: impl ToKeyValue) -> SortCondition {
        SortCondition::Less(value.into_key_value())
    }

    /// Less than or equal to the value.
    pub fn at_most(value: impl ToKeyValue) -> SortCondition {
        SortCondition::LessOrEqual(value.into_key_value())
    }

    /// Greater than the value.
    pub fn greater_than(value: impl ToKeyValue) -> SortCondition {
        SortCondition::Greater(value.into_key_value())
    }

    /// Greater than or equal to the value.
    pub fn at_least(value: impl ToKeyValue) -> SortCondition {
        SortCondition::GreaterOrEqual(value.into_key_value())
    }

    /// Between `first` and `last`, inclusive.
    pub fn between(first: impl ToKeyValue, last: impl ToKeyValue) -> SortCondition {
        SortCondition::Between(first.into_key_value(), last.into_key_value())
    }

    /// Strings or binaries with this prefix.
    pub fn begins_with(start: impl ToKeyValue) -> SortCondition {
        SortCondition::BeginsWith(start.into_key_value())
    }
}
