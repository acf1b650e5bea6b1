//! Engine errors.
//!
//! A rejection is backpressure: the call had no effect and may be retried. A WAL failure is a device fault and
//! permanent. Corruption is returned as a value, so that it reaches the operator.

use crate::tree::TreeError;
use evenkeel_cipher::KeyError;
use evenkeel_host::{DiskError, FileId};
use evenkeel_model::{ClusterId, Generation, NodeId, PartitionId, ShardId, Shortage};
use std::{fmt, time::Duration};

/// A write was rejected without effect. Retryable, except for [`TooLarge`](Refused::TooLarge).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The memtable budget is exhausted; deletes may exceed it a little.
    #[error("the memtables are full: {used} of {max} bytes are in use")]
    MemtableFull {
        /// Bytes in use once everything appended is applied.
        used: u64,
        max: u64,
    },
    /// A shared budget is nearly exhausted and this partition exceeds its share.
    #[error("the {of} are nearly full, and this partition uses {used} bytes, more than its share of {share}")]
    AboveShare {
        /// What is nearly full.
        of: SharedResource,
        /// Bytes of it that the partition uses.
        used: u64,
        /// The share reserved for each partition.
        share: u64,
    },
    /// The WAL is at its segment limit and none can be released.
    #[error("the WAL is full: {used} of {max} bytes are in use")]
    LogFull {
        /// Bytes of the segments in use.
        used: u64,
        max: u64,
    },
    /// The disk is full, although the budgets are not exhausted.
    #[error(
        "the disk is full: only deletes are accepted until space is freed; delete items or tables, or add disk \
         space; a table with a stream may reject deletes too; `evenkeel status` names the disk"
    )]
    DiskFull,
    /// The disk is too full for the stream record of a delete.
    #[error("the disk is too full for the stream record of this delete")]
    StreamFull,
    #[error("the WAL queue is full")]
    QueueFull,
    /// No flush frees the WAL space of entries that are not chosen yet, so a shard bounds them.
    #[error("too many writes on this shard are waiting for a quorum")]
    TooManyPending,
    /// A loaded or installed partition accepts records only once it is durable.
    #[error("the replica's new data is not durable yet")]
    Sealed,
    #[error("the next WAL segment is not ready")]
    SegmentNotReady,
    #[error(
        "the write takes {bytes} bytes in stored form, counting index rows, stream records and a returned old item; \
         the limit is {max}"
    )]
    TooLarge {
        /// The entry's size in the WAL.
        bytes: u64,
        max: u64,
    },
}

/// A resource shared by a shard's partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedResource {
    Memtables,
    /// WAL space.
    Log,
}

impl fmt::Display for SharedResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SharedResource::Memtables => "memtables",
            SharedResource::Log => "WAL segments",
        })
    }
}

impl Refused {
    /// Whether the write waits only for work that is under way, and not for space.
    pub fn is_busy(&self) -> bool {
        matches!(
            self,
            Refused::QueueFull | Refused::TooManyPending | Refused::Sealed | Refused::SegmentNotReady
        )
    }

    /// What the write would have to wait for. `None` if waiting does not help.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            Refused::QueueFull | Refused::SegmentNotReady => Some(Shortage::WalQueue),
            Refused::LogFull { .. } | Refused::AboveShare { of: SharedResource::Log, .. } => {
                Some(Shortage::WalSpace)
            }
            Refused::MemtableFull { .. }
            | Refused::AboveShare { of: SharedResource::Memtables, .. }
            | Refused::Sealed => Some(Shortage::Flush),
            Refused::TooManyPending => Some(Shortage::Quorum),
            Refused::DiskFull | Refused::StreamFull | Refused::TooLarge { .. } => None,
        }
    }

    /// Suggested retry delay; `None` if the error is permanent.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            // Time for a few frames to be written.
            Refused::QueueFull | Refused::TooManyPending | Refused::Sealed | Refused::SegmentNotReady => {
                Some(Duration::from_millis(5))
            }
            // Time for a flush to progress and free some memory.
            Refused::AboveShare { .. } | Refused::MemtableFull { .. } => Some(Duration::from_millis(20)),
            // Time for a flush and a checkpoint commit.
            Refused::LogFull { .. } => Some(Duration::from_millis(250)),
            // Time for disk space to be freed.
            Refused::DiskFull | Refused::StreamFull => Some(Duration::from_secs(1)),
            Refused::TooLarge { .. } => None,
        }
    }
}

/// The WAL has stopped permanently: a write or sync failed, so its on-disk state is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalFailed {
    #[error("the WAL has stopped: {0}")]
    Disk(#[from] DiskError),
    /// The engine was closed before the entry was durable.
    #[error("the WAL has stopped: it was closed")]
    Closed,
}

/// A partition could not be created or dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartitionError {
    /// It is there already, in this or another generation.
    #[error("partition {id} already exists, in generation {generation}")]
    Exists {
        id: PartitionId,
        /// The generation that is there.
        generation: Generation,
    },
    /// It is not there, or not in this generation.
    #[error("partition {id} does not exist in generation {generation}")]
    Unknown {
        id: PartitionId,
        /// The generation asked for.
        generation: Generation,
    },
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Log(#[from] WalFailed),
}

/// The WAL format upgrade failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Log(#[from] WalFailed),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("partition {id} is not on this shard")]
    Unknown { id: PartitionId },
    #[error(transparent)]
    Tree(#[from] TreeError),
}

/// A memtable has reached its limit of frozen generations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{max} immutable memtables are still in use")]
pub struct TooManyFrozen {
    pub max: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The configuration contradicts itself or the files.
    #[error("invalid WAL configuration: {reason}")]
    Config { reason: &'static str },
    #[error("{file} belongs to cluster {found}, not to {expected}")]
    WrongCluster {
        file: FileId,
        /// The cluster of this node.
        expected: ClusterId,
        /// The cluster that wrote the file.
        found: ClusterId,
    },
    #[error("{file} belongs to node {found}, not to {expected}")]
    WrongNode {
        file: FileId,
        /// This node.
        expected: NodeId,
        /// The node that wrote the file.
        found: NodeId,
    },
    #[error("{file} belongs to shard {found}, not to {expected}")]
    WrongShard {
        file: FileId,
        /// This shard.
        expected: ShardId,
        /// The shard that wrote the file, as stored.
        found: u32,
    },
    /// A frame or record is intact but has an unsupported format.
    #[error(
        "{file} at offset {offset}: {what} {found} is unknown to this version of \
         Evenkeel; nothing was changed: start the later version that wrote it"
    )]
    Unsupported {
        file: FileId,
        /// Offset of the frame in the file.
        offset: u64,
        /// Which field: `format version`, `record kind`, ...
        what: &'static str,
        found: u64,
    },
    #[error(
        "{file} at offset {offset} is intact but cannot be decrypted: {fault}; no data was changed: restore the \
         keyring that belongs to these files"
    )]
    Key {
        file: FileId,
        /// Offset of the frame or extent in the file.
        offset: u64,
        fault: KeyError,
    },
    /// The files are encrypted, and no keys were given.
    #[error(
        "{file} is encrypted, but no key was given; no data was changed: supply the node's root key and keyring"
    )]
    Encrypted { file: FileId },
    #[error(
        "{file} is not encrypted, and cannot be converted in place; no data was changed: start without \
         encryption, or replace the node with one on empty disks"
    )]
    NotEncrypted { file: FileId },
    /// Acknowledged data is corrupt or missing. Nothing was changed.
    #[error("{file} at offset {offset} is corrupt: expected {expected}, found {found}")]
    Corrupt {
        file: FileId,
        /// Offset of the damage in the file.
        offset: u64,
        /// What should be there.
        expected: String,
        /// What is there, and why something else is expected.
        found: String,
    },
}

impl OpenError {
    /// Whether the keys do not fit the files, which says nothing about damage.
    pub fn is_key_error(&self) -> bool {
        matches!(self, Self::Key { .. } | Self::Encrypted { .. } | Self::NotEncrypted { .. })
    }
}
