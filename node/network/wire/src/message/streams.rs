//! Requests about one stream of a table, which may be a retired one.

use evenkeel_model::{Generation, PartitionId};
use rkyv::{Archive, Serialize};

/// Lists a stream's shards in one partition. The response is a [`FeedState`](super::FeedState) without index cursors.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListStreamShards {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The version of the table's row that enabled the stream.
    pub stream: u64,
}

/// Finds the feed position of a time, and the trim point. The response is [`Changes`](super::Changes) without rows.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeekStream {
    /// The partition that has the feed.
    pub partition: PartitionId,
    pub generation: Generation,
    /// The version of the table's row that enabled the stream.
    pub stream: u64,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
}
