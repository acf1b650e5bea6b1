//! Writes a compact item in version 1, byte for byte as [`encode_item`](crate::encode_item) would.
//!
//! A map, list or set is the out-of-line data of all its entries, followed by one fixed-size record per entry:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | the name or set member; not in lists |
//! | 1 | the index of the [`AttributeValue`](crate::AttributeValue) variant; not in sets |
//! | 8 | the value; not in sets |
//!
//! Pointers are relative and nothing is aligned. A compact item is sorted already, so its records can be written in their
//! final form.

use super::value::text;
use super::{Decoded, Format, Item, Kind, Value};
use crate::item::ARCHIVE_DEPTH_MAX;

const FIELD_BYTES: usize = 8;

struct ArchiveWriter {
    bytes: Vec<u8>,
    /// The records of all open containers, innermost last.
    records: Vec<u8>,
    /// Where `records` has pointers. They are adjusted when their container ends, and its position is known.
    pointers: Vec<u32>,
}

impl Item<'_> {
    /// The item in version 1. An item that cannot be expressed there is invalid, and stays as it is.
    pub(super) fn to_archive(&self) -> Vec<u8> {
        let [bytes, records] = [2, 1].map(|times| Vec::with_capacity(times * self.bytes.len()));
        let mut writer = ArchiveWriter { bytes, records, pointers: Vec::new() };
        writer.bytes.extend_from_slice(&Format::Archive.header(&self.bytes));
        if writer.container(self.root(), 1 + ARCHIVE_DEPTH_MAX).is_none() {
            return self.bytes.to_vec();
        }
        writer.move_records(0, 0);
        writer.bytes
    }
}

impl ArchiveWriter {
    /// Writes the index of the [`AttributeValue`](crate::AttributeValue) variant, and the value's field.
    #[inline(always)]
    fn value(&mut self, value: Value<'_>, levels: usize) -> Option<()> {
        self.records.push(match value.kind() {
            Kind::String => 0,
            Kind::Number => 1,
            Kind::Binary => 2,
            Kind::Bool => 3,
            Kind::Null => 4,
            // Both formats number the containers alike.
            container => container as u8,
        });
        match value.kind() {
            Kind::String => self.string(value.payload()),
            Kind::Binary => self.binary(value.payload()),
            Kind::Number => {
                self.array(self.bytes.len(), 0);
                value.number()?.write_archived(&mut self.bytes);
            }
            Kind::Bool | Kind::Null => self.field([matches!(value.decode(), Decoded::Bool(true)).into(), 0]),
            _ => self.container(value, levels)?,
        }
        Some(())
    }

    /// A sender converts items that no node has validated yet, so this limits its recursion and checks the types in sets.
    fn container(&mut self, container: Value<'_>, levels: usize) -> Option<()> {
        let start = self.bytes.len();
        let first_record = self.records.len();
        let first_pointer = self.pointers.len();
        let kind = container.kind();
        let mut entries = container.entries().iter();
        let mut count = 0;
        while let Some(entry) = entries.next() {
            match (kind, entry.kind()) {
                (Kind::List, _) => self.value(entry, levels.checked_sub(1)?)?,
                (Kind::Map, Kind::String) => {
                    self.string(entry.payload());
                    self.value(entries.next()?, levels.checked_sub(1)?)?;
                }
                (Kind::StringSet, Kind::String) => self.string(entry.payload()),
                (Kind::BinarySet, Kind::Binary) => self.binary(entry.payload()),
                (Kind::NumberSet, _) => entry.number()?.write_archived(&mut self.bytes),
                _ => return None,
            }
            count += 1;
        }
        // The numbers of a set are their own records.
        let target = if kind == Kind::NumberSet { start } else { self.bytes.len() };
        self.move_records(first_record, first_pointer);
        self.array(target, count);
        Some(())
    }

    #[inline(always)]
    fn move_records(&mut self, first_record: usize, first_pointer: usize) {
        let distance = self.bytes.len().wrapping_sub(first_record) as u32;
        for &at in &self.pointers[first_pointer..] {
            let pointer = self.records[at as usize..].first_chunk_mut().expect("a pointer has four bytes");
            *pointer = u32::from_le_bytes(*pointer).wrapping_sub(distance).to_le_bytes();
        }
        self.bytes.extend_from_slice(&self.records[first_record..]);
        self.records.truncate(first_record);
        self.pointers.truncate(first_pointer);
    }

    #[inline(always)]
    fn string(&mut self, string: &[u8]) {
        let string = if string.is_ascii() { string } else { text(string).as_bytes() };
        let length = string.len();
        let at = self.records.len();
        if length <= FIELD_BYTES {
            let padded = string.iter().rfold(u64::MAX, |rest, &byte| rest << 8 | u64::from(byte));
            return self.records.extend_from_slice(&padded.to_le_bytes());
        }
        self.pointers.push(at as u32 + 4);
        self.field([length & 0x3F | 0x80 | (length & !0x3F) << 2, self.bytes.len().wrapping_sub(at)]);
        self.bytes.extend_from_slice(string);
    }

    #[inline(always)]
    fn binary(&mut self, binary: &[u8]) {
        self.array(self.bytes.len(), binary.len());
        self.bytes.extend_from_slice(binary);
    }

    #[inline(always)]
    fn array(&mut self, target: usize, count: usize) {
        self.pointers.push(self.records.len() as u32);
        self.field([target.wrapping_sub(self.records.len()), count]);
    }

    #[inline(always)]
    fn field(&mut self, [low, high]: [usize; 2]) {
        self.records.extend_from_slice(&(u64::from(low as u32) | (high as u64) << 32).to_le_bytes());
    }
}
