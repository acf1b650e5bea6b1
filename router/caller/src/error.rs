//! What can go wrong with an operation, and whose fault it was.

use crate::{GiveUp, StoredItem};
use evenkeel_wire::RefusalCode;
use std::fmt;

/// Why an operation did not succeed. Unless a variant says otherwise, nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The application named a table that does not exist.
    #[error("there is no table {table}")]
    TableNotFound {
        /// The table.
        table: String,
    },
    /// The application wants to create a table that exists.
    #[error("the table already exists: {message}")]
    TableExists {
        /// What the cluster says.
        message: String,
    },
    /// The table is being created or deleted, or is not ready for other reasons; try later.
    #[error("the table is not ready: {message}")]
    TableInUse {
        /// What the cluster says.
        message: String,
    },
    /// The application wants to delete a table that is protected.
    #[error("the table has deletion protection enabled: {message}")]
    Protected {
        /// What the cluster says.
        message: String,
    },
    /// There is a user of this name.
    #[error("{message}")]
    UserExists {
        /// What the cluster says.
        message: String,
    },
    /// There is no user of this name.
    #[error("{message}")]
    UserNotFound {
        /// What the cluster says.
        message: String,
    },
    /// There is no node of this number, or not any more.
    #[error("{message}")]
    NodeNotFound {
        /// What the cluster says.
        message: String,
    },
    /// The node cannot be removed, because it is still needed.
    #[error("{message}")]
    NodeInUse {
        /// What the cluster says.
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
        /// The item that is there, if it was asked for and there is one.
        old: Option<StoredItem>,
        /// The size by which the write is charged all the same, if the cluster tells it.
        charged_bytes: Option<u64>,
    },
    /// Another transaction is under way for the item.
    #[error("{message}")]
    Conflict {
        /// What the cluster says.
        message: String,
    },
    /// There would be more data with one partition key than a table with local indexes allows.
    #[error("{message}")]
    CollectionFull {
        /// What the cluster says.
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
        /// What the cluster says.
        message: String,
    },
    /// The node belongs to another cluster or speaks another protocol version.
    #[error("the cluster refused the connection: {message}")]
    Mismatch {
        /// What the node says.
        message: String,
    },
    /// The cluster is too busy or full, and retries did not help; nothing was done.
    #[error("the cluster is overloaded: {message}")]
    Overloaded {
        /// What the node said last.
        message: String,
    },
    /// The request is above what the application may use; nothing was done. It may succeed later.
    #[error("{message}")]
    Throttled {
        /// What is used up.
        quota: Quota,
        /// The same in words, with what can be done about it.
        message: String,
    },
    /// The data is on a page of the disk that is damaged; nothing was done.
    #[error("a replica is corrupt: {message}")]
    Damaged {
        /// What the node found, and where.
        message: String,
    },
    /// The operation's time was up; nothing was done.
    #[error("timed out: {message}")]
    Expired {
        /// What the operation was waiting for.
        message: String,
    },
    /// The write may have happened or not: the answer was lost. The application knows whether it may be
    /// repeated.
    #[error("the write may or may not have been applied: {message}")]
    OutcomeUnknown {
        /// What happened instead of an answer.
        message: String,
    },
    /// The node that owns the data cannot be reached; nothing was done.
    #[error("the cluster cannot be reached: {message}")]
    Unavailable {
        /// The last failure.
        message: String,
    },
    /// None of the seeds answered as a node of the cluster.
    #[error("no seed can be used: {}", Listed(.seeds))]
    Seeds {
        /// What happened with each.
        seeds: Vec<SeedFailure>,
    },
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
    /// A fault of Evenkeel: an answer that makes no sense.
    #[error("internal error: {message}")]
    Internal {
        /// What was found.
        message: String,
    },
}

/// What an application may use, and can use up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// The part of a table's throughput that is there for neighbouring keys.
    KeyRange,
    /// The throughput that was provisioned for a table.
    Table,
    /// The most throughput that the owner of a table on demand allows.
    OnDemand,
}

/// Where an error has to be looked into.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Blame {
    /// The program that uses the client: what it asked for, or how it is configured.
    Application,
    /// The cluster: it answered, and could not do what was asked.
    Cluster,
    /// The way there: no answer came in time, because of the network or because nodes do not run.
    Network,
}

/// What happened with one seed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{address}: {reason}")]
pub struct SeedFailure {
    /// The seed.
    pub address: String,
    /// Why it cannot be used.
    pub reason: String,
}

struct Listed<'a>(&'a [SeedFailure]);

impl fmt::Display for Listed<'_> {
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
    /// Whether the same operation may succeed if it is tried again, without the risk of doing it twice.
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

    /// The error of a refusal that settles the call.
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

    /// The error of a call that was given up; `code` and `message` are of its last attempt.
    pub(crate) fn gave_up(reason: GiveUp, code: Option<RefusalCode>, message: String) -> Error {
        match reason {
            GiveUp::Refused | GiveUp::Busy => Error::refused(code, message),
            GiveUp::Unavailable => Error::Unavailable { message },
            GiveUp::Expired => Error::Expired { message },
            GiveUp::OutcomeUnknown => Error::OutcomeUnknown { message },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let unknown = Error::gave_up(GiveUp::OutcomeUnknown, Some(RefusalCode::Failed), message());
        assert!(!unknown.is_retry_safe());
        assert!(Error::gave_up(GiveUp::Busy, Some(RefusalCode::TableFull), message()).is_retry_safe());
        assert!(!Error::gave_up(GiveUp::Refused, Some(RefusalCode::Invalid), message()).is_retry_safe());
        let throttled = Error::gave_up(GiveUp::Refused, Some(RefusalCode::TableThroughput), message());
        assert!(throttled.is_retry_safe(), "but not at once, so the client leaves it to the application");
    }

    #[test]
    fn what_the_application_is_to_blame_for_is_tried_again_only_if_waiting_helps() {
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
