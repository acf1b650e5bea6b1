//! Streams: the changes of a table's items, in the order in which they were made.

use crate::api::attributes::Bounds;
use crate::client::Client;
use crate::erased::BoxFuture;
use crate::limits::HEARD_LATELY;
use crate::routing::fan_out::call_each;
use crate::telemetry::latency::Operation;
use evenkeel_caller::{Destination, Effect, Error, Options, Request, RequestWriter, Route};
pub use evenkeel_caller::{FeedPage, FeedShard};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::changes::FeedPosition;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{PartitionId, TableId};
use evenkeel_wire::message::{Changes, SeekStream};
use evenkeel_wire::{DecodeError, Frame, decode};
use std::pin::pin;
use std::sync::Arc;
use tokio::time::Instant;

/// A table, and the version of its row that enabled a stream.
pub(crate) type StreamId = (TableId, u64);

fn stream_id(table: &TableRow) -> StreamId {
    (table.id, table.features.stream.map_or(0, |stream| stream.since))
}

#[doc(hidden)]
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
        let refresh: BoxFuture<'_, Result<Option<FeedShard>, Error>> = Box::pin(async move {
            let _begun = self.inner().in_flight.begin()?;
            self.caller().refresh_shard(table, known, Options::until(deadline)).await
        });
        refresh.await
    }

    /// The position of a time in a shard's feed, and the trim point.
    pub async fn seek_stream(
        &self,
        table: &TableRow,
        shard: &FeedShard,
        at_ms: u64,
    ) -> Result<(FeedPosition, FeedPosition), Error> {
        self.inner().call(&Seek { table, key: &shard.lower, at_ms }, self.deadline()).await
    }

    fn shards_at<'a>(
        &'a self,
        table: &'a TableRow,
        key: &'a [u8],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(Bounds, Vec<FeedShard>), Error>> {
        Box::pin(async move {
            let _begun = self.inner().in_flight.begin()?;
            self.caller().list_shards(table, key, Options::until(deadline)).await
        })
    }

    fn fetch_shards<'a>(
        &'a self,
        table: &'a TableRow,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<FeedShard>, Error>> {
        Box::pin(async move {
            let table = Arc::new(table.clone());
            let feeds = call_each(self.caller().cached_bounds(&table), |key| {
                let client = self.clone();
                let table = table.clone();
                async move { client.shards_at(&table, &key, deadline).await }
            });
            let mut shards: Vec<FeedShard> = feeds.await?.into_iter().flatten().collect();
            // Children start later than their parents.
            shards.sort_indirect_by_key(|shard| (shard.began_ms, shard.begins, shard.partition));
            Ok(shards)
        })
    }

    /// Reads up to `records_max` records at or after `from`. The shard may have ended since it was listed.
    pub async fn read_changes(
        &self,
        table: &TableRow,
        shard: &FeedShard,
        from: FeedPosition,
        records_max: u32,
    ) -> Result<FeedPage, Error> {
        let read: BoxFuture<'_, Result<FeedPage, Error>> = Box::pin(async move {
            let _begun = self.inner().in_flight.begin()?;
            let timed = self.inner().timing.begin(Operation::Stream, table);
            let options = Options::until(self.deadline());
            let page =
                timed.scope(pin!(self.caller().read_shard(table, shard, from, records_max, options))).await;
            timed.end(&page);
            page
        });
        read.await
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
