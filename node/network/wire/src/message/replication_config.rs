//! Delivery of a global table's replication configuration to its partitions.

use evenkeel_model::global::ReplicationConfig;
use evenkeel_model::{Generation, PartitionId, Timestamp};
use rkyv::{Archive, Deserialize, Serialize};

/// Sends the configuration to a partition's leader. Returns [`ReplicationConfigured`] once the group has chosen it or a
/// newer one.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ConfigureReplication {
    pub partition: PartitionId,
    pub generation: Generation,
    pub config: ReplicationConfig,
}

/// The response to [`ConfigureReplication`].
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationConfigured {
    /// No local write so far has a later entry timestamp.
    pub last_write: Timestamp,
}

evenkeel_model::from_archived!(ArchivedConfigureReplication as ConfigureReplication);
