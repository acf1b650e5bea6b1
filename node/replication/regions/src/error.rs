//! Why a partition rejects another region's request.

use evenkeel_partition::WriteError;

/// Why a partition did not serve a replication request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The partition has no peers.
    #[error("the table is not a global table in this region")]
    NotGlobal,
    /// The workers have not caught up with an election or a membership change.
    #[error("replication is starting on this partition; retry shortly")]
    Starting,
    /// The same batch or an overdue one is being merged.
    #[error("the partition is still merging earlier rows; retry shortly")]
    Merging,
    /// The sender is in another epoch.
    #[error("the sender is in membership epoch {sender}, the receiver in epoch {own}")]
    Epoch {
        /// The sender's epoch.
        sender: u64,
        /// The partition's.
        own: u64,
    },
    /// A region is not the replica that the request names.
    #[error("region {0} is not part of the global table")]
    NotMember(String),
    /// The replica may still lack old rows.
    #[error("the replica has not finished its first resync")]
    NoHorizon,
    /// Too many comparisons are requested.
    #[error("too many verifications of this table are running; wait for one to finish")]
    TooManyRuns,
    #[error(transparent)]
    Partition(#[from] WriteError),
}
