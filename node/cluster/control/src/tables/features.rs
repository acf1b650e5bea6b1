//! Table features (indexes, streams and TTL): turns requests into the table rows that partitions act on.
//!
//! Validation errors use DynamoDB's wording where it exists.

use crate::catalogue::Tenure;
use crate::error::ControlError;
use crate::table_spec::features::{change_expiry, change_indexes, change_stream, first_features, malformed};
use crate::table_spec::index_capacity::IndexCapacity;
use crate::table_spec::validation::features::check_features;
use crate::tables::{TableController, TableSecurity};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{ImportStage, TableFeatures, TableRow};
use evenkeel_model::encode_item;
use evenkeel_policy::{Holder, StoredPolicy};
use evenkeel_wire::message::{ArchivedCreateTable, ArchivedUpdateFullTable, ArchivedUpdateTable};
use evenkeel_wire::table_command::TableCommand;
use std::time::Duration;

impl TableController<'_> {
    fn requested_security(
        self,
        command: &TableCommand<'_>,
        table: &str,
    ) -> Result<Option<TableSecurity>, ControlError> {
        if command.policy.is_empty() && command.sse_key.is_none() {
            return Ok(None);
        }
        let holder = Holder::Table(table.to_owned());
        let policy = StoredPolicy::decode(command.policy).filter(|policy| policy.holder == holder);
        if policy.is_none() && !command.policy.is_empty() {
            return Err(ControlError::Invalid(format!("{holder} is malformed")));
        }
        Ok(Some(TableSecurity { policy, sse_key: command.sse_key.map(|key| key.as_bytes().to_vec()) }))
    }

    pub(super) async fn create_table(
        self,
        command: &TableCommand<'_>,
        request: &ArchivedCreateTable,
        features: Option<&[u8]>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let security = self.requested_security(command, &request.name)?;
        let mut table = self.requested_table(request, command.settings)?;
        if let Some(features) = features {
            table.features =
                first_features(TableFeatures::decode(features).map_err(malformed)?, table.created_ms);
            check_features(&table)?;
        }
        if command.is_import() {
            table.settings.import = Some(ImportStage::Pending);
        }
        let capacity = IndexCapacity::of(command);
        capacity.check(&table)?;
        self.add_table(table, &capacity, None, security.as_ref(), max_wait).await
    }

    pub(super) async fn update_table(
        self,
        command: &TableCommand<'_>,
        change: &ArchivedUpdateTable,
        features: Option<&ArchivedUpdateFullTable>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let began_ns = self.runtime.now_ns();
        let capacity = IndexCapacity::of(command);
        let (mut table, propagated) =
            self.change_table(change, command.settings, features, &capacity).await?;
        if features.is_some()
            && table.features.told < table.features.version
            && let Some(propagated) = propagated
            && self.is_finished(propagated, began_ns, max_wait).await
        {
            table.features.told = table.features.version;
        }
        Ok(encode_item(&table.to_attributes()))
    }

    /// Updates the features in a table's row. Returns the index rows that change with it.
    pub(super) async fn change_features(
        self,
        tenure: Tenure,
        table: &mut TableRow,
        wanted: Option<&ArchivedUpdateFullTable>,
        capacity: &IndexCapacity,
    ) -> Result<Vec<TableRow>, ControlError> {
        let now_ms = self.control.now_ms();
        let Some(wanted) = wanted else {
            // Vector indexes restrict the billing mode.
            check_features(table)?;
            return self.control.indexes().apply_billing(table, capacity).await;
        };
        if let Some(change) = wanted.stream.as_ref() {
            change_stream(table, change, now_ms)?;
        }
        if let Some(change) = wanted.expiry.as_ref() {
            change_expiry(table, change)?;
        }
        if let Some(change) = wanted.index.as_ref() {
            let blocks_deletions = self.control.indexes().blocks_deletions(table).await?;
            change_indexes(table, change, blocks_deletions, now_ms)?;
        }
        check_features(table)?;
        capacity.check(table)?;
        let mut rows = self.control.indexes().apply_billing(table, capacity).await?;
        rows.extend(
            self.or_sweep(tenure, self.control.indexes().lay_out_indexes(tenure, table, capacity)).await?,
        );
        Ok(rows)
    }
}
