//! The shards that have lost WAL records.

use crate::catalogue::Tenure;
use evenkeel_model::PartitionId;
use std::collections::HashSet;

/// Repair progress for a shard's replicas, in one incarnation of its node.
pub(crate) struct RejoinProgress {
    pub tenure: Tenure,
    pub incarnation: u64,
    /// Partitions from this id on postdate the loss, so the shard cannot have lost them. `None` until known.
    pub fresh: Option<PartitionId>,
    pub is_done: bool,
    /// When the shard first reported its loss, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// The partitions whose replica here is known to be lost, and is not replaced yet.
    pub lost: HashSet<PartitionId>,
}
