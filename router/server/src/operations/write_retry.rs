//! Looks the retry of a write up before it is reported as rejected.
//!
//! An applied write can use up its table's capacity. If its response is lost, all its retries are throttled, and the
//! application would repeat it as a new call. The look-up writes nothing, so a retry that was not applied stays rejected.

use super::batch_retry::{is_disk_full, outcome_unknown};
use super::{Call, batch_retry};
use evenkeel_client_core::{Cause, Client, Error, WriteOptions, Written};
use evenkeel_model::catalogue::TableRow;

impl Call<'_> {
    /// The result to report for a retry that has failed with `error`.
    pub(super) async fn conclude_retry(
        &self,
        client: &Client,
        table: &TableRow,
        key: &[u8],
        options: WriteOptions<'_>,
        error: Error,
    ) -> Result<Written, Error> {
        if self.must_conclude(&error) {
            return batch_retry::conclude(self, client, table, key, options, error).await;
        }
        if !precedes_token(&error) {
            return Err(error);
        }
        match client.find_write(table, key, options, self.attempt_hint()).await {
            Ok(written) => written.ok_or(error),
            Err(obstacle) if obstacle.is_node_too_old() => Err(error),
            Err(
                earlier @ (Error::ConditionFailed { .. }
                | Error::Conflict { .. }
                | Error::CollectionFull { .. }
                | Error::OutcomeUnknown { .. }
                | Error::TableNotFound { .. }),
            ) => Err(earlier),
            Err(obstacle) if matches!(error, Error::Throttled { .. }) => Err(outcome_unknown(&obstacle)),
            // The response to an overload says that an earlier attempt may have been applied.
            Err(_) => Err(error),
        }
    }
}

/// Whether a write can get this rejection before a leader has looked up its token.
fn precedes_token(error: &Error) -> bool {
    match error {
        Error::Throttled { cause, .. } => !matches!(cause, Cause::KeyRangeThroughput | Cause::IndexBehind),
        Error::Overloaded { .. } => !is_disk_full(error),
        _ => false,
    }
}
