//! Point-in-time recovery: whether it is enabled for a table, and the restorable window.
//!
//! A catalogue row enables it. The row gets a start time once all partitions of the table are archived up to a common
//! time; every later second is restorable. While the row exists, the table is not deleted without a backup
//! (`final_backup`), and nodes without an archive are reported (`missing_archives`).

mod final_backup;
mod holes;
mod missing_archives;
mod partition_times;
pub(crate) mod restore_points;
mod survey;
mod timeline;

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::{ControlError, StepError};
use crate::limits::{ARCHIVE_TIMEOUT, GROUPS_AT_ONCE, RECOVERY_DAYS_MAX, RETRY_PAUSE};
use crate::members::CallError;
use crate::state::recoveries::Recoveries;
use crate::table_spec::validation::table_name;
use evenkeel_host::Runtime;
use evenkeel_host::join::{all, at_most};
use evenkeel_model::catalogue::{RecoveryRow, TableRow, TableStatus, recovery_key};
use evenkeel_model::{NodeStatus, ShardAddr, ShardId, TableId, Timestamp};
use evenkeel_wire::message::{ArchiveState, Recovery, RecoveryChange};
use std::rc::Rc;
use std::time::Duration;

const DAY_MS: u64 = 24 * 3600 * 1000;

/// The earliest restorable time, in milliseconds since the Unix epoch.
pub fn earliest_ms(row: &RecoveryRow, now_ms: u64) -> Option<u64> {
    Some(row.since_ms?.max(now_ms.saturating_sub(u64::from(row.days) * DAY_MS)))
}

controller! {
    /// Manages restore points and point-in-time recovery.
    fn backups() -> BackupController { recoveries: Recoveries }
}

impl BackupController<'_> {
    /// See [`crate::Control::change_recovery`].
    pub(crate) async fn change_recovery(
        self,
        table: &str,
        change: Option<RecoveryChange>,
        max_wait: Duration,
    ) -> Result<Recovery, ControlError> {
        let name = table_name(table)?;
        let began_ns = self.runtime.now_ns();
        let table = match change {
            Some(change) => self.set_recovery(name, change).await?,
            None => {
                let table = self.catalogue.table(&name).await?;
                table.ok_or(ControlError::NotFound(name))?.id
            }
        };
        loop {
            let row = self.catalogue.recovery(table).await?;
            let begins = change.is_some() && row.is_some_and(|row| row.since_ms.is_none());
            let is_late = self.runtime.now_ns() - began_ns >= max_wait.as_nanos() as u64;
            if !begins || is_late {
                return Ok(self.describe(table, row).await);
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
    }

    /// Persists a table's recovery setting.
    async fn set_recovery(self, name: String, change: RecoveryChange) -> Result<TableId, ControlError> {
        if let RecoveryChange::On(days) = change {
            if days.is_some_and(|days| !(1..=RECOVERY_DAYS_MAX).contains(&days)) {
                let text = format!("the recovery period must be 1 to {RECOVERY_DAYS_MAX} days");
                return Err(ControlError::Invalid(text));
            }
            self.require_archive().await?;
            if !self.poll_archives().await.is_empty() {
                return Err(ControlError::NoArchive(missing_archives::NOT_ALL_NODES.to_owned()));
            }
        }
        let lock = self.catalogue.lock_table(&name).await?;
        let table = match change {
            RecoveryChange::On(_) => self.complete_table(name).await?,
            RecoveryChange::Off => self.control.tables().active_table(name).await?,
        };
        let known = self.catalogue.recovery(table.id).await?;
        self.catalogue.commit_with_next_write();
        match change {
            RecoveryChange::Off if known.is_none() => {}
            RecoveryChange::Off => self.catalogue.delete(lock.tenure, recovery_key(table.id)).await?,
            RecoveryChange::On(days) => {
                let days = days.or(known.map(|known| known.days)).unwrap_or(RECOVERY_DAYS_MAX);
                let since_ms = known.and_then(|known| known.since_ms);
                let row = RecoveryRow { table: table.id, days, since_ms };
                if known != Some(row) {
                    self.catalogue.put_recovery(lock.tenure, row).await?;
                }
                if since_ms.is_none() {
                    self.begin_recovery_in_background(lock.tenure, &table);
                }
            }
        }
        // The next status must not name this table. Forgetting the survey would interrupt the alarm for the others.
        if let Some(known) = self.recoveries.missing_archives.borrow_mut().as_mut() {
            known.polled_ns = None;
        }
        self.catalogue.record_outcome(Vec::new()).await;
        Ok(table.id)
    }

    /// The row of a table that can be backed up. A new replica of a global table lacks items until it serves.
    async fn complete_table(self, name: String) -> Result<TableRow, ControlError> {
        let table = self.control.tables().active_table(name).await?;
        if self.control.replicas().is_joining(&table).await? {
            return Err(ControlError::InUse { name: table.name, status: TableStatus::Creating });
        }
        Ok(table)
    }

    async fn describe(self, table: TableId, row: Option<RecoveryRow>) -> Recovery {
        let Some(row) = row else {
            return Recovery { table, days: None, earliest_ms: None, latest_ms: None };
        };
        // Recovery stays enabled without an archive, but no time is restorable.
        let has_archive = self.require_archive().await.is_ok();
        let earliest_ms = earliest_ms(&row, self.control.now_ms()).filter(|_| has_archive);
        let latest_ms = match earliest_ms {
            Some(earliest_ms) => self.latest_ms(table).await.map(|latest_ms| latest_ms.max(earliest_ms)),
            None => None,
        };
        Recovery { table, days: Some(row.days), earliest_ms, latest_ms }
    }

    /// The archive state of every core on the nodes that are up.
    pub(crate) async fn archive_states(self) -> Vec<(ShardAddr, Result<ArchiveState, CallError>)> {
        let nodes = self.reports.nodes(self.runtime.now_ns());
        let up = nodes.into_iter().filter(|node| node.status == NodeStatus::Up);
        let cores = up.flat_map(|node| {
            (0..node.row.shards).map(move |shard| ShardAddr { node: node.row.id, shard: ShardId(shard) })
        });
        let call = |core: ShardAddr| async move { (core, self.control.members.query_archive(core).await) };
        at_most(GROUPS_AT_ONCE, cores.map(call)).await
    }

    /// Rejects an operation that needs an archive if this node has none. Other nodes may not know of it yet.
    pub(crate) async fn require_archive(self) -> Result<(), ControlError> {
        match self.control.members.query_archive(self.control.own).await {
            Err(CallError::Refused { message, .. }) => Err(ControlError::NoArchive(message)),
            _ => Ok(()),
        }
    }

    /// Resumes the work of previous leaders and removes the state of deleted tables. The caller holds the catalogue
    /// lock.
    pub(crate) async fn resume_recoveries(
        self,
        tenure: Tenure,
        tables: &[TableRow],
    ) -> Result<(), ControlError> {
        let mut gone = Vec::new();
        for row in self.catalogue.recoveries().await? {
            match tables.iter().find(|table| table.id == row.table) {
                None => gone.push(recovery_key(row.table)),
                Some(table) if row.since_ms.is_none() && self.require_archive().await.is_ok() => {
                    self.begin_recovery_in_background(tenure, table);
                }
                Some(_) => {}
            }
        }
        all(gone.into_iter().map(|key| self.catalogue.delete(tenure, key))).await.into_iter().collect()
    }

    /// Archives all partitions of a table, which starts its restorable window. One task per table.
    fn begin_recovery_in_background(self, tenure: Tenure, table: &TableRow) {
        let id = table.id;
        if !self.recoveries.starting.borrow_mut().insert((tenure, id)) {
            return;
        }
        let control = Rc::clone(self.control);
        let end = scopeguard::guard((), move |()| {
            control.backups().recoveries.starting.borrow_mut().remove(&(tenure, id));
        });
        let name = Rc::<str>::from(table.name.as_str());
        self.control.in_background(
            tenure,
            format!("point-in-time recovery of table {name}"),
            move |control| {
                let name = Rc::clone(&name);
                let _until_done = &end;
                async move { control.backups().begin_recovery(tenure, id, &name).await }
            },
        );
    }

    async fn begin_recovery(self, tenure: Tenure, id: TableId, name: &str) -> Result<(), StepError> {
        let begins = |row: &RecoveryRow| row.since_ms.is_none();
        let is_open = |table: &TableRow| table.id == id && table.status == TableStatus::Active;
        let Some(table) = self.catalogue.table(name).await?.filter(is_open) else { return Ok(()) };
        if !self.catalogue.recovery(id).await?.is_some_and(|row| begins(&row)) {
            return Ok(());
        }
        let since = Timestamp(self.control.shard.wall_ns());
        self.cut(&table, since, ARCHIVE_TIMEOUT).await?;
        let _lock = self.catalogue.lock_table(name).await?;
        if let Some(row) = self.catalogue.recovery(id).await?.filter(begins) {
            let since_ms = Some(since.0.div_ceil(1_000_000));
            self.catalogue.put_recovery(tenure, RecoveryRow { since_ms, ..row }).await?;
        }
        Ok(())
    }
}
