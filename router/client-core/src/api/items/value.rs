//! Conversions from Rust types to attribute values and items, and wrappers for types that serde lacks.

use super::write::{SET, ValueWriter};
use evenkeel_caller::{ItemFault, NUMBER, stored_number};
use evenkeel_model::value::sorted_by_name;
use evenkeel_model::{Attribute, AttributeValue, Attributes, KeyValue, Number};
use serde::de::value::SeqDeserializer;
use serde::de::{self, Deserialize, Deserializer, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use std::marker::PhantomData;
use std::{fmt, iter};

const EMPTY_SET: &str = "a set must have at least one member; omit the attribute instead";

/// Types usable as an attribute value: references to any serializable type, including strings, and some owned types.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as a value",
    note = "pass a reference to it, if it derives `serde::Serialize`"
)]
pub trait ToValue {
    /// The value.
    ///
    /// # Errors
    /// It cannot be stored, for instance because a number has more than 38 digits, or a set is empty.
    fn into_value(self) -> Result<AttributeValue, ItemFault>;
}

/// What can be stored as an item: [`Attributes`], and references to structs and maps that serde can serialize.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as an item",
    note = "pass a reference to a type that derives `serde::Serialize`, or `Attributes` by value"
)]
pub trait ToItem {
    /// The item.
    ///
    /// # Errors
    /// One of its values cannot be stored, or it has no attributes with names.
    fn into_item(self) -> Result<Attributes, ItemFault>;
}

/// Binary data: a byte string, where serde would store a list of numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Binary(pub Vec<u8>);

/// A set of strings, numbers or binaries, where serde would store a list. `C` is any collection.
///
/// DynamoDB has no empty sets. An empty `Set` is omitted from a struct or map and is NULL in a list, and a missing or
/// NULL attribute reads as an empty `Set`. For that, a newtype around a `Set` needs `#[serde(transparent)]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Set<C>(pub C);

/// A number with all of its 38 digits, which neither integers nor `f64` have.
///
/// It is also exact inside tagged, untagged and flattened types. There, reading fails if the item has two different
/// numbers that round to the same `f64`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Decimal(pub Number);

type ValueResult = Result<AttributeValue, ItemFault>;

impl<T: Serialize + ?Sized> ToValue for &T {
    fn into_value(self) -> ValueResult {
        self.serialize(ValueWriter)
    }
}

impl<T: Serialize> ToValue for Vec<T> {
    fn into_value(self) -> ValueResult {
        serialized(self)
    }
}

impl<C: Serialize> ToValue for Set<C> {
    fn into_value(self) -> ValueResult {
        serialized(self)
    }
}

macro_rules! values {
    ($($type:ty => $make:path;)*) => {$(
        impl ToValue for $type {
            fn into_value(self) -> ValueResult {
                $make(self)
            }
        }
    )*};
}

values! {
    String => text;
    i8 => serialized;
    i16 => serialized;
    i32 => serialized;
    i64 => serialized;
    u8 => serialized;
    u16 => serialized;
    u32 => serialized;
    u64 => serialized;
    usize => serialized;
    f32 => serialized;
    f64 => serialized;
    bool => serialized;
    Decimal => serialized;
    Number => number;
    Binary => binary;
    KeyValue => key_value;
    AttributeValue => sorted;
}

fn text(text: String) -> ValueResult {
    Ok(AttributeValue::S(text))
}

fn serialized(value: impl Serialize) -> ValueResult {
    value.serialize(ValueWriter)
}

fn number(number: Number) -> ValueResult {
    Ok(AttributeValue::N(number))
}

fn binary(Binary(bytes): Binary) -> ValueResult {
    Ok(AttributeValue::B(bytes))
}

fn key_value(value: KeyValue) -> ValueResult {
    Ok(value.to_attribute())
}

/// Sorts a value's sets and maps into stored order.
fn sorted(value: AttributeValue) -> ValueResult {
    Ok(match value {
        AttributeValue::Ss(members) => AttributeValue::Ss(set(members)?),
        AttributeValue::Ns(members) => AttributeValue::Ns(set(members)?),
        AttributeValue::Bs(members) => AttributeValue::Bs(set(members)?),
        AttributeValue::M(entries) => AttributeValue::M(sorted_by_name(sorted_entries(entries)?)),
        AttributeValue::L(elements) => {
            let elements = elements.into_iter().enumerate();
            let ordered = elements.map(|(place, element)| sorted(element).map_err(|fault| fault.at(place)));
            AttributeValue::L(ordered.collect::<Result<_, _>>()?)
        }
        other => other,
    })
}

fn sorted_entries(entries: Vec<Attribute>) -> Result<Vec<Attribute>, ItemFault> {
    let ordered = |Attribute { name, value }| match sorted(value) {
        Ok(value) => Ok(Attribute { name, value }),
        Err(fault) => Err(fault.under(&name)),
    };
    entries.into_iter().map(ordered).collect()
}

fn set<T: Ord>(mut members: Vec<T>) -> Result<Vec<T>, ItemFault> {
    if members.is_empty() {
        return Err(ItemFault::new(EMPTY_SET));
    }
    members.sort_unstable();
    members.dedup();
    Ok(members)
}

/// Whether a conversion failed only because the value itself is an empty set. What that means depends on its place.
pub(super) fn is_empty_set(value: &ValueResult) -> bool {
    value.as_ref().is_err_and(|fault| fault.attribute.is_empty() && fault.reason == EMPTY_SET)
}

/// Replaces an empty set with NULL, for places where a value cannot be omitted.
pub(super) fn null_if_empty_set(value: ValueResult) -> ValueResult {
    if is_empty_set(&value) { Ok(AttributeValue::Null) } else { value }
}

/// Converts a list to a set.
pub(super) fn set_of(list: AttributeValue) -> ValueResult {
    let AttributeValue::L(elements) = list else {
        return Err(ItemFault::new(format!(
            "a set must be built from a list, not from a value of type {}",
            list.type_name()
        )));
    };
    let mut texts = Vec::new();
    let mut numbers = Vec::new();
    let mut blobs = Vec::new();
    for element in elements {
        match element {
            AttributeValue::S(text) => texts.push(text),
            AttributeValue::N(number) => numbers.push(number),
            AttributeValue::B(bytes) => blobs.push(bytes),
            other => {
                let found = other.type_name();
                return Err(ItemFault::new(format!(
                    "a set must contain strings, numbers or binaries, not type {found}"
                )));
            }
        }
    }
    match (texts.is_empty(), numbers.is_empty(), blobs.is_empty()) {
        (_, true, true) => set(texts).map(AttributeValue::Ss),
        (true, false, true) => set(numbers).map(AttributeValue::Ns),
        (true, true, false) => set(blobs).map(AttributeValue::Bs),
        _ => Err(ItemFault::new("all members of a set must have the same type")),
    }
}

impl ToItem for Attributes {
    fn into_item(self) -> Result<Attributes, ItemFault> {
        sorted_entries(self.into_vec()).map(Attributes::new)
    }
}

impl<T: Serialize + ?Sized> ToItem for &T {
    fn into_item(self) -> Result<Attributes, ItemFault> {
        match self.serialize(ValueWriter)? {
            AttributeValue::M(entries) => Ok(Attributes::new(entries)),
            other => {
                let found = other.type_name();
                Err(ItemFault::new(format!("an item must be a struct or a map, not a value of type {found}")))
            }
        }
    }
}

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Binary, D::Error> {
        deserializer.deserialize_byte_buf(BinaryVisitor)
    }
}

struct BinaryVisitor;

impl<'de> Visitor<'de> for BinaryVisitor {
    type Value = Binary;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("binary data")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Binary, E> {
        Ok(Binary(bytes.to_vec()))
    }

    fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Binary, E> {
        Ok(Binary(bytes))
    }

    /// Formats without binary data, such as JSON, have lists of numbers.
    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Binary, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = elements.next_element()? {
            bytes.push(byte);
        }
        Ok(Binary(bytes))
    }
}

impl<C: Serialize> Serialize for Set<C> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(SET, &self.0)
    }
}

impl<'de, C: Deserialize<'de>> Deserialize<'de> for Set<C> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Set<C>, D::Error> {
        // Binary formats such as bincode would expect the tag of an option, which `serialize` does not write.
        if !deserializer.is_human_readable() {
            return C::deserialize(deserializer).map(Set);
        }
        // Serde tolerates a missing field only if its type asks for an option.
        Option::deserialize(deserializer)?.map_or_else(|| C::deserialize(NoMembers(PhantomData)), Ok).map(Set)
    }
}

/// Deserializes an empty collection, which need not implement `Default`.
struct NoMembers<E>(PhantomData<E>);

impl<'de, E: de::Error> Deserializer<'de> for NoMembers<E> {
    type Error = E;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_seq(SeqDeserializer::new(iter::empty::<()>()))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, E> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

impl Serialize for Decimal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(NUMBER, &self.0.to_string())
    }
}

impl<'de> Deserialize<'de> for Decimal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Decimal, D::Error> {
        deserializer.deserialize_newtype_struct(NUMBER, DecimalVisitor)
    }
}

struct DecimalVisitor;

impl<'de> Visitor<'de> for DecimalVisitor {
    type Value = Decimal;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number")
    }

    /// Stored numbers arrive as strings, at full precision.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Decimal, E> {
        Number::parse(text).map(Decimal).map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Decimal, E> {
        Ok(Decimal(Number::from(value)))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Decimal, E> {
        self.visit_str(&value.to_string())
    }

    /// Stored numbers that serde has buffered arrive as floats.
    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Decimal, E> {
        match stored_number(value).map_err(E::custom)? {
            Some(number) => Ok(Decimal(number)),
            None => self.visit_str(&value.to_string()),
        }
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<Decimal, D::Error> {
        deserializer.deserialize_any(self)
    }
}
