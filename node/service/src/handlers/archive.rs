//! Archive requests: commands to this core's archiver, and control plane operations on archived tables.

use super::control::table_timeout;
use super::members::for_this_disk;
use crate::archive::NoArchive;
use crate::context::ShardContext;
use crate::control_host::ControlHost;
use crate::response::{Rejection, Response, reply};
use crate::session::Session;
use evenkeel_archive::ArchiverError;
use evenkeel_archive::limits::COMMAND_TIMEOUT;
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::timelines::Timeline;
use evenkeel_wire::message::{
    ArchiveUpTo, AskArchive, BeginWithContent, CheckArchive, CompareReference, CutTable, DescribeRestorable,
    Done, FollowTimeline, ListSystemBackups, SurveyArchive, SystemBackups, TimelineClaim, TimelineStep,
};
use evenkeel_wire::{Cause, Frame, Refusal, decode};
use std::pin::Pin;
use std::time::Duration;

/// The first request version whose control plane sends [`FollowTimeline`].
const TIMELINE_ORDERS_FROM: u16 = 11;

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

pub(super) async fn follow_timeline<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let order = FollowTimeline::from(decode::<FollowTimeline>(frame)?);
    Ok(reply(&frame.header, &context.archive.follow(&order).await?))
}

pub(super) async fn survey<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    session: &Session,
    frame: &Frame,
) -> Response {
    if session.version.get() < TIMELINE_ORDERS_FROM {
        // That control plane names no timeline, and its cluster has only the first.
        let claim = TimelineClaim { timeline: Timeline::first(context.identity.cluster), number: 0 };
        context.archive.follow(&FollowTimeline { claim, step: TimelineStep::Write }).await?;
    }
    let request = SurveyArchive::from(decode::<SurveyArchive>(frame)?);
    Ok(context.archive.survey(&request).await?.reply(&frame.header))
}

pub(super) fn check_archive<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let archiver = context.archive.archiver()?;
    if archiver.timeline.written().is_none() {
        return Err(Rejection::new(Cause::InProgress, "the archive's timeline is being chosen"));
    }
    archiver.repairs.start(decode::<CheckArchive>(frame)?.into())?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) async fn list_system_backups<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let request = decode::<ListSystemBackups>(frame)?;
    let archiver = match context.archive.archiver() {
        // The first backup starts an on-demand archive.
        Err(NoArchive::NotYet) => return Ok(reply(&frame.header, &SystemBackups::default())),
        archiver => archiver?,
    };
    let listing = archiver.backups.system_backups(&request.table, request.after.parse().ok());
    let timeout = Duration::from_micros(frame.header.timeout_us) * 2 / 3;
    let reason = match context.runtime.within(timeout.max(COMMAND_TIMEOUT), listing).await {
        Some(Ok(page)) => return Ok(reply(&frame.header, &page)),
        Some(Err(error)) => error.to_string(),
        None => "the object store is slow or unreachable; see `evenkeel status`".to_owned(),
    };
    Err(Rejection::new(Cause::InProgress, format!("the backups cannot be listed: {reason}")))
}

pub(super) async fn describe_restorable<D: Disk, R: Runtime>(
    host: &ControlHost<D, R>,
    frame: &Frame,
) -> Response {
    let is_thorough = decode::<DescribeRestorable>(frame)?.is_thorough;
    let mut restorable = host.get()?.describe_restorable(is_thorough).await?;
    if let Ok(archiver) = host.context.archive.archiver() {
        if is_thorough {
            let lineage = host.get()?.lineage().await?;
            // With a slow store, the backups are those of the last refresh in the background.
            let refresh =
                host.context.runtime.within(COMMAND_TIMEOUT, archiver.backups.refresh(Duration::ZERO));
            let reads: [Pin<Box<dyn Future<Output = ()>>>; 2] = [
                Box::pin(archiver.read_gaps(&lineage, &mut restorable.tables)),
                Box::pin(async { drop(refresh.await) }),
            ];
            all(reads).await;
        }
        for table in &mut restorable.tables {
            table.newest_backup = archiver.backups.newest(table.id);
        }
    }
    Ok(restorable.reply(&frame.header))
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
    if let Some(time) = time
        && let Some((timeline, left_ms)) = host.get()?.lineage().await?.earlier_at(time.0 / 1_000_000)
    {
        let archiver = host.context.archive.archiver()?;
        let point =
            Box::pin(archiver.earlier_restore_point(timeline.id, left_ms, &request.table, time)).await?;
        return Ok(reply(&frame.header, &point));
    }
    // A repeated request picks a later time, which a slow store would never reach. So this waits as long as it can.
    let max_wait = (Duration::from_micros(frame.header.timeout_us) * 2 / 3).max(table_timeout(&frame.header));
    let cut = host.get()?.cut_table(&request.table, time, max_wait).await?;
    // A gap is recorded before the data after it is archived. The table's archive may have only just started.
    if let Some(part) = cut.parts.first() {
        host.context.archive.archiver()?.reject_gap(part.source.table, cut.time, time.is_none()).await?;
    }
    Ok(reply(&frame.header, &cut))
}
