//! The error of a request's `detailed` call.

use crate::failover::FailoverError;
use evenkeel_caller::{Cause, Error};

/// An error with its cause, from a `detailed` call.
///
/// ```no_run
/// # use evenkeel_client_core::{Cause, Client, Error};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// match client.items("ships").update("Meteor").add("voyages", 1).detailed().await {
///     Err(failure) if failure.cause.is_some_and(Cause::is_disk_full) => println!("delete items, or add nodes"),
///     result => drop(result?),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
#[non_exhaustive]
pub struct DetailedError<E = Error> {
    /// What the plain call returns.
    pub error: E,
    /// Why the request was rejected; `None` if it was not, as when the client is closed. For a batch or a transaction,
    /// this belongs to the error that `?` converts it to.
    pub cause: Option<Cause>,
}

impl<E: Into<Error>> From<DetailedError<E>> for Error {
    fn from(detailed: DetailedError<E>) -> Error {
        detailed.error.into()
    }
}

impl<E> DetailedError<E> {
    pub(crate) fn new(error: E) -> DetailedError<E>
    where
        E: Clone + Into<Error>,
    {
        DetailedError { cause: error.clone().into().cause(), error }
    }
}

impl<E: FailoverError> FailoverError for DetailedError<E> {
    fn is_regional(&self) -> bool {
        self.error.is_regional()
    }

    fn is_table_missing(&self) -> bool {
        self.error.is_table_missing()
    }

    fn may_have_applied(&self) -> bool {
        self.error.may_have_applied()
    }
}
