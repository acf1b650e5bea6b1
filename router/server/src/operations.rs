//! Operation handlers, which turn validated requests into native client calls and build the responses.

mod backups;
mod batch;
mod items;
mod partiql;
mod policies;
mod recovery;
mod restores;
mod streams;
mod tables;
#[cfg(test)]
mod tests;
mod transactions;
mod transfers;
mod ttl;

use crate::archive::{Archive, unavailable};
use crate::availability::RequestTarget;
use crate::invocation::{Invocation, Writes};
use crate::offload::parsed;
use crate::permissions::Caller;
use crate::response::{ApiResponse, api_error};
use crate::throughput::{SHARE_USED, Throughput};
use bytes::Bytes;
use evenkeel_client::{Blame, Client, Consistency, Error, KeyHint, Quota};
use evenkeel_dynamodb::request::TableAccess;
use evenkeel_dynamodb::{ApiError, ErrorKind, ExceededLimit, Operation, reply};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use std::sync::Arc;
use std::time::Instant;

/// Initial buffer capacity, enough for most responses.
const ANSWER_BYTES: usize = 2048;

/// Everything that an operation needs.
pub struct Call<'a> {
    pub operation: Operation,
    /// When the request arrived.
    pub began: Instant,
    pub client: &'a Client,
    /// Table throughput accounting.
    pub throughput: &'a Throughput,
    pub caller: &'a Caller<'a>,
    /// The region that the request was signed for.
    pub region: &'a str,
    /// The host that the request was sent to.
    pub host: &'a str,
    pub body: &'a Bytes,
    /// The SDK's retry metadata.
    pub invocation: Option<Invocation<'a>>,
    /// Whether to accept data protection settings that have no effect.
    pub accept_without_effect: bool,
    /// Whether global index reads wait for earlier writes.
    pub consistent_index_reads: bool,
    /// The tables whose items the request is for.
    pub asked: &'a RequestTarget,
    pub archive: Option<&'a Archive>,
}

/// A table that is open to requests.
struct OpenTable {
    /// The client that has looked it up.
    client: Client,
    table: Arc<TableRow>,
}

impl Call<'_> {
    /// Parses the request and checks the caller's permissions on its tables.
    async fn read<T: TableAccess + Send + 'static>(
        &self,
        parse: fn(&[u8]) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let request = parsed(self.body, parse).await?;
        self.caller.check(self.operation, self.region, &request)?;
        Ok(request)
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
        let missed = |error: Error| {
            if error.blame() != Blame::Application {
                self.asked.unopened.borrow_mut().push(name.to_owned());
            }
            unopened(error)
        };
        let own = self.client.for_one_request();
        let (mut client, mut table) = own.open_table(name, &hint).await.map_err(missed)?;
        if table.status != TableStatus::Active {
            // It may have just become active.
            (client, table) = own.surely().open_table(name, &hint).await.map_err(missed)?;
        }
        match table.status {
            TableStatus::Active => {
                self.asked.tables.borrow_mut().push(table.clone());
                Ok(OpenTable { client, table })
            }
            TableStatus::Creating | TableStatus::Deleting => Err(ApiError::table_not_found()),
        }
    }

    /// Whether one of the tables was recreated since it was cached. If so, none counts as opened.
    async fn is_outdated(&self) -> bool {
        let tables = self.asked.tables.borrow().clone();
        let is_outdated = !tables.is_empty() && !self.client.are_current(&tables).await;
        if is_outdated {
            self.asked.tables.borrow_mut().clear();
        }
        is_outdated
    }

    /// Maps a client error on this table's items to the request's API error.
    fn item_error(&self, table: &TableRow, error: Error) -> ApiError {
        let Some(exceeded) = used_up(&error) else { return api_error(error) };
        self.throughput.throttle_request(table);
        let operation = done_by(self.operation, self.asked.writes.get());
        ApiError::throttled(exceeded, operation, self.region, table).because(error.to_string())
    }

    /// The token source for the request's writes.
    fn writes(&self) -> Writes {
        self.invocation.map(|invocation| invocation.writes(self.operation, self.body)).unwrap_or_default()
    }
}

/// Executes an operation.
pub async fn run(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    match carry_out(call).await {
        Err(error) if is_by_tables(&error) && call.is_outdated().await => {
            let client = call.client.surely();
            carry_out(&Call { client: &client, ..*call }).await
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

/// Whether the error may be due to stale table definitions.
fn is_by_tables(error: &ApiError) -> bool {
    match error.kind {
        ErrorKind::Validation | ErrorKind::ResourceNotFound => true,
        // An action may not match its table's schema.
        ErrorKind::TransactionCanceled => {
            error.reasons.as_ref().is_some_and(|reasons| reasons.contains("\"ValidationError\""))
        }
        _ => false,
    }
}

async fn carry_out(call: &Call<'_>) -> Result<ApiResponse, ApiError> {
    match call.operation {
        Operation::GetItem => items::get(call).await,
        Operation::PutItem => items::put(call).await,
        Operation::UpdateItem => items::update(call).await,
        Operation::DeleteItem => items::delete(call).await,
        Operation::BatchGetItem => batch::get(call).await,
        Operation::BatchWriteItem => batch::write(call).await,
        Operation::TransactWriteItems => transactions::write(call).await,
        Operation::TransactGetItems => transactions::get(call).await,
        Operation::ExecuteStatement => partiql::execute(call).await,
        Operation::BatchExecuteStatement => partiql::execute_batch(call).await,
        Operation::ExecuteTransaction => partiql::execute_transaction(call).await,
        Operation::Query => items::query(call).await,
        Operation::Scan => items::scan(call).await,
        Operation::CreateTable => tables::create(call).await,
        Operation::DescribeTable => tables::describe(call).await,
        Operation::ListTables => tables::list(call).await,
        Operation::UpdateTable => tables::update(call).await,
        Operation::DeleteTable => tables::delete(call).await,
        Operation::TagResource => tables::tag(call).await,
        Operation::UntagResource => tables::untag(call).await,
        Operation::ListTagsOfResource => tables::list_tags(call).await,
        Operation::PutResourcePolicy => policies::put(call).await,
        Operation::GetResourcePolicy => policies::get(call).await,
        Operation::DeleteResourcePolicy => policies::delete(call).await,
        Operation::DescribeLimits => Ok(respond(reply::write_limits)),
        Operation::DescribeEndpoints => Ok(respond(|out| reply::write_endpoints(out, call.host))),
        Operation::UpdateTimeToLive => ttl::update(call).await,
        Operation::DescribeTimeToLive => tables::describe_time_to_live(call).await,
        Operation::DescribeContinuousBackups => recovery::describe(call).await,
        Operation::UpdateContinuousBackups => recovery::update(call).await,
        Operation::ListStreams => streams::list(call).await,
        Operation::DescribeStream => streams::describe(call).await,
        Operation::GetShardIterator => streams::begin(call).await,
        Operation::GetRecords => streams::read(call).await,
        Operation::CreateBackup => backups::create(call).await,
        Operation::DescribeBackup => backups::describe(call).await,
        Operation::ListBackups => backups::list(call).await,
        Operation::DeleteBackup => backups::delete(call).await,
        Operation::RestoreTableToPointInTime => restores::to_point_in_time(call).await,
        Operation::RestoreTableFromBackup => restores::from_backup(call).await,
        Operation::ExportTableToPointInTime => transfers::export(call).await,
        Operation::DescribeExport => transfers::describe_export(call).await,
        Operation::ListExports => transfers::list_exports(call).await,
        Operation::ImportTable => transfers::import(call).await,
        Operation::DescribeImport => transfers::describe_import(call).await,
        Operation::ListImports => transfers::list_imports(call).await,
    }
}

/// A successful response with the body that `write` produces.
fn respond(write: impl FnOnce(&mut Vec<u8>)) -> ApiResponse {
    let mut out = Vec::with_capacity(ANSWER_BYTES);
    write(&mut out);
    ApiResponse::done(out)
}

/// The exhausted limit, if this is a throttling error.
fn used_up(error: &Error) -> Option<ExceededLimit> {
    match error {
        Error::Throttled { quota: Quota::KeyRange, .. } => Some(ExceededLimit::KeyRange),
        // Routers enforce table throughput themselves, so the cluster returns this only for a lagging index.
        Error::Throttled { quota: Quota::Table, message } if message != SHARE_USED => {
            Some(ExceededLimit::Index)
        }
        Error::Throttled { .. } => Some(ExceededLimit::Table),
        _ => None,
    }
}

/// What an operation does: statements read, unless one of them writes.
fn done_by(operation: Operation, writes: bool) -> Operation {
    match operation {
        Operation::ExecuteStatement | Operation::BatchExecuteStatement | Operation::ExecuteTransaction
            if !writes =>
        {
            Operation::Query
        }
        operation => operation,
    }
}

/// The consistency of a read, by its parameter `ConsistentRead`.
fn consistency(consistent: bool) -> Consistency {
    if consistent { Consistency::Strong } else { Consistency::Eventual }
}
