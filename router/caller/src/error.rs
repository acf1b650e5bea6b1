//! Operation errors and their attribution.

use crate::{GiveUpReason, StoredItem};
use evenkeel_wire::{Cause, RefusalCode};
use std::fmt;

const ISOLATED: &str = "this region is isolated and has no quorum; use another region";

/// Why an operation failed. It had no effect unless a variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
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
        /// The cause.
        cause: Cause,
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
        /// The cause.
        cause: Cause,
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
        /// The cause.
        cause: Cause,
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
        /// The cause.
        cause: Cause,
        /// The cluster's message.
        message: String,
    },
    /// The node belongs to another cluster or speaks another protocol version.
    #[error("cannot connect to the cluster: {message}")]
    Mismatch {
        /// The cause.
        cause: Cause,
        /// The node's highest request version, if its release is too old for this client.
        node_version: Option<u16>,
        /// The node's message.
        message: String,
    },
    /// The cluster is too busy or full, and retries did not help; nothing was done.
    #[error("{}{message}", overload_prefix(*.cause))]
    Overloaded {
        /// The cause.
        cause: Cause,
        /// The node's last message.
        message: String,
    },
    /// A throughput quota is exhausted. The request had no effect and may succeed later.
    #[error("{message}")]
    Throttled {
        /// The cause.
        cause: Cause,
        /// The exhausted quota.
        quota: Quota,
        /// A description and remedy.
        message: String,
    },
    /// The data is on a corrupt disk page; the request had no effect.
    #[error("a replica is corrupt: {message}")]
    Damaged {
        /// The cause.
        cause: Cause,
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
        /// The cause.
        cause: Cause,
        /// Why there was no response.
        message: String,
    },
    /// The node that owns the data cannot be reached; nothing was done.
    #[error("the cluster cannot be reached: {message}")]
    Unavailable {
        /// The cause.
        cause: Cause,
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
    /// The node does not serve the request: its release is too old, a feature is not configured, or the request meets a
    /// bug.
    #[error("{}{message}", unsupported_prefix(*cause))]
    Unsupported {
        /// The cause.
        cause: Cause,
        /// The node's message.
        message: String,
    },
    /// A bug in Evenkeel: an invalid response.
    #[error("internal error: {message}")]
    Internal {
        /// What was found.
        message: String,
    },
}

fn unsupported_prefix(cause: Cause) -> &'static str {
    if matches!(cause, Cause::Panicked | Cause::OperationQuarantined) { "" } else { "not supported: " }
}

/// A full disk is no overload: sending less does not help, and its message says what does.
fn overload_prefix(cause: Cause) -> &'static str {
    if cause.is_disk_full() { "" } else { "the cluster is overloaded: " }
}

/// A throughput quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
#[non_exhaustive]
pub enum Quota {
    /// A key range's share of the table's throughput.
    KeyRange,
    /// The throughput that was provisioned for a table.
    Table,
    /// The maximum throughput configured for an on-demand table.
    OnDemand,
}

/// The component responsible for an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[warn(missing_docs)]
pub enum Blame {
    /// The application's request or configuration.
    Application,
    /// The cluster responded but could not serve the request.
    Cluster,
    /// No response arrived in time, because of the network or because nodes are down.
    Network,
}

/// The failure of one seed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address}: {reason}")]
#[non_exhaustive]
pub struct SeedFailure {
    /// The seed.
    pub address: String,
    /// Why it cannot be used.
    pub reason: String,
    /// The cause, if its node rejected the handshake or is in another cluster.
    pub cause: Option<Cause>,
}

impl SeedFailure {
    #[doc(hidden)]
    pub fn new(address: String, reason: String, cause: Option<Cause>) -> SeedFailure {
        SeedFailure { address, reason, cause }
    }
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

impl Error {
    /// Whether a retry may succeed, without the risk of applying the operation twice.
    pub fn is_retry_safe(&self) -> bool {
        matches!(
            self,
            Error::Overloaded { .. }
                | Error::Throttled { .. }
                | Error::Expired { .. }
                | Error::Unavailable { .. }
                | Error::Conflict { .. }
                | Error::TableInUse { .. }
                | Error::Seeds { .. }
        )
    }

    /// Whose fault it was, as far as the client can tell.
    pub fn blame(&self) -> Blame {
        match self {
            Error::TableNotFound { .. }
            | Error::TableExists { .. }
            | Error::TableInUse { .. }
            | Error::Protected { .. }
            | Error::UserExists { .. }
            | Error::UserNotFound { .. }
            | Error::NodeNotFound { .. }
            | Error::NodeInUse { .. }
            | Error::Invalid { .. }
            | Error::ConditionFailed { .. }
            | Error::Conflict { .. }
            | Error::CollectionFull { .. }
            | Error::IndexKey { .. }
            | Error::Forbidden { .. }
            | Error::Mismatch { .. }
            | Error::Throttled { .. }
            | Error::Closed => Blame::Application,
            Error::Overloaded { .. }
            | Error::Damaged { .. }
            | Error::Unsupported { .. }
            | Error::Internal { .. } => Blame::Cluster,
            Error::Expired { .. }
            | Error::OutcomeUnknown { .. }
            | Error::Unavailable { .. }
            | Error::Seeds { .. } => Blame::Network,
        }
    }

    /// The cause of a rejection. `None` for a failed condition, a closed client, an invalid response, and seeds that
    /// did not all reject the handshake for one reason.
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Error::TableInUse { cause, .. }
            | Error::NodeNotFound { cause, .. }
            | Error::Invalid { cause, .. }
            | Error::Forbidden { cause, .. }
            | Error::Mismatch { cause, .. }
            | Error::Overloaded { cause, .. }
            | Error::Throttled { cause, .. }
            | Error::Damaged { cause, .. }
            | Error::OutcomeUnknown { cause, .. }
            | Error::Unavailable { cause, .. }
            | Error::Unsupported { cause, .. } => Some(*cause),
            Error::TableNotFound { .. } => Some(Cause::TableNotFound),
            Error::TableExists { .. } => Some(Cause::TableExists),
            Error::Protected { .. } => Some(Cause::DeletionProtected),
            Error::UserExists { .. } => Some(Cause::UserExists),
            Error::UserNotFound { .. } => Some(Cause::UserNotFound),
            Error::NodeInUse { .. } => Some(Cause::NodeInUse),
            Error::Conflict { .. } => Some(Cause::TransactionConflict),
            Error::CollectionFull { .. } => Some(Cause::CollectionFull),
            Error::IndexKey { .. } => Some(Cause::InvalidIndexKey),
            Error::Expired { .. } => Some(Cause::Expired),
            Error::Seeds { seeds } => {
                let first = seeds.first()?.cause;
                if seeds.iter().all(|seed| seed.cause == first) { first } else { None }
            }
            Error::ConditionFailed { .. } | Error::Closed | Error::Internal { .. } => None,
        }
    }

    /// Whether the node runs the previous release, which predates the request or one of its options.
    #[doc(hidden)]
    pub fn is_node_too_old(&self) -> bool {
        matches!(self.cause(), Some(Cause::UnknownRequest | Cause::UnknownField))
    }

    #[doc(hidden)]
    pub fn internal(message: impl fmt::Display) -> Error {
        Error::Internal { message: message.to_string() }
    }

    #[doc(hidden)]
    pub fn invalid(message: impl Into<String>) -> Error {
        Error::Invalid { cause: Cause::Invalid, message: message.into() }
    }

    #[doc(hidden)]
    pub fn unavailable(message: impl Into<String>) -> Error {
        Error::Unavailable { cause: Cause::Unreachable, message: message.into() }
    }

    /// The error for a request that an isolated region cannot serve.
    #[doc(hidden)]
    pub fn isolated() -> Error {
        Error::Unavailable { cause: Cause::RegionIsolated, message: ISOLATED.to_owned() }
    }

    /// The error for a final rejection. It has no cause if its code is unknown.
    #[doc(hidden)]
    pub fn refused(cause: Option<Cause>, message: String) -> Error {
        use RefusalCode as Code;
        let Some(cause) = cause else { return Error::Internal { message } };
        match cause.code() {
            Code::TableExists => Error::TableExists { message },
            Code::TableNotFound => Error::TableNotFound { table: message },
            Code::TableInUse => Error::TableInUse { cause, message },
            Code::UserExists => Error::UserExists { message },
            Code::UserNotFound => Error::UserNotFound { message },
            Code::NodeNotFound | Code::NodeRemoved => Error::NodeNotFound { cause, message },
            Code::NodeInUse => Error::NodeInUse { message },
            Code::Protected => Error::Protected { message },
            Code::Invalid => Error::Invalid { cause, message },
            Code::Conflict => Error::Conflict { message },
            Code::CollectionFull => Error::CollectionFull { message },
            Code::IndexKey => Error::IndexKey { message },
            Code::Forbidden => Error::Forbidden { cause, message },
            Code::Mismatch => Error::Mismatch { cause, node_version: None, message },
            Code::Expired => Error::Expired { message },
            Code::Overloaded | Code::TableFull | Code::LogFull => Error::Overloaded { cause, message },
            Code::Failed | Code::WrongPartition => Error::Unavailable { cause, message },
            Code::KeyRangeThroughput => Error::Throttled { cause, quota: Quota::KeyRange, message },
            Code::TableThroughput => Error::Throttled { cause, quota: Quota::Table, message },
            Code::OnDemandThroughput => Error::Throttled { cause, quota: Quota::OnDemand, message },
            Code::Damaged => Error::Damaged { cause, message },
            Code::Unknown | Code::Forgotten => Error::OutcomeUnknown { cause, message },
            Code::Unsupported => Error::Unsupported { cause, message },
        }
    }

    /// The error for an abandoned call; `cause` and `message` come from its last attempt.
    pub(crate) fn gave_up(reason: GiveUpReason, cause: Option<Cause>, message: String) -> Error {
        match reason {
            GiveUpReason::Refused | GiveUpReason::Busy => Error::refused(cause, message),
            GiveUpReason::Unavailable => {
                Error::Unavailable { cause: cause.unwrap_or(Cause::Unreachable), message }
            }
            GiveUpReason::Expired => Error::Expired { message },
            GiveUpReason::OutcomeUnknown => {
                // Any other cause would say that nothing was done, which is known only of the last attempt.
                let is_uncertain = |cause: &Cause| {
                    matches!(
                        cause.code(),
                        RefusalCode::Unknown | RefusalCode::Forgotten | RefusalCode::Failed
                    )
                };
                Error::OutcomeUnknown {
                    cause: cause.filter(is_uncertain).unwrap_or(Cause::OutcomeUnknown),
                    message,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_or_a_missing_feature_is_not_taken_for_an_old_node() {
        assert!(!Error::internal("unknown request kind 0x0251").is_node_too_old());
        assert!(!Error::refused(Some(Cause::NoArchive), String::new()).is_node_too_old());
    }

    #[test]
    fn an_error_keeps_every_cause() {
        for cause in (0..=u16::MAX).filter_map(Cause::from_number) {
            assert_eq!(Error::refused(Some(cause), String::new()).cause(), Some(cause));
        }
    }

    #[test]
    fn all_seeds_are_named_with_their_failures() {
        let failure =
            |address: &str| SeedFailure { address: address.into(), reason: "refused".into(), cause: None };
        let error = Error::Seeds { seeds: vec![failure("a:1"), failure("b:2")] };
        assert_eq!(error.to_string(), "no seed can be used: a:1: refused; b:2: refused");
        assert_eq!(Error::Seeds { seeds: vec![] }.to_string(), "no seed can be used: none is configured");
    }

    #[test]
    fn a_write_of_unknown_outcome_is_not_safe_to_repeat() {
        let message = String::new;
        let unknown = Error::gave_up(GiveUpReason::OutcomeUnknown, Some(Cause::Failed), message());
        assert!(!unknown.is_retry_safe());
        assert!(Error::gave_up(GiveUpReason::Busy, Some(Cause::MemtablesFull), message()).is_retry_safe());
        assert!(!Error::gave_up(GiveUpReason::Refused, Some(Cause::Invalid), message()).is_retry_safe());
        let throttled = Error::gave_up(GiveUpReason::Refused, Some(Cause::TableThroughput), message());
        assert!(throttled.is_retry_safe(), "but not at once, so the client leaves it to the application");
    }

    #[test]
    fn application_errors_are_retryable_only_if_transient() {
        let numbers = 1..=u16::MAX;
        for code in numbers.map_while(RefusalCode::from_number) {
            let error = Error::refused(Some(code.into()), String::new());
            if error.blame() == Blame::Application {
                let passes = matches!(
                    error,
                    Error::TableInUse { .. } | Error::Throttled { .. } | Error::Conflict { .. }
                );
                assert_eq!(error.is_retry_safe(), passes, "{code:?}: {error}");
            }
        }
        assert_eq!(Error::refused(Some(Cause::Overloaded), String::new()).blame(), Blame::Cluster);
        assert_eq!(Error::Seeds { seeds: vec![] }.blame(), Blame::Network);
    }
}
