//! The file `rebuilding`, which a node has on its drives from its formatting until it is first ready.
//!
//! A node that restarts in between has some data, and would otherwise pass for complete. Earlier releases ignore the file.

use super::error::{StoreError, at};
use evenkeel_driver::write_file;
use evenkeel_node_service::Rebuild;
use std::path::PathBuf;
use std::{fs, io};

const FILE: &str = "rebuilding";

/// Marks all drives of an empty node; durable on return.
pub(super) fn mark(drives: &[PathBuf]) -> Result<(), StoreError> {
    let mut files = drives.iter().map(|drive| drive.join(FILE));
    files.try_for_each(|file| write_file(&file, &[]).map_err(at(&file)))
}

/// The rebuild that the node must complete before it is ready, if any.
pub fn unfinished_rebuild(drives: &[PathBuf], is_fresh: bool) -> Option<Rebuild> {
    let files: Vec<PathBuf> = drives.iter().map(|drive| drive.join(FILE)).collect();
    let is_marked = files.iter().any(|file| file.exists());
    // This runs on a core, so it does not sync. If a power cut undoes it, the node only repeats the check.
    let unmark = move || {
        for file in &files {
            if let Err(error) = fs::remove_file(file)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!("cannot delete {}, so the next start checks again: {error}", file.display());
            }
        }
    };
    is_marked.then(|| Rebuild::new(!is_fresh, unmark))
}
