//! Turns an [injected fault](crate::injection) into the error that the same event in the cluster would cause. As there, the
//! retry of an applied write is looked up first.

use super::{Call, batch_retry, control_retries};
use crate::injection::{Fault, FaultKind, is_on_items};
use crate::response::api_error;
use evenkeel_client_core::{Cause, Client, Error, Quota, WriteOptions, Written};
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_model::catalogue::TableRow;

const MESSAGE: &str = "injected by `evenkeel dev --inject`";

impl Fault {
    /// Fails a request whose error depends on none of its tables.
    pub(crate) fn check_request(self, operation: Operation) -> Result<(), ApiError> {
        match self.kind {
            FaultKind::Internal => {
                Err(ApiError::new(ErrorKind::InternalServerError, "Internal server error"))
            }
            FaultKind::Throttle if !is_on_items(operation) && operation.class() != Class::Manages => {
                Err(rate_exceeded())
            }
            _ => Ok(()),
        }
    }

    /// Fails a request, or one statement of a batch, that has opened its table.
    #[cold]
    pub(super) fn check_table(self, call: &Call<'_>, table: &TableRow) -> Result<(), ApiError> {
        use Operation::{ExecuteTransaction, TransactGetItems, TransactWriteItems};
        // These are cancelled later, with a reason for each item.
        if matches!(call.operation, TransactWriteItems | TransactGetItems | ExecuteTransaction) {
            return Ok(());
        }
        let is_write = call.operation.class() == Class::WritesItems || call.subject.writes.get();
        match self.kind {
            // See `Call::reject_retry`.
            _ if is_write && call.is_retry() => Ok(()),
            FaultKind::Throttle => Err(call.item_error(table, throttled(table))),
            FaultKind::Conflict if is_write => Err(api_error(conflict())),
            _ => Ok(()),
        }
    }

    /// The error of a write to this table, unless the fault affects only some items of a batch.
    #[cold]
    pub(super) fn write_error(self, table: &TableRow) -> Option<Error> {
        match self.kind {
            FaultKind::Throttle => Some(throttled(table)),
            FaultKind::Conflict => Some(conflict()),
            FaultKind::Internal | FaultKind::Unprocessed => None,
        }
    }
}

impl Call<'_> {
    /// Fails a control request, unless an earlier attempt has changed something.
    pub(super) fn check_injected_change(&self) -> Result<(), ApiError> {
        let is_throttled = self.subject.injected.get().is_some_and(|fault| fault.kind == FaultKind::Throttle);
        if is_throttled && !control_retries::is_resumed(self) { Err(rate_exceeded()) } else { Ok(()) }
    }

    /// Fails the retry of a write with an injected error, unless an earlier attempt was applied.
    pub(super) async fn reject_retry(
        &self,
        client: &Client,
        table: &TableRow,
        key: &[u8],
        options: WriteOptions<'_>,
        rejection: Error,
    ) -> Result<Written, Error> {
        match rejection {
            // SDKs do not retry this, so it must hold for all attempts.
            Error::Conflict { .. } => batch_retry::cancel(self, client, table, key, options, rejection).await,
            _ => self.conclude_retry(client, table, key, options, rejection).await,
        }
    }

    /// Whether this item of a batch of `count` must stay unprocessed.
    pub(super) fn withholds(&self, index: usize, count: usize) -> bool {
        self.subject.injected.get().is_some_and(|fault| fault.withholds(index, count))
    }
}

fn rate_exceeded() -> ApiError {
    ApiError::new(ErrorKind::Throttling, "Rate of requests exceeds the allowed throughput.")
}

pub(super) fn conflict() -> Error {
    Error::Conflict { message: MESSAGE.to_owned() }
}

/// An on-demand table may have no limit of its own, so there it is that of a partition.
pub(super) fn throttled(table: &TableRow) -> Error {
    let quota = if table.throughput.is_some() { Quota::Table } else { Quota::KeyRange };
    Error::Throttled { cause: Cause::TableThroughput, quota, message: MESSAGE.to_owned() }
}
