//! Responses, written directly into the send buffer from stored items read in place.

use crate::error::{ApiError, ErrorKind};
use crate::expression::Projection;
use crate::request::{
    BatchKeys, BatchWrite, Capacity, GetItem, ReadPage, RequestedProjection, ReturnValues, SimpleRequest,
    WriteRequest,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use evenkeel_model::compact::{self, Decoded, Item, Map, Value};
use evenkeel_model::{Attributes, ItemError, Number};
use std::io::Write as _;

mod backups;
mod capacity;
mod indexes;
mod projection;
mod replicas;
mod statements;
mod streams;
mod tables;
mod transactions;
mod transfers;
mod vectors;

pub use backups::*;
pub use capacity::*;
pub use indexes::*;
pub use statements::*;
pub use streams::*;
pub use tables::*;
pub use transactions::*;
pub use transfers::*;
pub use vectors::write_search;

pub(crate) const ACCOUNT: &str = "000000000000";

/// Bytes of a string scanned per block.
const BLOCK_BYTES: usize = 32;

pub fn write_string(out: &mut Vec<u8>, text: &str) {
    write_utf8(out, text.as_bytes());
}

/// Writes a string of an item, which was validated when it was written.
fn write_utf8(out: &mut Vec<u8>, mut rest: &[u8]) {
    out.push(b'"');
    loop {
        let (literal, escaped) = rest.split_at(literal_bytes(rest));
        out.extend_from_slice(literal);
        let Some((byte, after)) = escaped.split_first() else { break };
        rest = after;
        match byte {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            _ => push(out, format_args!("\\u{byte:04x}")),
        }
    }
    out.push(b'"');
}

/// The length of the longest prefix that needs no escapes in a JSON string.
pub(crate) fn literal_bytes(text: &[u8]) -> usize {
    let is_escaped = |byte: &u8| (*byte < 0x20) | (*byte == b'"') | (*byte == b'\\');
    // No early exit within a block, so that the compiler can vectorize the loop.
    let is_literal = |block: &&[u8; BLOCK_BYTES]| {
        block.iter().fold(0, |found, byte| found | u8::from(is_escaped(byte))) == 0
    };
    let skipped = BLOCK_BYTES * text.as_chunks().0.iter().take_while(is_literal).count();
    text[skipped..].iter().position(is_escaped).map_or(text.len(), |at| skipped + at)
}

fn push(out: &mut Vec<u8>, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to memory does not fail");
}

fn write_list<T>(
    out: &mut Vec<u8>,
    [open, close]: [u8; 2],
    list: impl IntoIterator<Item = T>,
    write: impl Fn(&mut Vec<u8>, T),
) {
    out.push(open);
    for (index, element) in list.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(out, element);
    }
    out.push(close);
}

pub fn write_attributes(out: &mut Vec<u8>, attributes: Map<'_>) {
    write_list(out, *b"{}", attributes.iter(), |out, (name, value)| {
        write_utf8(out, name);
        out.push(b':');
        write_value(out, value);
    });
}

fn write_number(out: &mut Vec<u8>, number: Number) {
    push(out, format_args!("\"{number}\""));
}

fn write_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD.encode_slice(bytes, &mut out[start..]).expect("the size was measured above");
    out.push(b'"');
}

fn write_value(out: &mut Vec<u8>, value: Value<'_>) {
    match value.decode() {
        Decoded::S(text) => {
            out.extend_from_slice(b"{\"S\":");
            write_utf8(out, text);
        }
        Decoded::N(number) => {
            out.extend_from_slice(b"{\"N\":");
            write_number(out, number);
        }
        Decoded::B(bytes) => {
            out.extend_from_slice(b"{\"B\":");
            write_binary(out, bytes);
        }
        Decoded::Bool(flag) => push(out, format_args!("{{\"BOOL\":{flag}")),
        Decoded::Null => out.extend_from_slice(b"{\"NULL\":true"),
        Decoded::M(entries) => {
            out.extend_from_slice(b"{\"M\":");
            write_attributes(out, entries);
        }
        Decoded::L(elements) => {
            out.extend_from_slice(b"{\"L\":");
            write_list(out, *b"[]", elements.iter(), write_value);
        }
        Decoded::Ss(texts) => {
            out.extend_from_slice(b"{\"SS\":");
            write_list(out, *b"[]", texts.iter(), |out, text| write_utf8(out, text.payload()));
        }
        Decoded::Ns(numbers) => {
            out.extend_from_slice(b"{\"NS\":");
            write_list(out, *b"[]", numbers.iter().filter_map(Value::number), write_number);
        }
        Decoded::Bs(blobs) => {
            out.extend_from_slice(b"{\"BS\":");
            write_list(out, *b"[]", blobs.iter(), |out, bytes| write_binary(out, bytes.payload()));
        }
    }
    out.push(b'}');
}

/// Starts a member of the response object.
fn member(out: &mut Vec<u8>, name: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

fn write_item(out: &mut Vec<u8>, item: &Item<'_>, projection: Option<&Projection>) {
    match projection {
        None => write_attributes(out, item.attributes()),
        Some(projection) => projection::write_entries(out, item.attributes(), projection),
    }
}

/// Writes the response to GetItem.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_get(
    out: &mut Vec<u8>,
    request: &GetItem,
    stored: Option<&[u8]>,
    used: &CapacityParts,
) -> Result<(), ItemError> {
    write_found(out, request.table.as_given(), request.capacity, request.projection.as_ref(), stored, used)
}

/// Writes the response to a simple request. PutItem has no `stored` item.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_simple(
    out: &mut Vec<u8>,
    request: &SimpleRequest<'_>,
    stored: Option<&[u8]>,
    used: &CapacityParts,
) -> Result<(), ItemError> {
    write_found(out, request.table, request.capacity, None, stored, used)
}

fn write_found(
    out: &mut Vec<u8>,
    table: &str,
    capacity: Capacity,
    projection: Option<&Projection>,
    stored: Option<&[u8]>,
    used: &CapacityParts,
) -> Result<(), ItemError> {
    out.push(b'{');
    if let Some(stored) = stored {
        member(out, "Item");
        write_item(out, &Item::read(stored)?, projection);
    }
    consumed(out, table, capacity, used);
    out.push(b'}');
    Ok(())
}

pub struct WriteResult<'a> {
    /// The old item, if requested and present.
    pub old: Option<&'a [u8]>,
    /// The new item, if requested and present.
    pub new: Option<&'a [u8]>,
    /// The paths that an update names.
    pub named: Option<&'a Projection>,
    pub used: &'a CapacityParts,
    /// The size of its collection, if that was asked for and the table has local indexes.
    pub collection: Option<&'a CollectionSize>,
}

/// Writes the response to PutItem, DeleteItem and UpdateItem.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_mutation(
    out: &mut Vec<u8>,
    request: &WriteRequest,
    written: &WriteResult<'_>,
) -> Result<(), ItemError> {
    out.push(b'{');
    let (returned, projection) = match request.return_values {
        ReturnValues::None => (None, None),
        ReturnValues::AllOld => (written.old, None),
        ReturnValues::AllNew => (written.new, None),
        ReturnValues::UpdatedOld => (written.old, written.named),
        ReturnValues::UpdatedNew => (written.new, written.named),
    };
    if let Some(stored) = returned {
        let view = Item::read(stored)?;
        if projection.is_none_or(|projection| projection::any(view.attributes(), projection)) {
            member(out, "Attributes");
            write_item(out, &view, projection);
        }
    }
    if let Some(collection) = written.collection {
        member(out, "ItemCollectionMetrics");
        write_collection(out, collection);
    }
    consumed(out, request.table.as_given(), request.capacity, written.used);
    out.push(b'}');
    Ok(())
}

/// The error for a condition that does not hold; carries the item if that was asked for.
///
/// # Errors
/// A stored item that is malformed.
pub fn condition_failed(stored: Option<&[u8]>) -> Result<ApiError, ItemError> {
    let mut error = ApiError::new(ErrorKind::ConditionalCheckFailed, "The conditional request failed");
    if let Some(stored) = stored {
        let mut json = Vec::new();
        write_attributes(&mut json, Item::read(stored)?.attributes());
        error.item = Some(String::from_utf8(json).expect("JSON is UTF-8"));
    }
    Ok(error)
}

pub struct PageReply<'a> {
    pub request: &'a ReadPage,
    /// How many items passed the filter.
    pub count: usize,
    /// How many items were examined.
    pub scanned: u64,
    /// The last evaluated key, if more items may follow.
    pub next: Option<&'a Attributes>,
    pub used: &'a CapacityParts,
}

/// Writes the response to Query and Scan.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_page<'a>(
    out: &mut Vec<u8>,
    reply: &PageReply<'_>,
    items: impl IntoIterator<Item = &'a [u8]>,
) -> Result<(), ItemError> {
    let request = reply.request;
    out.push(b'{');
    if !request.count_only {
        out.extend_from_slice(b"\"Items\":[");
        for (index, stored) in items.into_iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_item(out, &Item::read(stored)?, request.projection.as_ref());
        }
        out.push(b']');
    }
    member(out, "Count");
    push(out, format_args!("{},\"ScannedCount\":{}", reply.count, reply.scanned));
    if let Some(next) = reply.next {
        member(out, "LastEvaluatedKey");
        write_model(out, next);
    }
    consumed(out, request.table.as_given(), request.capacity, reply.used);
    out.push(b'}');
    Ok(())
}

/// Writes the response to BatchWriteItem: unprocessed items, collection sizes, and consumed capacity per table.
pub fn write_batch(
    out: &mut Vec<u8>,
    unprocessed: &[(&str, Vec<&BatchWrite>)],
    collections: &[(&str, Vec<CollectionSize>)],
    capacity: Capacity,
    used: &[(&str, CapacityParts)],
) {
    out.extend_from_slice(b"{\"UnprocessedItems\":");
    write_list(out, *b"{}", unprocessed, |out, (table, writes)| {
        write_string(out, table);
        out.push(b':');
        write_list(out, *b"[]", writes, |out, write| match write {
            BatchWrite::Put(item) => write_request(out, "{\"PutRequest\":{\"Item\":", item),
            BatchWrite::Delete(key) => write_request(out, "{\"DeleteRequest\":{\"Key\":", key),
        });
    });
    write_collections(out, collections);
    consumed_by_table(out, capacity, used);
    out.push(b'}');
}

pub struct BatchGetResult<I> {
    pub items: Vec<I>,
    /// Consumed capacity, in half units.
    pub half_units: u64,
    /// The indexes of unprocessed keys.
    pub left: Vec<usize>,
}

/// Writes the response to BatchGetItem from each table's request and results.
///
/// # Errors
/// A stored item that is malformed.
pub fn write_batch_get<I: AsRef<[u8]>>(
    out: &mut Vec<u8>,
    capacity: Capacity,
    input: &[BatchKeys],
    got: &[BatchGetResult<I>],
) -> Result<(), ItemError> {
    out.extend_from_slice(b"{\"Responses\":{");
    let tables = || input.iter().zip(got);
    for (index, (input, got)) in tables().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_string(out, input.table.as_given());
        out.extend_from_slice(b":[");
        for (index, stored) in got.items.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_item(out, &Item::read(stored.as_ref())?, input.projection.as_ref());
        }
        out.push(b']');
    }
    out.extend_from_slice(b"},\"UnprocessedKeys\":");
    let left = tables().filter(|(_, got)| !got.left.is_empty());
    write_list(out, *b"{}", left, |out, (input, got)| {
        write_string(out, input.table.as_given());
        out.extend_from_slice(b":{\"Keys\":");
        write_list(out, *b"[]", &got.left, |out, left| write_model(out, &input.keys[*left]));
        push(out, format_args!(",\"ConsistentRead\":{}", input.consistent));
        echo_projection(out, &input.input);
        out.push(b'}');
    });
    if capacity != Capacity::None {
        member(out, "ConsumedCapacity");
        write_list(out, *b"[]", tables(), |out, (input, got)| {
            let used = CapacityParts::of_table(got.half_units);
            write_capacity(out, input.table.as_given(), capacity, &used)
        });
    }
    out.push(b'}');
    Ok(())
}

fn echo_projection(out: &mut Vec<u8>, input: &RequestedProjection) {
    if let Some(expression) = &input.expression {
        member(out, "ProjectionExpression");
        write_string(out, expression);
    }
    if !input.names.is_empty() {
        member(out, "ExpressionAttributeNames");
        write_list(out, *b"{}", &input.names, |out, (key, name)| {
            write_string(out, key);
            out.push(b':');
            write_string(out, name);
        });
    }
    if let Some(attributes) = &input.attributes {
        member(out, "AttributesToGet");
        write_list(out, *b"[]", attributes, |out, name| write_string(out, name));
    }
}

fn write_model(out: &mut Vec<u8>, attributes: &Attributes) {
    let stored = compact::encode(attributes);
    let view = Item::read(&stored).expect("encoded on the line above");
    write_attributes(out, view.attributes());
}

fn write_request(out: &mut Vec<u8>, opening: &str, attributes: &Attributes) {
    out.extend_from_slice(opening.as_bytes());
    write_model(out, attributes);
    out.extend_from_slice(b"}}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_at_any_offset() {
        for byte in (0..0x20).chain([b'"', b'\\', b'a', 0x7F]) {
            for before in [0, 1, BLOCK_BYTES - 2, BLOCK_BYTES - 1, BLOCK_BYTES, 3 * BLOCK_BYTES] {
                let text = format!("{}{}é", "x".repeat(before), char::from(byte));
                let mut out = Vec::new();
                write_string(&mut out, &text);
                assert_eq!(serde_json::from_slice::<String>(&out).unwrap(), text);
            }
        }
    }
}
