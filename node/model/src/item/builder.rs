//! Encodes an item from a stream of names and values, without building [`Attributes`](crate::Attributes).
//!
//! The result equals that of [`encode_item`](super::encode_item) byte for byte. A map, list or set
//! is the out-of-line data of all its entries, followed by one fixed-size record per entry:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | the name or set member; not in lists |
//! | 1 | the index of the [`AttributeValue`](crate::AttributeValue) variant; not in sets |
//! | 8 | the value; not in sets |
//!
//! Pointers are relative and nothing is aligned, so sorting can move an entry's data as a block.

use super::{HEADER_BYTES, outline};
use crate::number::Number;
use crate::value::{CONTAINER_BYTES, ELEMENT_BYTES};

const FIELD_BYTES: usize = 8;

/// A reusable encoder for items far below 1 GiB. Each value follows a call of [`name`](Self::name) or
/// [`element`](Self::element).
#[derive(Debug, Default)]
pub struct ItemBuilder {
    bytes: Vec<u8>,
    /// The entries of all open containers, innermost last.
    entries: Vec<Entry>,
    /// The size by DynamoDB's rules.
    item_bytes: usize,
}

/// A map, list or set that is not closed yet.
#[derive(Debug)]
pub struct Container {
    first_entry: usize,
}

#[derive(Clone, Copy, Debug)]
enum Tag {
    String,
    Number,
    Binary,
    Bool,
    Null,
    Map,
    List,
    StringSet,
    NumberSet,
    BinarySet,
}

#[derive(Clone, Copy, Debug)]
enum Field {
    /// Strings are padded with 0xFF, other values with zeros.
    Inline([u8; FIELD_BYTES], usize),
    /// A length with `10` inserted at bits 7 and 6, then a pointer.
    String { bytes: usize },
    /// A pointer, then a count.
    Array { bytes: usize, count: usize },
}

/// Its data is at `start..end`. The name points to the first bytes, and the value to the last.
#[derive(Debug)]
struct Entry {
    start: usize,
    end: usize,
    name: Option<Field>,
    value: Option<(Tag, Field)>,
}

impl ItemBuilder {
    /// Discards the previous item and starts one of about this size.
    pub fn begin(&mut self, expected_bytes: usize) {
        self.entries.clear();
        self.bytes.clear();
        self.bytes.reserve(HEADER_BYTES + expected_bytes);
        self.bytes.resize(HEADER_BYTES, 0);
        self.item_bytes = 0;
    }

    /// Starts an attribute or map entry, or adds a member to a string set.
    pub fn name(&mut self, name: &str) {
        let start = self.bytes.len();
        let name = self.text(name);
        self.push(start, Some(name));
    }

    /// Starts a list element.
    pub fn element(&mut self) {
        self.push(self.bytes.len(), None);
    }

    /// Writes a string.
    pub fn string(&mut self, text: &str) {
        let field = self.text(text);
        self.set(Tag::String, field, 0);
    }

    /// Writes a number.
    pub fn number(&mut self, number: &Number) {
        let start = self.bytes.len();
        number.write_archived(&mut self.bytes);
        self.set(
            Tag::Number,
            Field::Array { bytes: self.bytes.len() - start, count: 0 },
            number.size_bytes(),
        );
    }

    /// Writes a binary value.
    pub fn binary(&mut self, value: &[u8]) {
        self.bytes.extend_from_slice(value);
        self.set(Tag::Binary, Field::Array { bytes: value.len(), count: value.len() }, value.len());
    }

    /// Writes a boolean.
    pub fn boolean(&mut self, value: bool) {
        self.set(Tag::Bool, Field::Inline(u64::from(value).to_le_bytes(), 1), 1);
    }

    /// Writes a null.
    pub fn null(&mut self) {
        self.set(Tag::Null, Field::Inline([0; FIELD_BYTES], 0), 1);
    }

    /// Starts a map, list, string set or binary set.
    pub fn open(&self) -> Container {
        Container { first_entry: self.entries.len() }
    }

    /// Ends a list.
    pub fn close_list(&mut self, list: Container) {
        self.close(Tag::List, list);
    }

    /// Ends a map; `None` if a name occurs twice.
    pub fn close_map(&mut self, map: Container) -> Option<()> {
        self.sort(map.first_entry).then(|| self.close(Tag::Map, map))
    }

    /// Adds a member to a binary set.
    pub fn binary_member(&mut self, member: &[u8]) {
        let (start, bytes) = (self.bytes.len(), member.len());
        self.bytes.extend_from_slice(member);
        self.item_bytes += bytes;
        self.push(start, Some(Field::Array { bytes, count: bytes }));
    }

    /// Ends a string or binary set; `None` if it is empty or has duplicates.
    pub fn close_set(&mut self, Container { first_entry }: Container) -> Option<()> {
        let tag = match self.entries.get(first_entry)?.name? {
            Field::Array { .. } => Tag::BinarySet,
            Field::Inline(..) | Field::String { .. } => Tag::StringSet,
        };
        let field = self.sort(first_entry).then(|| self.write_records(first_entry))?;
        self.set(tag, field, 0);
        Some(())
    }

    /// Sorts and writes a number set; `None` if it is empty or has duplicates.
    pub fn number_set(&mut self, members: &mut [Number]) -> Option<()> {
        members.sort_unstable();
        let start = self.bytes.len();
        members.iter().for_each(|number| number.write_archived(&mut self.bytes));
        let field = Field::Array { bytes: self.bytes.len() - start, count: members.len() };
        self.set(Tag::NumberSet, field, members.iter().map(Number::size_bytes).sum());
        (!members.is_empty() && members.is_sorted_by(|a, b| a < b)).then_some(())
    }

    /// Ends the item and returns it; `None` if a name occurs twice.
    pub fn finish(&mut self) -> Option<&[u8]> {
        let root = self.sort(0).then(|| self.write_records(0))?;
        root.write(self.bytes.len() - root.target_bytes(), &mut self.bytes);
        self.bytes[..HEADER_BYTES].copy_from_slice(&outline(self.item_bytes as u32));
        Some(&self.bytes)
    }

    /// The heap memory that the builder retains.
    pub fn capacity_bytes(&self) -> usize {
        self.bytes.capacity() + self.entries.capacity() * size_of::<Entry>()
    }

    fn push(&mut self, start: usize, name: Option<Field>) {
        self.entries.push(Entry { start, end: self.bytes.len(), name, value: None });
    }

    fn text(&mut self, text: &str) -> Field {
        self.item_bytes += text.len();
        if text.len() > FIELD_BYTES {
            self.bytes.extend_from_slice(text.as_bytes());
            return Field::String { bytes: text.len() };
        }
        let mut inline = [0xFF; FIELD_BYTES];
        inline[..text.len()].copy_from_slice(text.as_bytes());
        Field::Inline(inline, text.len())
    }

    fn set(&mut self, tag: Tag, value: Field, item_bytes: usize) {
        let entry = self.entries.last_mut().expect("a value follows a name or an element");
        (entry.value, entry.end) = (Some((tag, value)), self.bytes.len());
        self.item_bytes += item_bytes;
    }

    fn close(&mut self, tag: Tag, Container { first_entry }: Container) {
        let count = self.entries.len() - first_entry;
        let field = self.write_records(first_entry);
        self.set(tag, field, CONTAINER_BYTES + count * ELEMENT_BYTES);
    }

    /// Orders the entries from `first` on, and their data, by name. Returns whether the names are distinct.
    fn sort(&mut self, first: usize) -> bool {
        let (entries, bytes) = (&mut self.entries[first..], &mut self.bytes);
        let is_ascending =
            |entries: &[Entry], bytes: &[u8]| entries.is_sorted_by(|a, b| a.name(bytes) < b.name(bytes));
        if is_ascending(entries, bytes) {
            return true;
        }
        let unsorted = entries[0].start..bytes.len();
        entries.sort_unstable_by(|a, b| a.name(bytes).cmp(b.name(bytes)));
        for entry in &mut *entries {
            let start = bytes.len() - unsorted.len();
            bytes.extend_from_within(entry.start..entry.end);
            (entry.start, entry.end) = (start, bytes.len() - unsorted.len());
        }
        bytes.drain(unsorted);
        is_ascending(entries, bytes)
    }

    fn write_records(&mut self, first: usize) -> Field {
        let (start, count) = (self.bytes.len(), self.entries.len() - first);
        for entry in self.entries.drain(first..) {
            if let Some(name) = entry.name {
                name.write(entry.start, &mut self.bytes);
            }
            if let Some((tag, value)) = entry.value {
                self.bytes.push(tag as u8);
                value.write(entry.end - value.target_bytes(), &mut self.bytes);
            }
        }
        Field::Array { bytes: self.bytes.len() - start, count }
    }
}

impl Entry {
    fn name<'a>(&'a self, data: &'a [u8]) -> &'a [u8] {
        match &self.name {
            Some(Field::Inline(inline, bytes)) => &inline[..*bytes],
            name => &data[self.start..][..name.map_or(0, Field::target_bytes)],
        }
    }
}

impl Field {
    fn target_bytes(self) -> usize {
        match self {
            Field::Inline(..) => 0,
            Field::String { bytes } | Field::Array { bytes, .. } => bytes,
        }
    }

    /// Appends the field, pointing to `out[target]`.
    fn write(self, target: usize, out: &mut Vec<u8>) {
        let pointer = target.wrapping_sub(out.len());
        let words = match self {
            Field::Inline(inline, _) => return out.extend_from_slice(&inline),
            Field::String { bytes } => [bytes & 0x3F | 0x80 | (bytes & !0x3F) << 2, pointer],
            Field::Array { count, .. } => [pointer, count],
        };
        out.extend_from_slice(words.map(|word| (word as u32).to_le_bytes()).as_flattened());
    }
}
