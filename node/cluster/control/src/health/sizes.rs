//! The sizes of tables, from the heartbeats of their partitions' leaders.

use super::HealthController;
use crate::catalogue::view::{CatalogueView, Subset};
use crate::error::ControlError;
use crate::limits::HEARTBEAT_INTERVAL;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::TableRow;
use evenkeel_wire::message::{MeasureTables, TableSize, TableSizes};

impl HealthController<'_> {
    /// See [`crate::Control::measure_tables`].
    pub(crate) async fn measure_tables(self, request: &MeasureTables) -> Result<TableSizes, ControlError> {
        self.control.registry().check_ready(self.catalogue.tenure()?)?;
        self.until_reported().await;
        let view = self.catalogue.view().await?;
        let mut sizes = Vec::new();
        for name in &request.names {
            self.runtime.yield_if_due().await;
            sizes.push(match view.table_named(name) {
                Some(row) => Some(TableSize { table: row.id, bytes: self.table_bytes(&view, row).await }),
                None => None,
            });
        }
        Ok(TableSizes { sizes })
    }

    /// All nodes ask for the same tables, so each is summed once per heartbeat.
    async fn table_bytes(self, view: &CatalogueView, table: &TableRow) -> u64 {
        let round = self.runtime.now_ns() / HEARTBEAT_INTERVAL.as_nanos() as u64;
        if self.counted.sizes_round.replace(round) != round {
            self.counted.sizes.borrow_mut().clear();
        }
        if let Some(&bytes) = self.counted.sizes.borrow().get(&table.id) {
            return bytes;
        }
        let tables = table.features.global.iter().map(|index| index.table).chain([table.id]);
        let mut bytes = 0u64;
        for &id in tables.flat_map(|id| view.ids(Subset::Table(id))) {
            self.runtime.yield_if_due().await;
            bytes = bytes.saturating_add(self.reports.group(id).map_or(0, |group| group.bytes));
        }
        self.counted.sizes.borrow_mut().insert(table.id, bytes);
        bytes
    }
}
