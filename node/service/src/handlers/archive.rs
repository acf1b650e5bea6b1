//! Archive requests: commands to this core's archiver, and control plane operations on archived tables.

use super::control::table_timeout;
use super::members::for_this_disk;
use crate::archive::NoArchive;
use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::response::{Rejection, Response, reply};
use evenkeel_archive::ArchiverError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_wire::message::{
    ArchiveUpTo, AskArchive, BeginWithContent, CompareReference, CutTable, DescribeRestorable, Done,
    SurveyArchive,
};
use evenkeel_wire::{Cause, Frame, Refusal, decode};
use std::time::Duration;

impl From<ArchiverError> for Rejection {
    fn from(unfinished: ArchiverError) -> Rejection {
        let cause = match unfinished {
            ArchiverError::NotLeader(redirect) => return Rejection::Elsewhere(redirect),
            ArchiverError::Loading(progress) => return Refusal::restoring(progress).into(),
            ArchiverError::NotHere => Cause::WrongPartition,
            ArchiverError::InProgress(_) => Cause::InProgress,
            ArchiverError::Failed(_) => Cause::Invalid,
        };
        Rejection::new(cause, unfinished.to_string())
    }
}

impl From<NoArchive> for Rejection {
    fn from(none: NoArchive) -> Rejection {
        let cause = match none {
            NoArchive::Never => Cause::NoArchive,
            NoArchive::NotYet => Cause::ArchiveNotStarted,
        };
        Rejection::new(cause, none.to_string())
    }
}

pub(super) async fn archive_up_to<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let command = ArchiveUpTo::from(decode::<ArchiveUpTo>(frame)?);
    context.archive.archiver()?.waiters.archive_up_to(&command).await?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) fn begin_with_content<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<BeginWithContent>(frame)?;
    // A permanent error would abort the restore. This core may soon archive again, or its node be replaced.
    let not_yet = |reason: String| Rejection::new(Cause::Overloaded, reason);
    let archiver = context.archive.archiver().map_err(|none| not_yet(none.to_string()))?;
    for_this_disk(&context.identity, request.store.into())
        .map_err(|_| not_yet("the node is registered with a different disk".to_owned()))?;
    archiver.loads.begin_with_content(&request.row, &(&request.source).into())?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) fn archive_state<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    decode::<AskArchive>(frame)?;
    Ok(reply(&frame.header, &context.archive.reported_state()?))
}

pub(super) async fn survey<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let request = SurveyArchive::from(decode::<SurveyArchive>(frame)?);
    Ok(reply(&frame.header, &context.archive.survey(&request).await?))
}

pub(super) async fn describe_restorable<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    frame: &Frame,
) -> Response {
    let is_thorough = decode::<DescribeRestorable>(frame)?.is_thorough;
    let mut restorable = host.get()?.describe_restorable(is_thorough).await?;
    if is_thorough && let Ok(archiver) = host.context.archive.archiver() {
        archiver.read_gaps(&mut restorable.tables).await;
    }
    Ok(reply(&frame.header, &restorable))
}

pub(super) fn compare_reference<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<CompareReference>(frame)?;
    let partition = context.leader((&request.partition).into(), (&request.generation).into())?;
    Ok(reply(
        &frame.header,
        &context.archive.archiver()?.verifications.compare_reference(&partition, request.begin),
    ))
}

pub(super) async fn cut_table<D: Disk, R: Runtime>(host: &ControlHost<D, R>, frame: &Frame) -> Response {
    let request = decode::<CutTable>(frame)?;
    let time = request.time.as_ref().map(Timestamp::from);
    // A repeated request picks a later time, which a slow store would never reach. So this waits as long as it can.
    let max_wait = (Duration::from_micros(frame.header.timeout_us) * 2 / 3).max(table_timeout(&frame.header));
    let cut = host.get()?.cut_table(&request.table, time, max_wait).await?;
    // A gap is recorded before the data after it is archived. The table's archive may have only just started.
    if let Some(part) = cut.parts.first() {
        host.context.archive.archiver()?.reject_gap(part.source.table, cut.time, time.is_none()).await?;
    }
    Ok(reply(&frame.header, &cut))
}
