//! The capacity settings that a request gives to global indexes. They are stored in the indexes' hidden tables.

use super::TableController;
use super::validation::throughput;
use crate::ControlError;
use evenkeel_model::catalogue::{Rates, SettingsChange, TableRow, Throughput};
use evenkeel_wire::message::{ArchivedBillings, ArchivedTableRequest, ArchivedWithIndexSettings};
use std::collections::BTreeMap;
use std::time::Duration;

/// Requested capacity, by index name.
#[derive(Clone, Default)]
pub(crate) struct IndexCapacity {
    /// Provisioned throughput; `None` for on demand.
    pub throughputs: BTreeMap<String, Option<Throughput>>,
    /// On-demand limits and warm throughput.
    pub settings: BTreeMap<String, SettingsChange>,
}

impl IndexCapacity {
    /// Adds provisioned throughput.
    pub fn with(mut self, billings: &ArchivedBillings) -> IndexCapacity {
        self.throughputs.extend(billings.iter().map(|named| (named.0.to_string(), throughput(&named.1))));
        self
    }

    /// Checks that the table has every named index.
    pub fn check(&self, table: &TableRow) -> Result<(), ControlError> {
        let is_unknown = |name: &&String| table.duties.global.iter().all(|index| index.name != **name);
        match self.throughputs.keys().chain(self.settings.keys()).find(is_unknown) {
            None => Ok(()),
            Some(name) => {
                Err(ControlError::Invalid(format!("table {} has no global index {name}", table.name)))
            }
        }
    }

    /// The new throughput of an index that has `now`: on-demand if its table is, otherwise defaulting to the table's.
    pub fn throughput_of(
        &self,
        table: &TableRow,
        index: &str,
        now: Option<Throughput>,
    ) -> Option<Throughput> {
        let named = self.throughputs.get(index).copied().flatten();
        table.throughput.map(|own| named.or(now).unwrap_or(own))
    }

    /// Applies an index's settings to its hidden table.
    pub fn apply_settings(&self, index: &str, hidden: &mut TableRow, now_ms: u64) {
        let Some(mut change) = self.settings.get(index).copied() else { return };
        if hidden.throughput.is_some() {
            change.on_demand_max = Rates::default();
        }
        hidden.settings.change(change, now_ms);
    }
}

impl TableController<'_> {
    /// See [`crate::Control::with_index_settings`].
    pub(crate) async fn with_index_settings(
        self,
        message: &ArchivedWithIndexSettings<'_>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let settings =
            message.settings.iter().map(|named| (named.0.to_string(), (&named.1).into())).collect();
        let capacity = IndexCapacity { settings, ..IndexCapacity::default() };
        match &message.request {
            ArchivedTableRequest::Create(request) => self.create_secured(request, capacity, max_wait).await,
            ArchivedTableRequest::Update(request) => self.update_with(request, capacity, max_wait).await,
            ArchivedTableRequest::Restore(request, billings) => {
                // Earlier releases would load the rows of local indexes that were left out.
                self.catalogue.require_version_5("a restore that changes indexes")?;
                self.control.restores().restore_with(request, &capacity.with(billings), max_wait).await
            }
        }
    }
}
