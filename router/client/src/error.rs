//! The released forms of errors. They are exhaustive, so a newer distinction is only in the [`Cause`].

mod convert;

use crate::{Blame, Cause, ClientFileError, ItemFault, Quota, StoredItem};
use evenkeel_caller as internal;
use std::fmt;

/// Why an operation failed. It had no effect unless a variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The application named a table that does not exist.
    #[error("there is no table {table}")]
    TableNotFound {
        /// The table.
        table: String,
    },
    /// The table already exists.
    #[error("the table already exists: {message}")]
    TableExists {
        /// The cluster's message.
        message: String,
    },
    /// The table is being created or deleted, or is not ready for other reasons; try later.
    #[error("the table is not ready: {message}")]
    TableInUse {
        /// The cluster's message.
        message: String,
    },
    /// The table has deletion protection.
    #[error("the table has deletion protection enabled: {message}")]
    Protected {
        /// The cluster's message.
        message: String,
    },
    /// The user already exists.
    #[error("{message}")]
    UserExists {
        /// The cluster's message.
        message: String,
    },
    /// The user does not exist.
    #[error("{message}")]
    UserNotFound {
        /// The cluster's message.
        message: String,
    },
    /// The node does not exist.
    #[error("{message}")]
    NodeNotFound {
        /// The cluster's message.
        message: String,
    },
    /// The node cannot be removed, because it is still needed.
    #[error("{message}")]
    NodeInUse {
        /// The cluster's message.
        message: String,
    },
    /// The application's request is malformed or over a limit.
    #[error("invalid request: {message}")]
    Invalid {
        /// What is wrong with it.
        message: String,
    },
    /// The condition of a write does not hold; nothing was written.
    #[error("the condition check failed")]
    ConditionFailed {
        /// The current item, if requested and present.
        old: Option<StoredItem>,
        /// The size charged despite the failure, if the cluster reports it.
        charged_bytes: Option<u64>,
    },
    /// Another transaction is in progress on the item.
    #[error("{message}")]
    Conflict {
        /// The cluster's message.
        message: String,
    },
    /// The item collection would exceed the size limit for tables with local indexes.
    #[error("{message}")]
    CollectionFull {
        /// The cluster's message.
        message: String,
    },
    /// The item has a value that cannot be the key of an index of its table.
    #[error("{message}")]
    IndexKey {
        /// Which index, and what is wrong.
        message: String,
    },
    /// The client's certificate does not allow the request.
    #[error("not allowed: {message}")]
    Forbidden {
        /// The cluster's message.
        message: String,
    },
    /// The node belongs to another cluster or speaks another protocol version.
    #[error("the cluster refused the connection: {message}")]
    Mismatch {
        /// The node's message.
        message: String,
    },
    /// The cluster is too busy or full, and retries did not help; nothing was done.
    #[error("the cluster is overloaded: {message}")]
    Overloaded {
        /// The node's last message.
        message: String,
    },
    /// A throughput quota is exhausted. The request had no effect and may succeed later.
    #[error("{message}")]
    Throttled {
        /// The exhausted quota.
        quota: Quota,
        /// A description and remedy.
        message: String,
    },
    /// The data is on a corrupt disk page; the request had no effect.
    #[error("a replica is corrupt: {message}")]
    Damaged {
        /// What the node found, and where.
        message: String,
    },
    /// The operation timed out and had no effect.
    #[error("timed out: {message}")]
    Expired {
        /// What the operation was waiting for.
        message: String,
    },
    /// The response was lost, so the write may or may not have been applied. The application must decide whether to
    /// retry.
    #[error("the write may or may not have been applied: {message}")]
    OutcomeUnknown {
        /// Why there was no response.
        message: String,
    },
    /// The node that owns the data cannot be reached; nothing was done.
    #[error("the cluster cannot be reached: {message}")]
    Unavailable {
        /// The last failure.
        message: String,
    },
    /// No seed responded as a node of the cluster.
    #[error("no seed can be used: {}", DisplayList(.seeds))]
    Seeds {
        /// The failure of each seed.
        seeds: Vec<SeedFailure>,
    },
    /// The client was closed, or the tokio runtime on which it connected has shut down.
    #[error("the client is closed, or the runtime on which it connected has shut down")]
    Closed,
    /// A bug in Evenkeel: an invalid response.
    #[error("internal error: {message}")]
    Internal {
        /// What was found.
        message: String,
    },
}

impl Error {
    /// Whether a retry may succeed, without the risk of applying the operation twice.
    pub fn is_retry_safe(&self) -> bool {
        self.to_internal().is_retry_safe()
    }

    /// Whose fault it was, as far as the client can tell.
    pub fn blame(&self) -> Blame {
        self.to_internal().blame()
    }

    fn to_internal(&self) -> internal::Error {
        self.clone().into()
    }
}

impl From<ItemFault> for Error {
    fn from(fault: ItemFault) -> Error {
        internal::Error::from(fault).into()
    }
}

/// An error with its cause, from a `detailed` call.
///
/// ```no_run
/// use evenkeel_client::{Cause, Client, Error};
///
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

/// The failure of one seed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address}: {reason}")]
pub struct SeedFailure {
    /// The seed.
    pub address: String,
    /// Why it cannot be used.
    pub reason: String,
}

struct DisplayList<'a>(&'a [SeedFailure]);

impl fmt::Display for DisplayList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none is configured");
        }
        for (at, failure) in self.0.iter().enumerate() {
            let separator = if at == 0 { "" } else { "; " };
            write!(f, "{separator}{failure}")?;
        }
        Ok(())
    }
}

/// An error from [`Client::from_file`](crate::Client::from_file).
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The file, or one that it names, cannot be used.
    #[error(transparent)]
    File(#[from] ClientFileError),
    /// The cluster cannot be used.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// The error of a batch that did not complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchFailure {
    /// The number of successful writes.
    pub done: usize,
    /// The other writes, by zero-based index. They were not applied unless the error says otherwise.
    pub left: Vec<(usize, Error)>,
}

impl fmt::Display for BatchFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} writes failed", self.left.len(), self.done + self.left.len())?;
        match self.left.first() {
            Some((place, error)) => write!(f, ", the first at index {place}: {error}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for BatchFailure {}

/// For `?`: the most serious error of any write. Other writes may have been applied. If they were, a temporary error
/// becomes [`Error::OutcomeUnknown`], because a retry would apply them again.
impl From<BatchFailure> for Error {
    fn from(failure: BatchFailure) -> Error {
        internal::Error::from(evenkeel_client_core::BatchFailure::from(failure)).into()
    }
}

/// Why a transaction failed. Nothing was written, unless the error is an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionFailure {
    /// The rejected actions, by zero-based index, with their errors.
    Refused(Vec<(usize, Error)>),
    /// The transaction failed as a whole.
    Failed(Error),
}

impl fmt::Display for TransactionFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransactionFailure::Failed(error) => error.fmt(f),
            TransactionFailure::Refused(refused) => {
                f.write_str("nothing was written")?;
                refused.iter().try_for_each(|(place, error)| write!(f, "; action {place}: {error}"))
            }
        }
    }
}

impl std::error::Error for TransactionFailure {}

impl From<Error> for TransactionFailure {
    fn from(error: Error) -> TransactionFailure {
        TransactionFailure::Failed(error)
    }
}

/// For `?`: the error of the transaction or of a rejected action. A permanent error, such as a failed condition, takes
/// precedence over a conflict.
impl From<TransactionFailure> for Error {
    fn from(failure: TransactionFailure) -> Error {
        internal::Error::from(evenkeel_client_core::TransactionFailure::from(failure)).into()
    }
}
