//! Operation errors and their attribution.

use crate::{GiveUpReason, StoredItem};
use evenkeel_wire::refusal::phrase;
use evenkeel_wire::{Kind, RefusalCode};
use std::fmt;

const ISOLATED: &str = "this region is isolated and has no quorum; use another region";

/// Why an operation failed. It had no effect unless a variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[warn(missing_docs)]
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

/// A throughput quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[warn(missing_docs)]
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
#[warn(missing_docs)]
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

#[warn(missing_docs)]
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
            Error::Overloaded { .. } | Error::Damaged { .. } | Error::Internal { .. } => Blame::Cluster,
            Error::Expired { .. }
            | Error::OutcomeUnknown { .. }
            | Error::Unavailable { .. }
            | Error::Seeds { .. } => Blame::Network,
        }
    }

    #[doc(hidden)]
    pub fn internal(message: impl fmt::Display) -> Error {
        Error::Internal { message: message.to_string() }
    }

    #[doc(hidden)]
    pub fn invalid(message: impl Into<String>) -> Error {
        Error::Invalid { message: message.into() }
    }

    /// The error for a request that an isolated region cannot serve.
    #[doc(hidden)]
    pub fn isolated() -> Error {
        Error::Unavailable { message: ISOLATED.to_owned() }
    }

    /// Whether the node's release predates this kind of request. The code alone cannot say so: it also covers a
    /// feature that is off, and an unknown request inside a known wrapper.
    #[doc(hidden)]
    pub fn is_unknown_kind(&self, kind: Kind) -> bool {
        matches!(self, Error::Internal { message } if message.contains(&phrase::kind_number(kind as u16)))
    }

    /// The error for a final rejection.
    #[doc(hidden)]
    pub fn refused(code: Option<RefusalCode>, message: String) -> Error {
        use RefusalCode as Code;
        match code {
            Some(Code::TableExists) => Error::TableExists { message },
            Some(Code::TableNotFound) => Error::TableNotFound { table: message },
            Some(Code::TableInUse) => Error::TableInUse { message },
            Some(Code::UserExists) => Error::UserExists { message },
            Some(Code::UserNotFound) => Error::UserNotFound { message },
            Some(Code::NodeNotFound | Code::NodeRemoved) => Error::NodeNotFound { message },
            Some(Code::NodeInUse) => Error::NodeInUse { message },
            Some(Code::Protected) => Error::Protected { message },
            Some(Code::Invalid) => Error::Invalid { message },
            Some(Code::Conflict) => Error::Conflict { message },
            Some(Code::CollectionFull) => Error::CollectionFull { message },
            Some(Code::IndexKey) => Error::IndexKey { message },
            Some(Code::Forbidden) => Error::Forbidden { message },
            Some(Code::Mismatch) => Error::Mismatch { message },
            Some(Code::Expired) => Error::Expired { message },
            Some(Code::Overloaded | Code::TableFull | Code::LogFull) => Error::Overloaded { message },
            Some(Code::Failed | Code::WrongPartition) => Error::Unavailable { message },
            Some(Code::KeyRangeThroughput) => Error::Throttled { quota: Quota::KeyRange, message },
            Some(Code::TableThroughput) => Error::Throttled { quota: Quota::Table, message },
            Some(Code::OnDemandThroughput) => Error::Throttled { quota: Quota::OnDemand, message },
            Some(Code::Damaged) => Error::Damaged { message },
            Some(Code::Unknown | Code::Forgotten) => Error::OutcomeUnknown { message },
            Some(Code::Unsupported) | None => Error::Internal { message },
        }
    }

    /// The error for an abandoned call; `code` and `message` come from its last attempt.
    pub(crate) fn gave_up(reason: GiveUpReason, code: Option<RefusalCode>, message: String) -> Error {
        match reason {
            GiveUpReason::Refused | GiveUpReason::Busy => Error::refused(code, message),
            GiveUpReason::Unavailable => Error::Unavailable { message },
            GiveUpReason::Expired => Error::Expired { message },
            GiveUpReason::OutcomeUnknown => Error::OutcomeUnknown { message },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_kind_is_recognised_in_the_words_of_every_release() {
        let current = phrase::unknown_kind(Kind::SeekStream as u16);
        assert_eq!(current, "unknown request kind 0x0251");
        for message in [current, "requests of kind 0x0251 are not known here".to_owned()] {
            let error = Error::refused(Some(RefusalCode::Unsupported), message);
            assert!(error.is_unknown_kind(Kind::SeekStream) && !error.is_unknown_kind(Kind::OnBehalf));
        }
    }

    #[test]
    fn all_seeds_are_named_with_their_failures() {
        let failure = |address: &str| SeedFailure { address: address.into(), reason: "refused".into() };
        let error = Error::Seeds { seeds: vec![failure("a:1"), failure("b:2")] };
        assert_eq!(error.to_string(), "no seed can be used: a:1: refused; b:2: refused");
        assert_eq!(Error::Seeds { seeds: vec![] }.to_string(), "no seed can be used: none is configured");
    }

    #[test]
    fn a_write_of_unknown_outcome_is_not_safe_to_repeat() {
        let message = String::new;
        let unknown = Error::gave_up(GiveUpReason::OutcomeUnknown, Some(RefusalCode::Failed), message());
        assert!(!unknown.is_retry_safe());
        assert!(Error::gave_up(GiveUpReason::Busy, Some(RefusalCode::TableFull), message()).is_retry_safe());
        assert!(
            !Error::gave_up(GiveUpReason::Refused, Some(RefusalCode::Invalid), message()).is_retry_safe()
        );
        let throttled = Error::gave_up(GiveUpReason::Refused, Some(RefusalCode::TableThroughput), message());
        assert!(throttled.is_retry_safe(), "but not at once, so the client leaves it to the application");
    }

    #[test]
    fn application_errors_are_retryable_only_if_transient() {
        let numbers = 1..=u16::MAX;
        for code in numbers.map_while(RefusalCode::from_number) {
            let error = Error::refused(Some(code), String::new());
            if error.blame() == Blame::Application {
                let passes = matches!(
                    error,
                    Error::TableInUse { .. } | Error::Throttled { .. } | Error::Conflict { .. }
                );
                assert_eq!(error.is_retry_safe(), passes, "{code:?}: {error}");
            }
        }
        assert_eq!(Error::refused(Some(RefusalCode::Overloaded), String::new()).blame(), Blame::Cluster);
        assert_eq!(Error::Seeds { seeds: vec![] }.blame(), Blame::Network);
    }
}
