//! Consumed capacity of tables and indexes.

use super::{member, push, write_list, write_string};
use crate::key::{Index, IndexRow, Source};
use crate::request::Capacity;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::compact::Item;
use evenkeel_model::item::stored_item_bytes;

const READ_UNIT_BYTES: u64 = 4096;
const WRITE_UNIT_BYTES: u64 = 1024;

/// The half units consumed by a read of this size.
pub fn read_half_units(bytes: u64, consistent: bool) -> u64 {
    bytes.div_ceil(READ_UNIT_BYTES).max(1) * if consistent { 2 } else { 1 }
}

/// The half units consumed by a write, charged on the larger of the old and new item.
pub fn write_half_units(bytes: u64) -> u64 {
    bytes.div_ceil(WRITE_UNIT_BYTES).max(1) * 2
}

/// A request's consumed capacity, in half units.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapacityParts {
    pub table: u64,
    /// By local index name.
    pub local: Vec<(String, u64)>,
    /// By global index name.
    pub global: Vec<(String, u64)>,
    /// Bytes by vector index name. They are no part of the total.
    pub vector_bytes: Vec<(String, u64)>,
}

impl CapacityParts {
    /// The capacity of a request that used no index.
    pub fn of_table(half_units: u64) -> CapacityParts {
        CapacityParts { table: half_units, ..CapacityParts::default() }
    }

    /// The capacity of an index read and its fetches from the table.
    pub fn of_index(index: Index<'_>, half_units: u64, fetched: u64) -> CapacityParts {
        let used = vec![(index.name().to_owned(), half_units)];
        match index {
            Index::Local(_) => CapacityParts { local: used, ..CapacityParts::of_table(fetched) },
            Index::Global(..) => CapacityParts { global: used, ..CapacityParts::of_table(fetched) },
        }
    }

    /// The capacity of a write of this size that replaced `old` with `new`. Indexes count only if both stored items are
    /// known.
    pub fn of_write(table: &TableRow, bytes: u64, old: Option<&[u8]>, new: Option<&[u8]>) -> CapacityParts {
        let mut parts = CapacityParts::of_table(write_half_units(bytes));
        if table.features.local.is_empty() && table.features.followed().next().is_none() {
            return parts;
        }
        let old = known(old);
        let new = known(new);
        for index in table.features.followed().filter_map(GlobalIndex::vector) {
            let bytes = index.write_bytes(&table.schema, old.as_ref(), new.as_ref());
            add_to(&mut parts.vector_bytes, &index.name, bytes);
        }
        for index in Index::written(table) {
            let source = Source::of_index(table, index);
            let half_units = replaced(
                old.as_ref().and_then(|item| source.row_of(item)),
                new.as_ref().and_then(|item| source.row_of(item)),
            );
            let list = match index {
                Index::Local(_) => &mut parts.local,
                Index::Global(..) => &mut parts.global,
            };
            add_to(list, index.name(), half_units);
        }
        parts
    }

    pub fn add(&mut self, other: &CapacityParts) {
        self.table += other.table;
        for (index, bytes) in &other.vector_bytes {
            add_to(&mut self.vector_bytes, index, *bytes);
        }
        for (list, more) in [(&mut self.local, &other.local), (&mut self.global, &other.global)] {
            for (index, half_units) in more {
                add_to(list, index, *half_units);
            }
        }
    }

    pub fn total(&self) -> u64 {
        let indexes = self.local.iter().chain(&self.global);
        self.table + indexes.map(|(_, half_units)| half_units).sum::<u64>()
    }
}

/// The stored item, if it is complete.
fn known(stored: Option<&[u8]>) -> Option<Item<'_>> {
    Item::read(stored?).ok()
}

fn add_to(list: &mut Vec<(String, u64)>, index: &str, half_units: u64) {
    match list.iter_mut().find(|(name, _)| name == index) {
        Some((_, sum)) => *sum += half_units,
        None if half_units > 0 => list.push((index.to_owned(), half_units)),
        None => {}
    }
}

/// The half units of an index row change. A key change counts as a delete and a put.
fn replaced(old: Option<IndexRow>, new: Option<IndexRow>) -> u64 {
    let units = |(_, row): &IndexRow| write_half_units(stored_item_bytes(row));
    match (old, new) {
        (Some(old), Some(new)) if old == new => 0,
        (Some(old), Some(new)) if old.0 == new.0 => units(&old).max(units(&new)),
        (old, new) => old.iter().chain(&new).map(units).sum(),
    }
}

pub(super) fn write_capacity(out: &mut Vec<u8>, table: &str, capacity: Capacity, used: &CapacityParts) {
    write_parts(out, table, capacity, used, |out, units| {
        push(out, format_args!("\"CapacityUnits\":{units:?}"))
    });
}

/// Writes one table's consumed capacity, with `write` emitting each object's unit members.
pub(super) fn write_parts(
    out: &mut Vec<u8>,
    table: &str,
    capacity: Capacity,
    used: &CapacityParts,
    write: impl Fn(&mut Vec<u8>, f64),
) {
    let write = |out: &mut Vec<u8>, half_units: u64| write(out, half_units as f64 / 2.0);
    let write_object = |out: &mut Vec<u8>, half_units: u64| {
        out.push(b'{');
        write(out, half_units);
        out.push(b'}');
    };
    out.extend_from_slice(b"{\"TableName\":");
    write_string(out, table);
    out.push(b',');
    write(out, used.total());
    if capacity == Capacity::Indexes {
        member(out, "Table");
        write_object(out, used.table);
        let indexes = [("LocalSecondaryIndexes", &used.local), ("GlobalSecondaryIndexes", &used.global)];
        for (name, used) in indexes.into_iter().filter(|(_, used)| !used.is_empty()) {
            member(out, name);
            write_list(out, *b"{}", used, |out, (index, half_units)| {
                write_string(out, index);
                out.push(b':');
                write_object(out, *half_units);
            });
        }
        if !used.vector_bytes.is_empty() {
            member(out, "VectorIndexes");
            write_list(out, *b"{}", &used.vector_bytes, |out, (index, bytes)| {
                write_string(out, index);
                push(out, format_args!(":{{\"VectorWriteRequestBytes\":{bytes}.0}}"));
            });
        }
    }
    out.push(b'}');
}

pub(super) fn consumed(out: &mut Vec<u8>, table: &str, capacity: Capacity, used: &CapacityParts) {
    if capacity != Capacity::None {
        member(out, "ConsumedCapacity");
        write_capacity(out, table, capacity, used);
    }
}

/// Writes the consumed capacity of a multi-table request, if requested.
pub(super) fn consumed_by_table<T: AsRef<str>>(
    out: &mut Vec<u8>,
    capacity: Capacity,
    used: &[(T, CapacityParts)],
) {
    if capacity != Capacity::None && !used.is_empty() {
        member(out, "ConsumedCapacity");
        write_list(out, *b"[]", used, |out, (table, used)| {
            write_capacity(out, table.as_ref(), capacity, used);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{attributes, indexed_table};
    use evenkeel_model::encode_item;

    #[test]
    fn a_write_is_charged_for_each_index_that_it_changes() {
        let table = indexed_table();
        let item = |more: &str| {
            let item = format!(r#"{{"pk":{{"S":"a"}},"sk":{{"N":"1"}}{more}}}"#);
            encode_item(&attributes(&item))
        };
        let place = r#","place":{"S":"Hull"}"#;
        let note = format!(r#","note":{{"S":"{}"}}"#, "x".repeat(1500));
        let city = r#","city":{"S":"York"}"#;
        let other = r#","city":{"S":"Hull"}"#;
        let both = [place, city].concat();
        let cases = [
            (None, Some(String::new()), (None, None)),
            (None, Some(both.clone()), (Some(2), Some(2))),
            (Some(both.clone()), Some(both.clone()), (None, None)),
            (Some(both.clone()), Some(format!("{both}{note}")), (None, Some(4))),
            (Some([place, city].concat()), Some([place, other].concat()), (None, Some(4))),
            (Some(format!("{both}{note}")), None, (Some(2), Some(4))),
        ];
        for (old, new, (local, global)) in cases {
            let old = old.map(|more| item(&more));
            let new = new.map(|more| item(&more));
            let used = CapacityParts::of_write(&table, 1, old.as_deref(), new.as_deref());
            let one = |name: &str, half_units: Option<u64>| {
                half_units.map(|half_units| (name.to_owned(), half_units)).into_iter().collect()
            };
            let local = one("byPlace", local);
            let global = one("byCity", global);
            assert_eq!(used, CapacityParts { local, global, ..CapacityParts::of_table(2) });
        }
    }
}
