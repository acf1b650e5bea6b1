//! Builds, changes and validates table rows. No I/O.
//!
//! Ordinary, restored and global tables share these rules.

pub(crate) mod features;
pub(crate) mod index_capacity;
pub(crate) mod validation;

use evenkeel_model::catalogue::features::IndexStatus;
use evenkeel_model::catalogue::{
    FIRST_VERSION, TableFeatures, TableRow, TableSettings, TableStatus, Throughput,
};
use evenkeel_model::{KeySchema, TableId};
use std::collections::BTreeMap;

/// The row of a new table, without an id yet.
pub(crate) fn new_table(
    name: String,
    schema: KeySchema,
    throughput: Option<Throughput>,
    now_ms: u64,
) -> TableRow {
    TableRow {
        id: TableId::default(),
        name,
        schema,
        status: TableStatus::Creating,
        version: FIRST_VERSION,
        created_ms: now_ms,
        throughput,
        on_demand_since_ms: throughput.is_none().then_some(now_ms),
        deletion_protection: false,
        tags: BTreeMap::new(),
        settings: TableSettings::default(),
        is_split: false,
        duties: TableFeatures::default(),
    }
}

/// Whether a global index is being created, backfilled or deleted. Only a new table has several at once.
pub(crate) fn has_index_in_flight(table: &TableRow) -> bool {
    table.duties.global.iter().any(|index| index.status != IndexStatus::Active)
}

/// The base table name of a hidden table. Other names are unchanged.
pub(crate) fn table_of(name: &str) -> &str {
    name.split_once(':').map_or(name, |(table, _)| table)
}
