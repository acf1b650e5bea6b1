//! Propagates table settings and features to partitions.
//!
//! The table row holds the desired settings. Each group applies them through its own log, so they are resent to every
//! leader until chosen. A catalogue row then records the acknowledgement, so the next catalogue leader need not resend.
//! Resending is idempotent.

use super::TableController;
use crate::background::Completion;
use crate::catalogue::Tenure;
use crate::error::{ControlError, StepError, waiting};
use crate::limits::{GROUPS_AT_ONCE, TABLES_AT_ONCE};
use evenkeel_host::join::{all, at_most};
use evenkeel_model::catalogue::{
    PartitionRow, PartitionSettings, SettingsAckRow, TableRow, TableStatus, told_key,
};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{ShardAddr, TableId, encode_item};
use evenkeel_partition::{Activity, Job, WriteError};
use evenkeel_wire::message::{RenewDuties, RenewSettings};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The update sent to a table's partitions.
struct SettingsUpdate {
    settings: PartitionSettings,
    /// The row of a table with features, as in [`RenewDuties`].
    row: Option<Vec<u8>>,
}

impl From<&TableRow> for SettingsUpdate {
    fn from(table: &TableRow) -> SettingsUpdate {
        let row = || {
            let mut untagged = table.clone();
            untagged.set_stored_tags(BTreeMap::new());
            encode_item(&untagged.to_attributes())
        };
        SettingsUpdate { settings: table.for_partitions(), row: (!table.features.is_none()).then(row) }
    }
}

impl TableController<'_> {
    /// Sends a table's latest row to its partitions. The returned future resolves once all have acknowledged.
    pub(super) fn propagate_settings_in_background(self, tenure: Tenure, table: &TableRow) -> Completion {
        let id = table.id;
        let name = Rc::<str>::from(table.name.as_str());
        self.control.in_background(tenure, format!("settings of table {name}"), move |control| {
            let name = Rc::clone(&name);
            async move { control.tables().propagate_settings(tenure, id, &name).await }
        })
    }

    /// Updates all partitions that may have outdated settings.
    pub(crate) fn propagate_all_in_background(self, tenure: Tenure) {
        let what = "sending table settings to partitions".to_owned();
        self.control.in_background(tenure, what, move |control| async move {
            control.tables().propagate_all_settings(tenure).await
        });
    }

    async fn propagate_all_settings(self, tenure: Tenure) -> Result<(), StepError> {
        let acked_versions = self.catalogue.settings_acks().await?;
        let mut acked_versions: SortedMap<TableId, u64> =
            acked_versions.into_iter().map(|row| (row.table, row.version)).collect();
        // In a single-replica cluster, a partition may have resumed without its last entries.
        let may_forget = self.catalogue.partition().redirect().members.addresses.len() == 1;
        let mut tables = self.catalogue.tables().await?;
        tables.retain(|table| {
            let is_acked = acked_versions.remove(&table.id).is_some_and(|version| version >= table.version);
            table.status == TableStatus::Active && (may_forget || !is_acked)
        });
        // What is left belongs to tables that are gone.
        let forgotten =
            all(acked_versions.into_keys().map(|table| self.catalogue.delete(tenure, told_key(table)))).await;
        forgotten.into_iter().collect::<Result<(), ControlError>>()?;
        let sends = tables.iter().map(|table| self.propagate_settings(tenure, table.id, &table.name));
        let ended = at_most(TABLES_AT_ONCE, sends).await;
        // One blocked table delays no other.
        let waiting = tables.iter().zip(ended).filter(|(_, ended)| ended.is_err());
        for (table, _) in waiting {
            drop(self.propagate_settings_in_background(tenure, table));
        }
        Ok(())
    }

    /// Sends a table's row to its partitions and records the acknowledgement. A concurrent update propagates its own
    /// change.
    pub(super) async fn propagate_settings(
        self,
        tenure: Tenure,
        id: TableId,
        name: &str,
    ) -> Result<(), StepError> {
        let is_open = |table: &TableRow| table.id == id && table.status == TableStatus::Active;
        let Some(table) = self.catalogue.table(name).await?.filter(is_open) else { return Ok(()) };
        let sent = self.send_to_groups(&table).await;
        let _lock = self.catalogue.lock_table(name).await?;
        let now = self.catalogue.table(name).await?.filter(is_open);
        let Some(mut now) = now.filter(|now| now.version == table.version) else {
            // The table is being deleted, or a concurrent update sends the newer settings.
            return Ok(());
        };
        sent?;
        if now.is_split != table.is_split {
            // The scan assumed consecutive ids and missed the new children.
            return Err(StepError::Waiting(format!("table {name} has been split for the first time")));
        }
        if now.features.told < now.features.version {
            // Write this first: once the acknowledgement row exists, nothing is resent.
            now.features.told = now.features.version;
            self.catalogue.put_table(tenure, &now).await?;
        }
        let row = SettingsAckRow { table: id, version: table.version };
        if self.catalogue.settings_ack(id).await? != Some(row) {
            self.catalogue.put_settings_ack(tenure, row).await?;
        }
        Ok(())
    }

    /// Sends this table row to all its partitions.
    pub(super) async fn send_to_groups(self, table: &TableRow) -> Result<(), StepError> {
        // A leader that holds nothing back would crash, or stall the partition's writes behind an entry that its
        // followers ignore.
        if self.control.health.reports_any(&[Job::HeldSettings]) {
            return Err(StepError::Waiting(WriteError::HeldBack(Activity::Settings).to_string()));
        }
        let update = SettingsUpdate::from(table);
        let rows = self.catalogue.partitions_of(table).await?;
        let acked = at_most(GROUPS_AT_ONCE, rows.iter().map(|row| self.send_to_group(row, &update))).await;
        acked.into_iter().collect()
    }

    /// Sends the update to one group's leader.
    async fn send_to_group(self, row: &PartitionRow, update: &SettingsUpdate) -> Result<(), StepError> {
        let partition = row.id;
        let generation = row.generation;
        let settings = RenewSettings { partition, generation, settings: update.settings };
        let features = update.row.as_deref().map(|row| RenewDuties { partition, generation, row });
        let send = async |at: ShardAddr| -> Result<(), StepError> {
            if at != self.control.own {
                self.control.members.renew_settings(at, &settings).await?;
                if let Some(features) = &features {
                    self.control.members.renew_features(at, features).await?;
                }
                return Ok(());
            }
            let failed = |error: WriteError| waiting(row, &error.to_string());
            self.control.shard.renew_settings(&settings).await.map_err(failed)?;
            if let Some(features) = &features {
                self.control.shard.renew_features(features).await.map_err(failed)?;
            }
            Ok(())
        };
        self.control.groups().call_leader(row, send).await
    }
}
