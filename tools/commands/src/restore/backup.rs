//! `evenkeel restore backup`: restores a backup of any cluster from the object store alone.

use super::point::check_resolved;
use super::target::TargetArguments;
use super::{NotRestored, order, print_restored, until_active};
use crate::archive::{Backups, LocationArguments, StoredBackup, exact_moment, parse_moment};
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, failure};
use clap::Args;
use evenkeel_client_core::{Client, index_tables};
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::TableRow;

#[derive(Args, Clone, Debug)]
pub struct BackupRestore {
    /// The backup's id, ARN or name; see `evenkeel archive backups`.
    backup: String,
    /// The name of the new table.
    table: String,
    /// An earlier time than the backup's, for a backup that lacks the outcome of a transaction.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    at: Option<Timestamp>,
    #[command(flatten)]
    place: LocationArguments,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    pub(super) cluster: ClusterArguments,
}

impl BackupRestore {
    pub(super) async fn run(&self, client: &Client) -> Result<(), CommandError> {
        let (archive, clusters) = self.place.open_all().await?;
        let StoredBackup { mut backup, table, cluster } =
            self.select(StoredBackup::read_all(&archive, &clusters).await?)?;
        let time = self.at.unwrap_or(backup.time);
        if time > backup.time {
            let reason = format!("--at is later than the backup, {}", exact_moment(backup.time));
            return Err(NotRestored { table: self.table.clone(), reason }.into());
        }
        backup.parts.iter_mut().for_each(|part| part.source.time = time);
        check_resolved(&archive, &backup.parts, time).await?;
        self.target.open(client, &self.cluster, &archive).await?.copy_table(cluster, table.id).await?;
        let row = TableRow { name: self.table.clone(), ..table.clone() };
        let capacity = index_tables::capacity(&table, &index_tables::of_backup(&backup));
        index_tables::restore(client, order(&row, true, time, backup.parts), capacity).await?;
        until_active(client, &self.table).await?;
        print_restored((&table.name, &self.table), time, self.cluster.output)
    }

    fn select(&self, found: Backups) -> Result<StoredBackup, CommandError> {
        let Backups { readable: mut backups, unreadable } = found;
        let id = self.backup.rsplit('/').next().and_then(|id| id.parse().ok());
        backups.retain(|found| Some(found.backup.id) == id || found.backup.name == self.backup);
        if backups.len() > 1 {
            let ids: Vec<String> = backups.iter().map(|found| found.backup.id.to_string()).collect();
            return Err(failure!(
                "several backups are named {}; give one of their ids: {}",
                self.backup,
                ids.join(", ")
            ));
        }
        if backups.is_empty() {
            Backups::check(&unreadable)?;
        }
        backups.pop().ok_or_else(|| {
            failure!("the store has no backup {}; `evenkeel archive backups` lists them", self.backup)
        })
    }
}
