//! The hidden tables of global indexes, whose rows hold the capacity that backups and restores keep.

use crate::admin::tables::table_row;
use crate::{Client, IndexCapacity, RestoreTable};
use evenkeel_caller::Error;
use evenkeel_model::catalogue::features::{IndexStatus, index_table};
use evenkeel_model::catalogue::{SettingsChange, TableRow, TableSettings};
use evenkeel_model::{AttributeValue, Backup, ItemView};

/// Reads the rows of a table's global indexes, except those deleted meanwhile.
///
/// # Errors
/// Those of [`Client::describe_table`].
pub async fn read(client: &Client, table: &TableRow) -> Result<Vec<TableRow>, Error> {
    let mut rows = Vec::new();
    for (index, _) in table.features.secondary() {
        match client.describe_table(&index_table(&table.name, &index.name)).await {
            Err(Error::TableNotFound { .. }) => {}
            row => rows.push(row?),
        }
    }
    Ok(rows)
}

/// Encodes [`Backup::table`].
pub fn encode(table: &TableRow, indexes: &[TableRow]) -> Vec<u8> {
    Backup::encode_table(table, indexes)
}

/// The index rows in a backup. One of an earlier release has none.
pub fn of_backup(backup: &Backup) -> Vec<TableRow> {
    let Ok(table) = ItemView::check(&backup.table) else { return Vec::new() };
    let table = table.to_attributes();
    let Some(AttributeValue::L(rows)) = table.get(Backup::INDEX_TABLES) else { return Vec::new() };
    let decode = |row: &AttributeValue| match row {
        AttributeValue::B(stored) => table_row(stored).ok(),
        _ => None,
    };
    rows.iter().filter_map(decode).collect()
}

/// The capacity of those indexes of a table whose rows are among `rows`, where it is not the default.
pub fn capacity(table: &TableRow, rows: &[TableRow]) -> IndexCapacity {
    let mut capacity = IndexCapacity::default();
    for (index, _) in table.features.secondary().filter(|(index, _)| index.status != IndexStatus::Deleting) {
        let Some(row) = rows.iter().find(|row| row.id == index.table) else { continue };
        if row.throughput != table.throughput {
            capacity.throughputs.push((index.name.clone(), row.throughput));
        }
        let TableSettings { on_demand_max, warm, .. } = row.settings;
        let settings = SettingsChange { on_demand_max, warm, ..SettingsChange::default() };
        if settings != SettingsChange::default() {
            capacity.settings.push((index.name.clone(), settings));
        }
    }
    capacity
}

/// Restores a table with its source's index capacity.
///
/// # Errors
/// Those of [`Client::restore_table`].
pub async fn restore(
    client: &Client,
    order: RestoreTable,
    capacity: IndexCapacity,
) -> Result<TableRow, Error> {
    if capacity == IndexCapacity::default() {
        client.restore_table(order).await
    } else {
        client.restore_table_with(order, capacity).await
    }
}
