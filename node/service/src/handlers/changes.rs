//! Change feed requests: index updates from a table's partitions, and stream reads.

use super::items::KeyRequest;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_changes::handlers;
use evenkeel_control::commands::{feed_state, shard_state};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::write_units;
use evenkeel_partition::Partition;
use evenkeel_wire::message::{
    AskClock, AskFeed, Changes, Clock, FeedState, ListStreamShards, ReadChanges, SeekStream, TakeChanges,
};
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn take_changes(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let batch = decode::<TakeChanges>(frame).map_err(malformed)?;
        let key = handlers::first_key(batch);
        let asked = KeyRequest::new(&frame.header, &batch.partition, &batch.generation, key);
        let owner = self.owner(&asked)?;
        let take = async |owner: &Partition<D, R>| handlers::take_changes_in(owner, batch).await;
        let taken = self.ask_owner(session, &asked, owner.clone(), take).await?;
        // Writers were already charged, but this load may call for a split.
        for row in batch.rows.iter() {
            let bytes = row.item.as_deref().map_or(0, stored_item_bytes);
            self.meters.note_write(&owner, &row.key, write_units(bytes));
        }
        Ok(reply(&frame.header, &taken))
    }

    pub(super) fn feed_state(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = AskFeed::from(decode::<AskFeed>(frame).map_err(malformed)?);
        Ok(reply(&frame.header, &feed_state(&self.shard, &asked)?))
    }

    pub(super) async fn read_changes(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = ReadChanges::from(decode::<ReadChanges>(frame).map_err(malformed)?);
        let records = handlers::read_changes(&self.shard, &asked).await?;
        Ok(reply(&frame.header, &records.answer()))
    }

    pub(super) async fn list_stream_shards(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<ListStreamShards>(frame).map_err(malformed)?;
        let (id, generation) = ((&request.partition).into(), (&request.generation).into());
        let partition = self.shard.serving(id, generation).ok_or_else(|| self.missing(id, generation))?;
        let (shards, end) = partition.changelog().stream_shards(request.stream.into()).await?;
        let (lower, shards) = (partition.row().lower.clone(), shards.into_iter().map(shard_state).collect());
        Ok(reply(&frame.header, &FeedState { lower, end, shards, ..FeedState::default() }))
    }

    pub(super) async fn seek_stream(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<SeekStream>(frame).map_err(malformed)?;
        let (id, generation) = ((&request.partition).into(), (&request.generation).into());
        let partition = self.shard.serving(id, generation).ok_or_else(|| self.missing(id, generation))?;
        let next = Some(partition.changelog().seek(request.at_ms.into()).await?);
        let oldest = partition.changelog().trim_point().await?;
        Ok(reply(&frame.header, &Changes { next, oldest, rows: Vec::new() }))
    }

    pub(super) fn clock(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        decode::<AskClock>(frame).map_err(malformed)?;
        Ok(reply(&frame.header, &Clock { wall_ns: self.runtime.wall_ns() }))
    }
}
