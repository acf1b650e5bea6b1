//! Which partition owns which keys, by the catalogue.

use crate::cluster::{CLIENTS_TABLE, Catalogue, Shape};
use crate::names::is_hidden;
use std::collections::BTreeSet;

/// A partition's immutable identity and key range.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Part {
    /// The identity of the table, which may be gone.
    pub table: u64,
    pub generation: u32,
    /// Its least encoded key.
    pub lower: Vec<u8>,
    /// Its exclusive upper bound, if any.
    pub upper: Option<Vec<u8>>,
    pub parent: Option<usize>,
}

impl Part {
    /// Whether an encoded key is in it.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// Whether some key is in both.
    pub fn overlaps(&self, other: &Part) -> bool {
        let is_before =
            |one: &Part, other: &Part| one.upper.as_ref().is_some_and(|upper| *upper <= other.lower);
        self.table == other.table && !is_before(self, other) && !is_before(other, self)
    }
}

/// The partitions of the clients' table.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Routes {
    partitions: BTreeSet<usize>,
    /// The owner of each key, by the number of the key.
    pub owners: Vec<usize>,
    /// The partitions of indexes and of the ledger.
    hidden: BTreeSet<usize>,
}

impl Routes {
    /// What the catalogue says of the clients' table. It is empty as long as there is no such table.
    ///
    /// # Errors
    /// If some key has no owner, or two, as text.
    pub fn read(shape: &Shape, catalogue: &Catalogue) -> Result<Routes, String> {
        let Some(table) = catalogue.tables.get(&CLIENTS_TABLE) else { return Ok(Routes::default()) };
        let parts = parts_of(catalogue, table.id);
        let mut end: Option<&[u8]> = Some(&[]);
        for (partition, part) in &parts {
            if end != Some(part.lower.as_slice()) {
                return Err(format!("partition {partition} begins at {:x?}, not at {end:x?}", part.lower));
            }
            end = part.upper.as_deref();
        }
        if end.is_some() {
            return Err(format!("no partition owns the keys from {end:x?} on"));
        }
        let owner = |key: usize| {
            let encoded = shape.encoded(key);
            let owner = parts.iter().find(|(_, part)| part.owns(&encoded));
            owner.expect("every key has an owner").0
        };
        let hidden = catalogue.tables.iter().filter(|(table, _)| is_hidden(**table));
        let hidden: BTreeSet<u64> = hidden.map(|(_, table)| table.id).collect();
        let of_hidden = catalogue.partitions.iter().filter(|(_, listed)| hidden.contains(&listed.part.table));
        Ok(Routes {
            partitions: parts.iter().map(|(partition, _)| *partition).collect(),
            owners: (0..shape.key_count()).map(owner).collect(),
            hidden: of_hidden.map(|(partition, _)| *partition).collect(),
        })
    }

    /// The partitions of its indexes, and of the ledger.
    pub fn hidden(&self) -> &BTreeSet<usize> {
        &self.hidden
    }

    /// The partitions of the clients' table.
    pub fn partitions(&self) -> &BTreeSet<usize> {
        &self.partitions
    }

    /// The first key of each partition that has any.
    pub fn first_keys(&self) -> Vec<usize> {
        let is_first = |key: &usize| *key == 0 || self.owners[key - 1] != self.owners[*key];
        (0..self.owners.len()).filter(is_first).collect()
    }
}

/// A table's partitions in key order.
///
/// The catalogue read is not atomic, so a parent may appear with its descendants, which have greater ids.
fn parts_of(catalogue: &Catalogue, table: u64) -> Vec<(usize, &Part)> {
    let planned = catalogue.partitions.iter().map(|(partition, planned)| (*partition, &planned.part));
    let all: Vec<(usize, &Part)> = planned.filter(|(_, part)| part.table == table).collect();
    let is_whole = |&(partition, part): &(usize, &Part)| {
        all.iter().all(|(other, half)| *other <= partition || !half.overlaps(part))
    };
    let mut parts = all.clone();
    parts.retain(is_whole);
    parts.sort_by(|(_, one), (_, other)| one.lower.cmp(&other.lower));
    parts
}
