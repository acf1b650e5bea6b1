//! Passes a hole that a backup or restore has found to the leaders of the table's partitions. They check it themselves.

use super::{BackupController, DAY_MS, earliest_ms};
use crate::error::{ControlError, StepError};
use crate::limits::GROUPS_AT_ONCE;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::{Source, Timestamp};
use evenkeel_wire::message::{CheckArchive, KeyRange, ReportHole};

/// Garbage collection leaves the last day of every table alone. Half of that allows for the check's own duration.
const RETAINED_MS: u64 = DAY_MS / 2;

impl BackupController<'_> {
    /// See [`crate::Control::report_hole`].
    pub(crate) async fn report_hole(self, report: &ReportHole) -> Result<(), ControlError> {
        // No partition continues the archive of another cluster, of an earlier timeline, or of a deleted table.
        if report.source.cluster != self.lineage().await?.current.id {
            return Ok(());
        }
        let table = self.catalogue.view().await?.table(report.source.table).cloned();
        let Some(table) = table else { return Ok(()) };
        let time = self.retained_time(&table, report.source.time).await?;
        let tell = async |row: &PartitionRow| {
            let reads_content = report.corrupt.iter().any(|range| overlaps(range, row));
            let check = CheckArchive { partition: row.id, generation: row.generation, time, reads_content };
            let call = async |at| Ok::<(), StepError>(self.control.members.check_archive(at, &check).await?);
            // The next backup or restore reports it again.
            if let Err(error) = self.control.groups().call_leader(row, call).await {
                tracing::warn!(partition = row.id.0, "cannot have the partition's archive checked: {error}");
            }
        };
        let partitions = self.catalogue.partitions_of(&table).await?;
        at_most(GROUPS_AT_ONCE, partitions.iter().map(tell)).await;
        self.request_survey();
        Ok(())
    }

    /// Reports the sources of the partitions that a restore could not load. They are all of one table.
    pub(crate) async fn report_failed_loads(
        self,
        failed: &[(&PartitionRow, Source)],
    ) -> Result<(), ControlError> {
        let Some(&(_, source)) = failed.first() else { return Ok(()) };
        let ranges =
            failed.iter().map(|(row, _)| KeyRange { lower: row.lower.clone(), upper: row.upper.clone() });
        self.report_hole(&ReportHole { source, corrupt: ranges.collect() }).await
    }

    /// The time, if the archive should have it. Before that, garbage collection leaves holes on purpose.
    async fn retained_time(
        self,
        table: &TableRow,
        time: Timestamp,
    ) -> Result<Option<Timestamp>, ControlError> {
        let now_ms = self.control.now_ms();
        let window_ms = self.catalogue.recovery(table.id).await?.and_then(|row| earliest_ms(&row, now_ms));
        let from_ms = window_ms.unwrap_or(now_ms).min(now_ms.saturating_sub(RETAINED_MS));
        let is_retained = time != Source::NEWEST && time.0 / 1_000_000 >= from_ms.max(table.created_ms);
        Ok(is_retained.then_some(time))
    }
}

fn overlaps(range: &KeyRange, row: &PartitionRow) -> bool {
    range.upper.as_ref().is_none_or(|upper| row.lower < *upper)
        && row.upper.as_ref().is_none_or(|upper| range.lower < *upper)
}
