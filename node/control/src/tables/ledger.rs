//! The transaction ledger: a hidden table, created on first use.

use super::TableController;
use crate::ControlError;
use crate::tables::features::Throughputs;
use crate::tables::new_table;
use evenkeel_model::catalogue::duties::{Expiry, LEDGER, Role, ledger};
use evenkeel_model::catalogue::{Duties, FIRST_VERSION, TableRow};
use evenkeel_model::encode_item;
use std::time::Duration;

impl TableController<'_> {
    /// See [`crate::Control::make_ledger`].
    pub(crate) async fn make_ledger(self, patience: Duration) -> Result<Vec<u8>, ControlError> {
        self.until_duties_are_read(patience).await?;
        let expiry = Some(Expiry { attribute: ledger::GONE_AT.to_owned() });
        let duties = Duties { version: FIRST_VERSION, role: Role::Ledger, expiry, ..Duties::default() };
        let row = new_table(LEDGER.to_owned(), ledger::schema(), None, self.control.now_ms());
        let made = self.make_table(TableRow { duties, ..row }, &Throughputs::new(), None, patience).await;
        if !matches!(made, Err(ControlError::Exists(_) | ControlError::InUse { .. })) {
            return made;
        }
        // Another transaction created it first.
        let row = self.catalogue.table(LEDGER).await?;
        let row = row.ok_or_else(|| ControlError::NotFound(LEDGER.to_owned()))?;
        Ok(encode_item(&row.to_attributes()))
    }
}
