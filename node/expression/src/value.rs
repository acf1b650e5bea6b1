//! Functions of conditions, evaluated in place on compact values.

use evenkeel_model::compact::{Decoded, Value};
use evenkeel_model::{AttributeValue, Number};

/// Whether a string or binary begins with another.
pub fn begins_with(value: Value<'_>, prefix: Value<'_>) -> bool {
    match value.decode() {
        Decoded::S(bytes) | Decoded::B(bytes) => {
            value.kind() == prefix.kind() && bytes.starts_with(prefix.payload())
        }
        _ => false,
    }
}

/// Whether a string or binary holds another, or a set or list an element. It takes linear time on any input.
pub fn contains(value: Value<'_>, element: Value<'_>) -> bool {
    match value.decode() {
        Decoded::S(bytes) | Decoded::B(bytes) => {
            let part = element.payload();
            // The search prepares its needle first, however short the haystack.
            value.kind() == element.kind()
                && part.len() <= bytes.len()
                && memchr::memmem::find(bytes, part).is_some()
        }
        Decoded::Ss(set) | Decoded::Ns(set) | Decoded::Bs(set) => set.has_member(element),
        Decoded::L(list) => list.iter().any(|member| member == element),
        _ => false,
    }
}

/// The `size` function: UTF-16 units of a string, bytes of a binary, members of a collection; `None` for other types.
pub fn size(value: Value<'_>) -> Option<Number> {
    let size = match value.decode() {
        Decoded::S(text) => utf16_units(text),
        Decoded::B(bytes) => bytes.len(),
        Decoded::M(entries) => entries.len(),
        Decoded::L(values) | Decoded::Ss(values) | Decoded::Ns(values) | Decoded::Bs(values) => values.len(),
        Decoded::N(_) | Decoded::Bool(_) | Decoded::Null => return None,
    };
    Some(Number::from(size as u64))
}

/// The `size` function for a constant; the same as for a stored value.
pub fn size_of_constant(value: &AttributeValue) -> Option<Number> {
    let size = match value {
        AttributeValue::S(text) => utf16_units(text.as_bytes()),
        AttributeValue::B(bytes) => bytes.len(),
        AttributeValue::M(entries) => entries.len(),
        AttributeValue::L(elements) => elements.len(),
        AttributeValue::Ss(set) => set.len(),
        AttributeValue::Ns(set) => set.len(),
        AttributeValue::Bs(set) => set.len(),
        AttributeValue::N(_) | AttributeValue::Bool(_) | AttributeValue::Null => return None,
    };
    Some(Number::from(size as u64))
}

/// Every character has one byte that is not a continuation, and those of four bytes take two units.
fn utf16_units(utf8: &[u8]) -> usize {
    let units = |&byte: &u8| u32::from(byte & 0xC0 != 0x80) + u32::from(byte >= 0xF0);
    // An overflow check would keep the loop from being vectorized.
    utf8.iter().map(units).fold(0, u32::wrapping_add) as usize
}
