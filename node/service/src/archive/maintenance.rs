//! What the catalogue's leader does for the whole archive: it creates the marker, and runs retention.

use super::attachment::uses_store;
use crate::service::Service;
use evenkeel_archive::{RebuildError, Window};
use evenkeel_host::together::all;
use evenkeel_host::{Disk, ObjectError, Runtime};
use evenkeel_partition::Job;
use evenkeel_wire::message::{ArchiveState, AskArchive};
use evenkeel_wire::{Kind, Refusal, RefusalCode, decode};
use std::rc::Rc;
use std::time::Duration;

/// How often an unattached node checks whether it may create the marker.
const MARKER_INTERVAL: Duration = Duration::from_millis(500);
/// Pause between two passes of retention.
const RETENTION_INTERVAL: Duration = Duration::from_secs(3600);
/// Pause before a pass resumes that an unreachable store has interrupted.
const RETENTION_RETRY: Duration = Duration::from_secs(60);

/// Runs on every core, acts only on the catalogue's leader, and never returns.
pub async fn maintain<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) {
    if let Some(parts) = &service.archive.parts {
        while parts.archive.attachment.awaits_leader() {
            if windows(service).await.is_some() && is_store_new(service).await {
                parts.archive.attachment.allow_creation();
            }
            service.runtime.sleep(MARKER_INTERVAL).await;
        }
    }
    let retry = service.shard.health().retry(Job::Archive, None);
    let mut pause = RETENTION_INTERVAL;
    loop {
        service.runtime.sleep(std::mem::replace(&mut pause, RETENTION_INTERVAL)).await;
        let Some(courier) = service.archive.courier() else { continue };
        let now_ms = service.runtime.wall_ns() / 1_000_000;
        let Some(windows) = windows(service).await else {
            // Another node leads the catalogue and has taken over.
            retry.succeeded();
            continue;
        };
        let tidied = courier.tidy(windows, now_ms).await;
        retry.record(&tidied.as_ref().map_err(|error| format!("deleting expired objects: {error}")));
        match tidied {
            Ok(tidied) => tracing::info!(
                objects = tidied.objects,
                bytes = tidied.bytes,
                "expired archive objects deleted"
            ),
            Err(error) => {
                tracing::warn!("archive retention is incomplete: {error}");
                if matches!(error, RebuildError::Store(ObjectError::Away(_))) {
                    pause = RETENTION_RETRY;
                }
            }
        }
    }
}

/// The recovery windows of all tables, if this core leads the catalogue.
async fn windows<D: Disk, R: Runtime>(service: &Service<D, R>) -> Option<Vec<Window>> {
    let control = service.control.borrow().clone()?;
    let windows = control.windows().await.ok()?;
    Some(windows.into_iter().map(|(table, from_ms)| Window { table, from_ms }).collect())
}

/// Whether a majority of the catalogue's members answer, and none of them uses a store yet.
async fn is_store_new<D: Disk, R: Runtime>(service: &Rc<Service<D, R>>) -> bool {
    let ask = async |member| {
        let answer = service.ask_shard(member, &AskArchive {}).await?;
        if Kind::from_number(answer.header.kind) == Some(Kind::ArchiveState) {
            return Some(uses_store(&decode::<ArchiveState>(&answer).ok()?.into()));
        }
        let code = RefusalCode::from_number(decode::<Refusal>(&answer).ok()?.code.into());
        (code == Some(RefusalCode::Unsupported)).then_some(false)
    };
    let answers = all(service.catalogue().into_iter().map(ask)).await;
    !answers.contains(&Some(true)) && answers.iter().flatten().count() > answers.len() / 2
}
