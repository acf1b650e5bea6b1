//! `evenkeel archive reencrypt`: rewrites an archive under its current data key.

use super::{LocationArguments, verify};
use crate::error::{CommandError, failure};
use crate::output::{print, size};
use evenkeel_archive_encryption::{REFRESH_INTERVAL, Reencrypted};

/// Rewrites the objects, and lists those that are damaged.
pub async fn run(place: &LocationArguments) -> Result<(), CommandError> {
    let archive = place.open_cluster(None).await?;
    let bar = verify::bar();
    let result = archive.store.reencrypt(REFRESH_INTERVAL, |done| bar.set_position(done.bytes)).await;
    bar.finish_and_clear();
    let Reencrypted { objects, bytes, damaged } = result?;
    let lines: String =
        damaged.iter().map(|name| format!("{name} is corrupt, and was not rewritten\n")).collect();
    print(&format!("{lines}{objects} objects ({}) rewritten\n", size(bytes)))?;
    if damaged.is_empty() { Ok(()) } else { Err(failure!("{} problems found in the archive", damaged.len())) }
}
