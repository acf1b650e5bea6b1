//! Checks that content can be restored: quickly from names and manifests, or by reading it as a restore does.

use crate::format::{FormatError, SnapshotManifest};
use crate::limits::REBUILD_BYTES_MAX;
use crate::names::{Folder, SnapshotName};
use crate::plan::{Archive, plan};
use crate::rebuild::{cause, rebuild};
use crate::request::{RebuildError, RebuildRequest, RebuildSummary};
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::cold::CollectByInsert;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Checks that a complete snapshot and an unbroken chain of logs lead to the content. Reads no items.
///
/// # Errors
/// What is missing, or why the store cannot be read.
pub async fn check_chain(store: &impl Objects, wanted: &RebuildRequest) -> Result<(), RebuildError> {
    let attempt = async |wanted: &RebuildRequest| match plan(store, wanted).await?.base {
        Some((folder, base)) => check_snapshot(store, folder, &base).await,
        None => Ok(()),
    };
    avoiding_corrupt(wanted.clone(), attempt).await
}

/// Rebuilds the content as a restore does, and discards the items.
///
/// # Errors
/// The error that a restore would end with.
pub async fn check_content(
    store: &impl Objects,
    scratch: &impl Objects,
    wanted: &RebuildRequest,
) -> Result<RebuildSummary, RebuildError> {
    let attempt = async |wanted: &RebuildRequest| {
        rebuild(store, scratch, wanted, REBUILD_BYTES_MAX, async |_| ControlFlow::Continue(())).await
    };
    avoiding_corrupt(wanted.clone(), attempt).await
}

/// Repeats an attempt without each object that turns out corrupt. If no other object replaces it, it is the error.
async fn avoiding_corrupt<T>(
    mut wanted: RebuildRequest,
    attempt: impl AsyncFn(&RebuildRequest) -> Result<T, RebuildError>,
) -> Result<T, RebuildError> {
    let mut corrupt = None;
    loop {
        let error = match attempt(&wanted).await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        match &error {
            RebuildError::Corrupt { name, .. } if wanted.without.insert(name.clone()) => {
                corrupt = Some(error)
            }
            _ => return Err(cause(error, corrupt)),
        }
    }
}

/// Checks that a snapshot's manifest is intact, and that all its parts exist.
///
/// # Errors
/// The snapshot is corrupt, or the store cannot be read.
pub async fn check_snapshot(
    store: &impl Objects,
    folder: Folder,
    name: &SnapshotName,
) -> Result<(), RebuildError> {
    let corrupt = |reason: String| RebuildError::Corrupt { name: name.in_folder(folder), reason };
    let manifest = match store.get(&name.in_folder(folder)).await {
        Err(error @ ObjectError::Absent(_)) => return Err(corrupt(error.to_string())),
        manifest => manifest?,
    };
    let base = SnapshotManifest::open(name, folder, &manifest).map_err(|fault| match fault {
        FormatError::Newer { .. } => RebuildError::Newer(fault),
        FormatError::Corrupt(reason) => corrupt(reason.to_owned()),
    })?;
    let parts = folder.parts();
    let listed = Archive::of(store).list(&parts, &format!("{parts}{:016x}", name.slot.0)).await?;
    let stored: BTreeSet<String> = listed.into_iter().map(|object| object.name).collect_by_insert();
    match base.parts.iter().map(|part| part.name.in_folder(folder)).find(|part| !stored.contains(part)) {
        Some(part) => Err(corrupt(format!("its part {part} is missing"))),
        None => Ok(()),
    }
}
