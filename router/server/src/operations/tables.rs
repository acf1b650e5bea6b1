//! Operations on tables: the control plane changes them, the catalogue describes them.

use super::batch::all;
use super::control_retries::{is_resumed, written_table};
use super::stream_tags::StreamTags;
use super::{Call, encryption, policies, replicas, respond, restores, strong_tables};
use crate::effect::after_commit;
use crate::response::{ApiResponse, api_error};
use evenkeel_client_core::control_tokens::Step;
use evenkeel_client_core::{
    Cause, Client, CreateTable, Error, FeaturesChange, IndexCapacity, IndexChange, StreamChange, TableChange,
};
use evenkeel_dynamodb::reply::{self, IndexStatistics, RestoreSource, TableDescription};
use evenkeel_dynamodb::request::{self, IndexChanges, IndexSettings};
use evenkeel_dynamodb::{ApiError, ErrorKind, resource_not_found};
use evenkeel_model::catalogue::features::index_table;
use evenkeel_model::catalogue::{LEADER_ZONE_TAG, TableRow, TableStatus};
use evenkeel_model::limits::{LOCAL_INDEXES_MAX, TAGS_MAX};
use evenkeel_policy::{Holder, StoredPolicy};
use std::time::Duration;

/// Names read per page when filtering tables by permission.
const NAMES_PER_PAGE: usize = 100;
/// How long a description waits for the counts of local indexes.
const LOCAL_COUNTS_TIMEOUT: Duration = Duration::from_secs(2);
/// How much longer than other requests DeleteTable waits for a table's system backup.
const FINAL_BACKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Whether a description fails if one of its details cannot be read.
#[derive(Clone, Copy)]
enum Details {
    Required,
    /// It confirms a committed change. What cannot be read is left out, or counted as 0.
    Optional,
}

impl Details {
    fn check<T: Default>(self, read: Result<T, ApiError>) -> Result<T, ApiError> {
        match self {
            Details::Required => read,
            Details::Optional => Ok(read.unwrap_or_default()),
        }
    }
}

pub async fn create(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::CreateTable::parse).await?;
    created(call, &create_row(call, request, false).await?, RestoreSource::default()).await
}

pub(super) async fn create_row(
    call: &Call<'_>,
    request: request::CreateTable,
    is_import: bool,
) -> Result<TableRow, ApiError> {
    if let Some(row) = written_table(call, Step::TABLE)? {
        return Ok(row);
    }
    encryption::check(call, request.encryption.as_ref()).await?;
    let name = request.table.to_string();
    let table = CreateTable {
        name: name.clone(),
        schema: request.schema,
        throughput: request.throughput,
        deletion_protection: request.deletion_protection,
        tags: request.tags,
    };
    let settings = request.settings;
    let features = request.features;
    let failure = |error| match error {
        Error::TableExists { .. } => in_use(format!("Table already exists: {name}")),
        other => change_error(&name, other),
    };
    let policy = match request.policy {
        Some(document) => {
            let stored = StoredPolicy { holder: Holder::Table(name.clone()), is_enforced: true, document };
            policies::validate(call, stored, false, true).await?.encode()
        }
        None => Vec::new(),
    };
    let sse = request.encryption.filter(|sse| sse.key.is_some());
    let capacity = IndexCapacity::new(request.throughputs, request.index_settings);
    let key = sse.as_ref().and_then(|sse| sse.key.clone());
    if is_import {
        let row = call.client.create_table_for_import(table, settings, &features, capacity, policy, key);
        return row.await.map_err(failure);
    }
    if !policy.is_empty() || sse.is_some() {
        let row = call.client.create_table_with_policy(table, settings, &features, capacity, policy, key);
        return row.await.map_err(failure);
    }
    let result = if capacity.settings.is_empty() {
        call.client.create_full_table(table, settings, &features, capacity.throughputs).await
    } else {
        call.client.create_table_with_policy(table, settings, &features, capacity, Vec::new(), None).await
    };
    let row = result.map_err(failure)?;
    encryption::store(call, &row, sse.as_ref()).await.map_err(after_commit)?;
    Ok(row)
}

pub(super) async fn created(
    call: &Call<'_>,
    row: &TableRow,
    source: RestoreSource<'_>,
) -> Result<ApiResponse, ApiError> {
    // The table exists, so a detail that cannot be read must not fail the request.
    let indexes = index_stats(call.client, row, Details::Optional).await.unwrap_or_default();
    let sse_key =
        if call.is_embedded { None } else { encryption::key_of(call, row).await.unwrap_or_default() };
    let table = TableDescription { indexes: &indexes, source, sse_key: sse_key.as_deref(), ..bare(row) };
    Ok(table_response("TableDescription", call, &table))
}

pub async fn delete(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::DeleteTable::parse).await?;
    if let Some(row) = written_table(call, Step::DELETION)? {
        return Ok(table_response("TableDescription", call, &bare(&row)));
    }
    let name = &request.table;
    strong_tables::check_deletion(call, name).await?;
    let deleted = call.client.delete_table_with_backup_timeout(name, FINAL_BACKUP_TIMEOUT).await;
    if let Err(Error::TableInUse { cause: Cause::FinalBackupPending | Cause::FinalBackupFailed, message }) =
        deleted
    {
        return Err(ApiError::new(ErrorKind::ServiceUnavailable, message));
    }
    replicas::explain_busy(call, name, &deleted).await?;
    let row = deleted.map_err(|error| match error {
        Error::Protected { .. } => ApiError::validation(
            "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection first.",
        ),
        other => change_error(name, other),
    })?;
    Ok(table_response("TableDescription", call, &bare(&row)))
}

pub async fn update(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::UpdateTable::parse).await?;
    let regions = strong_tables::regions_for(call, &request).await?;
    let mut row = match written_table(call, Step::TABLE)? {
        Some(row) if strong_tables::is_addressed(&request, &regions) => {
            return describe_as("TableDescription", call, &row, Details::Optional).await;
        }
        Some(row) => row,
        None => {
            replicas::authorize(call, &request).await?;
            encryption::check(call, request.encryption.as_ref()).await?;
            let row = named_row(call.client, &request.table).await?;
            if let Some(row) = strong_tables::update(call, &request, &row, &regions).await? {
                return describe_as("TableDescription", call, &row, Details::Optional).await;
            }
            if !is_resumed(call) {
                replicas::check(call, &request).await?;
            }
            if request.changes_table() { change_table(call, &request, row).await? } else { row }
        }
    };
    if request.changes_table() {
        encryption::store(call, &row, request.encryption.as_ref()).await.map_err(after_commit)?;
    }
    replicas::apply(call, &request).await?;
    if !request.replicas.is_empty() {
        // The first replica enables the stream.
        row = named_row(call.client, &request.table).await.unwrap_or(row);
    }
    describe_as("TableDescription", call, &row, Details::Optional).await
}

/// Applies what UpdateTable changes besides replicas and encryption, and returns the new row.
async fn change_table(
    call: &Call<'_>,
    request: &request::UpdateTable,
    before: TableRow,
) -> Result<TableRow, ApiError> {
    let name = &request.table;
    let change = TableChange {
        throughput: request.throughput_of(&before)?,
        deletion_protection: request.deletion_protection,
        ..TableChange::default()
    };
    let settings = request.settings_of(&before)?;
    let (features, indexes) = features_change(call.client, request, &before).await?;
    let is_of_index = features.index.is_some();
    let changed = if features == FeaturesChange::default() {
        call.client.update_table_with(name, change, settings).await
    } else {
        call.client.update_table_and_indexes(name, change, settings, features, indexes).await
    };
    if is_of_index && matches!(changed, Err(Error::TableInUse { cause: Cause::IndexInProgress, .. })) {
        return Err(request::index_in_flight());
    }
    replicas::explain_busy(call, name, &changed).await?;
    changed.map_err(|error| match error {
        // The table was just ACTIVE, so a concurrent request has started an index change.
        Error::TableInUse { .. } if is_of_index && before.status == TableStatus::Active => {
            request::index_in_flight()
        }
        error => change_error(name, error),
    })
}

/// What a request changes about the indexes and the stream of a table.
async fn features_change(
    client: &Client,
    request: &request::UpdateTable,
    before: &TableRow,
) -> Result<(FeaturesChange, IndexSettings), ApiError> {
    request.check_stream(before)?;
    let hidden = hidden_tables(client, before).await?;
    let IndexChanges { create, delete, throughputs, settings } = request.indexes_of(before, &hidden)?;
    let create = create.map(|index| IndexChange::Create(index.encode()));
    let features = FeaturesChange {
        index: create.or(delete.map(IndexChange::Delete)),
        throughputs,
        stream: request.stream.map(|view| view.map_or(StreamChange::Off, StreamChange::On)),
        expiry: None,
    };
    Ok((features, settings))
}

/// The hidden tables of a table's global indexes, in order; `None` where one does not exist.
async fn hidden_tables(client: &Client, table: &TableRow) -> Result<Vec<Option<TableRow>>, ApiError> {
    let names = table.features.global.iter().map(|index| index_table(&table.name, &index.name));
    let found = all(names.map(|name| async move { client.describe_table(&name).await })).await;
    let known = found.into_iter().map(|found| match found {
        Ok(row) => Ok(Some(row)),
        Err(Error::TableNotFound { .. }) => Ok(None),
        Err(error) => Err(api_error(error)),
    });
    known.collect()
}

/// The throughput and statistics of a table's global indexes, in order.
async fn index_stats(
    client: &Client,
    table: &TableRow,
    details: Details,
) -> Result<Vec<IndexStatistics>, ApiError> {
    let hidden = hidden_tables(client, table).await?;
    let index_stats = all(hidden.iter().map(|index| stats_of(client, index.as_ref(), details))).await;
    index_stats.into_iter().collect()
}

async fn stats_of(
    client: &Client,
    index: Option<&TableRow>,
    details: Details,
) -> Result<IndexStatistics, ApiError> {
    let Some(index) = index else { return Ok(IndexStatistics::default()) };
    let (items, bytes) = details.check(counts(client, index).await)?;
    Ok(IndexStatistics {
        throughput: index.throughput,
        warm: Some(index.warm()),
        on_demand_max: index.settings.on_demand_max,
        items,
        bytes,
    })
}

/// A table's item count and size; 0 while it is being created or deleted.
pub(super) async fn counts(client: &Client, table: &TableRow) -> Result<(u64, u64), ApiError> {
    match table.status {
        TableStatus::Active => match client.table_counts(table).await {
            // Deleted since its row was read. If it was an index's table, the base table still exists.
            Err(Error::TableNotFound { .. }) => Ok((0, 0)),
            counted => counted.map_err(api_error),
        },
        TableStatus::Creating | TableStatus::Deleting => Ok((0, 0)),
    }
}

/// The response that describes a table, as its member `name`.
async fn describe_as(
    name: &str,
    call: &Call<'_>,
    row: &TableRow,
    details: Details,
) -> Result<ApiResponse, ApiError> {
    let global = async {
        if call.is_embedded { Ok(None) } else { call.client.replica_row(&row.name).await.map_err(api_error) }
    };
    let sse_key = async { if call.is_embedded { Ok(None) } else { encryption::key_of(call, row).await } };
    let counted = async {
        let (items, bytes) = details.check(counts(call.client, row).await)?;
        // The sample can be throttled like any read, which must not fail the description.
        let client = call.client.within(LOCAL_COUNTS_TIMEOUT);
        Ok::<_, ApiError>((items, bytes, client.local_index_counts(row, items).await.unwrap_or_default()))
    };
    let indexes = index_stats(call.client, row, details);
    let source = restores::source_arn(call, row);
    // Boxed, to keep the futures of table operations small.
    let (global, sse_key, counted, indexes, source) =
        Box::pin(async { tokio::join!(global, sse_key, counted, indexes, source) }).await;
    let global = details.check(global)?.filter(|global| global.is_global() || global.is_fenced());
    let sse_key = details.check(sse_key)?;
    let (items, bytes, local_indexes) = counted?;
    let indexes = &details.check(indexes)?;
    let local_indexes = &local_indexes;
    let source = details.check(source)?;
    let source = RestoreSource { table: source.as_deref(), backup: None };
    let sse_key = sse_key.as_deref();
    let global = global.as_ref();
    Ok(table_response(
        name,
        call,
        &TableDescription { row, items, bytes, indexes, local_indexes, source, sse_key, global },
    ))
}

/// The error of a change to the table of this name.
pub(super) fn change_error(name: &str, error: Error) -> ApiError {
    match error {
        Error::TableNotFound { .. } => not_found(name),
        Error::TableInUse { .. } => in_use(format!(
            "Attempt to change a resource which is still in use: Table is being changed: {name}"
        )),
        other => api_error(other),
    }
}

/// The table's row as it is now, whatever its status.
pub(super) async fn named_row(client: &Client, name: &str) -> Result<TableRow, ApiError> {
    client.describe_table(name).await.map_err(|error| match error {
        Error::TableNotFound { .. } => not_found(name),
        other => api_error(other),
    })
}

pub async fn tag(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::TagResource::parse).await?;
    let change = TableChange { tags_set: request.tags, ..TableChange::default() };
    change_tags(call, &request.table, request.stream_ms, change, &request.arn).await
}

pub async fn untag(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::UntagResource::parse).await?;
    let change = TableChange { tags_removed: request.keys, ..TableChange::default() };
    change_tags(call, &request.table, request.stream_ms, change, &request.arn).await
}

/// Changes tags; both operations answer with an empty body.
async fn change_tags(
    call: &Call<'_>,
    table: &str,
    stream_ms: Option<u64>,
    change: TableChange,
    arn: &str,
) -> Result<ApiResponse, ApiError> {
    if is_resumed(call) {
        return Ok(ApiResponse::done(Vec::new()));
    }
    if let Some(made_ms) = stream_ms {
        return StreamTags { arn, table, made_ms }.change(call, &change).await;
    }
    match call.client.update_table(table, change.clone()).await {
        Ok(_) => Ok(ApiResponse::done(Vec::new())),
        Err(Error::TableNotFound { .. }) => Err(resource_not_found(arn)),
        Err(Error::Invalid { message, .. }) => Err(tags_error(call.client, table, change, message).await),
        Err(error) => Err(change_error(table, error)),
    }
}

/// The error for tags that the catalogue has rejected with `message`.
///
/// Parsing leaves two causes, which share a refusal code: the tag limit, which is checked first and has a message of
/// its own in DynamoDB, and an unusable leader zone. If both are possible, the table's current tags decide.
async fn tags_error(client: &Client, table: &str, change: TableChange, message: String) -> ApiError {
    let sets_zone = change.tags_set.iter().any(|(key, _)| key == LEADER_ZONE_TAG);
    let exceeds_limit = |mut row: TableRow| {
        row.change_tags([], change.tags_set);
        row.tags.len() > TAGS_MAX
    };
    if !sets_zone || client.describe_table(table).await.is_ok_and(exceeds_limit) {
        return request::too_many_tags();
    }
    ApiError::validation(message)
}

pub async fn list_tags(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::ListTagsOfResource::parse).await?;
    if let Some(made_ms) = request.stream_ms {
        return StreamTags { arn: &request.arn, table: &request.table, made_ms }.list(call).await;
    }
    let row = call.client.describe_table(&request.table).await.map_err(|error| match error {
        Error::TableNotFound { .. } => resource_not_found(&request.arn),
        other => api_error(other),
    })?;
    Ok(respond(|out| reply::write_tags(out, &row)))
}

pub async fn describe_time_to_live(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::DescribeFeature::parse).await?;
    let row = named_row(call.client, &request.table).await?;
    Ok(respond(|out| reply::write_time_to_live(out, &row)))
}

pub async fn describe(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::DescribeTable::parse).await?;
    let row = named_row(call.client, &request.table).await?;
    describe_as("Table", call, &row, Details::Required).await
}

/// ListTables, filtered by the caller's permissions.
pub async fn list(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    let request = call.read(request::ListTables::parse).await?;
    let mut names = Vec::new();
    let mut after = request.after.as_deref().map(str::to_owned);
    let mut wanted = request.limit;
    let more = loop {
        let (found, more) = call.client.list_tables(after.as_deref(), wanted).await.map_err(api_error)?;
        wanted = NAMES_PER_PAGE;
        after = found.last().cloned();
        names.extend(found.into_iter().filter(|name| call.can_see(name)));
        if names.len() >= request.limit || !more {
            break more || names.len() > request.limit;
        }
    };
    names.truncate(request.limit);
    Ok(respond(|out| reply::write_list_tables(out, &names, more)))
}

/// The description of a table from its row alone.
fn bare(row: &TableRow) -> TableDescription<'_> {
    let source = RestoreSource::default();
    TableDescription {
        row,
        items: 0,
        bytes: 0,
        indexes: &[],
        local_indexes: &[(0, 0); LOCAL_INDEXES_MAX],
        source,
        sse_key: None,
        global: None,
    }
}

fn table_response(member: &str, call: &Call<'_>, table: &TableDescription<'_>) -> ApiResponse {
    respond(|out| reply::write_table(out, member, strong_tables::own_region(call, table.row), table))
}

fn in_use(message: String) -> ApiError {
    ApiError::new(ErrorKind::ResourceInUse, message)
}

fn not_found(name: &str) -> ApiError {
    ApiError::new(
        ErrorKind::ResourceNotFound,
        format!("Requested resource not found: Table: {name} not found"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::KeyType;
    use evenkeel_client_core::testing::Cluster;

    #[tokio::test]
    async fn an_index_that_is_deleted_before_it_is_counted_is_empty() {
        let cluster = Cluster::start().await;
        let client = cluster.client().await;
        let table = CreateTable::with_keys("by-city", ("city", KeyType::S), None);
        let index = client.create_table(table).await.unwrap();
        client.delete_table(&index.name).await.unwrap();
        assert_eq!(index.status, TableStatus::Active);
        assert!(matches!(client.table_counts(&index).await, Err(Error::TableNotFound { .. })));
        let index_stats = stats_of(&client, Some(&index), Details::Required).await.unwrap();
        assert_eq!((index_stats.items, index_stats.bytes), (0, 0));
    }
}
