//! Validates and measures an untrusted item in one pass. Only the canonical encoding passes.

use super::value::{compare_names, word};
use super::writer::head_bytes;
use super::{Item, Kind, SCANNED_BYTES_MAX, STRIDE, Value};
use crate::item::{ARCHIVE_DEPTH_MAX, ItemError, ItemView};
use crate::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};
use crate::value::{CONTAINER_BYTES, ELEMENT_BYTES};

/// The item's size by DynamoDB's rules.
pub(super) fn item_bytes(item: &Item<'_>) -> Result<u32, ItemError> {
    let root = item.root();
    let usual = entries(root, NESTING_LEVELS_READ_MAX);
    let measured = usual.or_else(|| entries(root, ARCHIVE_DEPTH_MAX)).filter(|_| has_shortest_head(root));
    let Some((_, bytes)) = measured else {
        return Err(ItemError::Malformed(
            "a name, set or number out of order, or an invalid encoding".to_owned(),
        ));
    };
    if bytes > ITEM_BYTES_MAX {
        return Err(ItemError::TooLarge(bytes));
    }
    if usual.is_none() {
        // Version 1 lets native clients nest deeper than DynamoDB does. Both versions must accept the same items, or a
        // converted item could be rejected by an index, a region or a client.
        ItemView::parse(&item.to_archive())?;
    }
    Ok(bytes as u32)
}

#[inline]
fn has_shortest_head(value: Value<'_>) -> bool {
    value.encoded().len() == head_bytes(value.payload().len()) + value.payload().len()
}

/// The size of a valid value in which lists and maps nest at most `levels` deep.
#[inline(always)]
fn value_bytes(value: Value<'_>, levels: usize) -> Option<usize> {
    let payload = value.payload();
    match value.kind() {
        _ if !has_shortest_head(value) => None,
        Kind::String => (payload.is_ascii() || std::str::from_utf8(payload).is_ok()).then_some(payload.len()),
        Kind::Binary => Some(payload.len()),
        Kind::Null | Kind::Bool => payload.is_empty().then_some(1),
        Kind::Number => value.number_bytes(),
        Kind::Map | Kind::List => {
            let (count, bytes) = entries(value, levels.checked_sub(1)?)?;
            Some(CONTAINER_BYTES + count * ELEMENT_BYTES + bytes)
        }
        set if payload == set.implied_entries() => None,
        _ => Some(entries(value, levels)?.1),
    }
}

/// The number and the total size of a valid container's entries.
fn entries(container: Value<'_>, levels: usize) -> Option<(usize, usize)> {
    let kind = container.kind();
    let list = container.entries();
    let has_table = container.payload().len() > SCANNED_BYTES_MAX;
    let mut rest = list.iter();
    let mut previous = None::<Value<'_>>;
    let mut count = 0usize;
    let mut bytes = 0;
    while !rest.0.is_empty() {
        if has_table && count > 0 && count.is_multiple_of(STRIDE) {
            let offset = list.encoded().len() - rest.0.len();
            list.table.get(count / STRIDE - 1).filter(|stored| word(stored) == offset)?;
        }
        let mut value = rest.next()?;
        if kind == Kind::Map {
            let name = std::mem::replace(&mut value, rest.next()?);
            let is_after = |previous: Value<'_>| compare_names(previous.payload(), name.payload()).is_lt();
            if name.kind() != Kind::String || !previous.replace(name).is_none_or(is_after) {
                return None;
            }
            bytes += value_bytes(name, 0)?;
        } else if let Some(member) = kind.member() {
            let is_after = |previous: Value<'_>| previous.order(value).is_some_and(|order| order.is_lt());
            if value.kind() != member || !previous.replace(value).is_none_or(is_after) {
                return None;
            }
        }
        bytes += value_bytes(value, levels)?;
        count += 1;
    }
    let is_table_valid =
        || list.encoded().len() > SCANNED_BYTES_MAX && list.table.last().map(word) == Some(count);
    (!has_table || is_table_valid()).then_some((count, bytes))
}
