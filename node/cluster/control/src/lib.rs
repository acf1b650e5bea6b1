//! The control plane. It creates, updates and deletes tables, and runs with the leader of partition 0.
//!
//! The catalogue holds the desired state, and shards are reconciled with it. Creating a table writes its partition
//! rows, then its own row as CREATING, which is the commit point. A task then creates the replicas and sets the row to
//! ACTIVE once each partition has a majority. Missing replicas are recorded in the partition row and created when their
//! nodes return. Deletion sets the row to DELETING, drops the replicas, and removes the rows once a majority of each
//! partition is dropped. Every step is idempotent, and each new leader resumes unfinished work. Partition rows without
//! a table, left by unreachable replicas or by a crash before the commit point, are garbage-collected.
//!
//! CreateTable and DeleteTable respond on completion or after a timeout, in which case the work continues. An
//! unreachable node blocks neither.
//!
//! Partitions are split at their leaders' request (`splits/requests.rs`, `splits.rs`).
//!
//! A table can be restored from an archive (`restores.rs`). Restores and backups need all its partitions archived as of
//! one time (`backups/restore_points.rs`, `backups.rs`).
//!
//! Table features are stored in the table row too (`tables/validation/features.rs`). A global index is a hidden table
//! that is created, backfilled and deleted in steps (`tables/indexes.rs`).
//!
//! A global table has a reconciler that keeps it in step with the other regions (`replicas.rs`).
//!
//! Changes are made under locks (`catalogue/locks.rs`), each within one leader term. No lock is held during calls to
//! shards. Reads and writes continue while the control plane is down.
//!
//! This crate uses no sockets. It reaches remote replicas through the [`Members`] trait and local ones through
//! [`commands`], and gets time and randomness from the `Runtime`.

mod agent;
mod background;
mod backups;
mod catalogue;
pub mod commands;
mod control;
mod drop_guard;
mod groups;
mod health;
pub mod heartbeat;
mod host;
mod limits;
mod members;
pub mod metadata;
pub mod mutants;
mod nodes;
pub mod placement;
pub mod registration;
mod registry;
mod repair;
mod replicas;
mod restores;
mod resume;
mod security;
pub mod simulation;
mod slices;
mod splits;
mod tables;
mod users;

pub use agent::log_replicas::replace_failed_members;
pub use agent::orphans::clean_up_orphans;
pub use agent::reconfiguration::{Reconfigurator, ReconfigureError};
pub use backups::earliest_ms;
pub use catalogue::audit::TRAIL_BYTES_MAX;
pub use control::{Control, ControlParts};
pub use drop_guard::DropGuard;
pub use health::census::Overview;
pub use health::{Monitor, Sample};
pub use limits::{HEARTBEAT_INTERVAL, NODE_DOWN_AFTER, REGISTER_PAUSE, REGISTER_REMINDER, REGISTER_TIMEOUT};
pub use members::{CallError, MemberState, Members, Reply};
pub use nodes::Nodes;
pub use registry::reports::{KnownNode, Reports};
pub use replicas::{RegionReply, Regions};

use evenkeel_model::catalogue::TableStatus;
use evenkeel_model::{NodeId, PartitionId};
use evenkeel_partition::{CreateError, ReadError, WriteError};
use tokio::sync::oneshot;

/// Why a table was not created, changed or deleted.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ControlError {
    /// The request is malformed.
    #[error("{0}")]
    Invalid(String),
    /// The table already exists.
    #[error("table {0} already exists")]
    Exists(String),
    /// The table does not exist.
    #[error("table {0} does not exist")]
    NotFound(String),
    /// The table is being created or deleted.
    #[error("table {name} is {}", status.name())]
    InUse {
        /// The table.
        name: String,
        /// Its current status.
        status: TableStatus,
    },
    /// One of the table's global indexes is being created or deleted.
    #[error("an index of table {0} is being created or deleted; wait for that to finish")]
    IndexInProgress(String),
    /// A global table is being changed, or a region that the request needs is unreachable.
    #[error("{0}")]
    Busy(String),
    /// The user already exists.
    #[error("user {0} already exists")]
    UserExists(String),
    /// The user does not exist.
    #[error("user {0} does not exist")]
    UserNotFound(String),
    /// Deletion protection is on.
    #[error("table {0} is protected against deletion")]
    Protected(String),
    /// A node's disk differs from the registered one.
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
    /// There is no such node.
    #[error("node {0} does not exist; see `evenkeel node list`")]
    NodeNotFound(NodeId),
    /// A node is still needed.
    #[error("node {node} cannot be removed: {reason}")]
    NodeInUse {
        /// The node.
        node: NodeId,
        /// What it is needed for, and what to do about that.
        reason: String,
    },
    /// An attempt to reuse a removed node.
    #[error(
        "node {0} was permanently removed from the cluster; give the machine a fresh id and an empty directory"
    )]
    Removed(NodeId),
    /// An attempt to reuse a replaced node.
    #[error("node {node} was permanently replaced by node {successor}; its data is stale, and cannot rejoin")]
    Replaced {
        /// The node.
        node: NodeId,
        /// Its replacement.
        successor: NodeId,
    },
    /// The cluster does not support the operation.
    #[error("{0}")]
    Unsupported(String),
    /// The operation outlasted the caller's timeout. A retry resumes it.
    #[error("{0}")]
    InProgress(String),
    /// A catalogue row cannot be decoded.
    #[error("the catalogue's row {key} cannot be read: {reason}")]
    Malformed {
        /// Which row.
        key: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The catalogue could not be written.
    #[error("the catalogue could not be written: {0}")]
    Write(#[from] WriteError),
    /// The catalogue could not be read.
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
    /// The catalogue could not be read or written.
    #[error(transparent)]
    Catalogue(#[from] ControlError),
    /// A node has not registered yet, so its disk is unknown.
    #[error("node {0} has not registered yet")]
    Unregistered(NodeId),
    /// A node is unreachable.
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

/// Resolves when a background task completes, or with an error if another leader must finish it.
type Completion = oneshot::Receiver<()>;
