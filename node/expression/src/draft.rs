//! An item that is being updated: its encoded bytes, and the edits along the updated paths.
//!
//! Only the containers on those paths are opened. Writing the draft copies the spans between their edited entries, so an
//! update of one element in 100,000 decodes none of the others.

use crate::path::ArchivedStep;
use evenkeel_model::compact::{Decoded, Elements, Kind, List, Map, Value, Writer};
use std::collections::BTreeMap;
use std::ops::Range;

/// A value with its edits.
pub(crate) enum Draft<'a> {
    /// No value: an entry that is absent or was removed.
    Absent,
    /// A value of the old item, or an operand.
    Borrowed(Value<'a>),
    /// The encoded result of an `ADD` or `DELETE`, which is never a map or list.
    Computed(Vec<u8>),
    /// An opened map.
    Map(Map<'a>, BTreeMap<&'a str, Edit<'a>>),
    /// An opened list. Indexes beyond its old length are appended elements. A removal shifts no index.
    List(List<'a>, BTreeMap<usize, Edit<'a>>),
}

/// An entry's new value, and the range of its container's encoded entries that it replaces.
pub(crate) struct Edit<'a> {
    replaced: Range<usize>,
    value: Draft<'a>,
}

impl<'a> Edit<'a> {
    fn new((replaced, value): (Range<usize>, Option<Value<'a>>)) -> Edit<'a> {
        Edit { replaced, value: value.map_or(Draft::Absent, Draft::Borrowed) }
    }
}

impl<'a> Draft<'a> {
    /// The place at a path, which may be [`Draft::Absent`]. `None` if its map or list does not exist.
    pub(crate) fn at(&mut self, path: &'a [ArchivedStep]) -> Option<&mut Draft<'a>> {
        path.iter().try_fold(self, Draft::child)
    }

    /// The value, unless it is absent or an opened container.
    pub(crate) fn value(&self) -> Option<Value<'_>> {
        match self {
            Draft::Borrowed(value) => Some(*value),
            Draft::Computed(encoded) => Elements(encoded).next(),
            Draft::Absent | Draft::Map(..) | Draft::List(..) => None,
        }
    }

    fn child(&mut self, step: &'a ArchivedStep) -> Option<&mut Draft<'a>> {
        if let Draft::Borrowed(value) = *self {
            *self = match value.decode() {
                Decoded::M(map) => Draft::Map(map, BTreeMap::new()),
                Decoded::L(list) => Draft::List(list, BTreeMap::new()),
                _ => return None,
            };
        }
        let edit = match (self, step) {
            (Draft::Map(map, edits), ArchivedStep::Name(name)) => {
                edits.entry(name.as_str()).or_insert_with(|| Edit::new(map.locate(name)))
            }
            (Draft::List(list, edits), ArchivedStep::Index(index)) => {
                // Any index past the end stands for the place after the last element.
                let end =
                    edits.last_key_value().map_or(0, |(&last, edit)| last + usize::from(edit.value.exists()));
                let index = (u32::from(*index) as usize).min(end.max(list.len()));
                edits.entry(index).or_insert_with(|| Edit::new(list.locate(index)))
            }
            _ => return None,
        };
        Some(&mut edit.value)
    }

    pub(crate) fn exists(&self) -> bool {
        !matches!(self, Draft::Absent)
    }

    /// Encodes and measures the item whose root this is.
    pub(crate) fn to_item(&self, expected_bytes: usize) -> Vec<u8> {
        let mut writer = Writer::item(expected_bytes);
        match (self, self.value().map(Value::decode)) {
            (Draft::Map(map, edits), _) => write_entries(&mut writer, *map, edits),
            (_, Some(Decoded::M(unchanged))) => writer.copy(unchanged.encoded()),
            _ => unreachable!("no path is empty, so the root stays a map"),
        }
        writer.into_item()
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Draft::Absent => {}
            Draft::Borrowed(value) => writer.copy(value.encoded()),
            Draft::Computed(encoded) => writer.copy(encoded),
            Draft::Map(map, edits) => {
                let open = writer.open_for(map.encoded().len());
                write_entries(writer, *map, edits);
                writer.close(open, Kind::Map);
            }
            Draft::List(list, edits) => {
                let open = writer.open_for(list.encoded().len());
                splice(writer, list.encoded(), edits, |_, _| {});
                writer.close(open, Kind::List);
            }
        }
    }
}

fn write_entries(writer: &mut Writer, map: Map<'_>, edits: &BTreeMap<&str, Edit<'_>>) {
    splice(writer, map.encoded(), edits, |writer, name| writer.string(name));
}

fn splice<K>(
    writer: &mut Writer,
    old: &[u8],
    edits: &BTreeMap<K, Edit<'_>>,
    write_key: impl Fn(&mut Writer, &K),
) {
    let mut copied = 0;
    for (key, Edit { replaced, value }) in edits {
        writer.copy(&old[copied..replaced.start]);
        copied = replaced.end;
        if value.exists() {
            write_key(writer, key);
            value.write(writer);
        }
    }
    writer.copy(&old[copied..]);
}
