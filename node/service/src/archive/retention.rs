//! Schedules retention on one replica of the catalogue. Another takes over if that node or its store access fails.
//!
//! The replicas need not agree: passes that overlap only repeat each other's deletions.

use super::maintenance::archive_state;
use crate::context::ShardContext;
use evenkeel_archive::{RebuildError, Window};
use evenkeel_control::earliest_ms;
use evenkeel_host::join::all;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_model::catalogue::{RecoveryRow, recoveries_prefix};
use evenkeel_model::limits::PAGE_BYTES_MAX;
use evenkeel_model::{ItemView, ShardAddr, key};
use evenkeel_partition::Job;
use evenkeel_wire::message::{ArchiveState, Page, Range};
use evenkeel_wire::{Kind, decode};
use std::time::Duration;

/// Pause between two passes.
const PASS_INTERVAL: Duration = Duration::from_secs(3600);
/// A replica checks whether a pass is due on it after this many upload intervals, each of which tests store access.
const POLL_UPLOADS: u32 = 5;
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Runs on every core of a node with an archive, and never returns.
pub async fn run<D: Disk, R: Runtime>(context: &ShardContext<D, R>, upload_interval: Duration) {
    let retry = context.shard.health().retry(Job::Archive, None);
    let mut due_ns = 0;
    loop {
        context.runtime.sleep(POLL_INTERVAL_MAX.min(POLL_UPLOADS * upload_interval)).await;
        let Some(store_proxy) = context.archive.store_proxy() else { continue };
        if !is_chosen(context).await {
            retry.succeeded();
            continue;
        }
        if context.runtime.now_ns() < due_ns {
            continue;
        }
        let now_ms = context.shard.wall_ns() / 1_000_000;
        let Some(windows) = read_windows(context, now_ms).await else { continue };
        let Some(timeline) = context.archive.written_timeline() else { continue };
        let result = store_proxy.collect_garbage(timeline, windows, now_ms).await;
        retry.record(&result.as_ref().map_err(|error| format!("deleting expired objects: {error}")));
        if !matches!(result, Err(RebuildError::Store(ObjectError::Transient(_)))) {
            due_ns = context.runtime.now_ns() + PASS_INTERVAL.as_nanos() as u64;
        }
        match result {
            Ok(done) => {
                tracing::info!(objects = done.objects, bytes = done.bytes, "expired archive objects deleted")
            }
            Err(error) => tracing::warn!("archive retention is incomplete: {error}"),
        }
    }
}

async fn is_chosen<D: Disk, R: Runtime>(context: &ShardContext<D, R>) -> bool {
    let own = context.identity.place;
    let members = context.catalogue();
    if !members.contains(&own) {
        return false;
    }
    let call = async |member| Some((member, archive_state(context, member).await?));
    let states: Vec<_> = all(members.into_iter().map(call)).await.into_iter().flatten().collect();
    choose(&states) == Some(own)
}

/// The first replica with store access. If all fail, one tries anyway: a full store still accepts deletions.
fn choose(states: &[(ShardAddr, ArchiveState)]) -> Option<ShardAddr> {
    let archiving = states.iter().filter(|(_, state)| state.is_on);
    archiving.min_by_key(|(place, state)| (state.failure.is_some(), *place)).map(|(place, _)| *place)
}

/// The recovery windows of all tables, from the catalogue's leader. `None` unless all were read.
async fn read_windows<D: Disk, R: Runtime>(context: &ShardContext<D, R>, now_ms: u64) -> Option<Vec<Window>> {
    let mut lower = recoveries_prefix();
    let mut leader = None;
    let mut windows = Vec::new();
    let upper = key::successor(&lower);
    loop {
        let range = Range {
            items_max: 1000,
            bytes_max: PAGE_BYTES_MAX as u32,
            lower: &lower,
            upper: upper.as_deref(),
            ..Range::CATALOGUE
        };
        let response = context.call_leader(&mut leader, &range, Kind::Page).await?;
        let page = decode::<Page>(&response).ok()?;
        for row in page.rows.iter() {
            let row = RecoveryRow::from_attributes(&ItemView::parse(&row.item).ok()?.to_attributes()).ok()?;
            windows.extend(earliest_ms(&row, now_ms).map(|from_ms| Window { table: row.table, from_ms }));
        }
        if !page.more {
            return Some(windows);
        }
        lower = [&page.last.as_ref()?[..], &[0]].concat();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::NodeId;

    #[test]
    fn the_first_replica_with_store_access_is_chosen() {
        let healthy = &ArchiveState { is_on: true, ..ArchiveState::default() };
        let failing = &ArchiveState { failure: Some("timeout".to_owned()), ..healthy.clone() };
        let off = &ArchiveState::default();
        for (states, chosen) in [
            ([healthy, healthy, failing], Some(1)),
            ([failing, healthy, healthy], Some(2)),
            ([failing, off, healthy], Some(3)),
            ([off, failing, failing], Some(2)),
            ([off, off, off], None),
        ] {
            let places = (1..).map(|node| ShardAddr { node: NodeId(node), ..ShardAddr::default() });
            let states: Vec<_> = places.zip(states.map(Clone::clone)).collect();
            assert_eq!(choose(&states).map(|place| place.node.0), chosen, "{states:?}");
        }
    }
}
