//! Change feed messages: from a partition to its global indexes and to stream readers. Also local index requests.

use super::{Range, Row};
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::{Generation, PartitionId, Slot, TableId};
use rkyv::with::{InlineAsBox, Map};
use rkyv::{Archive, Deserialize, Serialize};

/// Sends a global index partition the row updates for a feed's changes after `after`. They are applied only if that
/// matches the partition's cursor. [`ChangesAck`] always returns the current cursor.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct TakeChanges<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    pub feed: u64,
    /// The slot before the first change.
    pub after: Slot,
    /// The slot of the last one.
    pub upto: Slot,
    /// The row updates, one per key.
    pub rows: Vec<IndexRow<'a>>,
}

/// An update of one index row.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct IndexRow<'a> {
    /// Its encoded key.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
    /// The row, in an item format that the receiver reads; `None` deletes it.
    #[rkyv(with = Map<InlineAsBox>)]
    pub item: Option<&'a [u8]>,
}

/// The response to [`TakeChanges`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct ChangesAck {
    /// The last slot of the feed that the partition has, durably.
    pub upto: Slot,
}

/// Asks the leader of a partition's group about its feed.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskFeed {
    pub partition: PartitionId,
    pub generation: Generation,
}

/// The response to [`AskFeed`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedState {
    pub feed: u64,
    /// The lower bound of the partition that has it.
    pub lower: Vec<u8>,
    /// The slot of its last change.
    pub end: Slot,
    /// The progress of each global index.
    pub sent: Vec<IndexCursorState>,
    /// The shards of the table's stream that can be read there, oldest first.
    pub shards: Vec<ShardState>,
}

/// A global index's progress in a feed.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexCursorState {
    /// The index: its hidden table.
    pub index: TableId,
    /// The last slot that it has.
    pub upto: Slot,
    /// Whether its backfill is complete.
    pub is_filled: bool,
}

/// A shard of a stream.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardState {
    /// The partition that wrote its records.
    pub partition: PartitionId,
    /// The parent partition, if it had records.
    pub parent: Option<PartitionId>,
    /// Its records follow this slot.
    pub begins: Slot,
    /// Its last slot, if the partition was split.
    pub ends: Option<Slot>,
    /// The earliest possible record time, in Unix milliseconds.
    pub began_ms: u64,
}

/// Reads records of a stream's shard.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadChanges {
    /// The partition that has the feed.
    pub partition: PartitionId,
    pub generation: Generation,
    /// The version of the table's row that switched the stream on.
    pub stream: u64,
    /// The first record to read.
    pub from: FeedPosition,
    /// The slot after the shard's last record, if it has ended.
    pub before: Option<Slot>,
    /// Maximum number of records.
    pub records_max: u32,
    /// Maximum in-memory size of the records.
    pub bytes_max: u32,
}

/// The response to [`ReadChanges`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Changes<'a> {
    /// The position to resume from; `None` if the shard has ended.
    pub next: Option<FeedPosition>,
    /// The oldest retained record.
    pub oldest: FeedPosition,
    /// The key and the image of each change, as `model::changes::Change::parse` reads it.
    pub rows: Vec<Row<'a>>,
}

/// [`Range`] of a local index. Its bounds are keys of the index (`model::index::in_local_index`). The response is a
/// [`Page`](super::Page).
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RangeOfIndex<'a> {
    pub range: Range<'a>,
    /// The id of the index.
    pub index: u8,
    /// Whether to return each row's full table item instead of its projection.
    pub whole: bool,
}

/// Requests the size of an item collection.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct WeighCollection<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The encoded key of one of the items.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// The response to [`WeighCollection`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct CollectionWeight {
    /// Items and their rows in local indexes, by DynamoDB's rules.
    pub bytes: u64,
}

evenkeel_model::from_archived!(
    ArchivedAskFeed as AskFeed,
    ArchivedFeedState as FeedState,
    ArchivedReadChanges as ReadChanges
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};

    const PARTITION: PartitionId = PartitionId(7);
    const GENERATION: Generation = Generation(2);

    #[test]
    fn feed_messages_round_trip() {
        let request = AskFeed { partition: PARTITION, generation: GENERATION };
        let frame = frame::open(encode(&request, 1, 0)).unwrap();
        assert_eq!(AskFeed::from(decode::<AskFeed>(&frame).unwrap()), request);
        let shard = ShardState {
            partition: PARTITION,
            parent: Some(PartitionId(6)),
            begins: Slot(3),
            ends: None,
            began_ms: 1 << 40,
        };
        let ended = ShardState { parent: None, ends: Some(Slot(9)), ..shard };
        let state = FeedState {
            feed: 5,
            lower: b"lower".to_vec(),
            end: Slot(8),
            sent: vec![IndexCursorState { index: TableId(9), upto: Slot(7), is_filled: true }],
            shards: vec![shard, ended],
        };
        let frame = frame::open(encode(&state, 1, 0)).unwrap();
        assert_eq!(FeedState::from(decode::<FeedState>(&frame).unwrap()), state);
    }

    #[test]
    fn stream_reads_carry_a_position() {
        let request = ReadChanges {
            partition: PARTITION,
            generation: GENERATION,
            stream: 1 << 50,
            from: FeedPosition { slot: Slot(4), ordinal: 3 },
            before: Some(Slot(9)),
            records_max: 1000,
            bytes_max: 1 << 20,
        };
        for request in [request, ReadChanges { before: None, ..request }] {
            let frame = frame::open(encode(&request, 1, 0)).unwrap();
            assert_eq!(ReadChanges::from(decode::<ReadChanges>(&frame).unwrap()), request);
        }
    }
}
