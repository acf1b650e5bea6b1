//! Why a request failed, in more detail than its [`RefusalCode`].
//!
//! The codes are released and cannot grow, so a [`Refusal`](crate::Refusal) carries its cause in a hint. To add
//! a cause, give it the next free number here, and the code that earlier releases should act on.

use crate::RefusalCode;

macro_rules! causes {
    ($($(#[$documentation:meta])* $cause:ident = $number:literal, $code:ident;)*) => {
        numbered! {
            /// Why a request failed. Later releases add causes.
            ///
            /// The causes up to [`InvalidIndexKey`](Cause::InvalidIndexKey) are general. One of them also stands in
            /// for a specific cause that the node's release or the client's does not know.
            #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
            #[non_exhaustive]
            #[warn(missing_docs)]
            pub enum Cause {
                $($(#[$documentation])* $cause = $number,)*
            }
        }

        #[warn(missing_docs)]
        impl Cause {
            /// The code that is sent with this cause, and that decides whether the request is retried.
            #[doc(hidden)]
            pub const fn code(self) -> RefusalCode {
                match self {
                    $(Cause::$cause => RefusalCode::$code,)*
                }
            }
        }
    };
}

causes! {
    // The general causes have the numbers of their codes.
    /// The partition is not on this shard, or no longer owns the key.
    WrongPartition = 1, WrongPartition;
    /// The node cannot serve the request now.
    Overloaded = 2, Overloaded;
    /// The memtables are full. Deletes are still accepted.
    MemtablesFull = 3, TableFull;
    /// The node has no space for the write.
    StorageFull = 4, LogFull;
    /// The request is malformed, over a limit, or not valid in the cluster's present state.
    Invalid = 5, Invalid;
    /// The node does not serve this request.
    Unsupported = 6, Unsupported;
    /// The sender lacks a role or permission.
    Forbidden = 7, Forbidden;
    /// The request timed out, and had no effect.
    Expired = 8, Expired;
    /// The node failed while it executed the request.
    Failed = 9, Failed;
    /// A table of this name exists.
    TableExists = 10, TableExists;
    /// There is no table of this name.
    TableNotFound = 11, TableNotFound;
    /// The table is being created, changed or deleted.
    TableInUse = 12, TableInUse;
    /// The handshake was rejected.
    Mismatch = 13, Mismatch;
    /// The table has deletion protection.
    DeletionProtected = 14, Protected;
    /// A user of this name exists.
    UserExists = 15, UserExists;
    /// There is no user of this name.
    UserNotFound = 16, UserNotFound;
    /// The write may or may not have been applied.
    OutcomeUnknown = 17, Unknown;
    /// The data is corrupt on disk.
    Damaged = 18, Damaged;
    /// The write may have been applied, but its deduplication record has expired.
    OutcomeForgotten = 19, Forgotten;
    /// There is no node with this id.
    NodeNotFound = 20, NodeNotFound;
    /// The node is still needed.
    NodeInUse = 21, NodeInUse;
    /// The node was permanently removed or replaced.
    NodeRemoved = 22, NodeRemoved;
    /// The partition's throughput limit is exceeded.
    KeyRangeThroughput = 23, KeyRangeThroughput;
    /// The table's provisioned throughput is exceeded.
    TableThroughput = 24, TableThroughput;
    /// The table's maximum on-demand throughput is exceeded.
    OnDemandThroughput = 25, OnDemandThroughput;
    /// A transaction is in progress on the item.
    TransactionConflict = 26, Conflict;
    /// The item collection would exceed the size limit of tables with local indexes.
    CollectionFull = 27, CollectionFull;
    /// The item is invalid for one of the table's indexes.
    InvalidIndexKey = 28, IndexKey;

    /// No replica could be reached. Only the client reports this.
    Unreachable = 100, WrongPartition;
    /// The client's region is cut off from the quorum. Only the client reports this.
    RegionIsolated = 101, WrongPartition;
    /// The replica crashed its node repeatedly. It keeps its data, and votes again once an operator releases it.
    ReplicaQuarantined = 102, WrongPartition;
    /// The replica has lost data, and is rebuilt from the others.
    ReplicaLostData = 103, WrongPartition;
    /// The partition's only replica is quarantined.
    OnlyReplicaQuarantined = 104, Damaged;
    /// The partition's only replica has lost data. An operator must accept the loss.
    OnlyReplicaLostData = 105, Damaged;
    /// The request would discard a quarantined replica, which an operator must release first.
    QuarantineNotReleased = 106, Invalid;
    /// Data loss cannot be accepted, because another replica may have the data.
    HasOtherReplicas = 107, Invalid;
    /// The WAL is full, or the partition exceeds its share of it.
    WalFull = 108, LogFull;
    /// The disk is full. Deletes are still accepted, unless they get `StreamFull`.
    DiskFull = 109, LogFull;
    /// Only one replica is up to date, and its backlog for the others is full.
    ReplicationBacklogFull = 110, LogFull;
    /// The WAL has failed, so the write may or may not be durable.
    WalFailed = 111, Failed;
    /// Writes arrive faster than the disk takes them.
    WalQueueFull = 112, Overloaded;
    /// The next WAL segment is not ready.
    WalSegmentNotReady = 113, Overloaded;
    /// The replica's data was just loaded or replaced, and is not durable yet.
    ReplicaNotDurable = 114, Overloaded;
    /// Earlier writes or a membership change are not durable on a quorum yet.
    AwaitingQuorum = 115, Overloaded;
    /// Writes are throttled while a replica catches up.
    ReplicaCatchingUp = 116, Overloaded;
    /// The network links between the replicas are saturated.
    LinksSaturated = 117, Overloaded;
    /// The server is still loading state that the request needs.
    Starting = 118, Overloaded;
    /// Too many requests are in flight or waiting.
    TooManyRequests = 119, Overloaded;
    /// The shard is saturated, and the partition exceeds its allocated capacity.
    ShardSaturated = 120, Overloaded;
    /// The operation has begun. Repeating the request waits for it.
    InProgress = 121, Overloaded;
    /// Not all replicas of the partition are known to have adopted a format that the request needs.
    FormatsNotAdopted = 122, Overloaded;
    /// The partition cannot be split yet.
    SplitMustWait = 123, Overloaded;
    /// Expired items are kept until the other regions of the global table have caught up.
    TtlPaused = 124, Overloaded;
    /// Transactions have locked too many items of the partition.
    TooManyTransactions = 125, Overloaded;
    /// Prepared transactions must end first.
    AwaitingTransactions = 126, Overloaded;
    /// A change of the table's indexes, stream or regions has overtaken the request, or has not reached the partition.
    TableChanging = 127, Overloaded;
    /// This region's replica of the global table is being created or deleted.
    RegionNotServing = 128, Overloaded;
    /// This region's replica was removed from its global table, and is read-only.
    RegionRemoved = 129, Overloaded;
    /// The archive starts on demand, and has not started yet.
    ArchiveNotStarted = 130, Overloaded;
    /// The feature is not available until the cluster's upgrade is finished.
    UpgradeUnfinished = 131, Invalid;
    /// A connected router is too old to enforce the policy. Only nodes of release 0.4.0 report this.
    OldRouterConnected = 132, Invalid;
    /// Another region has not authorized the change to its replica of the global table.
    ReplicaDenied = 133, Invalid;
    /// The node's release predates this kind of request.
    UnknownRequest = 134, Unsupported;
    /// The node's release predates an option of the request.
    UnknownField = 135, Unsupported;
    /// The request needs an archive, and a node has none configured.
    NoArchive = 136, Unsupported;
    /// The node belongs to another cluster.
    OtherCluster = 137, Mismatch;
    /// The releases of the two sides cannot work together.
    VersionMismatch = 138, Mismatch;
    /// An index lags too far behind its table.
    IndexBehind = 139, TableThroughput;
    /// One of the table's indexes is being created or deleted.
    IndexInProgress = 140, TableInUse;
    /// The node is registered with a different disk.
    OtherDisk = 141, Forbidden;
    /// The cluster is encrypted, but the node is not.
    NodeNotEncrypted = 142, Forbidden;
    /// Too few replicas of the partition have disk space to form a quorum. Deletes are still accepted.
    QuorumFull = 143, LogFull;
    /// The disk of one of the table's indexes is full. Deletes are still accepted.
    IndexFull = 144, LogFull;
    /// A delete would write a stream record that does not fit on the disk.
    StreamFull = 145, LogFull;
    /// The table is not deleted yet, because its system backup is still being taken.
    FinalBackupPending = 150, TableInUse;
    /// The table is not deleted, because its system backup cannot be taken.
    FinalBackupFailed = 151, TableInUse;
    /// A bug made the request panic, before it had any effect. Other replicas would do the same.
    Panicked = 152, Unsupported;
    /// The operation has crashed the node repeatedly on this table, and is rejected until an operator releases it.
    OperationQuarantined = 153, Unsupported;
    /// The table has reached its storage quota. Writes that do not grow it are still accepted.
    StorageQuota = 154, Invalid;
}

impl Cause {
    /// Whether a write was rejected for lack of disk space. Retrying does not help until space is freed.
    pub const fn is_disk_full(self) -> bool {
        matches!(self, Cause::DiskFull | Cause::QuorumFull | Cause::IndexFull | Cause::StreamFull)
    }
}

impl From<RefusalCode> for Cause {
    /// The code's general cause.
    fn from(code: RefusalCode) -> Cause {
        Cause::from_number(code as u16).expect("every code has a cause with its number")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_a_general_cause() {
        for code in (1..).map_while(RefusalCode::from_number) {
            assert_eq!(Cause::from(code).code(), code);
        }
    }

    #[test]
    fn released_causes_keep_their_number_name_and_code() {
        for line in include_str!("cause/released.txt").lines() {
            let (number, _) = line.split_once(' ').expect(line);
            let cause = Cause::from_number(number.parse().unwrap()).expect(line);
            assert_eq!(format!("{} {cause:?} {:?}", cause as u16, cause.code()), line);
        }
    }
}
