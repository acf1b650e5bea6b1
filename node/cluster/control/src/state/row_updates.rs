//! Membership changes that are not in the partition rows yet.

use crate::catalogue::Tenure;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{Generation, PartitionId, ReplicaDescriptor};
use std::cell::RefCell;
use tokio::sync::Mutex;

/// A group's new members, with the tenure and the generation in which they were read.
pub(crate) type RowUpdate = (Tenure, Generation, Vec<ReplicaDescriptor>);

/// Row updates that wait for the catalogue lock. Thousands of steps may end at once, so they are written in batches.
#[derive(Default)]
pub(crate) struct RowUpdates {
    pub waiting: RefCell<SortedMap<PartitionId, RowUpdate>>,
    /// Only its holder queues for the catalogue lock, so other changes wait for at most one batch.
    pub writer: Mutex<()>,
}
