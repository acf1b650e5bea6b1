//! The transaction ledger: a hidden table, created on first use.

use crate::error::ControlError;
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::new_table;
use crate::tables::TableController;
use evenkeel_model::catalogue::features::{Expiry, LEDGER, Role, ledger};
use evenkeel_model::catalogue::{FIRST_VERSION, TableFeatures, TableRow};
use evenkeel_model::encode_item;
use std::time::Duration;

impl TableController<'_> {
    /// See [`crate::Control::make_ledger`].
    pub(crate) async fn make_ledger(self, max_wait: Duration) -> Result<Vec<u8>, ControlError> {
        let expiry = Some(Expiry { attribute: ledger::GONE_AT.to_owned() });
        let features =
            TableFeatures { version: FIRST_VERSION, role: Role::Ledger, expiry, ..TableFeatures::default() };
        let row = new_table(LEDGER.to_owned(), ledger::schema(), None, self.control.now_ms());
        let created = self
            .add_table(TableRow { features, ..row }, &IndexCapacity::default(), None, None, max_wait)
            .await;
        if !matches!(created, Err(ControlError::Exists(_) | ControlError::InUse { .. })) {
            return created;
        }
        // Another transaction created it first.
        let row = self.catalogue.table(LEDGER).await?;
        let row = row.ok_or_else(|| ControlError::NotFound(LEDGER.to_owned()))?;
        Ok(encode_item(&row.to_attributes()))
    }
}
