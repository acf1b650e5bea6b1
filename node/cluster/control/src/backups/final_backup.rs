//! The system backup that a table with point-in-time recovery leaves when it is deleted.
//!
//! An ordinary table is backed up before it is marked for deletion, so that a failure can reject the request. That may
//! take longer than one attempt, so it runs in a task which the attempts of one call poll. Another call never uses that
//! backup, which may lack writes that were acknowledged before the call began.
//!
//! A replica of a global table takes writes until it has drained, so its reconciler backs it up after that.

use super::BackupController;
use crate::error::{ControlError, StepError};
use crate::limits::{GROUPS_AT_ONCE, RECOVERY_DAYS_MAX, RETRY_PAUSE};
use crate::members::CallError;
use crate::state::recoveries::{BackupProgress, FinalBackup};
use evenkeel_host::Runtime;
use evenkeel_host::join::{at_most, unless};
use evenkeel_model::catalogue::{PartitionRow, TableRow};
use evenkeel_model::{Backup, BackupKind, JobId};
use evenkeel_wire::message::{PartitionStatistics, ReportHole};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const RETENTION_MS: u64 = RECOVERY_DAYS_MAX as u64 * super::DAY_MS;
/// A task ends if its call has not polled it for this long, so that a rejected deletion rarely leaves a backup.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);
/// After this long, a task notes what it waits for and picks a new restore point.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

impl BackupController<'_> {
    /// Succeeds if a table needs no system backup, or if this call's is stored. Otherwise starts it. Waits for no other
    /// shard, so the caller may hold the table lock.
    pub(crate) async fn require_final_backup(self, table: &TableRow, call: u64) -> Result<(), ControlError> {
        if self.catalogue.recovery(table.id).await?.is_none() {
            return Ok(());
        }
        let pending = |reason: &str| no_backup(table, reason.to_owned(), true);
        let known = self.recoveries.final_backups.borrow().get(&table.id).cloned();
        let backup = match known {
            Some(backup) if backup.call == call => backup,
            Some(other) if !matches!(*other.progress.borrow(), BackupProgress::Failed(_)) => {
                return Err(pending("another request is deleting it"));
            }
            _ => self.start_final_backup(table, call),
        };
        backup.polled_ns.set(self.runtime.now_ns());
        match &*backup.progress.borrow() {
            BackupProgress::Running(reason) => Err(pending(reason)),
            BackupProgress::Stored => Ok(()),
            BackupProgress::Failed(error) => Err(error.clone()),
        }
    }

    fn start_final_backup(self, table: &TableRow, call: u64) -> Rc<FinalBackup> {
        let progress = RefCell::new(BackupProgress::Running("the backup is in progress".to_owned()));
        let backup = Rc::new(FinalBackup { call, polled_ns: Cell::new(self.runtime.now_ns()), progress });
        self.recoveries.final_backups.borrow_mut().insert(table.id, Rc::clone(&backup));
        let control = Rc::clone(self.control);
        let table = table.clone();
        let own = Rc::clone(&backup);
        self.runtime.spawn(async move {
            let _work = control.begin_work();
            let backups = control.backups();
            let work = Box::pin(backups.retry_final_backup(&table, &own));
            if let Some(result) = unless(backups.until_abandoned(&own), work).await {
                own.progress.replace(result.map_or_else(BackupProgress::Failed, |()| BackupProgress::Stored));
                backups.until_abandoned(&own).await;
            }
            control.recoveries.final_backups.borrow_mut().retain(|_, known| !Rc::ptr_eq(known, &own));
        });
        backup
    }

    async fn until_abandoned(self, backup: &FinalBackup) {
        while Duration::from_nanos(self.runtime.now_ns() - backup.polled_ns.get()) < ABANDONED_AFTER {
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    async fn retry_final_backup(self, table: &TableRow, backup: &FinalBackup) -> Result<(), ControlError> {
        loop {
            match self.final_backup(table, self.control.now_ms(), ROUND_TIMEOUT).await {
                Ok(()) => return Ok(()),
                Err(
                    StepError::Catalogue(ControlError::InProgress(reason))
                    | StepError::Call(CallError::InProgress { message: reason, .. }),
                ) => drop(backup.progress.replace(BackupProgress::Running(reason))),
                Err(StepError::Catalogue(error @ ControlError::Invalid(_))) => return Err(error),
                Err(StepError::Call(CallError::Refused { message, .. })) => {
                    return Err(no_backup(table, message, false));
                }
                // Such as the loss of leadership, which the request notices by itself.
                Err(error) => drop(backup.progress.replace(BackupProgress::Running(error.to_string()))),
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// Backs up a table that has point-in-time recovery. Calls with the same `created_ms` create only one backup.
    pub(crate) async fn final_backup(
        self,
        table: &TableRow,
        created_ms: u64,
        max_wait: Duration,
    ) -> Result<(), StepError> {
        if self.catalogue.recovery(table.id).await?.is_none() {
            return Ok(());
        }
        self.check_deletion(table).await?;
        // Counted first, because the restore point should be as late as possible. The counts are estimates, so a
        // partition that has just split does not fail the backup.
        let partitions = self.catalogue.partitions_of(table).await?;
        let count = async |row: &PartitionRow| {
            let query = PartitionStatistics { partition: row.id, generation: row.generation };
            let call = async |at| Ok(self.control.members.query_counts(at, &query).await?);
            self.control.groups().call_leader(row, call).await
        };
        let counts = at_most(GROUPS_AT_ONCE, partitions.iter().map(count)).await;
        let indexes = self.control.indexes().indexes_of(table).await?;
        let point = self.cut_table(&table.name, None, max_wait).await?;
        let backup = Backup {
            id: JobId { ms: created_ms, random: table.id.0 as u32 },
            name: format!("{}$DeletedTableBackup", table.name),
            kind: BackupKind::System,
            table: Backup::encode_table(table, &indexes),
            time: point.time,
            items: counts.iter().flatten().map(|(items, _)| items).sum(),
            bytes: counts.iter().flatten().map(|(_, bytes)| bytes).sum(),
            expires_ms: Some(self.control.now_ms() + RETENTION_MS),
            parts: point.parts,
        };
        if backup.parts.iter().any(|part| part.source.table != table.id) {
            return Err(ControlError::NotFound(table.name.clone()).into());
        }
        let stored = self.control.members.store_final_backup(self.control.own, &backup).await;
        if let (Err(CallError::Refused { .. }), Some(part)) = (&stored, backup.parts.first()) {
            self.report_hole(&ReportHole { source: part.source, corrupt: Vec::new() }).await?;
        }
        Ok(stored?)
    }
}

fn no_backup(table: &TableRow, reason: String, is_pending: bool) -> ControlError {
    ControlError::NoFinalBackup { name: table.name.clone(), reason, is_pending }
}
