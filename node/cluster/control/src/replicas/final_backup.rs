//! The system backup of a deleted replica. Routers create that of an ordinary table, but a replica can be deleted from
//! another region, and takes writes until it drains.

use super::ReplicaController;
use crate::error::StepError;
use crate::limits::{GROUPS_AT_ONCE, RECOVERY_DAYS_MAX};
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::{Backup, BackupKind, JobId};
use std::time::Duration;

const RETENTION_MS: u64 = RECOVERY_DAYS_MAX as u64 * 24 * 3600 * 1000;

impl ReplicaController<'_> {
    /// Backs up a table that has point-in-time recovery. Calls with the same `created_ms` create only one backup.
    pub(super) async fn final_backup(
        self,
        table: &TableRow,
        created_ms: u64,
        max_wait: Duration,
    ) -> Result<(), StepError> {
        let backups = self.control.backups();
        if self.catalogue.recovery(table.id).await?.is_none() || backups.require_archive().await.is_err() {
            return Ok(());
        }
        let point = backups.cut_table(&table.name, None, max_wait).await?;
        let (regions, partitions) = (self.regions()?, self.catalogue.partitions_of(table).await?);
        let count = async |row: &PartitionRow| {
            self.control.groups().call_leader(row, async |at| Ok(regions.count(at, row).await?)).await
        };
        // The counts are estimates, so a partition that has just split does not fail the backup.
        let counts = at_most(GROUPS_AT_ONCE, partitions.iter().map(count)).await;
        let backup = Backup {
            id: JobId { ms: created_ms, random: table.id.0 as u32 },
            name: format!("{}$DeletedTableBackup", table.name),
            kind: BackupKind::System,
            table: point.row,
            time: point.time,
            items: counts.iter().flatten().map(|(items, _)| items).sum(),
            bytes: counts.iter().flatten().map(|(_, bytes)| bytes).sum(),
            expires_ms: Some(self.control.now_ms() + RETENTION_MS),
            parts: point.parts,
        };
        Ok(regions.store_backup(self.control.own, &backup).await?)
    }
}
