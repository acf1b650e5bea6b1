//! Requests for the state of a local replica.

use crate::admission::Admission;
use crate::context::ShardContext;
use crate::response::{Response, redirect_of, reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{
    AskHeat, AskRuns, PartitionCounts, PartitionState, PartitionStatistics, ReplicaState, RunCount,
};
use evenkeel_wire::{Frame, decode};

pub(crate) fn heat<D: Disk, R: Runtime>(admission: &Admission<D, R>, frame: &Frame) -> Response {
    let request = decode::<AskHeat>(frame)?;
    let partition = admission.context.leader((&request.partition).into(), (&request.generation).into())?;
    Ok(reply(&frame.header, &admission.meters.heat(&partition)))
}

pub(crate) fn partition_statistics<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<PartitionStatistics>(frame)?;
    let partition = context.partition((&request.partition).into(), (&request.generation).into())?;
    let counts = partition.counts();
    Ok(reply(&frame.header, &PartitionCounts { items: counts.items, bytes: counts.bytes }))
}

pub(crate) async fn partition_state<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<PartitionState>(frame)?;
    let partition = context.partition((&request.partition).into(), (&request.generation).into())?;
    let state = partition.confirmed_report().await;
    let counts = partition.counts();
    let hashed = state.point.and_then(|point| Some((point.slot, point.content_hash?)));
    let (marked, content_hash) = hashed.unwrap_or_default();
    let answer = ReplicaState {
        member: state.member.0,
        leads: state.leads,
        leased: state.leased,
        removed: partition.is_removed(),
        ballot: state.ballot,
        applied: state.applied,
        end: state.end,
        timestamp_ns: state.timestamp.0,
        marked,
        content_hash,
        items: partition.items_unless_empty(),
        bytes: counts.bytes,
        redirect: redirect_of(&partition.redirect()),
    };
    Ok(reply(&frame.header, &answer))
}

pub(crate) async fn run_count<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let request = decode::<AskRuns>(frame)?;
    let partition = context.partition((&request.partition).into(), (&request.generation).into())?;
    Ok(reply(&frame.header, &RunCount { runs: partition.run_count().await? as u64 }))
}
