//! Gives the retry of a batch of writes only results that hold for all its attempts.
//!
//! A batch reports its failed items in a response with status 200. The SDK then stops, and the application repeats those
//! items as a new call with new tokens. An item that an earlier attempt has applied, or still can, would be applied
//! twice. So the retry cancels each item that it reports as rejected. If it cannot, the whole call fails, and the SDK
//! retries it with the same tokens.

use super::Call;
use evenkeel_client_core::{Cause, Client, Error, WriteOptions, Written};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_model::catalogue::TableRow;

const UNKNOWN: &str = "Some or all writes of this batch may have been applied, and their outcome is not known yet. \
    Read the items before you repeat them in a new request";

impl Call<'_> {
    /// Whether this may be an SDK's retry of a batch that can write.
    pub(super) fn is_batch_retry(&self) -> bool {
        matches!(self.operation, Operation::BatchWriteItem | Operation::BatchExecuteStatement)
            && self.is_retry()
    }

    /// Whether an item that has failed with `error` must be [concluded](conclude) at once. After a full disk,
    /// BatchWriteItem first waits for its other items.
    pub(super) fn must_conclude(&self, error: &Error) -> bool {
        let is_deferred = matches!(self.operation, Operation::BatchWriteItem) && is_disk_full(error);
        self.is_batch_retry() && !is_deferred
    }
}

pub(super) fn is_disk_full(error: &Error) -> bool {
    matches!(error, Error::Overloaded { cause, .. } if cause.is_disk_full())
}

/// The final result of an item whose retry has failed with `error`, or else [`Error::OutcomeUnknown`].
pub(super) async fn conclude(
    call: &Call<'_>,
    client: &Client,
    table: &TableRow,
    key: &[u8],
    options: WriteOptions<'_>,
    error: Error,
) -> Result<Written, Error> {
    match error {
        // The leader has logged a marker for these, or every attempt gets them.
        Error::ConditionFailed { .. }
        | Error::Conflict { .. }
        | Error::CollectionFull { .. }
        | Error::IndexKey { .. }
        | Error::Invalid { .. }
        | Error::TableNotFound { .. } => Err(error),
        Error::Throttled { .. } | Error::Overloaded { .. } => {
            cancel(call, client, table, key, options, error).await
        }
        // The leader has not responded, so it would not respond to a cancellation either.
        obstacle => Err(outcome_unknown(&obstacle)),
    }
}

/// The result of an earlier attempt that was applied. Otherwise `rejection`, which then holds for all attempts.
pub(super) async fn cancel(
    call: &Call<'_>,
    client: &Client,
    table: &TableRow,
    key: &[u8],
    options: WriteOptions<'_>,
    rejection: Error,
) -> Result<Written, Error> {
    client
        .cancel_write(table, key, options, call.attempt_hint())
        .await
        .map_err(|obstacle| outcome_unknown(&obstacle))?
        .ok_or(rejection)
}

pub(super) fn outcome_unknown(obstacle: &Error) -> Error {
    Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: obstacle.to_string() }
}

/// The error of a batch that cannot tell what became of an item, because of `obstacle`.
pub(super) fn unknown(obstacle: &ApiError) -> ApiError {
    ApiError { cause: obstacle.cause.clone(), ..ApiError::new(ErrorKind::InternalServerError, UNKNOWN) }
}
