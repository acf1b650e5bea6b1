//! Error responses. The code identifies which side is at fault.

use rkyv::{Archive, Serialize};

numbered! {
    /// Why a request was rejected. Unless a code says otherwise, it had no effect.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    #[warn(missing_docs)]
    pub enum RefusalCode {
        /// The partition is not here, or has another generation by now, or no longer owns the key: look it up again.
        WrongPartition = 1,
        /// Too many requests are in flight; retry shortly.
        Overloaded = 2,
        /// The memtables are full; retry later. Deletes are still accepted.
        TableFull = 3,
        /// The WAL is full; retry later.
        LogFull = 4,
        /// The request is malformed or over a limit; retrying is useless.
        Invalid = 5,
        /// The kind of message is not known here.
        Unsupported = 6,
        /// The sender's certificate does not carry the role that this request needs.
        Forbidden = 7,
        /// The request timed out before processing began.
        Expired = 8,
        /// The WAL has failed: the write may or may not be durable, and this core accepts no more.
        Failed = 9,
        /// A table of this name exists.
        TableExists = 10,
        /// There is no table of this name.
        TableNotFound = 11,
        /// The table is being created or deleted, or is protected against it.
        TableInUse = 12,
        /// The sender belongs to another cluster or speaks no common protocol version.
        Mismatch = 13,
        /// Deletion protection is on for this table.
        Protected = 14,
        /// A user of this name exists.
        UserExists = 15,
        /// There is no user of this name.
        UserNotFound = 16,
        /// Leadership was lost during the write, so its outcome is unknown. Retrying with its token is safe.
        Unknown = 17,
        /// The requested data is on a damaged page of the disk; nothing was done. Requests for other data are answered.
        Damaged = 18,
        /// The write may have been applied, but its outcome is no longer known. It will not be applied again, so
        /// retrying is useless.
        Forgotten = 19,
        /// There is no node of this number.
        NodeNotFound = 20,
        /// The node is still needed.
        NodeInUse = 21,
        /// The node was removed from the cluster for good, or another one has replaced it.
        NodeRemoved = 22,
        /// The partition's throughput limit is exceeded.
        KeyRangeThroughput = 23,
        /// The table's provisioned throughput is used up.
        TableThroughput = 24,
        /// The table's on-demand throughput limit is exceeded.
        OnDemandThroughput = 25,
        /// A transaction is in progress on the item.
        Conflict = 26,
        /// The item collection would exceed the size limit of tables with local indexes.
        CollectionFull = 27,
        /// The item is invalid for one of the table's indexes; the message is for the caller.
        IndexKey = 28,
    }
}

#[warn(missing_docs)]
impl RefusalCode {
    /// Whether this attempt certainly had no effect and a retry may succeed.
    pub fn is_retryable(self) -> bool {
        use RefusalCode as Code;
        matches!(self, Code::WrongPartition | Code::Overloaded | Code::TableFull | Code::LogFull)
    }
}

/// An error response. Its format is the same in every protocol version, because it may reject a handshake.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Refusal {
    /// A [`RefusalCode`] as a number, so that later versions may add codes.
    pub code: u16,
    /// A human-readable message: what was wrong, where, and what to do.
    pub message: String,
}

impl Refusal {
    /// A refusal of this code.
    pub fn new(code: RefusalCode, message: impl Into<String>) -> Refusal {
        Refusal { code: code as u16, message: message.into() }
    }
}

/// Parts of refusal messages that clients act on, which makes them as fixed as codes.
///
/// Released nodes send these refusals under a code that has other causes too, and [`RefusalCode`] is exhaustive in the
/// released API.
pub mod phrase {
    /// `Unsupported`: the node's release predates the request.
    pub const UNKNOWN_KIND: &str = "unknown request kind";
    /// The same from release 564a2dec.
    pub const UNKNOWN_KIND_LEGACY: &str = "are not known here";
    /// `Invalid`: the request needs formats that the cluster has not adopted yet.
    pub const DURING_UPGRADE: &str = "not available during an upgrade";
    /// `Invalid`: a connected router is too old to enforce a policy.
    pub const OLD_ROUTER: &str = "upgrade all routers";
    /// `Mismatch`: the node is in another cluster. Unlike a version mismatch, that does not end with an upgrade.
    pub const OTHER_CLUSTER: &str = "belongs to cluster";
    /// A transaction's `Invalid` reason: an index key has the wrong type. The words are DynamoDB's.
    pub const KEY_TYPE: &str = "Type mismatch";
    /// A replica declines to accept data loss, because it is not the last one. The partition crate, which does not
    /// depend on this one, has the text in its `HasOthers` error.
    pub const HAS_OTHER_REPLICAS: &str = "has other replicas";

    /// How every release names a request kind that it does not know.
    pub fn kind_number(kind: u16) -> String {
        format!("{kind:#06x}")
    }

    pub fn unknown_kind(kind: u16) -> String {
        format!("{UNKNOWN_KIND} {}", kind_number(kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_is_found_by_its_number() {
        let codes = (0..=u16::MAX).filter_map(|number| Some((number, RefusalCode::from_number(number)?)));
        let numbers: Vec<u16> = codes
            .inspect(|(number, code)| assert_eq!(*code as u16, *number))
            .map(|(number, _)| number)
            .collect();
        assert_eq!(numbers, Vec::from_iter(1..=28));
    }
}
