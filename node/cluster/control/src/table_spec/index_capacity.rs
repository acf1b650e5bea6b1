//! The capacity settings that a request gives to global indexes. They are stored in the indexes' hidden tables.

use super::validation::throughput;
use crate::error::ControlError;
use evenkeel_model::catalogue::{Rates, SettingsChange, TableRow, Throughput};
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::table_command::TableCommand;

/// Requested capacity, by index name.
#[derive(Clone, Default)]
pub(crate) struct IndexCapacity {
    /// Provisioned throughput; `None` for on demand.
    pub throughputs: SortedMap<String, Option<Throughput>>,
    /// On-demand limits and warm throughput.
    pub settings: SortedMap<String, SettingsChange>,
}

impl IndexCapacity {
    pub fn of(command: &TableCommand<'_>) -> IndexCapacity {
        let billings = command.billings.iter();
        let settings = command.index_settings.into_iter().flatten();
        IndexCapacity {
            throughputs: billings.map(|named| (named.0.to_string(), throughput(&named.1))).collect(),
            settings: settings.map(|named| (named.0.to_string(), (&named.1).into())).collect(),
        }
    }

    /// Checks that the table has every named index.
    pub fn check(&self, table: &TableRow) -> Result<(), ControlError> {
        let is_unknown = |name: &&String| table.features.global.iter().all(|index| index.name != **name);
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
