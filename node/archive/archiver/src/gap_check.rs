//! Lists gaps, and rejects the restore points and final backups that fall in one.

use crate::archiver::Archiver;
use crate::context::ArchiverError;
use crate::gaps::{Gap, losses_since};
use crate::limits::{COMMAND_TIMEOUT, GETS_MAX};
use crate::timelines::lineage_gaps;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::timelines::Lineage;
use evenkeel_model::time::time_text;
use evenkeel_model::{Backup, TableId, Timestamp};
use evenkeel_wire::message::RestorableTable;

const NS_PER_MS: u64 = 1_000_000;

impl<D: Disk, R: Runtime> Archiver<D, R> {
    /// Stores the system backup of a table that is being deleted.
    ///
    /// # Errors
    /// [`ArchiverError::InProgress`] if a backup of a later time can succeed.
    pub async fn store_final_backup(&self, backup: &Backup) -> Result<(), ArchiverError> {
        if let Some(part) = backup.parts.first() {
            self.reject_gap(part.source.table, backup.time, true).await?;
        }
        let stored = self.context.store_proxy.store_final_backup(self.context.cluster, backup.clone()).await;
        stored.map_err(|error| ArchiverError::Failed(error.to_string()))
    }

    /// Adds the gaps of the tables that have a recovery window, as far as the store lists them in time.
    pub async fn read_gaps(&self, lineage: &Lineage, tables: &mut [RestorableTable]) {
        let list = async |folder: String, after: String| self.context.store_proxy.list(folder, after).await;
        let read = async |table: &mut RestorableTable| {
            if let Some(earliest_ms) = table.earliest_ms {
                let spans = lineage_gaps(lineage, table.id, &list).await;
                table.gaps = spans.ok().map(|spans| losses_since(earliest_ms, spans));
            }
        };
        self.context.runtime.within(COMMAND_TIMEOUT, at_most(GETS_MAX, tables.iter_mut().map(read))).await;
    }

    /// Rejects a restore point that falls in a gap. If `is_now`, the same command can succeed later: once a partition's
    /// archive starts, it covers all later times.
    pub async fn reject_gap(
        &self,
        table: TableId,
        time: Timestamp,
        is_now: bool,
    ) -> Result<(), ArchiverError> {
        let gaps = self.context.gaps(self.context.timeline(), table).await;
        let gaps = gaps.map_err(|error| ArchiverError::InProgress(error.to_string()))?;
        let at_ms = time.0 / NS_PER_MS;
        let Some(gap) = Gap::at(&gaps, at_ms) else { return Ok(()) };
        if is_now {
            let text = "archiving has just restarted for part of the table";
            return Err(ArchiverError::InProgress(text.to_owned()));
        }
        let at = time_text(at_ms);
        Err(ArchiverError::Failed(format!("'{at}' is in a gap of the table's archive, which {gap}")))
    }
}
