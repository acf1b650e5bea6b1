//! Partition errors.

use crate::format::membership::Membership;
use evenkeel_expression::UpdateError;
use evenkeel_host::containment::Panicked;
use evenkeel_model::catalogue::RowError;
use evenkeel_model::limits::{COLLECTION_BYTES_MAX, TRANSACTION_BYTES_MAX};
use evenkeel_model::vector::WriteFault;
use evenkeel_model::{Generation, ItemError, NodeId, PartitionId, ShardAddr, Shortage};
use evenkeel_paxos::MemberId;
use evenkeel_storage as storage;
use std::fmt;
use std::time::Duration;

/// Time for a few entries to be chosen.
const NOT_READY_DELAY: Duration = Duration::from_millis(5);

const NOT_SERVING: &str =
    "this replica of the global table is being created or deleted; use another region unless it is ACTIVE";

/// A redirect to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub leader: Option<MemberId>,
    pub members: Membership,
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.leader {
            Some(leader) => write!(f, "the leader is replica {leader}"),
            None => write!(f, "retry here or on another replica"),
        }
    }
}

/// A fatal shard error. The owner must stop the shard and restart it from durable state.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Stopped {
    #[error(transparent)]
    Log(#[from] storage::WalFailed),
    /// The page file has failed.
    #[error(transparent)]
    Pages(#[from] storage::space::SpaceError),
    /// The disk has lost something that this core acknowledged and promised.
    #[error(
        "node {node} restarted from an outdated disk image: {known_to} has seen writes that its WAL lacks, \
         so its Paxos promises are lost. Give the node a fresh id, an empty directory and `replaces = \
         {node}`"
    )]
    OldCopy {
        node: NodeId,
        /// The core that has seen the lost writes.
        known_to: ShardAddr,
    },
    /// A record required by consensus could not be persisted.
    #[error(
        "partition {partition} cannot persist committed entries: {refused}; free up space and restart the node"
    )]
    Refused { partition: PartitionId, refused: storage::Refused },
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    #[error(transparent)]
    Panicked(#[from] Panicked),
    /// This partition does not own the key: the client's map is outdated.
    #[error("the key is not in the range of partition {0}; look the partition up again")]
    NotOwned(PartitionId),
    /// This member does not lead; nothing was done.
    #[error("this replica is not the leader: {0}")]
    NotLeader(Box<Redirect>),
    /// Leadership was lost with the write in flight, so its outcome is unknown. Retry with the same token.
    #[error("the outcome of the write is unknown; retry it")]
    Unknown,
    /// The write may have been applied, but its deduplication record is gone. It is not applied again.
    #[error(
        "the write may already have been applied, but its deduplication record has expired; it was not \
         applied again"
    )]
    Forgotten,
    /// The token is below the session's lowest unacknowledged sequence: a late duplicate of a completed write, or a
    /// write of a clone that has fallen behind in a shared session.
    #[error(
        "the write's token is already acknowledged; if this process was restored from a snapshot, connect again"
    )]
    Stale,
    /// The key is empty or over the limit.
    #[error("a key of {0} bytes is not between 1 and {max} bytes", max = evenkeel_model::limits::ENCODED_KEY_BYTES_MAX)]
    KeyBytes(usize),
    #[error(transparent)]
    Item(#[from] ItemError),
    /// The update cannot be applied; nothing was written.
    #[error(transparent)]
    Update(#[from] UpdateError),
    /// Nothing was done; the same write may succeed later.
    #[error(transparent)]
    Refused(storage::Refused),
    /// Nothing was done; the same write may succeed later.
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// Only one storage replica is up to date, and the backlog for another is full. Nothing was done; the write can
    /// succeed once there is another replica.
    #[error(
        "only one replica of the partition is up to date, and its backlog is {used} of {max} bytes; writes \
         resume when a second replica catches up, see `evenkeel status`"
    )]
    LacksReplica { used: u64, max: u64 },
    /// The write has waited for this for as long as it may. Nothing was done.
    #[error("{}", .0.description())]
    Shortage(Shortage),
    /// A transaction has locked the item; nothing was done.
    #[error("a transaction is in progress for the item")]
    Conflict,
    /// The item collection would exceed its limit; nothing was done.
    #[error("an item collection in a table with local indexes is limited to {COLLECTION_BYTES_MAX} bytes")]
    CollectionFull,
    /// The write would grow a table that has reached its quota; nothing was done.
    #[error("the table has reached its storage quota; delete items, or ask the operator to raise the quota")]
    OverQuota,
    /// The item is invalid for an index of its table; nothing was done.
    #[error("{0}")]
    IndexKey(Box<WriteFault>),
    /// The named index lags too far; nothing was done. The write can succeed once it has caught up.
    #[error(
        "index {0} lags too far behind this partition; reduce the write rate or raise the index's throughput"
    )]
    Behind(String),
    /// The replicas that still have disk space are no quorum; nothing was done.
    #[error(
        "the disk is full on a majority of the partition's replicas: delete items or tables, or add disk space; \
         `evenkeel status` names the disks"
    )]
    QuorumFull,
    /// The named index has no disk space for the change; nothing was done.
    #[error(
        "the disk is full for index {0}: delete items, tables or that index, or add disk space; `evenkeel status` \
         names the disk"
    )]
    IndexFull(String),
    /// There is no disk space for the stream record of a delete; nothing was done.
    #[error(
        "the disk is full, and this delete would add a record to the table's stream: {}, delete a table, or add disk \
         space",
        stream_advice(.table, *.is_global)
    )]
    StreamFull { table: Box<str>, is_global: bool },
    /// The partition belongs to an index, which only its base table writes.
    #[error("an index cannot be written directly; write to its table")]
    NotForClients,
    /// The table's replica in this region is joining its global table or being deleted; nothing was done.
    #[error("{NOT_SERVING}")]
    NotServing,
    /// The other regions have dropped this replica, so a write would reach none of them; nothing was done.
    #[error(
        "this replica was removed from its global table and is read-only; use another region, or run `evenkeel region \
         detach` to keep it as an ordinary table"
    )]
    Fenced,
    /// The WAL has failed, so the write's durability is unknown.
    #[error(transparent)]
    Log(#[from] storage::WalFailed),
    /// The image to be replaced could not be read; nothing was done.
    #[error(transparent)]
    Read(#[from] storage::ReadError),
    /// This kind of work has crashed the node for two tables; nothing was done.
    #[error("work of the kind `{}` is held back for all tables, because it panicked twice; see `evenkeel status`", .0.name())]
    HeldBack(storage::Activity),
}

/// Why a partition cannot take a write or command yet, although its engine could.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("the split must wait until all replicas of the partition are connected and up to date")]
    SplitMustWait,
    #[error("the catalogue is never split")]
    CatalogueSplit,
    #[error("a membership change or earlier entries of the partition are not yet durable on a quorum")]
    AwaitingQuorum,
    #[error("the new leader is still loading the partition's system rows")]
    LoadingSystemRows,
    #[error("TTL is paused until the other regions of the global table have caught up")]
    TtlPaused,
    #[error("transactions have locked too many items of the partition")]
    TooManyLocks,
    #[error("the partition's prepared transactions must end first")]
    AwaitingTransactions,
    #[error("the partition takes no new transactions while it waits to be split or deleted")]
    ClosedToTransactions,
    #[error("the table's indexes, stream or regions changed during the write")]
    TableChanged,
    #[error("the partition does not know yet that it belongs to an index")]
    NotAnIndex,
    #[error("the partition does not have its table's stream yet, which replication to other regions needs")]
    StreamMissing,
    #[error("the stream cannot be disabled while the partition replicates to other regions")]
    StreamInUse,
    #[error("the partition does not know yet that its table is global")]
    NotGlobal,
    #[error("the partition's link to that region has changed")]
    LinkOutdated,
    #[error("the rows from another region could not be merged, because the partition is busy")]
    MergeContended,
}

impl From<storage::Refused> for WriteError {
    fn from(refused: storage::Refused) -> Self {
        WriteError::Refused(refused)
    }
}

/// How to free the disk space of a table's stream. A global table cannot disable it.
fn stream_advice(table: &str, is_global: bool) -> String {
    let discard = format!("`evenkeel table discard-stream {table}`");
    if is_global {
        format!("alternate between discarding its records ({discard}) and deleting single items")
    } else {
        format!("disable the stream and discard its records (`evenkeel table stream {table} off`, {discard})")
    }
}

impl WriteError {
    /// The suggested delay, if the engine or the partition could not take the write yet.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            WriteError::Refused(refused) => refused.retry_after(),
            WriteError::NotReady(_) | WriteError::Shortage(_) => Some(NOT_READY_DELAY),
            WriteError::QuorumFull | WriteError::IndexFull(_) | WriteError::StreamFull { .. } => {
                storage::Refused::DiskFull.retry_after()
            }
            _ => None,
        }
    }

    /// The shortage that has caused it, if waiting can end that.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            WriteError::Shortage(shortage) => Some(*shortage),
            WriteError::Refused(refused) => refused.shortage(),
            WriteError::LacksReplica { .. } => Some(Shortage::LogReplica),
            _ => None,
        }
    }

    /// Whether the write was rejected for lack of disk space, here or downstream.
    pub fn is_disk_full(&self) -> bool {
        matches!(
            self,
            WriteError::Refused(storage::Refused::DiskFull | storage::Refused::StreamFull)
                | WriteError::QuorumFull
                | WriteError::IndexFull(_)
                | WriteError::StreamFull { .. }
        )
    }

    /// Converts the error of a read that a write depends on.
    pub(crate) fn from_read(error: ReadError) -> WriteError {
        match error {
            ReadError::NotOwned(id) => WriteError::NotOwned(id),
            ReadError::NotLeader(redirect) => WriteError::NotLeader(redirect),
            ReadError::Item(error) => WriteError::Item(error),
            ReadError::Panicked(panicked) => WriteError::Panicked(panicked),
            ReadError::Engine(error) => WriteError::Read(error),
            ReadError::Conflict => WriteError::Conflict,
            ReadError::NotCaughtUp => NotReady::LoadingSystemRows.into(),
            ReadError::NotServing => WriteError::NotServing,
            ReadError::TooLarge(bytes) => WriteError::Item(ItemError::TooLarge(bytes)),
        }
    }
}

impl From<WriteFault> for WriteError {
    fn from(fault: WriteFault) -> Self {
        WriteError::IndexKey(Box::new(fault))
    }
}

impl From<Redirect> for WriteError {
    fn from(redirect: Redirect) -> Self {
        WriteError::NotLeader(Box::new(redirect))
    }
}

impl From<Redirect> for ReadError {
    fn from(redirect: Redirect) -> Self {
        ReadError::NotLeader(Box::new(redirect))
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Panicked(#[from] Panicked),
    /// This partition does not own the key or range: the client's map is outdated.
    #[error("the key is not in the range of partition {0}; look the partition up again")]
    NotOwned(PartitionId),
    /// This member does not lead, lacks the lease, or has no items.
    #[error("this replica cannot serve the read: {0}")]
    NotLeader(Box<Redirect>),
    #[error(transparent)]
    Item(#[from] ItemError),
    #[error(transparent)]
    Engine(#[from] storage::ReadError),
    /// A transaction has locked one of the items.
    #[error("a transaction is in progress for the item")]
    Conflict,
    /// The leader is still loading its state; retry shortly.
    #[error("the new leader is still loading the partition's system rows; retry shortly")]
    NotCaughtUp,
    /// The table's replica in this region is joining its global table or being deleted; nothing was done.
    #[error("{NOT_SERVING}")]
    NotServing,
    /// The total size of a transactional read exceeds the limit.
    #[error("a transactional read of {0} bytes exceeds the limit of {TRANSACTION_BYTES_MAX} bytes")]
    TooLarge(usize),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum CreateError {
    /// The row does not describe the partition.
    #[error("the row of partition {partition} is malformed: {reason}")]
    Row { partition: PartitionId, reason: String },
    /// A later generation of the partition is already here.
    #[error("partition {partition} is at generation {here}; generation {asked} is stale")]
    Generation {
        partition: PartitionId,
        here: Generation,
        /// The requested generation.
        asked: Generation,
    },
    /// The member may have existed here before and lost its promises.
    #[error(
        "replica id {member} of partition {partition} may have been used on this shard before; a new id is \
         required"
    )]
    Forgotten { partition: PartitionId, member: MemberId },
    /// An earlier member is here. It may still be a voter, or not know yet that it was replaced.
    #[error(
        "replaced replica {here} of partition {partition} is still on this shard; retry creating replica \
         {asked} shortly"
    )]
    Present {
        partition: PartitionId,
        /// The existing member's id.
        here: MemberId,
        /// The new member's id.
        asked: MemberId,
    },
    /// A quarantined replica is here, and only an operator may give it up.
    #[error("the replica of partition {partition} here is quarantined")]
    Quarantined { partition: PartitionId },
    /// An earlier command is still loading the partition's initial data.
    #[error("partition {partition} is already being restored on this shard")]
    Restoring { partition: PartitionId },
    /// A restored partition must not be created empty.
    #[error("partition {partition} requires initial data, but none was provided")]
    NeedsContent { partition: PartitionId },
    #[error(transparent)]
    Engine(#[from] storage::PartitionError),
    /// Its initial data could not be stored.
    #[error(transparent)]
    Load(#[from] storage::LoadError),
}

/// Why a broken replica was not returned to service without its lost records.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecoverError {
    /// The local replica is not broken.
    #[error("partition {0} is intact on this shard: there is no loss to accept")]
    Intact(PartitionId),
    #[error(
        "partition {0} is quarantined here: run `evenkeel partition release {0}` on this node and restart it"
    )]
    Quarantined(PartitionId),
    #[error("partition {0} has other replicas: this one is rebuilt from them once a majority is up")]
    HasOthers(PartitionId),
    /// The last replica has no complete data.
    #[error(
        "the last replica of partition {0} is damaged or has no items; restore its table from the archive"
    )]
    Incomplete(PartitionId),
    #[error("there is no partition {0}")]
    Unknown(PartitionId),
    /// The description it would resume with is malformed.
    #[error(transparent)]
    Row(#[from] CreateError),
    /// The checkpoint failed; the replica is unchanged.
    #[error(transparent)]
    Checkpoint(#[from] storage::CheckpointError),
}

/// Why a shard's partitions could not be opened after recovery.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// A partition's own description is not readable although its checksum was right.
    #[error("partition {partition} is recorded with a malformed row: {reason}")]
    Row { partition: PartitionId, reason: String },
}

impl From<(PartitionId, InvalidRow)> for CreateError {
    fn from((partition, fault): (PartitionId, InvalidRow)) -> Self {
        CreateError::Row { partition, reason: fault.0 }
    }
}

impl From<(PartitionId, InvalidRow)> for OpenError {
    fn from((partition, fault): (PartitionId, InvalidRow)) -> Self {
        OpenError::Row { partition, reason: fault.0 }
    }
}

#[derive(Debug)]
pub struct InvalidRow(pub String);

impl From<ItemError> for InvalidRow {
    fn from(error: ItemError) -> Self {
        InvalidRow(error.to_string())
    }
}

impl From<RowError> for InvalidRow {
    fn from(error: RowError) -> Self {
        InvalidRow(error.to_string())
    }
}
