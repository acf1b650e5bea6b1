//! Work on the whole archive: the catalogue's leader creates the marker and lists the backups, and one of its replicas runs
//! retention.

use super::attachment::uses_store;
use crate::context::ShardContext;
use crate::identity::CATALOGUE_GENERATION;
use evenkeel_host::join::{all, unless};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_wire::message::{ArchiveState, AskArchive};
use evenkeel_wire::{Kind, Refusal, RefusalCode, decode};
use std::time::Duration;

/// How often an unattached node checks whether it may create the marker.
const MARKER_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause between two listings of the backups.
const BACKUPS_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// How long a backup that has fallen into a gap may still count as its table's newest.
const GAPS_AGE_MAX: Duration = Duration::from_secs(3600);

/// Runs on every core, and never returns.
pub async fn maintain<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    let Some(parts) = &context.archive.parts else { return std::future::pending().await };
    while parts.archive.attachment.awaits_leader() {
        if leads_catalogue(context) && is_store_new(context).await {
            parts.archive.attachment.allow_creation();
        }
        context.runtime.sleep(MARKER_INTERVAL).await;
    }
    unless(watch_backups(context, parts.archive.every), super::retention::run(context, parts.archive.every))
        .await;
}

fn leads_catalogue<D: Disk, R: Runtime>(context: &ShardContext<D, R>) -> bool {
    let catalogue = context.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
    catalogue.is_some_and(|catalogue| catalogue.serves())
}

/// Keeps the times of the newest backups current while this shard leads the catalogue. Never returns.
async fn watch_backups<D: Disk, R: Runtime>(context: &ShardContext<D, R>, upload_interval: Duration) {
    loop {
        context.runtime.sleep(BACKUPS_INTERVAL_MAX.min(2 * upload_interval)).await;
        let Ok(archiver) = context.archive.archiver() else { continue };
        if leads_catalogue(context) {
            // A failure leaves older times, which errs on the safe side. The store's health is reported elsewhere.
            let _ = archiver.backups.refresh(GAPS_AGE_MAX).await;
        } else {
            archiver.backups.expire();
        }
    }
}

/// The archive's state on a shard; `None` if that does not respond.
pub async fn archive_state<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    place: ShardAddr,
) -> Option<ArchiveState> {
    let reply = context.call_shard(place, &AskArchive {}).await?;
    if Kind::from_number(reply.header.kind) == Some(Kind::ArchiveState) {
        return Some(decode::<ArchiveState>(&reply).ok()?.into());
    }
    let code = RefusalCode::from_number(decode::<Refusal>(&reply).ok()?.code.into());
    (code == Some(RefusalCode::Unsupported)).then(ArchiveState::default)
}

/// Whether a majority of the catalogue's members answer, and none of them uses a store yet.
async fn is_store_new<D: Disk, R: Runtime>(context: &ShardContext<D, R>) -> bool {
    let states = all(context.catalogue().into_iter().map(|member| archive_state(context, member))).await;
    !states.iter().flatten().any(uses_store) && states.iter().flatten().count() > states.len() / 2
}
