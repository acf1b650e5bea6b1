//! `evenkeel archive init`: lets a cluster write to an empty store that replaces a lost one.

use super::LocationArguments;
use crate::error::CommandError;
use crate::output::print;
use evenkeel_archive::names::marker;
use evenkeel_host::Objects;

/// Creates the marker.
pub async fn run(place: &LocationArguments) -> Result<(), CommandError> {
    let archive = place.open_cluster(None).await?;
    let marker = marker(archive.cluster);
    archive.store.put(&marker, Default::default()).await?;
    Ok(print(&format!("created {marker}; restart the nodes one at a time, then back up each table\n"))?)
}
