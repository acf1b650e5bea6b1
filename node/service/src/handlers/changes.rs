//! Change feed requests: index updates from a table's partitions, and stream reads.

use crate::admission::Admission;
use crate::context::ShardContext;
use crate::item_request::leader_timeout;
use crate::mutants::{BATCH_FORWARDED, STREAM_READ_FORWARDED};
use crate::response::{Rejection, Response, reply};
use evenkeel_changes::handlers;
use evenkeel_control::commands;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::write_units;
use evenkeel_partition::Partition;
use evenkeel_wire::message::{
    AskClock, AskFeed, Changes, Clock, DiscardStream, FeedState, ListStreamShards, ReadChanges, SeekStream,
    TakeChanges,
};
use evenkeel_wire::{Cause, Frame, decode};

pub(super) async fn apply_changes<D: Disk, R: Runtime>(
    admission: &Admission<D, R>,
    frame: &Frame,
) -> Response {
    let batch = decode::<TakeChanges>(frame)?;
    let context = &admission.context;
    let id = (&batch.partition).into();
    let generation = (&batch.generation).into();
    // The sender skips all rows up to the cursor in the response, so a child must not answer for its sibling.
    let owner = context.feed_partition(id, generation, BATCH_FORWARDED)?;
    let take = async |owner: &Partition<D, R>| handlers::apply_changes(owner, batch).await;
    let taken = context.ask(&owner, || leader_timeout(&frame.header), take).await;
    let taken = taken.map_err(|rejection| context.add_route(&owner, rejection))?;
    let taken = taken.ok_or_else(|| context.missing(id, generation))?;
    // Writers were already charged, but this load may call for a split.
    for row in batch.rows.iter() {
        let bytes = row.item.as_deref().map_or(0, stored_item_bytes);
        admission.meters.charge_write(&owner, &row.key, write_units(bytes));
    }
    Ok(taken.reply(&frame.header, owner.rejects_puts()))
}

pub(super) async fn feed_state<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let request = AskFeed::from(decode::<AskFeed>(frame)?);
    Ok(reply(&frame.header, &commands::feed_state(&context.shard, &request).await?))
}

pub(super) async fn read_changes<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = ReadChanges::from(decode::<ReadChanges>(frame)?);
    let partition = context.feed_partition(request.partition, request.generation, STREAM_READ_FORWARDED)?;
    let records = handlers::read_changes(&partition, &request).await?;
    Ok(reply(&frame.header, &records.answer()))
}

pub(super) async fn list_stream_shards<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<ListStreamShards>(frame)?;
    let partition = context.partition((&request.partition).into(), (&request.generation).into())?;
    let (shards, end) = partition.changelog().stream_shards(request.stream.into()).await?;
    let lower = partition.row().lower.clone();
    let shards = shards.into_iter().map(commands::shard_state).collect();
    Ok(reply(&frame.header, &FeedState { lower, end, shards, ..FeedState::default() }))
}

pub(super) async fn seek_stream<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<SeekStream>(frame)?;
    let partition = context.partition((&request.partition).into(), (&request.generation).into())?;
    let next = Some(partition.changelog().seek(request.at_ms.into()).await?);
    let oldest = partition.changelog().trim_point().await?;
    Ok(reply(&frame.header, &Changes { next, oldest, rows: Vec::new() }))
}

pub(super) async fn discard_stream<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = DiscardStream::from(decode::<DiscardStream>(frame)?);
    let partition = context.partition(request.partition, request.generation)?;
    // The audit event names the table as the request does.
    if partition.table().is_some_and(|plan| plan.table.name != request.table) {
        let message = format!("partition {} is not in table {}", request.partition, request.table);
        return Err(Rejection::new(Cause::TableNotFound, message));
    }
    let trim_point = match request.poll {
        Some(trim_point) => trim_point,
        None => partition.changelog().discard_records().await?,
    };
    Ok(reply(&frame.header, &handlers::discard_progress(&partition, trim_point).await?))
}

pub(super) fn clock<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    decode::<AskClock>(frame)?;
    Ok(reply(&frame.header, &Clock { wall_ns: context.runtime.wall_ns() }))
}
