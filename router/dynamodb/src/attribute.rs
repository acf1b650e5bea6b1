//! Attribute values in DynamoDB's JSON, decoded straight into the model.
//!
//! A null member of a value is absent: Go and .NET programs write one for each type that the value does not have.

use crate::abbreviation::{QUOTE_BYTES_MAX, abbreviated, listed};
use crate::decode::{BATCH_TAG, Flag, TOO_DEEP, VALIDATION_TAG, VERBATIM_TAG};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_model::cold::SortedSet;
use evenkeel_model::limits::{
    ATTRIBUTE_NAME_BYTES_MAX, ITEM_BYTES_MAX, NESTING_LEVELS_MAX, NESTING_LEVELS_READ_MAX,
};
use evenkeel_model::{Attribute, AttributeValue, Attributes, Number};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::cell::Cell;
use std::fmt;

const EMPTY: &str = "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes";
const SEVERAL: &str = "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes";
const INVALID_VALUES: &str = "One or more parameter values were invalid: ";
pub(crate) const ITEM_TOO_LARGE: &str = "Item size has exceeded the maximum allowed size";

fn invalid<E: Error>(text: impl fmt::Display) -> E {
    E::custom(format_args!("{VALIDATION_TAG}{text}"))
}

/// DynamoDB reports a value without exactly one type, an empty set or an oversized item in one form for every operation.
fn malformed<E: Error>(text: impl fmt::Display) -> E {
    invalid(format_args!("{VERBATIM_TAG}{text}"))
}

fn invalid_values<E: Error>(text: impl fmt::Display) -> E {
    invalid(format_args!("{INVALID_VALUES}{text}"))
}

/// Whether an attribute may have this name.
///
/// # Errors
/// DynamoDB's message.
pub(crate) fn check_name(name: &str) -> Result<(), &'static str> {
    const _: () = assert!(ATTRIBUTE_NAME_BYTES_MAX == 65_535, "as the text says");
    match name.len() {
        0 => Err("Empty attribute name"),
        1..=ATTRIBUTE_NAME_BYTES_MAX => Ok(()),
        _ => Err("Attribute name is too large, must be less than 65536 bytes"),
    }
}

/// Checks the names in all maps of a value.
///
/// # Errors
/// DynamoDB's message.
pub(crate) fn check_nested_names(value: &AttributeValue) -> Result<(), &'static str> {
    match value {
        AttributeValue::M(entries) => entries.iter().try_for_each(check_names),
        AttributeValue::L(elements) => elements.iter().try_for_each(check_nested_names),
        _ => Ok(()),
    }
}

fn check_names(attribute: &Attribute) -> Result<(), &'static str> {
    check_name(&attribute.name)?;
    check_nested_names(&attribute.value)
}

/// Why the API rejects an attribute that nodes can store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttributeFault {
    /// Its name, or one in its maps, is empty or too long.
    Name,
    Nesting,
}

/// Applies the rules that decoding a request enforces to an attribute from another source.
///
/// # Errors
/// Why PutItem would reject it.
pub fn check_attribute(attribute: &Attribute) -> Result<(), AttributeFault> {
    if !attribute.value.nesting_is_allowed() {
        return Err(AttributeFault::Nesting);
    }
    check_names(attribute).map_err(|_| AttributeFault::Name)
}

/// Attributes as a JSON object of typed values: those of an item.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct JsonAttributes(pub Attributes);

impl<'de> Deserialize<'de> for JsonAttributes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        attributes(deserializer, usize::MAX).map(JsonAttributes)
    }
}

/// An item to be written. Decoding fails at the first value that follows the size limit. It may still be too large.
pub(crate) struct JsonItem(pub Attributes);

impl<'de> Deserialize<'de> for JsonItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        attributes(deserializer, ITEM_BYTES_MAX).map(JsonItem)
    }
}

fn attributes<'de, D: Deserializer<'de>>(deserializer: D, bytes_max: usize) -> Result<Attributes, D::Error> {
    let size = DecodedSize::up_to(bytes_max);
    let values = ValueSeed { levels: NESTING_LEVELS_MAX, size: &size };
    deserializer.deserialize_map(EntriesVisitor(values)).map(Attributes::new)
}

/// A lower bound on the size of what has been decoded. Of the overhead of containers, it counts a byte per list element.
struct DecodedSize {
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl DecodedSize {
    fn up_to(bytes_max: usize) -> DecodedSize {
        DecodedSize { bytes: Cell::new(0), bytes_max }
    }

    fn add(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes);
    }

    fn is_exceeded(&self) -> bool {
        self.bytes.get() > self.bytes_max
    }
}

/// One typed value of an expression or legacy parameter. It may nest one level deeper than item values.
#[derive(Debug, Clone, PartialEq)]
pub struct JsonValue(pub AttributeValue);

impl<'de> Deserialize<'de> for JsonValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let size = DecodedSize::up_to(usize::MAX);
        ValueSeed { levels: NESTING_LEVELS_READ_MAX, size: &size }.deserialize(deserializer).map(JsonValue)
    }
}

/// Decodes one typed value; `None` if the API rejects it. It may nest one level deeper than [`check_attribute`] allows.
pub fn decode_value(json: &str) -> Option<AttributeValue> {
    evenkeel_json::with_items::<JsonValue>(json.as_bytes()).ok().map(|value| value.0)
}

/// Decodes a value in which lists and maps may nest `levels` deep.
#[derive(Clone, Copy)]
struct ValueSeed<'a> {
    levels: usize,
    size: &'a DecodedSize,
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = AttributeValue;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<AttributeValue, D::Error> {
        if self.size.is_exceeded() {
            return Err(malformed(ITEM_TOO_LARGE));
        }
        // Accept any JSON type, because DynamoDB has specific messages for non-maps.
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = AttributeValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an attribute value")
    }

    fn visit_unit<E: Error>(self) -> Result<AttributeValue, E> {
        Err(malformed(EMPTY))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<AttributeValue, A::Error> {
        let mut value = None;
        while let Some(kind) = map.next_key::<std::borrow::Cow<'de, str>>()? {
            let found = match &*kind {
                "S" => map.next_value::<Option<String>>()?.map(AttributeValue::S),
                "N" => map
                    .next_value::<Option<String>>()?
                    .map(|text| number(&text))
                    .transpose()?
                    .map(AttributeValue::N),
                "B" => map
                    .next_value::<Option<String>>()?
                    .map(|text| binary(&text))
                    .transpose()?
                    .map(AttributeValue::B),
                "BOOL" => map.next_value::<Option<Flag>>()?.map(|flag| AttributeValue::Bool(flag.0)),
                "NULL" => map.next_value::<Option<Flag>>()?.map(|flag| null(flag.0)).transpose()?,
                "M" => map.next_value_seed(ContainerSeed { outer: self, is_map: true })?,
                "L" => map.next_value_seed(ContainerSeed { outer: self, is_map: false })?,
                "SS" => map.next_value::<Option<Vec<String>>>()?.map(string_set).transpose()?,
                "NS" => {
                    map.next_value::<Option<Vec<String>>>()?.map(|texts| number_set(&texts)).transpose()?
                }
                "BS" => {
                    map.next_value::<Option<Vec<String>>>()?.map(|texts| binary_set(&texts)).transpose()?
                }
                _ => {
                    map.next_value::<IgnoredAny>()?;
                    None
                }
            };
            if found.is_some() && value.is_some() {
                return Err(malformed(SEVERAL));
            }
            value = found.or(value);
        }
        let Some(value) = value else { return Err(malformed(EMPTY)) };
        // The members of a container have counted themselves.
        if !matches!(value, AttributeValue::M(_) | AttributeValue::L(_)) {
            self.size.add(value.size_bytes());
        }
        Ok(value)
    }
}

impl ValueSeed<'_> {
    /// The seed for the members of a container.
    fn inner<E: Error>(self) -> Result<Self, E> {
        let Some(levels) = self.levels.checked_sub(1) else { return Err(invalid(TOO_DEEP)) };
        Ok(ValueSeed { levels, ..self })
    }
}

/// Decodes the member `M` or `L` of a value. It counts as a level of nesting only if it is not null.
struct ContainerSeed<'a> {
    outer: ValueSeed<'a>,
    is_map: bool,
}

impl<'de> DeserializeSeed<'de> for ContainerSeed<'_> {
    type Value = Option<AttributeValue>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for ContainerSeed<'_> {
    type Value = Option<AttributeValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map or list of attribute values")
    }

    fn visit_none<E: Error>(self) -> Result<Option<AttributeValue>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<AttributeValue>, D::Error> {
        let members = self.outer.inner::<D::Error>()?;
        if !self.is_map {
            return deserializer.deserialize_seq(ElementsVisitor(members)).map(Some);
        }
        let entries = deserializer.deserialize_map(EntriesVisitor(members))?;
        Ok(Some(AttributeValue::M(evenkeel_model::value::sorted_by_name(entries))))
    }
}

struct EntriesVisitor<'a>(ValueSeed<'a>);

impl<'de> Visitor<'de> for EntriesVisitor<'_> {
    type Value = Vec<Attribute>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of attribute values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<Attribute>, A::Error> {
        let mut entries = Vec::new();
        while let Some(name) = map.next_key::<String>()? {
            check_name(&name).map_err(invalid)?;
            self.0.size.add(name.len());
            let value = map.next_value_seed(self.0)?;
            entries.push(Attribute { name, value });
        }
        Ok(compacted(entries))
    }
}

struct ElementsVisitor<'a>(ValueSeed<'a>);

impl<'de> Visitor<'de> for ElementsVisitor<'_> {
    type Value = AttributeValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of attribute values")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<AttributeValue, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = list.next_element_seed(self.0)? {
            self.0.size.add(1);
            elements.push(element);
        }
        Ok(AttributeValue::L(compacted(elements)))
    }
}

/// A vector starts with room for four. In a chain of nested containers, that would take 24 times the size of their JSON.
fn compacted<T>(mut members: Vec<T>) -> Vec<T> {
    if members.len() == 1 {
        members.shrink_to_fit();
    }
    members
}

fn number<E: Error>(text: &str) -> Result<Number, E> {
    Number::parse(text).map_err(invalid)
}

fn binary<E: Error>(text: &str) -> Result<Vec<u8>, E> {
    let fault = |error| E::custom(format_args!("invalid base64: {error}"));
    STANDARD.decode(text).map_err(fault)
}

fn null<E: Error>(value: bool) -> Result<AttributeValue, E> {
    if value {
        Ok(AttributeValue::Null)
    } else {
        Err(invalid_values("Null attribute value types must have the value of true"))
    }
}

fn string_set<E: Error>(texts: Vec<String>) -> Result<AttributeValue, E> {
    if texts.is_empty() {
        return Err(malformed(format_args!("{INVALID_VALUES}An string set  may not be empty")));
    }
    let fault = |texts: &[String]| {
        let usual = error_order(texts).into_iter().map(|text| quoted(text));
        let text =
            |members: String| format!("{INVALID_VALUES}Input collection [{members}] contains duplicates.");
        format!("{}{BATCH_TAG}{}", text(listed(usual, ", ")), text(listed(texts, ", ")))
    };
    sorted_set(texts, fault).map(AttributeValue::Ss)
}

fn number_set<E: Error>(texts: &[String]) -> Result<AttributeValue, E> {
    if texts.is_empty() {
        return Err(malformed(format_args!("{INVALID_VALUES}An number set  may not be empty")));
    }
    let numbers = texts.iter().map(|text| number(text)).collect::<Result<Vec<Number>, E>>()?;
    let fault = |_: &[Number]| {
        let text = "Input collection contains duplicates";
        format!("{INVALID_VALUES}{text}.{BATCH_TAG}{text}")
    };
    sorted_set(numbers, fault).map(AttributeValue::Ns)
}

fn binary_set<E: Error>(texts: &[String]) -> Result<AttributeValue, E> {
    if texts.is_empty() {
        return Err(malformed(format_args!("{INVALID_VALUES}Binary sets should not be empty")));
    }
    let blobs = texts.iter().map(|text| binary(text)).collect::<Result<Vec<Vec<u8>>, E>>()?;
    let fault = |blobs: &[Vec<u8>]| {
        let usual = error_order(blobs).into_iter().map(|blob| quoted(&STANDARD.encode(blob)));
        let text = |members: String| {
            format!("{INVALID_VALUES}Input collection [{members}]of type BS contains duplicates.")
        };
        format!("{}{BATCH_TAG}{}", text(listed(usual, ",")), text(listed(texts, ", ")))
    };
    sorted_set(blobs, fault).map(AttributeValue::Bs)
}

/// Sorts a set's members. `fault` builds the error for duplicates.
fn sorted_set<T: Ord + Clone, E: Error>(sent: Vec<T>, fault: impl Fn(&[T]) -> String) -> Result<Vec<T>, E> {
    let mut members = sent.clone();
    members.sort_unstable();
    if members.windows(2).any(|pair| pair[0] == pair[1]) { Err(invalid(fault(&sent))) } else { Ok(members) }
}

/// Orders members like DynamoDB's duplicate error: sorted up to the duplicate, then as sent.
fn error_order<T: Ord>(sent: &[T]) -> Vec<&T> {
    let mut read = SortedSet::new();
    let count = sent.iter().take_while(|member| read.insert(*member)).count();
    read.into_iter().chain(&sent[count..]).collect()
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(abbreviated(text, QUOTE_BYTES_MAX)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{BatchWriteItem, PutItem, TransactWriteItems};

    /// A list that takes 3 bytes per member, and 3 more.
    fn numbers(count: usize) -> String {
        format!(r#"{{"L":[{}]}}"#, vec![r#"{"N":"7"}"#; count].join(","))
    }

    fn text(bytes: usize) -> String {
        format!(r#"{{"S":"{}"}}"#, "x".repeat(bytes))
    }

    #[test]
    fn decoding_stops_once_an_item_is_too_large() {
        let long = text(ITEM_BYTES_MAX - 1000);
        let short = numbers(100);
        let lists = format!(r#""lists":{{"L":[{}"#, [short.as_str(); 4].join(","));
        let names = Vec::from_iter((0..200).map(|name| format!(r#""name{name}":{{"S":""}}"#))).join(",");
        let set = format!(r#""set":{{"SS":["{}"]}},"next":{short}"#, "x".repeat(1000));
        for rest in [lists, names, set] {
            // The body ends here, so a decoder that went on would report malformed JSON.
            let item = format!(r#"{{"Item":{{"long":{long},{rest}"#);
            let batch = format!(r#"{{"RequestItems":{{"ships":[{{"PutRequest":{item}"#);
            let transaction = format!(r#"{{"TransactItems":[{{"Put":{item}"#);
            let errors = [
                PutItem::parse(item.as_bytes()).unwrap_err(),
                BatchWriteItem::parse(batch.as_bytes()).unwrap_err(),
                TransactWriteItems::parse(transaction.as_bytes()).unwrap_err(),
            ];
            assert_eq!(errors.map(|error| error.message), [ITEM_TOO_LARGE; 3], "{rest}");
        }
    }

    #[test]
    fn each_item_may_have_exactly_the_maximum_size() {
        // The last value is empty, so all that counts has been decoded before it.
        let item = format!(r#"{{"a":{},"b":{},"c":{}}}"#, numbers(100), text(ITEM_BYTES_MAX - 306), text(0));
        let put = format!(r#"{{"PutRequest":{{"Item":{item}}}}}"#);
        let body = format!(r#"{{"RequestItems":{{"ships":[{put},{put}]}}}}"#);
        let request = BatchWriteItem::parse(body.as_bytes()).unwrap();
        let sizes = Vec::from_iter(request.writes[0].1.iter().map(|write| write.attributes().size_bytes()));
        assert_eq!(sizes, [ITEM_BYTES_MAX; 2]);
    }
}
