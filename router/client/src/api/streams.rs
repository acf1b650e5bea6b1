//! Streams: the changes of a table's items, in the order in which they were made.

use crate::api::attributes::Bounds;
use crate::client::Client;
use crate::erased::BoxFuture;
use crate::limits::HEARD_LATELY;
use crate::routing::fan_out::call_each;
use evenkeel_caller::{
    Destination, Effect, Error, LaneChoice, Request, RequestWriter, Route, StoredItem, stored,
};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{PartitionId, Slot, TableId};
use evenkeel_wire::message::{
    ArchivedRow, AskFeed, Changes, FeedState, ListStreamShards, ReadChanges, SeekStream, ShardState,
};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::sync::Arc;
use tokio::time::Instant;

/// Bytes of a [`FeedPosition`] in a key.
const POSITION_BYTES: usize = 10;

/// A table, and the version of its row that enabled a stream.
pub(crate) type StreamId = (TableId, u64);

fn stream_id(table: &TableRow) -> StreamId {
    (table.id, table.duties.stream.map_or(0, |stream| stream.since))
}

/// Whether a node has rejected a request as unknown, as those of earlier releases do.
fn is_unsupported(error: &Error) -> bool {
    let texts = ["unknown request kind", "does not support"];
    matches!(error, Error::Internal { message } if texts.iter().any(|text| message.contains(text)))
}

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
    /// The changes and their positions, for [`Change::parse`](crate::model::changes::Change::parse).
    pub changes: Vec<(FeedPosition, StoredItem)>,
}

impl Client {
    /// The readable shards of a table's stream, parents before children.
    pub async fn feed_shards(&self, table: &TableRow) -> Result<Vec<FeedShard>, Error> {
        let deadline = self.deadline();
        let ask = self.fetch_shards(table, deadline);
        Ok(self.inner().shards.get(stream_id(table), deadline, |_, _| false, ask).await?.to_vec())
    }

    /// Lists stream shards for paginated callers: reuses a list cached within the last few seconds if it `suffices`.
    pub async fn feed_shards_lately(
        &self,
        table: &TableRow,
        suffices: impl Fn(&[FeedShard]) -> bool,
    ) -> Result<Vec<FeedShard>, Error> {
        let deadline = self.deadline();
        let ask = self.fetch_shards(table, deadline);
        let suffices = |as_of: Instant, all: &[FeedShard]| as_of.elapsed() < HEARD_LATELY && suffices(all);
        Ok(self.inner().shards.get(stream_id(table), deadline, suffices, ask).await?.to_vec())
    }

    /// The stream shard with this id, if readable. Queries all partitions only if the shard is not cached. A shard's
    /// records never move, even in splits.
    pub async fn feed_shard(
        &self,
        table: &TableRow,
        partition: PartitionId,
    ) -> Result<Option<FeedShard>, Error> {
        let deadline = self.deadline();
        let ask = self.fetch_shards(table, deadline);
        let is_it = |shard: &FeedShard| shard.partition == partition;
        let known =
            self.inner().shards.get(stream_id(table), deadline, |_, all| all.iter().any(is_it), ask).await?;
        let Some(known) = known.iter().find(|shard| is_it(shard)) else { return Ok(None) };
        let (_, feed) = self.shards_at(table, &known.lower, deadline).await?;
        let now = feed.shards.iter().find(|now| now.partition == partition);
        Ok(now.map(|now| FeedShard::of(now, &feed)))
    }

    /// The position of a time in a shard's feed, and the trim point. `None` if the node's release cannot search.
    #[doc(hidden)]
    pub async fn seek_stream(
        &self,
        table: &TableRow,
        shard: &FeedShard,
        at_ms: u64,
    ) -> Result<Option<(FeedPosition, FeedPosition)>, Error> {
        match self.inner().call(&Seek { table, key: &shard.lower, at_ms }, self.deadline()).await {
            Err(error) if is_unsupported(&error) => Ok(None),
            found => found.map(Some),
        }
    }

    /// The shards of the row's stream in the partition that owns a key, even if the stream was replaced since.
    async fn shards_at(
        &self,
        table: &TableRow,
        key: &[u8],
        deadline: Instant,
    ) -> Result<(Bounds, FeedState), Error> {
        let request = ListShardsOfStream(ListShards { table, key });
        if table.duties.stream.is_some() {
            match self.inner().call(&request, deadline).await {
                Err(error) if is_unsupported(&error) => {}
                listed => return listed,
            }
        }
        self.inner().call(&request.0, deadline).await
    }

    fn fetch_shards<'a>(
        &'a self,
        table: &'a TableRow,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<FeedShard>, Error>> {
        Box::pin(async move {
            let table = Arc::new(table.clone());
            let feeds = call_each(|key| {
                let (client, table) = (self.clone(), table.clone());
                async move { client.shards_at(&table, &key, deadline).await }
            });
            let mut shards = Vec::new();
            for feed in feeds.await? {
                shards.extend(feed.shards.iter().map(|shard| FeedShard::of(shard, &feed)));
            }
            // Children start later than their parents.
            shards.sort_by_key(|shard| (shard.began_ms, shard.begins, shard.partition));
            Ok(shards)
        })
    }

    /// Reads up to `records_max` records at or after `from`. The shard may have ended since it was listed.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Invalid`] if the table has no stream.
    pub async fn read_changes(
        &self,
        table: &TableRow,
        shard: &FeedShard,
        from: FeedPosition,
        records_max: u32,
    ) -> Result<FeedPage, Error> {
        let stream = table.duties.stream.ok_or_else(|| Error::invalid("the table has no stream"))?;
        let (deadline, key) = (self.deadline(), shard.lower.as_slice());
        let read = ReadShard { table, shard, stream: stream.since, from, records_max };
        let page = self.inner().call(&read, deadline).await?;
        if shard.ends.is_some() {
            return Ok(page);
        }
        // The feed continues after a rotation or split, but its records belong to another shard.
        let (_, feed) = self.shards_at(table, key, deadline).await?;
        let now = feed.shards.iter().find(|now| now.partition == shard.partition);
        // An unlisted shard ended without records, or its records were trimmed.
        let end = now.map_or(Some(Slot(0)), |now| now.ends);
        Ok(match end {
            Some(end) => page.before(end),
            None => page,
        })
    }
}

impl FeedShard {
    fn of(state: &ShardState, feed: &FeedState) -> FeedShard {
        let ShardState { partition, parent, begins, ends, began_ms } = *state;
        let last = ends.map_or(feed.end, |end| end.min(feed.end));
        FeedShard { lower: feed.lower.clone(), partition, parent, begins, ends, last, began_ms }
    }
}

impl FeedPage {
    /// Truncates the page before the shard's end slot.
    fn before(mut self, end: Slot) -> FeedPage {
        self.changes.retain(|(turn, _)| turn.slot < end);
        self.next = self.next.filter(|next| next.slot < end);
        self
    }
}

/// Requests the feed state and key range of the partition that owns a key.
pub(super) struct ListShards<'a> {
    pub(super) table: &'a TableRow,
    pub(super) key: &'a [u8],
}

impl Request for ListShards<'_> {
    type Answer = (Bounds, FeedState);

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&AskFeed { partition, generation });
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        Ok(((route.lower.clone(), route.upper.clone()), decode::<FeedState>(frame)?.into()))
    }
}

/// The same for the stream in the table's row, instead of the partition's latest one.
struct ListShardsOfStream<'a>(ListShards<'a>);

impl Request for ListShardsOfStream<'_> {
    type Answer = (Bounds, FeedState);

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        self.0.destination()
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&ListStreamShards { partition, generation, stream: stream_id(self.0.table).1 });
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        self.0.read(route, frame)
    }
}

/// Searches the feed of the partition that owns a key for a time.
struct Seek<'a> {
    table: &'a TableRow,
    key: &'a [u8],
    at_ms: u64,
}

impl Request for Seek<'_> {
    type Answer = (FeedPosition, FeedPosition);

    fn effect(&self) -> Effect {
        Effect::Read
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(self.table, self.key)
    }

    fn encode(&self, route: &Route, out: RequestWriter<'_>) {
        let Route { partition, generation, .. } = *route;
        out.write(&SeekStream { partition, generation, stream: stream_id(self.table).1, at_ms: self.at_ms });
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<Self::Answer, DecodeError> {
        let found = decode::<Changes>(frame)?;
        Ok((found.next.as_ref().map(FeedPosition::from).unwrap_or_default(), (&found.oldest).into()))
    }
}

/// Reads records of a shard.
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
        let (before, bytes_max) = (shard.ends, PAGE_BYTES_MAX as u32);
        let read = ReadChanges { partition, generation, stream, from, before, records_max, bytes_max };
        out.write(&read);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<FeedPage, DecodeError> {
        let page = decode::<Changes>(frame)?;
        let change = |row: &ArchivedRow<'_>| Some((position_of(&row.key)?, stored(frame, Some(&*row.item))?));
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
    }
}
