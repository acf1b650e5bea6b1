//! What can go wrong with a partition, and whose fault it was.

use crate::format::membership::Membership;
use evenkeel_expression::UpdateError;
use evenkeel_model::catalogue::RowError;
use evenkeel_model::index::IndexFault;
use evenkeel_model::limits::{COLLECTION_BYTES_MAX, TRANSACTION_BYTES_MAX};
use evenkeel_model::{Generation, ItemError, NodeId, PartitionId, Place};
use evenkeel_paxos::MemberId;
use evenkeel_storage as storage;
use std::fmt;

/// Where to ask instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// Who leads, if this member knows.
    pub leader: Option<MemberId>,
    /// The members.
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

/// Why a shard cannot go on. Its owner must end it and start it anew from what is durable.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Stopped {
    /// The log has stopped.
    #[error(transparent)]
    Log(#[from] storage::WalFailed),
    /// The page file has stopped.
    #[error(transparent)]
    Pages(#[from] storage::space::SpaceError),
    /// The disk has lost something that this core acknowledged and promised.
    #[error(
        "node {node} restarted from an outdated disk image: {known_to} has seen writes that its WAL lacks, \
         so its Paxos promises are lost. Give the node a fresh id, an empty directory and `replaces = \
         {node}`"
    )]
    OldCopy {
        /// The node.
        node: NodeId,
        /// The core that remembers more.
        known_to: Place,
    },
    /// Something that consensus decided to write down could not be written.
    #[error(
        "partition {partition} cannot persist committed entries: {refused}; free up space and restart the node"
    )]
    Refused {
        /// The partition.
        partition: PartitionId,
        /// Why.
        refused: storage::Refused,
    },
}

/// Why a write was not carried out.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteError {
    /// This partition does not own the key: the client's map is outdated.
    #[error("the key is not in the range of partition {0}; look the partition up again")]
    NotOwned(PartitionId),
    /// This member does not lead; nothing was done.
    #[error("this replica is not the leader: {0}")]
    NotLeader(Box<Redirect>),
    /// Leadership was lost while the write was under way: it may be chosen or not. Ask again, with the same
    /// token.
    #[error("the outcome of the write is unknown; retry it")]
    Unknown,
    /// The write was made, or may have been, but its outcome is forgotten. It is not made again.
    #[error(
        "the write may already have been applied, but its deduplication record has expired; it was not \
         applied again"
    )]
    Forgotten,
    /// The token is below the session's lowest unanswered sequence: this is a late duplicate of a write
    /// whose answer has arrived.
    #[error("the write is a duplicate of an acknowledged write")]
    Stale,
    /// The key is empty or over the limit.
    #[error("a key of {0} bytes is not between 1 and {max} bytes", max = evenkeel_model::limits::ENCODED_KEY_BYTES_MAX)]
    KeyBytes(usize),
    /// The item is malformed or over the limit.
    #[error(transparent)]
    Item(#[from] ItemError),
    /// The update cannot be made; nothing was written.
    #[error(transparent)]
    Update(#[from] UpdateError),
    /// Nothing was done; the same write may succeed later.
    #[error(transparent)]
    Refused(#[from] storage::Refused),
    /// Only one copy is up to date, and there is no room left to keep writes for another one. Nothing was done; the
    /// same write succeeds once there is another copy.
    #[error(
        "only one replica of the partition is up to date, and its backlog is {used} of {max} bytes; writes \
         resume when a second replica catches up, see `evenkeel status`"
    )]
    LacksCopy {
        /// Memory of the writes that wait.
        used: u64,
        /// How much they may take.
        max: u64,
    },
    /// A replica is catching up from a snapshot, and writes outpace it. Nothing was done; the write may be retried.
    #[error("writes to this partition are throttled while a replica catches up; retry shortly")]
    CatchingUp,
    /// A change of members or very many writes have to be chosen first, and too few copies have written them down yet.
    /// Nothing was done; the same write may succeed a moment later.
    #[error("too few replicas of the partition have persisted earlier writes; retry shortly")]
    Unchosen,
    /// A transaction is under way for the item; nothing was done.
    #[error("a transaction is in progress for the item")]
    Conflict,
    /// There would be too much data with the partition key; nothing was done.
    #[error("an item collection in a table with local indexes is limited to {COLLECTION_BYTES_MAX} bytes")]
    CollectionFull,
    /// The item cannot stand in an index of its table; nothing was done.
    #[error("{0}")]
    IndexKey(Box<IndexFault>),
    /// The index of this name lacks too many changes; nothing was done. The same write succeeds once it has caught up.
    #[error(
        "index {0} lags too far behind this partition; reduce the write rate or raise the index's throughput"
    )]
    Behind(String),
    /// The partition belongs to an index, whose rows only follow those of its table.
    #[error("an index cannot be written directly; write to its table")]
    NotForClients,
    /// The log has stopped: whether the write is durable is unknown.
    #[error(transparent)]
    Log(#[from] storage::WalFailed),
    /// The image to be replaced could not be read; nothing was done.
    #[error(transparent)]
    Read(#[from] storage::ReadError),
}

impl WriteError {
    /// The write's own error when a read that it depends on was not answered.
    pub(crate) fn from_read(error: ReadError) -> WriteError {
        match error {
            ReadError::NotOwned(id) => WriteError::NotOwned(id),
            ReadError::NotLeader(redirect) => WriteError::NotLeader(redirect),
            ReadError::Item(error) => WriteError::Item(error),
            ReadError::Engine(error) => WriteError::Read(error),
            ReadError::Conflict => WriteError::Conflict,
            ReadError::NotCaughtUp => WriteError::Refused(storage::Refused::Busy),
            ReadError::TooMuch(bytes) => WriteError::Item(ItemError::TooLarge(bytes)),
        }
    }
}

impl From<IndexFault> for WriteError {
    fn from(fault: IndexFault) -> Self {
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

/// Why a read was not answered.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// This partition does not own the key or range: the client's map is outdated.
    #[error("the key is not in the range of partition {0}; look the partition up again")]
    NotOwned(PartitionId),
    /// This member does not lead, or is not sure that it does, or has no items.
    #[error("this replica cannot serve the read: {0}")]
    NotLeader(Box<Redirect>),
    /// A stored item is malformed.
    #[error(transparent)]
    Item(#[from] ItemError),
    /// The engine could not read.
    #[error(transparent)]
    Engine(#[from] storage::ReadError),
    /// A transaction is under way for one of the items.
    #[error("a transaction is in progress for the item")]
    Conflict,
    /// This leader has yet to read what it needs to answer; ask again soon.
    #[error("the new leader is still loading the partition's system rows; retry shortly")]
    NotCaughtUp,
    /// The items that were to be read together are too large for that, by their sum.
    #[error("a transactional read of {0} bytes exceeds the limit of {TRANSACTION_BYTES_MAX} bytes")]
    TooMuch(usize),
}

/// Why a partition was not created.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CreateError {
    /// The row does not describe the partition.
    #[error("the row of partition {partition} is malformed: {reason}")]
    Row {
        /// The partition.
        partition: PartitionId,
        /// What is wrong with the row.
        reason: String,
    },
    /// A later life of the partition is here already.
    #[error("partition {partition} is at generation {here}; generation {asked} is stale")]
    Generation {
        /// The partition.
        partition: PartitionId,
        /// The generation that is here.
        here: Generation,
        /// The generation that was asked for.
        asked: Generation,
    },
    /// The member may have been here before, and its promises are forgotten.
    #[error(
        "replica id {member} of partition {partition} may have been used on this shard before; a new id is \
         required"
    )]
    Forgotten {
        /// The partition.
        partition: PartitionId,
        /// The number of the member.
        member: MemberId,
    },
    /// An earlier member is here. It may still count, or has not heard yet that it was replaced.
    #[error(
        "replaced replica {here} of partition {partition} is still on this shard; retry creating replica \
         {asked} shortly"
    )]
    Present {
        /// The partition.
        partition: PartitionId,
        /// The number of the member that is here.
        here: MemberId,
        /// The number of the new one.
        asked: MemberId,
    },
    /// A quarantined replica is here, and only an operator may give it up.
    #[error("the replica of partition {partition} here is quarantined")]
    Quarantined {
        /// The partition.
        partition: PartitionId,
    },
    /// The partition must not be made empty.
    #[error("partition {partition} requires initial data, but none was provided")]
    NeedsContent {
        /// The partition.
        partition: PartitionId,
    },
    /// The engine refused it.
    #[error(transparent)]
    Engine(#[from] storage::PartitionError),
    /// Its first content could not be stored.
    #[error(transparent)]
    Load(#[from] storage::LoadError),
}

/// Why a broken copy was not put back into service without its lost records.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RecoverError {
    /// The copy here is not broken.
    #[error("partition {0} is intact on this shard: there is no loss to accept")]
    Whole(PartitionId),
    /// The replica is quarantined.
    #[error(
        "partition {0} is quarantined here: run `evenkeel partition release {0}` on this node and restart it"
    )]
    Quarantined(PartitionId),
    /// The partition has other copies.
    #[error("partition {0} has other replicas: this one is rebuilt from them once a majority is up")]
    HasOthers(PartitionId),
    /// There is no such partition.
    #[error("there is no partition {0}")]
    Unknown(PartitionId),
    /// The description it would go on with is malformed.
    #[error(transparent)]
    Row(#[from] CreateError),
    /// It could not be written down; the copy is as it was.
    #[error(transparent)]
    Checkpoint(#[from] storage::CheckpointError),
}

/// Why a shard's partitions could not be taken up after recovery.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// A partition's own description is not readable although its checksum was right.
    #[error("partition {partition} is recorded with a malformed row: {reason}")]
    Row {
        /// The partition.
        partition: PartitionId,
        /// What is wrong with the row.
        reason: String,
    },
}

impl From<(PartitionId, RowFault)> for CreateError {
    fn from((partition, fault): (PartitionId, RowFault)) -> Self {
        CreateError::Row { partition, reason: fault.0 }
    }
}

impl From<(PartitionId, RowFault)> for OpenError {
    fn from((partition, fault): (PartitionId, RowFault)) -> Self {
        OpenError::Row { partition, reason: fault.0 }
    }
}

/// What is wrong with a partition's row, in words.
#[derive(Debug)]
pub struct RowFault(pub String);

impl From<ItemError> for RowFault {
    fn from(error: ItemError) -> Self {
        RowFault(error.to_string())
    }
}

impl From<RowError> for RowFault {
    fn from(error: RowError) -> Self {
        RowFault(error.to_string())
    }
}
