//! The periodic requests of a node's shards to one remote shard, combined in one message.

use rkyv::{Archive, Serialize};

/// [`HealthReport`](super::HealthReport)s or [`TakeShares`](super::TakeShares) requests, handled in order.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RequestBatch {
    /// Complete frames.
    pub frames: Vec<Vec<u8>>,
}

/// The responses to a [`RequestBatch`], in the same order. A cluster map is included once, and also applies to all
/// later heartbeats of the batch.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ResponseBatch {
    /// Complete frames.
    pub frames: Vec<Vec<u8>>,
}
