//! Propagates table settings and features to partitions.
//!
//! The table row holds the desired settings. Each group applies them through its own log, so they are resent to every
//! leader until chosen. A catalogue row then records the acknowledgement, so the next catalogue leader need not resend.
//! Resending is idempotent.

use super::TableController;
use crate::catalogue::Reign;
use crate::groups::reconfiguration::waiting;
use crate::limits::{GROUPS_AT_ONCE, TABLES_AT_ONCE};
use crate::{ControlError, Finished, StepError};
use evenkeel_host::together::{all, at_most};
use evenkeel_model::catalogue::{PartitionRow, PartitionSettings, TableRow, TableStatus, ToldRow, told_key};
use evenkeel_model::{Place, TableId, encode_item};
use evenkeel_partition::WriteError;
use evenkeel_wire::message::{RenewDuties, RenewSettings};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The update sent to a table's partitions.
struct News {
    settings: PartitionSettings,
    /// The row of a table with features, as in [`RenewDuties`].
    row: Option<Vec<u8>>,
}

impl From<&TableRow> for News {
    fn from(table: &TableRow) -> News {
        let row = || encode_item(&TableRow { tags: BTreeMap::new(), ..table.clone() }.to_attributes());
        News { settings: table.for_partitions(), row: (!table.duties.is_none()).then(row) }
    }
}

impl TableController<'_> {
    /// Sends a table's latest row to its partitions. The returned future resolves once all have acknowledged.
    pub(super) fn tell_settings_in_background(self, reign: Reign, table: &TableRow) -> Finished {
        let (id, name) = (table.id, Rc::<str>::from(table.name.as_str()));
        self.control.in_background(reign, format!("settings of table {name}"), move |control| {
            let name = Rc::clone(&name);
            async move { control.tables().tell_settings(reign, id, &name).await }
        })
    }

    /// Updates all partitions that may have outdated settings.
    pub(crate) fn tell_all_settings_in_background(self, reign: Reign) {
        let what = "sending table settings to partitions".to_owned();
        self.control.in_background(reign, what, move |control| async move {
            control.tables().tell_all_settings(reign).await
        });
    }

    async fn tell_all_settings(self, reign: Reign) -> Result<(), StepError> {
        let told = self.catalogue.told().await?;
        let mut told: BTreeMap<TableId, u64> = told.into_iter().map(|row| (row.table, row.version)).collect();
        // In a single-replica cluster, a partition may have resumed without its last entries.
        let may_forget = self.catalogue.partition().redirect().members.places.len() == 1;
        let mut tables = self.catalogue.tables().await?;
        tables.retain(|table| {
            let is_told = told.remove(&table.id).is_some_and(|version| version >= table.version);
            table.status == TableStatus::Active && (may_forget || !is_told)
        });
        // What is left belongs to tables that are gone.
        let forgotten =
            all(told.into_keys().map(|table| self.catalogue.delete(reign, told_key(table)))).await;
        forgotten.into_iter().collect::<Result<(), ControlError>>()?;
        let telling = tables.iter().map(|table| self.tell_settings(reign, table.id, &table.name));
        let ended = at_most(TABLES_AT_ONCE, telling).await;
        // One blocked table delays no other.
        let waiting = tables.iter().zip(ended).filter(|(_, ended)| ended.is_err());
        waiting.for_each(|(table, _)| drop(self.tell_settings_in_background(reign, table)));
        Ok(())
    }

    /// Sends a table's row to its partitions and records the acknowledgement. A concurrent update propagates its own
    /// change.
    pub(super) async fn tell_settings(self, reign: Reign, id: TableId, name: &str) -> Result<(), StepError> {
        let is_open = |table: &TableRow| table.id == id && table.status == TableStatus::Active;
        let Some(table) = self.catalogue.table(name).await?.filter(is_open) else { return Ok(()) };
        let told = self.tell_groups(&table).await;
        let _turn = self.catalogue.turn_of(name).await?;
        let now = self.catalogue.table(name).await?.filter(is_open);
        let Some(mut now) = now.filter(|now| now.version == table.version) else {
            // The table is being deleted, or a concurrent update sends the newer settings.
            return Ok(());
        };
        told?;
        if now.is_split != table.is_split {
            // The scan assumed consecutive ids and missed the new children.
            return Err(StepError::Waiting(format!("table {name} has been split for the first time")));
        }
        if now.duties.told < now.duties.version {
            // Write this first: once the acknowledgement row exists, nothing is resent.
            now.duties.told = now.duties.version;
            self.catalogue.put_table(reign, &now).await?;
        }
        let row = ToldRow { table: id, version: table.version };
        if self.catalogue.told_of(id).await? != Some(row) {
            self.catalogue.put_told(reign, row).await?;
        }
        Ok(())
    }

    /// Sends this table row to all its partitions.
    pub(super) async fn tell_groups(self, table: &TableRow) -> Result<(), StepError> {
        let (news, rows) = (News::from(table), self.catalogue.partitions_of(table).await?);
        let told = at_most(GROUPS_AT_ONCE, rows.iter().map(|row| self.tell_group(row, &news))).await;
        told.into_iter().collect()
    }

    /// Sends the update to one group's leader.
    async fn tell_group(self, row: &PartitionRow, news: &News) -> Result<(), StepError> {
        let (partition, generation) = (row.id, row.generation);
        let settings = RenewSettings { partition, generation, settings: news.settings };
        let duties = news.row.as_deref().map(|row| RenewDuties { partition, generation, row });
        let tell = async |at: Place| -> Result<(), StepError> {
            if at != self.control.own {
                self.control.members.renew_settings(at, &settings).await?;
                if let Some(duties) = &duties {
                    self.control.members.renew_duties(at, duties).await?;
                }
                return Ok(());
            }
            let failed = |error: WriteError| waiting(row, &error.to_string());
            self.control.shard.renew_settings(&settings).await.map_err(failed)?;
            if let Some(duties) = &duties {
                self.control.shard.renew_duties(duties).await.map_err(failed)?;
            }
            Ok(())
        };
        self.control.groups().ask_leader(row, tell).await
    }
}
