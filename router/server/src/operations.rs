//! Operation handlers, which turn validated requests into native client calls and build the responses.

mod absent_features;
mod authorization;
mod backups;
mod batch;
mod batch_retry;
mod control_retries;
mod encryption;
mod forwarding;
mod index_checks;
mod injected;
mod items;
mod partiql;
mod policies;
mod recovery;
mod replicas;
mod restores;
mod stream_lookup;
mod stream_tags;
mod streams;
mod strong_tables;
mod tables;
#[cfg(test)]
mod tests;
mod transactions;
mod transfers;
mod ttl;
mod write_retry;

pub use forwarding::run_forwarded;

use crate::archive::{Archive, unavailable};
use crate::availability::RequestTarget;
use crate::invocation::{Invocation, Writes};
use crate::offload::{INLINE_BYTES_MAX, Shared, parsed, request_bytes};
use crate::permissions::Caller;
use crate::response::{ApiResponse, api_error};
use crate::scratch::Scratch;
use crate::throughput::Throughput;
use bytes::Bytes;
use evenkeel_client_core::{AttemptHint, Blame, Cause, Client, Consistency, Error, KeyHint, Quota};
use evenkeel_dynamodb::iam::IamRequest;
use evenkeel_dynamodb::operation::{CatalogueReplica, Class, Region};
use evenkeel_dynamodb::{ApiError, ErrorKind, ExceededLimit, Operation, reply};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

/// Initial buffer capacity, enough for most responses.
const RESPONSE_BYTES: usize = 2048;

pub struct Call<'a> {
    pub operation: Operation,
    pub began: Instant,
    pub client: &'a Client,
    pub throughput: &'a Throughput,
    pub caller: &'a Caller<'a>,
    /// The region that the request is for: a paired one only if it is signed for that.
    pub region: &'a str,
    pub host: &'a str,
    pub body: &'a Bytes,
    pub invocation: Option<Invocation<'a>>,
    /// Whether to accept data protection settings that have no effect.
    pub accept_without_effect: bool,
    /// Whether global index reads wait for earlier writes.
    pub consistent_index_reads: bool,
    /// The settings of the router that serves it, if one does.
    pub router: Option<&'a evenkeel_policy::Routers>,
    /// Whether it runs [in an application](crate::embedded). Its certificate may not read the catalogue's replicas and
    /// security settings.
    pub is_embedded: bool,
    /// The tables whose items the request is for.
    pub subject: &'a RequestTarget,
    pub archive: Option<&'a Archive>,
}

struct OpenTable {
    client: Client,
    table: Arc<TableRow>,
}

impl Call<'_> {
    async fn read<T: IamRequest + Send + 'static>(
        &self,
        parse: fn(&[u8]) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let request = parsed(self.body, parse).await?;
        self.authorize(self.operation, &request).await?;
        Ok(request)
    }

    /// Shares the request, or a part of it, with the worker's pool.
    fn share<T: Send + Sync>(&self, request: T) -> Shared<T> {
        Shared::new(request, request_bytes(self.body))
    }

    /// The archive.
    ///
    /// # Errors
    /// A ContinuousBackupsUnavailableException if this router knows none.
    fn archive(&self) -> Result<&Archive, ApiError> {
        self.archive.ok_or_else(|| unavailable("this router has no [archive] section"))
    }

    /// The archive, for requests that read or write records of backups and jobs.
    async fn mounted_archive(&self) -> Result<&Archive, ApiError> {
        let archive = self.archive()?;
        Box::pin(archive.check_mounted(self.client)).await?;
        Ok(archive)
    }

    /// Opens a table for an item request, using `hint` for the key. The look-up and later work on the table share one
    /// operation timeout.
    async fn open(&self, name: &str, hint: impl Fn() -> KeyHint) -> Result<OpenTable, ApiError> {
        self.open_erased(name, &hint).await
    }

    async fn open_erased(&self, name: &str, hint: &dyn Fn() -> KeyHint) -> Result<OpenTable, ApiError> {
        let missed = |error: Error| {
            if error.blame() != Blame::Application {
                self.subject.unopened.borrow_mut().push(name.to_owned());
            }
            unopened(error)
        };
        let own = self.client.for_one_request();
        let (mut client, mut table) = own.open_table(name, hint).await.map_err(missed)?;
        if table.status != TableStatus::Active {
            // It may have just become active.
            (client, table) = own.surely().open_table(name, hint).await.map_err(missed)?;
        }
        match table.status {
            TableStatus::Active => {
                self.subject.tables.borrow_mut().push(table.clone());
                strong_tables::check_served(self, &table)?;
                if let Some(fault) = self.subject.injected.get() {
                    fault.check_table(self, &table)?;
                }
                Ok(OpenTable { client, table })
            }
            TableStatus::Creating | TableStatus::Deleting => Err(ApiError::table_not_found()),
        }
    }

    /// Whether one of the tables was recreated since it was cached. If so, none counts as opened.
    async fn is_outdated(&self) -> bool {
        let tables = self.subject.tables.borrow().clone();
        let is_outdated = !tables.is_empty() && !self.client.are_current(&tables).await;
        if is_outdated {
            self.subject.tables.borrow_mut().clear();
        }
        is_outdated
    }

    /// Maps a client error on this table's items to the request's API error.
    fn item_error(&self, table: &TableRow, error: Error) -> ApiError {
        let Some(exceeded) = exceeded_limit(&error) else { return api_error(error) };
        self.throughput.throttle_request(table);
        let operation = effective_op(self.operation, self.subject.writes.get());
        if self.is_embedded {
            // Nodes enforce all of an application's limits, so only their error says which one is exceeded.
            let kind = match error {
                Error::Throttled { quota: Quota::OnDemand, .. } => ErrorKind::Throttling,
                _ => ErrorKind::ThroughputExceeded,
            };
            return ApiError::new(kind, error.to_string());
        }
        ApiError::throttled(exceeded, operation, self.region, table).with_cause(error.to_string())
    }

    /// Whether an earlier attempt may have applied the request.
    fn is_retry(&self) -> bool {
        self.invocation.is_some_and(|invocation| invocation.may_be_retry())
    }

    fn attempt_hint(&self) -> Option<AttemptHint> {
        self.invocation.map(|invocation| invocation.attempt)
    }

    fn writes(&self) -> Writes {
        self.invocation.map(|invocation| invocation.writes(self.operation, self.body)).unwrap_or_default()
    }
}

pub async fn run(call: &Call<'_>, scratch: &mut Scratch) -> Result<ApiResponse, ApiError> {
    match dispatch(call, scratch).await {
        Err(error) if may_be_stale(&error) && Box::pin(call.is_outdated()).await => {
            let client = call.client.surely();
            dispatch(&Call { client: &client, ..*call }, scratch).await
        }
        settled => settled,
    }
}

/// The error for a table that cannot be opened. To item requests, a table being created does not exist.
fn unopened(error: Error) -> ApiError {
    match error {
        Error::TableInUse { .. } => ApiError::table_not_found(),
        error => api_error(error),
    }
}

/// Whether the error may be due to stale table definitions. Policies take the names of partition keys from them.
fn may_be_stale(error: &ApiError) -> bool {
    is_schema_error(error) || error.kind == ErrorKind::AccessDenied
}

/// Whether the error may mean that the request does not fit its tables.
fn is_schema_error(error: &ApiError) -> bool {
    match error.kind {
        ErrorKind::Validation | ErrorKind::ResourceNotFound => true,
        // An action may not match its table's schema.
        ErrorKind::TransactionCanceled => error.has_invalid_action,
        _ => false,
    }
}

async fn dispatch(call: &Call<'_>, scratch: &mut Scratch) -> Result<ApiResponse, ApiError> {
    let Scratch { parser, key, send } = scratch;
    call.authorize_account()?;
    let is_simple = |table: &str| call.caller.policies(table).is_none() && !call.audits_keys(table);
    match call.operation {
        _ if request_bytes(call.body) > INLINE_BYTES_MAX => general(call).await,
        Operation::GetItem
            if let Some(request) = parser.get_item(call.body).filter(|one| is_simple(one.table)) =>
        {
            items::simple::get(call, &request, key, send).await
        }
        Operation::PutItem
            if let Some(request) = parser.put_item(call.body).filter(|one| is_simple(one.table)) =>
        {
            items::simple::put(call, &request, key, send).await
        }
        _ => general(call).await,
    }
}

/// Boxed, so that a connection's task is not as large as the largest operation.
#[inline(never)]
fn general<'a>(call: &'a Call<'_>) -> Pin<Box<dyn Future<Output = Result<ApiResponse, ApiError>> + 'a>> {
    if call.operation.catalogue_replica() == CatalogueReplica::Local
        && let Some(client) = call.client.with_local_catalogue()
    {
        return Box::pin(async move { routed(&Call { client: &client, ..*call }).await });
    }
    if call.operation.class() == Class::Manages {
        let handler = async |call: &Call<'_>| {
            call.check_injected_change()?;
            routed(call).await
        };
        return Box::pin(control_retries::once(call, handler));
    }
    routed(call)
}

/// Executes an operation in the region that it addresses.
fn routed<'a>(call: &'a Call<'_>) -> Pin<Box<dyn Future<Output = Result<ApiResponse, ApiError>> + 'a>> {
    match call.operation.region() {
        Region::Own => local(call),
        Region::Signed => Box::pin(forwarding::route(call)),
    }
}

fn local<'a>(call: &'a Call<'_>) -> Pin<Box<dyn Future<Output = Result<ApiResponse, ApiError>> + 'a>> {
    match call.operation {
        Operation::GetItem => Box::pin(items::get(call)),
        Operation::PutItem => Box::pin(items::put(call)),
        Operation::UpdateItem => Box::pin(items::update(call)),
        Operation::DeleteItem => Box::pin(items::delete(call)),
        Operation::BatchGetItem => Box::pin(batch::get(call)),
        Operation::BatchWriteItem => Box::pin(batch::write(call)),
        Operation::TransactWriteItems => Box::pin(transactions::write(call)),
        Operation::TransactGetItems => Box::pin(transactions::get(call)),
        Operation::ExecuteStatement => Box::pin(partiql::execute(call)),
        Operation::BatchExecuteStatement => Box::pin(partiql::execute_batch(call)),
        Operation::ExecuteTransaction => Box::pin(partiql::execute_transaction(call)),
        Operation::Query => Box::pin(items::query(call)),
        Operation::Scan => Box::pin(items::scan(call)),
        Operation::SearchVectors => Box::pin(items::vectors::search(call)),
        Operation::CreateTable => Box::pin(tables::create(call)),
        Operation::DescribeTable => Box::pin(tables::describe(call)),
        Operation::ListTables => Box::pin(tables::list(call)),
        Operation::UpdateTable => Box::pin(tables::update(call)),
        Operation::DeleteTable => Box::pin(tables::delete(call)),
        Operation::TagResource => Box::pin(tables::tag(call)),
        Operation::UntagResource => Box::pin(tables::untag(call)),
        Operation::ListTagsOfResource => Box::pin(tables::list_tags(call)),
        Operation::PutResourcePolicy => Box::pin(policies::put(call)),
        Operation::GetResourcePolicy => Box::pin(policies::get(call)),
        Operation::DeleteResourcePolicy => Box::pin(policies::delete(call)),
        Operation::DescribeLimits => Box::pin(encryption::describe_limits(call)),
        Operation::DescribeEndpoints => {
            Box::pin(ready(Ok(respond(|out| reply::write_endpoints(out, call.host)))))
        }
        Operation::UpdateTimeToLive => Box::pin(ttl::update(call)),
        Operation::DescribeTimeToLive => Box::pin(tables::describe_time_to_live(call)),
        Operation::DescribeContinuousBackups => Box::pin(recovery::describe(call)),
        Operation::UpdateContinuousBackups => Box::pin(recovery::update(call)),
        Operation::ListStreams => Box::pin(streams::list(call)),
        Operation::DescribeStream => Box::pin(streams::describe(call)),
        Operation::GetShardIterator => Box::pin(streams::begin(call)),
        Operation::GetRecords => Box::pin(streams::read(call)),
        Operation::CreateBackup => Box::pin(backups::create(call)),
        Operation::DescribeBackup => Box::pin(backups::describe(call)),
        Operation::ListBackups => Box::pin(backups::list(call)),
        Operation::DeleteBackup => Box::pin(backups::delete(call)),
        Operation::RestoreTableToPointInTime => Box::pin(restores::to_point_in_time(call)),
        Operation::RestoreTableFromBackup => Box::pin(restores::from_backup(call)),
        Operation::ExportTableToPointInTime => Box::pin(transfers::export(call)),
        Operation::DescribeExport => Box::pin(transfers::describe_export(call)),
        Operation::ListExports => Box::pin(transfers::list_exports(call)),
        Operation::ImportTable => Box::pin(transfers::import(call)),
        Operation::DescribeImport => Box::pin(transfers::describe_import(call)),
        Operation::ListImports => Box::pin(transfers::list_imports(call)),
        Operation::DescribeContributorInsights => Box::pin(absent_features::describe_insights(call)),
        Operation::ListContributorInsights => Box::pin(absent_features::list_insights(call)),
        Operation::DescribeKinesisStreamingDestination => Box::pin(absent_features::describe_kinesis(call)),
        Operation::DescribeTableReplicaAutoScaling => Box::pin(absent_features::describe_auto_scaling(call)),
        Operation::DescribeBulkOperation => Box::pin(ready(Err(absent_features::no_bulk_operation()))),
        Operation::ListBulkOperations => {
            Box::pin(ready(Ok(absent_features::empty_list("BulkOperationsSummaryList"))))
        }
        Operation::DescribeGlobalTable | Operation::DescribeGlobalTableSettings => {
            Box::pin(ready(Err(absent_features::no_legacy_global_table(call.operation))))
        }
        Operation::ListGlobalTables => Box::pin(ready(Ok(absent_features::empty_list("GlobalTables")))),
    }
}

/// A successful response with the body that `write` produces.
fn respond(write: impl FnOnce(&mut Vec<u8>)) -> ApiResponse {
    let mut out = Vec::with_capacity(RESPONSE_BYTES);
    write(&mut out);
    ApiResponse::done(out)
}

/// The exhausted limit, if this is a throttling error.
fn exceeded_limit(error: &Error) -> Option<ExceededLimit> {
    match error {
        Error::Throttled { quota: Quota::KeyRange, .. } => Some(ExceededLimit::KeyRange),
        Error::Throttled { cause: Cause::IndexBehind, .. } => Some(ExceededLimit::Index),
        Error::Throttled { .. } => Some(ExceededLimit::Table),
        _ => None,
    }
}

/// What an operation does: statements read, unless one of them writes.
fn effective_op(operation: Operation, writes: bool) -> Operation {
    if operation.class() == Class::Statements && !writes { Operation::Query } else { operation }
}

/// The consistency of a read, by its parameter `ConsistentRead`.
fn consistency(consistent: bool) -> Consistency {
    if consistent { Consistency::Strong } else { Consistency::Eventual }
}
