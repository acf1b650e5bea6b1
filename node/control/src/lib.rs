//! The control plane. It creates, changes and deletes tables, and runs beside the member that leads partition 0.
//!
//! The catalogue is the plan, and the shards follow it. Creating a table writes its partitions' rows, then its own row
//! as CREATING; that row is the point of no return. A task then tells the shards, and turns the row ACTIVE once a
//! majority of each partition's members is made. The missing members are noted in the partition's row, and made when
//! their nodes are back. Deleting turns the row DELETING, tells the shards, and removes the rows once a majority of
//! each partition's members is dropped. Every step may be repeated, and each new leader finishes what was left half
//! done. Some partition rows have no table: those of members that were away, and those from a crash before the point of
//! no return. They are swept.
//!
//! CreateTable and DeleteTable answer when the work is done, or after a while if it takes longer; the work goes on
//! then. A node that is away holds up neither.
//!
//! Partitions are split as their leaders wish (`splits/requests.rs`, `splits.rs`).
//!
//! A table can begin with content from an archive (`restores.rs`). For that, and for backups, the archive has to have all
//! its partitions as of one time (`backups/restore_points.rs`, `backups.rs`).
//!
//! What partitions do besides keeping items stands in the row of their table too (`tables/validation/features.rs`). A global index is a hidden
//! table, which is made, filled and deleted in steps (`tables/indexes.rs`).
//!
//! Changes are made in turns (`catalogue/locks.rs`), each within one reign. No turn is held while shards are told. If the control
//! plane is down, reads and writes go on.
//!
//! This crate decides, and knows no socket: it reaches members on other shards by the trait [`Members`], those on its
//! own shard by the functions of [`orders`], and has time and randomness from the `Runtime`.

mod agent;
mod background;
mod backups;
mod catalogue;
mod control;
mod drop_guard;
mod groups;
mod health;
mod host;
pub mod joining;
mod limits;
mod members;
pub mod metadata;
pub mod mistakes;
mod nodes;
pub mod orders;
pub mod placement;
mod registry;
mod repair;
pub mod reporting;
mod restores;
mod resume;
mod splits;
mod tables;
mod users;

pub use agent::log_replicas::stand_in_for_failed;
pub use agent::orphans::see_to_strangers;
pub use agent::reconfiguration::{Succession, Unfinished};
pub use backups::earliest_ms;
pub use control::{Control, ControlParts};
pub use drop_guard::DropGuard;
pub use health::census::Overview;
pub use health::{Monitor, Sample};
pub use limits::NODE_DOWN_AFTER;
pub use members::{CallError, MemberState, Members, Reply};
pub use nodes::Nodes;
pub use registry::reports::{KnownNode, Reports};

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
    /// There is a table of this name.
    #[error("table {0} already exists")]
    Exists(String),
    /// There is no table of this name.
    #[error("table {0} does not exist")]
    NotFound(String),
    /// The table is being created or deleted.
    #[error("table {name} is {}", status.name())]
    InUse {
        /// The table.
        name: String,
        /// What it is in the middle of.
        status: TableStatus,
    },
    /// One of the table's global indexes is being made or deleted.
    #[error("an index of table {0} is being created or deleted; wait for that to finish")]
    IndexUnderWay(String),
    /// There is a user of this name.
    #[error("user {0} already exists")]
    UserExists(String),
    /// There is no user of this name.
    #[error("user {0} does not exist")]
    UserNotFound(String),
    /// Deletion protection is on.
    #[error("table {0} is protected against deletion")]
    Protected(String),
    /// A node has come with a disk that is not the one on record.
    #[error(
        "node {0} is registered with a different disk, whose Paxos promises are lost. Give the node a fresh \
         id, an empty directory and `replaces = {0}`"
    )]
    OtherDisk(NodeId),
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
    /// A node that was removed is to be used again.
    #[error(
        "node {0} was permanently removed from the cluster; give the machine a fresh id and an empty directory"
    )]
    Removed(NodeId),
    /// A node that another one has replaced is to be used again.
    #[error("node {node} was permanently replaced by node {heir}")]
    Replaced {
        /// The node.
        node: NodeId,
        /// The one in its place.
        heir: NodeId,
    },
    /// The cluster cannot do this.
    #[error("{0}")]
    Unsupported(String),
    /// It takes longer than the caller waits. The next attempt goes on from there.
    #[error("{0}")]
    UnderWay(String),
    /// A row of the catalogue cannot be understood.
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

/// Why a shard did not do what the catalogue says.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum StepError {
    /// Another shard could not be told.
    #[error(transparent)]
    Call(#[from] CallError),
    /// This shard could not do it.
    #[error(transparent)]
    Local(#[from] CreateError),
    /// The catalogue could not be read or written.
    #[error(transparent)]
    Catalogue(#[from] ControlError),
    /// A node has not registered yet, so nobody knows its disk.
    #[error("node {0} has not registered yet")]
    Unregistered(NodeId),
    /// A node is away.
    #[error("node {0} is unreachable")]
    Away(NodeId),
    /// Half of the founders of a new group can never be made.
    #[error("partition {0} lost its replicas during creation")]
    Lost(PartitionId),
    /// A group has not caught up with the catalogue yet.
    #[error("{0}")]
    Waiting(String),
    /// The archive does not give a partition its first content.
    #[error("{0}")]
    NoContent(String),
}

/// Resolves when work in the background is done; with an error if another leader has to finish it.
type Finished = oneshot::Receiver<()>;
