//! Table features (indexes, streams and TTL): turns requests into the table rows that partitions act on.
//!
//! Validation errors use DynamoDB's wording where it exists.

use super::TableController;
use crate::ControlError;
use crate::catalogue::Term;
use crate::limits::RETRY_PAUSE;
use crate::tables::index_capacity::IndexCapacity;
use crate::tables::indexes::has_index_in_flight;
use crate::tables::validation::check_features;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::features::{Expiry, GlobalIndex, IndexStatus, Stream};
use evenkeel_model::catalogue::{
    FIRST_VERSION, RowError, SecurityRow, TableFeatures, TableRow, table_security_name,
};
use evenkeel_model::{TableId, encode_item};
use evenkeel_policy::{Holder, StoredPolicy};
use evenkeel_wire::message::{
    ArchivedCreateFullTable, ArchivedCreateTableWithPolicy, ArchivedExpiryChange, ArchivedIndexChange,
    ArchivedStreamChange, ArchivedUpdateFullTable, SSE_ROW,
};
use std::time::Duration;

/// The security settings that a table is created with.
pub(crate) struct TableSecurity {
    policy: Option<StoredPolicy>,
    sse_key: Option<Vec<u8>>,
}

impl TableSecurity {
    pub(super) fn rows(&self, table: &TableRow) -> Vec<SecurityRow> {
        let row = |name, value| SecurityRow { name, revision: table.created_ms, value };
        let policy = self.policy.iter().map(|policy| row(policy.holder.row_name(table.id), policy.encode()));
        let sse = self.sse_key.clone().map(|key| row(table_security_name(table.id, SSE_ROW), key));
        policy.chain(sse).collect()
    }
}

impl TableController<'_> {
    /// See [`crate::Control::create_full_table`].
    pub(crate) async fn create_full_table(
        self,
        wanted: &ArchivedCreateFullTable<'_>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        self.create_with(wanted, None, IndexCapacity::default(), max_wait).await
    }

    /// See [`crate::Control::create_table_with_policy`].
    pub(crate) async fn create_table_with_policy(
        self,
        request: &ArchivedCreateTableWithPolicy<'_>,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        self.create_secured(request, IndexCapacity::default(), max_wait).await
    }

    pub(super) async fn create_secured(
        self,
        request: &ArchivedCreateTableWithPolicy<'_>,
        capacity: IndexCapacity,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        if request.policy.is_empty() && request.sse_key.is_none() {
            return self.create_with(&request.table, None, capacity, max_wait).await;
        }
        let holder = Holder::Table(request.table.table.name.to_string());
        let policy = StoredPolicy::decode(&request.policy).filter(|policy| policy.holder == holder);
        if policy.is_none() && !request.policy.is_empty() {
            return Err(ControlError::Invalid(format!("{holder} is malformed")));
        }
        self.catalogue.require_version_5(if policy.is_some() { "policies" } else { "SSESpecification" })?;
        let sse_key = request.sse_key.as_ref().map(|key| key.as_bytes().to_vec());
        self.create_with(&request.table, Some(&TableSecurity { policy, sse_key }), capacity, max_wait).await
    }

    async fn create_with(
        self,
        wanted: &ArchivedCreateFullTable<'_>,
        security: Option<&TableSecurity>,
        capacity: IndexCapacity,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let mut table = self.requested_table(&wanted.table, (&wanted.settings).into())?;
        table.duties =
            first_features(TableFeatures::decode(&wanted.duties).map_err(malformed)?, table.created_ms);
        check_features(&table)?;
        let capacity = capacity.with(&wanted.billings);
        capacity.check(&table)?;
        if !table.duties.is_none() {
            self.await_feature_support(max_wait).await?;
        }
        self.add_table(table, &capacity, None, security, max_wait).await
    }

    /// See [`crate::Control::update_full_table`].
    pub(crate) async fn update_full_table(
        self,
        wanted: &ArchivedUpdateFullTable,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        self.update_with(wanted, IndexCapacity::default(), max_wait).await
    }

    pub(super) async fn update_with(
        self,
        wanted: &ArchivedUpdateFullTable,
        capacity: IndexCapacity,
        max_wait: Duration,
    ) -> Result<Vec<u8>, ControlError> {
        let (began_ns, capacity) = (self.runtime.now_ns(), capacity.with(&wanted.billings));
        if wanted.index.is_some() || wanted.stream.is_some() || wanted.expiry.is_some() {
            self.await_feature_support(max_wait).await?;
        }
        let changed =
            self.change_table(&wanted.change, (&wanted.settings).into(), Some(wanted), &capacity).await?;
        let (mut table, told) = changed;
        if table.duties.told < table.duties.version
            && let Some(told) = told
            && self.is_finished(told, began_ns, max_wait).await
        {
            table.duties.told = table.duties.version;
        }
        Ok(encode_item(&table.to_attributes()))
    }

    /// Waits until all catalogue replicas support table features, which an older leader would lose. An unreachable
    /// replica is soon replaced.
    pub(crate) async fn await_feature_support(self, max_wait: Duration) -> Result<(), ControlError> {
        let began_ns = self.runtime.now_ns();
        while !self.catalogue.partition().reads_features() {
            self.catalogue.term()?;
            if self.runtime.now_ns() - began_ns >= max_wait.as_nanos() as u64 {
                let text = "indexes, streams, TTL and transactions require all nodes to be up on this version; \
                     upgrade them, then run `evenkeel rollout --finish`";
                return Err(ControlError::Invalid(text.to_owned()));
            }
            self.runtime.sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Updates the features in a table's row. Returns the index rows that change with it.
    pub(super) async fn change_features(
        self,
        term: Term,
        table: &mut TableRow,
        wanted: Option<&ArchivedUpdateFullTable>,
        capacity: &IndexCapacity,
    ) -> Result<Vec<TableRow>, ControlError> {
        let now_ms = self.control.now_ms();
        let Some(wanted) = wanted else {
            return self.control.indexes().apply_billing(table, capacity).await;
        };
        if let Some(change) = wanted.stream.as_ref() {
            change_stream(table, change, now_ms)?;
        }
        if let Some(change) = wanted.expiry.as_ref() {
            change_expiry(table, change)?;
        }
        if let Some(change) = wanted.index.as_ref() {
            change_indexes(table, change, now_ms)?;
        }
        check_features(table)?;
        capacity.check(table)?;
        let mut rows = self.control.indexes().apply_billing(table, capacity).await?;
        rows.extend(
            self.or_sweep(term, self.control.indexes().lay_out_indexes(term, table, capacity)).await?,
        );
        Ok(rows)
    }
}

fn invalid<T>(text: impl Into<String>) -> Result<T, ControlError> {
    Err(ControlError::Invalid(text.into()))
}

pub(crate) fn malformed(error: RowError) -> ControlError {
    ControlError::Invalid(format!("cannot decode the table's index, stream and TTL settings: {error}"))
}

/// The initial features of a table.
fn first_features(wanted: TableFeatures, now_ms: u64) -> TableFeatures {
    let TableFeatures { mut local, global, stream, expiry, .. } = wanted;
    for (at, index) in local.iter_mut().enumerate() {
        // There are far fewer, or the table is rejected.
        index.id = u8::try_from(at + 1).unwrap_or(u8::MAX);
    }
    let global: Vec<_> = global.into_iter().map(|index| first_index(index, now_ms)).collect();
    let stream = stream.map(|wanted| Stream { since: FIRST_VERSION, made_ms: now_ms, is_on: true, ..wanted });
    let has_any = !local.is_empty() || !global.is_empty() || stream.is_some() || expiry.is_some();
    let version = if has_any { FIRST_VERSION } else { 0 };
    TableFeatures { version, local, global, stream, expiry, ..TableFeatures::default() }
}

/// The initial features of a restored table. Local indexes are part of its data and keep their ids; global indexes are
/// backfilled.
pub(crate) fn restored_features(wanted: TableFeatures, now_ms: u64) -> TableFeatures {
    let TableFeatures { local, global, .. } = wanted;
    let global: Vec<_> = global
        .into_iter()
        .map(|index| GlobalIndex { status: IndexStatus::Backfilling, ..first_index(index, now_ms) })
        .collect();
    let version = if local.is_empty() && global.is_empty() { 0 } else { FIRST_VERSION };
    TableFeatures { version, local, global, ..TableFeatures::default() }
}

/// A new global index, without a hidden table yet.
fn first_index(wanted: GlobalIndex, now_ms: u64) -> GlobalIndex {
    GlobalIndex { table: TableId::default(), status: IndexStatus::Creating, made_ms: now_ms, ..wanted }
}

pub(crate) fn change_stream(
    table: &mut TableRow,
    change: &ArchivedStreamChange,
    now_ms: u64,
) -> Result<(), ControlError> {
    let stream = &mut table.duties.stream;
    match (change, stream.as_mut().filter(|stream| stream.is_on)) {
        (ArchivedStreamChange::On(_), Some(_)) => {
            invalid(format!("Table already has an enabled stream: TableName: {}", table.name))
        }
        (ArchivedStreamChange::On(view), None) => {
            // The time is the stream's label, so it must differ from that of its predecessor.
            let made_ms = now_ms.max(stream.map_or(0, |old| old.made_ms + 1));
            // The stream starts with the row's next version.
            *stream = Some(Stream { view: view.into(), since: 0, made_ms, is_on: true });
            Ok(())
        }
        (ArchivedStreamChange::Off, Some(stream)) => {
            stream.is_on = false;
            Ok(())
        }
        (ArchivedStreamChange::Off, None) => {
            invalid(format!("Table has no stream to disable: TableName: {}", table.name))
        }
    }
}

pub(crate) fn change_expiry(table: &mut TableRow, change: &ArchivedExpiryChange) -> Result<(), ControlError> {
    let now = table.duties.expiry.as_ref().map(|expiry| expiry.attribute.as_str());
    table.duties.expiry = match (change, now) {
        (ArchivedExpiryChange::On(attribute), Some(now)) if attribute.as_str() == now => {
            return invalid("TimeToLive is already enabled");
        }
        (ArchivedExpiryChange::On(_), Some(now)) => {
            return invalid(format!(
                "TimeToLive is active on a different AttributeName: current AttributeName is {now}"
            ));
        }
        (ArchivedExpiryChange::On(attribute), None) => Some(Expiry { attribute: attribute.to_string() }),
        (ArchivedExpiryChange::Off, Some(_)) => None,
        (ArchivedExpiryChange::Off, None) => return invalid("TimeToLive is already disabled"),
    };
    Ok(())
}

/// Only one index is created or deleted at a time. An index may be deleted during its backfill.
pub(crate) fn change_indexes(
    table: &mut TableRow,
    change: &ArchivedIndexChange,
    now_ms: u64,
) -> Result<(), ControlError> {
    let is_in_flight = has_index_in_flight(table);
    let indexes = &mut table.duties.global;
    match change {
        ArchivedIndexChange::Create(_) if is_in_flight => {
            return Err(ControlError::IndexInProgress(table.name.clone()));
        }
        ArchivedIndexChange::Create(wanted) => {
            let index = first_index(GlobalIndex::decode(wanted).map_err(malformed)?, now_ms);
            if indexes.iter().any(|other| other.name == index.name) {
                return invalid("Attempting to create an index which already exists");
            }
            indexes.push(index);
        }
        ArchivedIndexChange::Delete(name) => {
            let name = name.as_str();
            let Some(index) = indexes.iter_mut().find(|index| index.name == name) else {
                return invalid(format!("Cannot delete an index that is not a GlobalSecondaryIndex: {name}"));
            };
            if is_in_flight && index.status != IndexStatus::Backfilling {
                return Err(ControlError::IndexInProgress(table.name.clone()));
            }
            index.status = IndexStatus::Deleting;
        }
    }
    Ok(())
}
