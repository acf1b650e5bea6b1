//! Encodes values in the order in which they appear, without building a tree.

use super::value::{TAG_NEGATIVE_EXPONENT, TAG_POSITIVE_EXPONENT, TAG_TRUE};
use super::{Elements, Format, Kind, SCANNED_BYTES_MAX, STRIDE, Value, header_of};
use crate::item::HEADER_BYTES;
use crate::number::Number;
use crate::value::{Attribute, AttributeValue};
use std::cmp::Ordering;
use std::ops::Range;

const HEAD_BYTES_MAX: usize = 5;

/// A reusable encoder of an item, or of bare values. A map's entry is a [`string`](Self::string) and a value.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
    root: Open,
    /// The entries that are being sorted.
    spans: Vec<Range<usize>>,
}

/// A container that is not closed yet: the space that is reserved for its head.
#[derive(Debug, Default)]
pub struct Open(Range<usize>);

impl Writer {
    /// A writer that has [begun](Self::begin) an item.
    pub fn item(expected_bytes: usize) -> Writer {
        let mut writer = Writer::default();
        writer.begin(expected_bytes);
        writer
    }

    /// Discards what was written, and starts an item of about this size. Its attributes follow.
    pub fn begin(&mut self, expected_bytes: usize) {
        self.bytes.clear();
        self.bytes.reserve(HEADER_BYTES + HEAD_BYTES_MAX + expected_bytes + size_of::<u32>());
        self.bytes.resize(HEADER_BYTES, 0);
        self.root = self.open_for(expected_bytes);
    }

    /// Writes a string or a name.
    #[inline]
    pub fn string(&mut self, text: &str) {
        self.scalar(Kind::String as u8, text.as_bytes());
    }

    #[inline]
    pub fn binary(&mut self, bytes: &[u8]) {
        self.scalar(Kind::Binary as u8, bytes);
    }

    #[inline]
    pub fn boolean(&mut self, value: bool) {
        self.head(if value { TAG_TRUE } else { Kind::Bool as u8 }, 0);
    }

    #[inline]
    pub fn null(&mut self) {
        self.head(Kind::Null as u8, 0);
    }

    pub fn nulls(&mut self, count: usize) {
        self.bytes.resize(self.bytes.len() + count, (Kind::Null as u8) << 4);
    }

    pub fn number(&mut self, number: &Number) {
        let (is_negative, coefficient, exponent) = number.parts();
        let used_bytes = size_of::<u128>() - coefficient.leading_zeros() as usize / 8;
        let tag = match exponent.cmp(&0) {
            Ordering::Equal => Kind::Number as u8,
            Ordering::Greater => TAG_POSITIVE_EXPONENT,
            Ordering::Less => TAG_NEGATIVE_EXPONENT,
        };
        self.head(tag + u8::from(is_negative), usize::from(exponent != 0) + used_bytes);
        if exponent != 0 {
            // Exponents range from -167 to 125.
            self.bytes.push(exponent.unsigned_abs() as u8);
        }
        self.copy(&coefficient.to_le_bytes()[..used_bytes]);
    }

    /// Appends values or entries that are already encoded.
    #[inline]
    pub fn copy(&mut self, encoded: &[u8]) {
        self.bytes.extend_from_slice(encoded);
    }

    /// Writes a value whose names and sets are sorted.
    pub fn value(&mut self, value: &AttributeValue) {
        match value {
            AttributeValue::S(text) => self.string(text),
            AttributeValue::N(number) => self.number(number),
            AttributeValue::B(bytes) => self.binary(bytes),
            AttributeValue::Bool(value) => self.boolean(*value),
            AttributeValue::Null => self.null(),
            AttributeValue::M(entries) => self.container(Kind::Map, [&entries[..]], Writer::entries),
            AttributeValue::L(elements) => self.container(Kind::List, elements, Writer::value),
            AttributeValue::Ss(set) => self.container(Kind::StringSet, set, |to, text| to.string(text)),
            AttributeValue::Ns(set) => self.container(Kind::NumberSet, set, Writer::number),
            AttributeValue::Bs(set) => self.container(Kind::BinarySet, set, |to, bytes| to.binary(bytes)),
        }
    }

    pub(super) fn entries(&mut self, entries: &[Attribute]) {
        for entry in entries {
            self.string(&entry.name);
            self.value(&entry.value);
        }
    }

    /// Writes a container from entries that are in order.
    pub fn container<T>(
        &mut self,
        kind: Kind,
        entries: impl IntoIterator<Item = T>,
        mut write: impl FnMut(&mut Writer, T),
    ) {
        let open = self.open();
        for entry in entries {
            write(self, entry);
        }
        self.close(open, kind);
    }

    /// Starts a map, list or set.
    #[inline]
    pub fn open(&mut self) -> Open {
        self.open_for(u8::MAX.into())
    }

    /// The same for one of about this size. After a wrong guess, closing it moves its entries.
    #[inline]
    pub fn open_for(&mut self, expected_bytes: usize) -> Open {
        let start = self.bytes.len();
        self.bytes.resize(start + head_bytes(expected_bytes), 0);
        Open(start..self.bytes.len())
    }

    /// Ends the innermost container, whose entries are in order.
    pub fn close(&mut self, Open(reserved): Open, kind: Kind) {
        let entries = &self.bytes[reserved.end..];
        if entries.len() > SCANNED_BYTES_MAX {
            self.append_table(reserved.end, kind);
        } else if entries == kind.implied_entries() {
            self.bytes.truncate(reserved.end);
        } else if entries.is_empty() {
            // An empty set is invalid, and must stay so: an empty payload would give it a member.
            self.null();
        }
        let payload = reserved.end..self.bytes.len();
        let (head, head_bytes) = head(kind as u8, payload.len());
        let start = reserved.start + head_bytes;
        let end = reserved.start + head_bytes + payload.len();
        if start != payload.start {
            self.bytes.resize(end.max(payload.end), 0);
            self.bytes.copy_within(payload, start);
            self.bytes.truncate(end);
        }
        self.bytes[reserved.start..start].copy_from_slice(&head[..head_bytes]);
    }

    /// Sorts and ends a map or set. `None` if a name or member occurs twice, or the set is empty.
    pub fn close_sorted(&mut self, open: Open, kind: Kind) -> Option<()> {
        let is_empty_set = kind != Kind::Map && self.bytes.len() == open.0.end;
        (!is_empty_set && self.sort(open.0.end, kind)).then(|| self.close(open, kind))
    }

    /// Sorts the attributes, ends the item and returns it; `None` if a name occurs twice.
    pub fn finish(&mut self) -> Option<&[u8]> {
        self.sort(self.root.0.end, Kind::Map).then(|| self.end_item(&self.measured_header()))?;
        Some(&self.bytes)
    }

    /// Ends and measures an item whose attributes are in order.
    pub fn into_item(self) -> Vec<u8> {
        let header = self.measured_header();
        self.into_item_with(&header)
    }

    /// The same, but with the size and stamps from the header of another item, of either version.
    pub fn into_item_with(mut self, original: &[u8]) -> Vec<u8> {
        self.end_item(&Format::Compact.header(original));
        self.bytes
    }

    /// The values written to a writer that has not begun an item.
    pub fn into_values(self) -> Vec<u8> {
        self.bytes
    }

    /// The heap memory that the writer retains.
    pub fn capacity_bytes(&self) -> usize {
        self.bytes.capacity() + self.spans.capacity() * size_of::<Range<usize>>()
    }

    fn measured_header(&self) -> [u8; HEADER_BYTES] {
        let item_bytes: usize = Elements(&self.bytes[self.root.0.end..]).map(Value::size_bytes).sum();
        header_of(u32::try_from(item_bytes).unwrap_or(u32::MAX))
    }

    fn end_item(&mut self, header: &[u8; HEADER_BYTES]) {
        let root = std::mem::take(&mut self.root);
        self.close(root, Kind::Map);
        self.bytes[..HEADER_BYTES].copy_from_slice(header);
    }

    #[inline]
    fn scalar(&mut self, tag: u8, payload: &[u8]) {
        self.head(tag, payload.len());
        self.copy(payload);
    }

    #[inline]
    fn head(&mut self, tag: u8, payload_bytes: usize) {
        match head(tag, payload_bytes) {
            ([only, ..], 1) => self.bytes.push(only),
            (head, head_bytes) => self.copy(&head[..head_bytes]),
        }
    }

    fn append_table(&mut self, start: usize, kind: Kind) {
        let end = self.bytes.len();
        let width = values_per_entry(kind);
        let mut at = start;
        let mut values = 0;
        while at < end {
            let mut rest = Elements(&self.bytes[at..end]);
            let skipped = skip(&mut rest, STRIDE * width);
            assert!(skipped > 0, "a container holds whole values");
            (at, values) = (end - rest.0.len(), values + skipped);
            let word = if at < end { at - start } else { values / width };
            self.copy(&(word as u32).to_le_bytes());
        }
    }

    /// Sorts the entries from `start` on by their first values. Returns whether those are distinct.
    fn sort(&mut self, start: usize, kind: Kind) -> bool {
        let Writer { bytes, spans, .. } = self;
        let end = bytes.len();
        let mut rest = Elements(&bytes[start..]);
        spans.clear();
        spans.extend(std::iter::from_fn(|| {
            let entry_start = end - rest.0.len();
            rest.nth(values_per_entry(kind) - 1).map(|_| entry_start..end - rest.0.len())
        }));
        let order = |one: &Range<usize>, other: &Range<usize>| {
            let first = |span: &Range<usize>| Elements(&bytes[span.start..]).next();
            first(one).zip(first(other)).and_then(|(one, other)| one.order(other)).unwrap_or(Ordering::Equal)
        };
        let is_ascending = |spans: &[Range<usize>]| spans.is_sorted_by(|one, next| order(one, next).is_lt());
        if is_ascending(spans) {
            return true;
        }
        spans.sort_unstable_by(order);
        let is_distinct = is_ascending(spans);
        for span in spans.drain(..) {
            bytes.extend_from_within(span);
        }
        bytes.drain(start..end);
        is_distinct
    }
}

/// Skips up to `count` values, and returns how many there were.
fn skip(values: &mut Elements<'_>, count: usize) -> usize {
    // A projection pads lists with nulls. Values without a payload are one byte each, so a run of them is found at once.
    match values.0.split_at_checked(count) {
        Some((heads, rest)) if heads.iter().fold(0, |all, head| all | head) & 0xF == 0 => {
            values.0 = rest;
            count
        }
        _ => values.take(count).count(),
    }
}

fn values_per_entry(kind: Kind) -> usize {
    if kind == Kind::Map { 2 } else { 1 }
}

/// The length of the shortest head for a payload.
#[inline]
pub(super) fn head_bytes(payload_bytes: usize) -> usize {
    head(0, payload_bytes).1
}

#[inline]
fn head(tag: u8, payload_bytes: usize) -> ([u8; HEAD_BYTES_MAX], usize) {
    let (code, head_bytes) = match payload_bytes {
        ..=12 => (payload_bytes as u8, 1),
        13..=0xFF => (13, 2),
        0x100..=0xFFFF => (14, 3),
        _ => (15, HEAD_BYTES_MAX),
    };
    let length = (payload_bytes as u32).to_le_bytes();
    ([tag << 4 | code, length[0], length[1], length[2], length[3]], head_bytes)
}
