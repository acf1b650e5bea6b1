//! Work on the whole archive: the catalogue's leader creates the marker, then one of its replicas runs retention.

use super::attachment::uses_store;
use crate::context::ShardContext;
use crate::identity::CATALOGUE_GENERATION;
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, ShardAddr};
use evenkeel_wire::message::{ArchiveState, AskArchive};
use evenkeel_wire::{Kind, Refusal, RefusalCode, decode};
use std::time::Duration;

/// How often an unattached node checks whether it may create the marker.
const MARKER_INTERVAL: Duration = Duration::from_millis(500);

/// Runs on every core, and never returns.
pub async fn maintain<D: Disk, R: Runtime>(context: &ShardContext<D, R>) {
    let Some(parts) = &context.archive.parts else { return std::future::pending().await };
    while parts.archive.attachment.awaits_leader() {
        let catalogue = context.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        if catalogue.is_some_and(|catalogue| catalogue.serves()) && is_store_new(context).await {
            parts.archive.attachment.allow_creation();
        }
        context.runtime.sleep(MARKER_INTERVAL).await;
    }
    super::retention::run(context, parts.archive.every).await;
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
