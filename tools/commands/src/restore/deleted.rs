//! `evenkeel restore table` for a deleted table. Its system backup names its partitions, which the catalogue has forgotten.

use super::{CUT_TIMEOUT, NS_PER_MS, order, print_restored, until_active};
use crate::archive::{StoredBackup, exact_moment};
use crate::error::{CommandError, failure};
use crate::output::{Output, eprint};
use evenkeel_archive::gaps::{Gap, Span};
use evenkeel_client_core::{Client, Error, index_tables};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_model::time::time_text;
use evenkeel_model::{JobId, Timestamp};

pub(super) struct DeletedTable {
    stored: StoredBackup,
    /// The gaps in its archive.
    gaps: Vec<Span>,
}

impl DeletedTable {
    /// The deleted table that the arguments mean; `None` if they mean a table that was not deleted.
    pub(super) async fn find(
        client: &Client,
        name: &str,
        at: Option<Timestamp>,
        backup: Option<JobId>,
    ) -> Result<Option<DeletedTable>, CommandError> {
        let present = match client.describe_table(name).await {
            Err(Error::TableNotFound { .. }) => None,
            row => Some(row?).filter(|row| row.status != TableStatus::Deleting),
        };
        // A table that was created again would come back empty for a time of its predecessor.
        let existed = |row: &TableRow| at.is_none_or(|at| at.0 / NS_PER_MS >= row.created_ms);
        if backup.is_none() && present.as_ref().is_some_and(existed) {
            return Ok(None);
        }
        let mut tables = DeletedTable::list(client, name).await?;
        // A deletion that was rejected may have left a backup.
        tables.retain(|table| present.as_ref().is_none_or(|row| !table.is(row)));
        if let Some(id) = backup {
            let chosen = tables.into_iter().find(|table| table.stored.backup.id == id);
            let unknown = || {
                failure!(
                    "no deleted table {name} has the system backup {id}; `evenkeel archive backups` lists them"
                )
            };
            return chosen.map(Some).ok_or_else(unknown);
        }
        tables.reverse();
        tables.dedup_by(|older, newer| older.is(&newer.stored.table));
        if tables.is_empty() && at.is_some() && present.is_none() {
            // A table that a rollback has undone is in an earlier timeline.
            match client.within(CUT_TIMEOUT).cut_table(name, at).await {
                Err(Error::TableNotFound { .. }) => {}
                cut => return Ok(cut.map(|_| None)?),
            }
        }
        match (tables.len(), present) {
            (0, Some(row)) => Err(failure!(
                "table {name} was created at {}, after --at, and no earlier table of that name has left a system backup",
                time_text(row.created_ms)
            )),
            (0, None) => Err(failure!(
                "there is no table {name}, nor a system backup of one, which only a table with point-in-time recovery \
                 leaves; `evenkeel archive backups` lists the other backups"
            )),
            (1, _) => Ok(tables.pop()),
            _ => {
                let choices: String = tables.iter().map(DeletedTable::choice).collect();
                Err(failure!("several deleted tables were named {name}; choose one:{choices}"))
            }
        }
    }

    /// One for each system backup, oldest first.
    async fn list(client: &Client, name: &str) -> Result<Vec<DeletedTable>, CommandError> {
        let backups = match client.within(CUT_TIMEOUT).system_backups(name).await {
            Err(error) if error.is_node_too_old() => {
                return Err(failure!(
                    "the nodes' release cannot restore a deleted table {name} this way; find its backup with `evenkeel \
                     archive backups`, and use `evenkeel restore backup`"
                ));
            }
            backups => backups?,
        };
        let mut tables = Vec::new();
        for (backup, gaps) in backups {
            let id = backup.id;
            let stored =
                StoredBackup::of(backup).map_err(|error| failure!("backup {id} is damaged: {error}"))?;
            tables.push(DeletedTable { stored, gaps });
        }
        Ok(tables)
    }

    /// Whether a row is of this table. Backups that were taken over from a lost cluster have that cluster's ids.
    fn is(&self, row: &TableRow) -> bool {
        self.stored.table.id == row.id && self.stored.table.created_ms == row.created_ms
    }

    fn choice(&self) -> String {
        let StoredBackup { backup, table, .. } = &self.stored;
        format!(
            "\n  --backup {}  created {}, deleted {}",
            backup.id,
            time_text(table.created_ms),
            exact_moment(backup.time)
        )
    }

    /// Restores it as of a time, or of its backup.
    pub(super) async fn restore(
        self,
        client: &Client,
        target: &str,
        at: Option<Timestamp>,
        output: Output,
    ) -> Result<(), CommandError> {
        let StoredBackup { backup, table, .. } = &self.stored;
        let deleted = format!(
            "table {} was deleted, and left the system backup {} of {}",
            table.name,
            backup.id,
            exact_moment(backup.time)
        );
        let time = at.unwrap_or(backup.time);
        if let Err(error) = self.restore_to(client, target, time).await {
            let remedy = if at.is_some() { "; without --at, that backup is restored" } else { "" };
            return Err(failure!("{error}; {deleted}{remedy}"));
        }
        eprint(&deleted);
        print_restored((&table.name, target), time, output)
    }

    async fn restore_to(&self, client: &Client, target: &str, time: Timestamp) -> Result<(), CommandError> {
        let StoredBackup { backup, table, .. } = &self.stored;
        let time_ms = time.0 / NS_PER_MS;
        if time > backup.time {
            return Err("--at is later than the table's last archived state".into());
        }
        if time < backup.time && time_ms < table.created_ms {
            return Err(failure!("--at is before the table's creation at {}", time_text(table.created_ms)));
        }
        if let Some(gap) = Gap::at(&self.gaps, time_ms) {
            return Err(failure!("'{}' is in a gap of the table's archive, which {gap}", time_text(time_ms)));
        }
        let mut parts = backup.parts.clone();
        for part in &mut parts {
            part.source.time = time;
        }
        let row = TableRow { name: target.to_owned(), ..table.clone() };
        let capacity = index_tables::capacity(table, &index_tables::of_backup(backup));
        index_tables::restore(client, order(&row, true, time, parts), capacity).await?;
        until_active(client, target).await.map(drop)
    }
}
