//! Requests about one stream of a table, which may be a retired one.

use evenkeel_model::changes::FeedPosition;
use evenkeel_model::{Generation, PartitionId};
use rkyv::{Archive, Deserialize, Serialize};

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

/// Discards the records of all streams in one partition, or polls their deletion. The response is [`StreamDiscarded`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct DiscardStream {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The name of the partition's table.
    pub table: String,
    /// With the [`trim_point`](StreamDiscarded::trim_point) of an earlier response, nothing more is discarded. After a
    /// split, the child with the same lower bound must be polled.
    pub poll: Option<FeedPosition>,
}

/// The response to [`DiscardStream`]: the records are durably discarded, and the leader deletes them in the background.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct StreamDiscarded {
    /// The records before this position are discarded.
    pub trim_point: FeedPosition,
    /// The first change before it that still takes space. `None` once all are durably deleted.
    pub remaining: Option<FeedPosition>,
    /// What has not received that change yet, such as `index byPort`.
    pub needed_by: Option<String>,
}

evenkeel_model::from_archived!(
    ArchivedDiscardStream as DiscardStream,
    ArchivedStreamDiscarded as StreamDiscarded
);
