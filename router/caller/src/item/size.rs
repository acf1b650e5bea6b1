//! Sizes of outgoing items. Any attempt may go to a node that needs version 1, so limits apply to that form.

use evenkeel_model::compact::{Decoded, Format, Item, Value, structure_bytes};
use evenkeel_model::item::{HEADER_BYTES, stored_item_bytes};
use evenkeel_model::limits::{ENCODED_ITEM_BYTES_MAX, ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};

/// Bytes of version 1 per byte that DynamoDB counts, at worst.
const EXPANSION_MAX: usize = ENCODED_ITEM_BYTES_MAX / ITEM_BYTES_MAX;
/// The fixed part of a name or value in version 1.
const FIELD_BYTES: usize = 9;
/// What a number takes beyond that.
const NUMBER_BYTES: usize = 19;
/// The values that are measured per transaction. It takes a few hundred microseconds.
pub(crate) const MEASURED_VALUES_MAX: usize = 64 * 1024;

/// The credit that an item takes. Nodes validate each value, which version 1 reflects in its length.
pub(crate) fn credit_bytes(item: &[u8]) -> usize {
    match Format::of(item) {
        Format::Archive => item.len(),
        Format::Compact => item.len() + structure_bytes(item),
    }
}

/// An upper bound on an item's length in either format, in constant time.
pub(crate) fn bytes_max(item: &[u8]) -> usize {
    match Format::of(item) {
        Format::Archive => item.len(),
        Format::Compact => {
            let overhead_bytes = ENCODED_ITEM_BYTES_MAX % ITEM_BYTES_MAX;
            item.len().max(EXPANSION_MAX * stored_item_bytes(item) as usize + overhead_bytes)
        }
    }
}

/// Like [`bytes_max`], but close to the length in version 1 if the item has at most `values_left` values.
pub(crate) fn measured_bytes(item: &[u8], values_left: &mut usize) -> usize {
    if Format::of(item) == Format::Compact
        && let Ok(item) = Item::read(item)
        && let Some(bytes) = value_bytes(item.root(), NESTING_LEVELS_READ_MAX + 2, values_left)
    {
        return HEADER_BYTES + bytes;
    }
    bytes_max(item)
}

fn value_bytes(value: Value<'_>, levels: usize, values_left: &mut usize) -> Option<usize> {
    *values_left = values_left.checked_sub(1)?;
    let mut nested = |value| value_bytes(value, levels.checked_sub(1)?, values_left);
    let content_bytes = match value.decode() {
        Decoded::S(bytes) | Decoded::B(bytes) => Some(bytes.len()),
        Decoded::N(_) => Some(NUMBER_BYTES),
        Decoded::Bool(_) | Decoded::Null => Some(0),
        Decoded::M(map) => {
            map.iter().map(|(name, value)| Some(FIELD_BYTES + name.len() + nested(value)?)).sum()
        }
        Decoded::L(list) | Decoded::Ss(list) | Decoded::Ns(list) | Decoded::Bs(list) => {
            list.iter().map(nested).sum()
        }
    };
    Some(FIELD_BYTES + content_bytes?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::AttributeValue::{L, M, N, Ns, Null, S, Ss};
    use evenkeel_model::{Attribute, Attributes, Number, compact, encode_item};

    #[test]
    fn sizes_cover_the_conversion_to_version_1() {
        let map = M(vec![Attribute { name: "k".to_owned(), value: S("x".repeat(99)) }]);
        for element in
            [Null, N(Number::ZERO), Ns(vec![Number::ZERO]), Ss(vec![String::new()]), L(Vec::new()), map]
        {
            let item = Attributes::from_iter([("list", L(vec![element; 2000]))]);
            let compact = compact::encode(&item);
            let archive_bytes = encode_item(&item).len();
            assert!((archive_bytes..archive_bytes * 3 / 2).contains(&measured_bytes(&compact, &mut 9000)));
            assert!(archive_bytes <= bytes_max(&compact));
            assert_eq!(measured_bytes(&compact, &mut 100), bytes_max(&compact));
        }
    }
}
