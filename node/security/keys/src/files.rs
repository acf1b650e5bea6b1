//! Durable writes of private files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// Creates a file that only its owner can read. Fails if it exists.
pub fn create(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = open_new(path)?;
    fill(&file, content).inspect_err(|_| drop(fs::remove_file(path)))?;
    sync_parent(path)
}

/// Replaces a file atomically. It keeps its owner and mode, so that a service can still read what root has edited.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let temporary = path.with_added_extension("new");
    // Left by a crash.
    let _ = fs::remove_file(&temporary);
    let file = open_new(&temporary)?;
    if let Ok(former) = fs::metadata(&path) {
        // Only root may give a file away.
        let _ = fchown(&file, Some(former.uid()), Some(former.gid()));
        file.set_permissions(former.permissions())?;
    }
    fill(&file, content)?;
    fs::rename(&temporary, &path)?;
    sync_parent(&path)
}

fn open_new(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

fn fill(mut file: &File, content: &[u8]) -> io::Result<()> {
    file.write_all(content)?;
    file.sync_all()
}

/// Makes a file's directory entry durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    std::path::absolute(path)?.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}
