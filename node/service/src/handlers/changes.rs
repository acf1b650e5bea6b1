//! Change feed requests: index updates from a table's partitions, and stream reads.

use crate::admission::Admission;
use crate::context::ShardContext;
use crate::item_request::KeyRequest;
use crate::response::{Response, reply};
use crate::session::Session;
use evenkeel_changes::handlers;
use evenkeel_control::commands;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::write_units;
use evenkeel_partition::Partition;
use evenkeel_wire::message::{
    AskClock, AskFeed, Changes, Clock, FeedState, ListStreamShards, ReadChanges, SeekStream, TakeChanges,
};
use evenkeel_wire::{Frame, decode};

pub(super) async fn apply_changes<D: Disk, R: Runtime>(
    admission: &Admission<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    let batch = decode::<TakeChanges>(frame)?;
    let key = handlers::first_key(batch);
    let request = KeyRequest::new(&frame.header, &batch.partition, &batch.generation, key);
    let owner = admission.context.owner(&request)?;
    let take = async |owner: &Partition<D, R>| handlers::apply_changes_in(owner, batch).await;
    let taken = admission.context.call_owner(session, &request, owner.clone(), take).await?;
    // Writers were already charged, but this load may call for a split.
    for row in batch.rows.iter() {
        let bytes = row.item.as_deref().map_or(0, stored_item_bytes);
        admission.meters.charge_write(&owner, &row.key, write_units(bytes));
    }
    Ok(reply(&frame.header, &taken))
}

pub(super) fn feed_state<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let request = AskFeed::from(decode::<AskFeed>(frame)?);
    Ok(reply(&frame.header, &commands::feed_state(&context.shard, &request)?))
}

pub(super) async fn read_changes<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = ReadChanges::from(decode::<ReadChanges>(frame)?);
    let records = handlers::read_changes(&context.shard, &request).await?;
    Ok(reply(&frame.header, &records.answer()))
}

pub(super) async fn list_stream_shards<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<ListStreamShards>(frame)?;
    let (id, generation) = ((&request.partition).into(), (&request.generation).into());
    let partition = context.shard.serving(id, generation).ok_or_else(|| context.missing(id, generation))?;
    let (shards, end) = partition.changelog().stream_shards(request.stream.into()).await?;
    let (lower, shards) =
        (partition.row().lower.clone(), shards.into_iter().map(commands::shard_state).collect());
    Ok(reply(&frame.header, &FeedState { lower, end, shards, ..FeedState::default() }))
}

pub(super) async fn seek_stream<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<SeekStream>(frame)?;
    let (id, generation) = ((&request.partition).into(), (&request.generation).into());
    let partition = context.shard.serving(id, generation).ok_or_else(|| context.missing(id, generation))?;
    let next = Some(partition.changelog().seek(request.at_ms.into()).await?);
    let oldest = partition.changelog().trim_point().await?;
    Ok(reply(&frame.header, &Changes { next, oldest, rows: Vec::new() }))
}

pub(super) fn clock<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    decode::<AskClock>(frame)?;
    Ok(reply(&frame.header, &Clock { wall_ns: context.runtime.wall_ns() }))
}
