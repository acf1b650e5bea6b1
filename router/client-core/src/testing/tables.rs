//! The in-memory cluster's control plane. Tables are created, updated and deleted immediately.

use super::data::Data;
use super::items::{Answer, invalid};
use super::nodes::IncomingRequest;
use evenkeel_model::catalogue::features::index_table;
use evenkeel_model::catalogue::{
    ImportStage, SettingsChange, TableFeatures, TableRow, TableSettings, TableStatus, Throughput,
};
use evenkeel_model::key::ArchivedKeyAttribute;
use evenkeel_model::limits::{KEY_ATTRIBUTE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MAX, TABLE_NAME_BYTES_MIN};
use evenkeel_model::{KeyAttribute, KeySchema, KeyType, encode_item};
use evenkeel_wire::message::{ArchivedBilling, ArchivedCreateTable, ArchivedUpdateTable, Table};
use evenkeel_wire::table_command::{TableAction, TableCommand};
use evenkeel_wire::{Cause, Refusal};
use std::time::{SystemTime, UNIX_EPOCH};

/// Partitions per new table; several, so that tests cross partition boundaries.
pub(super) const PARTITIONS: usize = 4;

impl IncomingRequest {
    pub(super) fn create_table(
        &self,
        request: &ArchivedCreateTable,
        settings: SettingsChange,
        features: TableFeatures,
    ) -> Answer {
        let name = table_name(&request.name)?;
        let schema = schema(request)?;
        let throughput = throughput(&request.billing);
        let now_ms = now_ms();
        let created = self.state().change(|data| {
            if data.table(&name).is_some() {
                let message = format!("table {name} already exists");
                return Err(Refusal::new(Cause::TableExists, message));
            }
            let mut table = TableRow {
                created_ms: now_ms,
                throughput,
                on_demand_since_ms: throughput.is_none().then_some(now_ms),
                deletion_protection: request.deletion_protection,
                settings: TableSettings::new(settings),
                features,
                ..TableRow::new(data.next_table(), name, schema)
            };
            table.set_stored_tags(request.tags().collect());
            data.init_features(&mut table);
            data.add_table(&table, PARTITIONS);
            Ok(table)
        });
        self.table_reply(&created?)
    }

    pub(super) fn update_table(&self, request: &ArchivedUpdateTable, settings: SettingsChange) -> Answer {
        self.change_table(&request.name, |data, mut table| {
            let now_ms = now_ms();
            if let Some(billing) = request.billing.as_ref() {
                table.pay_by(throughput(billing), now_ms);
            }
            table.settings.change(settings, now_ms);
            if let Some(protection) = request.deletion_protection.as_ref() {
                table.deletion_protection = *protection;
            }
            table.change_tags(request.tags_removed.iter().map(|key| key.as_str()), request.tags_set());
            data.write_table(&table);
            Ok(table)
        })
    }

    /// Begins or completes an import.
    pub(super) fn import(&self, command: &TableCommand<'_>) -> Answer {
        let (name, stage) = match command.action {
            TableAction::Create(table, Some(features)) => {
                self.create_table(
                    table,
                    command.settings,
                    TableFeatures::decode(features).map_err(invalid)?,
                )?;
                (&table.name, ImportStage::Loading)
            }
            TableAction::Update(change, _) => (&change.name, ImportStage::Complete),
            _ => return Err(invalid("this request cannot be part of an import")),
        };
        self.change_table(name, |data, mut table| {
            table.settings.import = Some(stage);
            table.version += 1;
            data.write_table(&table);
            Ok(table)
        })
    }

    pub(super) fn delete_table(&self, name: &str) -> Answer {
        self.change_table(name, |data, table| {
            if table.deletion_protection {
                let message = format!("table {name} is protected against deletion");
                return Err(Refusal::new(Cause::DeletionProtected, message));
            }
            for index in &table.features.global {
                if let Some(hidden) = data.table(&index_table(&table.name, &index.name)) {
                    data.remove_table(&hidden);
                }
            }
            data.remove_table(&table);
            Ok(TableRow { status: TableStatus::Deleting, ..table })
        })
    }

    pub(super) fn change_table(
        &self,
        name: &str,
        change: impl FnOnce(&mut Data, TableRow) -> Result<TableRow, Refusal>,
    ) -> Answer {
        let absent = || Refusal::new(Cause::TableNotFound, format!("table {name} does not exist"));
        let changed = self.state().change(|data| {
            let table = data.table(name).ok_or_else(absent)?;
            change(data, table)
        });
        self.table_reply(&changed?)
    }

    pub(super) fn table_reply(&self, table: &TableRow) -> Answer {
        Ok(self.reply(&Table { row: &encode_item(&table.to_attributes()) }))
    }
}

fn table_name(name: &str) -> Result<String, Refusal> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let has_length = (TABLE_NAME_BYTES_MIN..=TABLE_NAME_BYTES_MAX).contains(&name.len());
    if has_length && name.bytes().all(is_allowed) {
        return Ok(name.to_owned());
    }
    Err(invalid(format_args!(
        "a table name must have {TABLE_NAME_BYTES_MIN} to {TABLE_NAME_BYTES_MAX} characters from a-z, A-Z, \
         0-9, _, . and -"
    )))
}

fn schema(request: &ArchivedCreateTable) -> Result<KeySchema, Refusal> {
    let attribute = |archived: &ArchivedKeyAttribute| {
        let name = archived.name.as_str().to_owned();
        match name.len() {
            1..=KEY_ATTRIBUTE_NAME_BYTES_MAX => {
                Ok(KeyAttribute { name, key_type: KeyType::from(&archived.key_type) })
            }
            _ => Err(invalid(format_args!(
                "a key attribute name must have 1 to {KEY_ATTRIBUTE_NAME_BYTES_MAX} bytes"
            ))),
        }
    };
    let partition = attribute(&request.schema.partition)?;
    let sort = request.schema.sort.as_ref().map(attribute).transpose()?;
    if sort.as_ref().is_some_and(|sort| sort.name == partition.name) {
        return Err(invalid("partition key and sort key have the same name"));
    }
    Ok(KeySchema { partition, sort })
}

fn throughput(billing: &ArchivedBilling) -> Option<Throughput> {
    match billing {
        ArchivedBilling::OnDemand => None,
        ArchivedBilling::Provisioned(read_units, write_units) => {
            Some(Throughput { read_units: (*read_units).into(), write_units: (*write_units).into() })
        }
    }
}

pub(super) fn now_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}
