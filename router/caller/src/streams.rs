//! The stream reader: lists a partition's stream shards, and reads their records.
//!
//! A feed is identified by the lower bound of its partition, because the left child of a split continues it. A cached
//! route that owns that key may predate the split that began the feed, but nodes reject a read of a split partition.

use crate::join::alongside;
use crate::{
    Caller, Destination, Effect, Error, LaneChoice, Options, Request, RequestWriter, Route, StoredItem,
    Transport,
};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{PartitionId, Slot};
use evenkeel_wire::message::{
    ArchivedRow, AskFeed, Changes, DiscardStream, FeedState, ListStreamShards, ReadChanges, ShardState,
    StreamDiscarded,
};
use evenkeel_wire::{DecodeError, Frame, decode};

/// Bytes of a [`FeedPosition`] in a key.
const POSITION_BYTES: usize = 10;

/// A partition's inclusive lower and exclusive upper bound.
type Bounds = (Vec<u8>, Option<Vec<u8>>);

/// A stream shard: the records written by one partition within a few hours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedShard {
    /// The lower bound of the partition that now stores the records. Reads are routed by this key.
    pub lower: Vec<u8>,
    /// The shard's id. The first shard of a partition has the partition's id.
    pub partition: PartitionId,
    /// The id of the parent shard, which must be read first.
    pub parent: Option<PartitionId>,
    /// The records start after this slot.
    pub begins: Slot,
    /// The slot at which the shard ends, if it is closed.
    pub ends: Option<Slot>,
    /// There were no records after this slot at the time of the request.
    pub last: Slot,
    /// The earliest possible record time, in Unix milliseconds.
    pub began_ms: u64,
}

/// Records of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedPage {
    /// Where to resume; `None` if the shard has ended.
    pub next: Option<FeedPosition>,
    /// The oldest retained record.
    pub oldest: FeedPosition,
    /// The changes and their positions, for [`Change::parse`](evenkeel_model::changes::Change::parse).
    pub changes: Vec<(FeedPosition, StoredItem)>,
}

impl<T: Transport> Caller<'_, T> {
    /// The key range of the partition that owns a key, and its shards of the row's stream, even if that was replaced
    /// since.
    pub async fn list_shards(
        self,
        table: &TableRow,
        key: &[u8],
        options: Options<'_, T>,
    ) -> Result<(Bounds, Vec<FeedShard>), Error> {
        let request = DescribeFeed { table, key, stream: table.features.stream.map(|stream| stream.since) };
        let (bounds, feed) = self.call(&request, options).await?;
        Ok((bounds, feed.shards.iter().map(|state| listed_shard(state, &feed)).collect()))
    }

    /// The current state of a shard; `None` if it is no longer listed.
    pub async fn refresh_shard(
        self,
        table: &TableRow,
        shard: &FeedShard,
        options: Options<'_, T>,
    ) -> Result<Option<FeedShard>, Error> {
        let ((lower, _), shards) = self.list_shards(table, &shard.lower, options).await?;
        // In another partition's list the shard would be missing, and so pass for finished.
        if lower != shard.lower {
            let id = shard.partition;
            let name = &table.name;
            return Err(Error::invalid(format!(
                "stream shard {id} is in no partition of table {name}; list the stream's shards again"
            )));
        }
        Ok(shards.into_iter().find(|now| now.partition == shard.partition))
    }

    /// Reads up to `records_max` records at or after `from`. The shard may have ended since it was listed.
    pub async fn read_shard(
        self,
        table: &TableRow,
        shard: &FeedShard,
        from: FeedPosition,
        records_max: u32,
        options: Options<'_, T>,
    ) -> Result<FeedPage, Error> {
        let stream = table.features.stream.ok_or_else(|| Error::invalid("the table has no stream"))?.since;
        let read = ReadShard { table, shard, stream, from, records_max };
        let reading = self.call(&read, options);
        if shard.ends.is_some() {
            return reading.await;
        }
        // The feed continues after a rotation or split, but its records belong to another shard.
        let mut now = Ok(None);
        let page =
            alongside(async { now = self.refresh_shard(table, shard, options).await }, reading).await?;
        Ok(match now? {
            Some(FeedShard { ends: Some(end), .. }) => page.before(end),
            // The page may have been read later, and the shard may have ended in between.
            Some(FeedShard { last, .. }) => page.up_to(last),
            // An unlisted shard ended without records, or its records were trimmed.
            None => page.before(Slot(0)),
        })
    }
}

fn listed_shard(state: &ShardState, feed: &FeedState) -> FeedShard {
    let ShardState { partition, parent, begins, ends, began_ms } = *state;
    let last = ends.map_or(feed.end, |end| end.min(feed.end));
    FeedShard { lower: feed.lower.clone(), partition, parent, begins, ends, last, began_ms }
}

impl FeedPage {
    /// Truncates the page before the shard's end slot.
    fn before(mut self, end: Slot) -> FeedPage {
        self.changes.retain(|(turn, _)| turn.slot < end);
        self.next = self.next.filter(|next| next.slot < end);
        self
    }

    /// Leaves the records after a slot to the next page.
    fn up_to(mut self, last: Slot) -> FeedPage {
        let count = self.changes.partition_point(|(position, _)| position.slot <= last);
        if let Some((position, _)) = self.changes.get(count) {
            self.next = Some(*position);
        }
        self.changes.truncate(count);
        self
    }
}

/// Requests the key range and feed state of the partition that owns a key.
pub struct DescribeFeed<'a> {
    pub table: &'a TableRow,
    /// An encoded key.
    pub key: &'a [u8],
    /// The stream whose shards to list. With `None` it is the partition's latest, and the response has index cursors.
    pub stream: Option<u64>,
}

impl Request for DescribeFeed<'_> {
    type Answer = (Bounds, FeedState);

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        match self.stream {
            Some(stream) => out.write(&ListStreamShards { partition, generation, stream }),
            None => out.write(&AskFeed { partition, generation }),
        }
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        Ok(((route.lower.clone(), route.upper.clone()), decode::<FeedState>(frame)?.into()))
    }
}

/// Discards the stream records of the partition that owns a key, or polls their deletion.
pub struct DiscardRecords<'a> {
    pub table: &'a TableRow,
    /// An encoded key. To poll, it must be the lower bound in the first answer.
    pub key: &'a [u8],
    /// The trim point in the first answer.
    pub poll: Option<FeedPosition>,
}

impl Request for DiscardRecords<'_> {
    type Answer = (Bounds, StreamDiscarded);

    fn effect(&self) -> Effect {
        if self.poll.is_some() { Effect::Read } else { Effect::RepeatableWrite }
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&DiscardStream { partition, generation, table: self.table.name.clone(), poll: self.poll });
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        Ok(((route.lower.clone(), route.upper.clone()), decode::<StreamDiscarded>(frame)?.into()))
    }
}

struct ReadShard<'a> {
    table: &'a TableRow,
    shard: &'a FeedShard,
    stream: u64,
    from: FeedPosition,
    records_max: u32,
}

impl Request for ReadShard<'_> {
    type Answer = FeedPage;

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn lane(&self) -> LaneChoice {
        LaneChoice::Bulk
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, &self.shard.lower)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        let ReadShard { shard, stream, from, records_max, .. } = *self;
        let before = shard.ends;
        let bytes_max = PAGE_BYTES_MAX as u32;
        let read = ReadChanges { partition, generation, stream, from, before, records_max, bytes_max };
        out.write(&read);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<FeedPage, DecodeError> {
        let page = decode::<Changes>(frame)?;
        let change = |row: &ArchivedRow<'_>| {
            Some((position_of(&row.key)?, StoredItem::change(frame.body.slice_ref(&row.item))))
        };
        let changes: Option<Vec<_>> = page.rows.iter().map(change).collect();
        Ok(FeedPage {
            next: page.next.as_ref().map(FeedPosition::from),
            oldest: (&page.oldest).into(),
            changes: changes.ok_or_else(|| DecodeError::Malformed("invalid change record key".to_owned()))?,
        })
    }
}

/// The feed position at the end of a change's key.
fn position_of(key: &[u8]) -> Option<FeedPosition> {
    FeedPosition::from_bytes(key.last_chunk::<POSITION_BYTES>()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_page_ends_with_its_shard() {
        let turn = |slot| FeedPosition::first_of(Slot(slot));
        let page = |next, slots: &[u64]| {
            let change = |slot: &u64| (turn(*slot), StoredItem::new(Bytes::new()));
            FeedPage { next: Some(turn(next)), oldest: turn(1), changes: slots.iter().map(change).collect() }
        };
        let ended = FeedPage { next: None, ..page(0, &[3, 4]) };
        let cases = [
            (page(5, &[3, 4]), page(5, &[3, 4])),
            (page(6, &[3, 4]), ended.clone()),
            (page(9, &[3, 4, 7, 8]), ended),
            (page(9, &[7, 8]), FeedPage { next: None, ..page(0, &[]) }),
        ];
        for (found, expected) in cases {
            assert_eq!(found.before(Slot(6)), expected);
        }
        assert_eq!(page(9, &[3, 4, 7, 8]).up_to(Slot(4)), page(7, &[3, 4]));
        assert_eq!(page(9, &[3, 4]).up_to(Slot(4)), page(9, &[3, 4]));
    }
}
