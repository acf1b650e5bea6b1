//! Turns an [injected fault](crate::injection) into the error that the same event in the cluster would cause.

use super::Call;
use crate::injection::{Fault, FaultKind, is_on_items};
use crate::response::api_error;
use evenkeel_client_core::{Cause, Error, Quota};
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
            FaultKind::Throttle if !is_on_items(operation) => {
                Err(ApiError::new(ErrorKind::Throttling, "Rate of requests exceeds the allowed throughput."))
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
            FaultKind::Throttle => Err(call.item_error(table, throttled(table))),
            FaultKind::Conflict if is_write => {
                Err(api_error(Error::Conflict { message: MESSAGE.to_owned() }))
            }
            _ => Ok(()),
        }
    }
}

impl Call<'_> {
    /// Whether this item of a batch of `count` must stay unprocessed.
    pub(super) fn withholds(&self, index: usize, count: usize) -> bool {
        self.subject.injected.get().is_some_and(|fault| fault.withholds(index, count))
    }
}

/// An on-demand table may have no limit of its own, so there it is that of a partition.
pub(super) fn throttled(table: &TableRow) -> Error {
    let quota = if table.throughput.is_some() { Quota::Table } else { Quota::KeyRange };
    Error::Throttled { cause: Cause::TableThroughput, quota, message: MESSAGE.to_owned() }
}
