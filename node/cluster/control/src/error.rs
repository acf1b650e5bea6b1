//! The errors of requests and of background steps.

use crate::members::CallError;
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::{NodeId, PartitionId};
use evenkeel_partition::{CreateError, ReadError, WriteError};

/// Why a table was not created, changed or deleted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ControlError {
    #[error("{0}")]
    Invalid(String),
    /// The request needs formats that the cluster has not adopted yet.
    #[error("{0}")]
    UpgradeUnfinished(String),
    /// A region has not authorized the change to its replica of a global table.
    #[error("{0}")]
    ReplicaDenied(String),
    #[error("table {0} already exists")]
    Exists(String),
    #[error("table {0} does not exist")]
    NotFound(String),
    #[error("table {name} is {}", status.name())]
    InUse { name: String, status: TableStatus },
    /// One of the table's global indexes is being created or deleted.
    #[error("an index of table {0} is being created or deleted; wait for that to finish")]
    IndexInProgress(String),
    /// A global table is being changed, or a region that the request needs is unreachable.
    #[error("{0}")]
    Busy(String),
    #[error("user {0} already exists")]
    UserExists(String),
    #[error("user {0} does not exist")]
    UserNotFound(String),
    #[error("table {0} is protected against deletion")]
    Protected(String),
    #[error(
        "node {0} is registered with a different disk, whose Paxos promises are lost. Give the node a fresh \
         id, an empty directory and `replaces = {0}`"
    )]
    OtherDisk(NodeId),
    /// A node without encryption tries to join an encrypted cluster.
    #[error(
        "the cluster is encrypted, but node {0} is not. Give it the [encryption] section of the other nodes, and an \
         empty data directory"
    )]
    PlaintextNode(NodeId),
    #[error("node {0} does not exist; see `evenkeel node list`")]
    NodeNotFound(NodeId),
    #[error("node {node} cannot be removed: {reason}")]
    NodeInUse {
        node: NodeId,
        /// What it is needed for, and what to do about that.
        reason: String,
    },
    #[error(
        "node {0} was permanently removed from the cluster; give the machine a fresh id and an empty directory"
    )]
    Removed(NodeId),
    #[error("node {node} was permanently replaced by node {successor}; its data is stale, and cannot rejoin")]
    Replaced { node: NodeId, successor: NodeId },
    /// The cluster does not support the operation.
    #[error("{0}")]
    Unsupported(String),
    /// The operation needs an archive, and a node has none.
    #[error("{0}")]
    NoArchive(String),
    /// A table with point-in-time recovery is not deleted, because its system backup is not stored.
    #[error(
        "table {name} cannot be backed up before it is deleted ({reason}); try again later, or disable point-in-time \
         recovery to delete it without a backup"
    )]
    NoFinalBackup {
        name: String,
        reason: String,
        /// Whether the backup continues, so that the next attempt of the call may find it stored.
        is_pending: bool,
    },
    /// The operation outlasted the caller's timeout. A retry resumes it.
    #[error("{0}")]
    InProgress(String),
    #[error("the catalogue's row {key} cannot be read: {reason}")]
    Malformed { key: String, reason: String },
    #[error("the catalogue could not be written: {0}")]
    Write(#[from] WriteError),
    #[error("the catalogue could not be read: {0}")]
    Read(#[from] ReadError),
}

/// Why a shard could not be reconciled with the catalogue.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StepError {
    /// A call to another shard failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The operation failed on this shard.
    #[error(transparent)]
    Local(#[from] CreateError),
    #[error(transparent)]
    Catalogue(#[from] ControlError),
    /// A node has not registered yet, so its disk is unknown.
    #[error("node {0} has not registered yet")]
    Unregistered(NodeId),
    #[error("node {0} is unreachable")]
    Away(NodeId),
    /// Half of a new group's initial members can never be created.
    #[error("partition {0} lost its replicas during creation")]
    Lost(PartitionId),
    /// A group has not caught up with the catalogue yet.
    #[error("{0}")]
    Waiting(String),
    /// The archive cannot supply a partition's initial data.
    #[error("{0}")]
    NoContent(String),
}

/// The error for a group that must be retried later.
pub(crate) fn waiting(row: &PartitionRow, reason: &str) -> StepError {
    StepError::Waiting(format!("partition {}: {reason}", row.id))
}
