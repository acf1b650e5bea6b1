//! Tables that ImportTable loads.
//!
//! A router writes the items, so the partitions must serve, split and be repaired like those of any active table. Only
//! clients see the table as CREATING, and only the router's report of success ends that. A router that fails or dies
//! therefore needs no cleanup: its table stays closed until it is deleted.

use crate::error::ControlError;
use crate::table_spec::validation::table_name;
use crate::tables::TableController;
use evenkeel_model::catalogue::{ImportStage, TableRow, TableStatus};
use evenkeel_model::encode_item;
use evenkeel_wire::table_command::TableCommand;
use evenkeel_wire::tagged::Tag;

impl TableController<'_> {
    /// Opens an imported table to clients, and returns its row. Idempotent.
    pub(super) async fn complete_import(
        self,
        command: &TableCommand<'_>,
        name: &str,
    ) -> Result<Vec<u8>, ControlError> {
        let name = table_name(name)?;
        let lock = self.catalogue.lock_table(&name).await?;
        // The table may have been deleted, and its name given to another import.
        let is_meant = |table: &TableRow| {
            command.fields.values(Tag::ImportComplete).any(|id| id == table.id.0.to_le_bytes())
        };
        let found = self.catalogue.table(&name).await?.filter(is_meant);
        let mut table = match found {
            Some(table) if table.status == TableStatus::Active => table,
            Some(table) if table.status == TableStatus::Creating => {
                return Err(ControlError::InUse { name, status: table.status });
            }
            _ => return Err(ControlError::NotFound(name)),
        };
        if table.is_importing() {
            table.settings.import = Some(ImportStage::Complete);
            // Route caches keep the row with the higher version.
            table.version = self.control.now_ms().max(table.version + 1);
            self.catalogue.put_table(lock.tenure, &table).await?;
            self.propagate_settings_in_background(lock.tenure, &table);
        }
        Ok(encode_item(&table.to_attributes()))
    }

    /// The row of a table whose import is running or has failed, for its deletion. It holds no write of a client, and
    /// UpdateTable could not lift its protection.
    pub(super) async fn loading_table(self, name: &str) -> Result<Option<TableRow>, ControlError> {
        let is_loading = |table: &TableRow| table.status == TableStatus::Active && table.is_importing();
        let table = self.catalogue.table(name).await?.filter(is_loading);
        Ok(table.map(|table| TableRow { deletion_protection: false, ..table }))
    }
}
