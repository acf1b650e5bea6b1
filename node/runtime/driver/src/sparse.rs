//! Deferred preallocation, which keeps the directory of an almost empty shard small.
//!
//! A hole reads as zeros and a sync covers the allocation of its blocks, so formats and durability are unchanged. But a
//! write into a hole is slower, and stops the shard if the disk is full. Files are therefore sparse only while the shard
//! is small.
//!
//! All functions block; none is on the request path.

use crate::files;
use evenkeel_host::FileId;
use std::{fs, io, ops::Range, os::unix::fs::MetadataExt, path::Path};

/// Disk usage of a shard from which its files are preallocated.
const SPARSE_BYTES_MAX: u64 = 16 << 20;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// Durably creates a sparse file. Returns false instead if the shard is no longer small.
pub fn create(directory: &Path, file: FileId, bytes: u64) -> io::Result<bool> {
    if reserve_if_large(directory, None)? {
        return Ok(false);
    }
    let path = files::path(directory, file);
    if path.exists() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let created = fs::File::create(path.with_added_extension(files::TEMPORARY))?;
    created.set_len(bytes)?;
    created.sync_all()?;
    files::publish(directory, file).map(|()| true)
}

/// Makes `bytes` a hole at the end of a file. Returns false instead if the shard is no longer small.
pub fn extend(directory: &Path, file: FileId, bytes: Range<u64>) -> io::Result<bool> {
    if reserve_if_large(directory, None)? {
        return Ok(false);
    }
    let opened = fs::OpenOptions::new().write(true).open(files::path(directory, file))?;
    // Discards what an earlier process wrote there without committing it.
    opened.set_len(bytes.start)?;
    opened.set_len(bytes.end).map(|()| true)
}

/// Whether the shard has outgrown sparse files. If so, reserves blocks for the remaining holes, except in `skipped`.
pub fn reserve_if_large(directory: &Path, skipped: Option<FileId>) -> io::Result<bool> {
    let mut used_bytes = 0;
    let mut sparse = Vec::new();
    for (file, length) in files::list(directory)? {
        let allocated = fs::metadata(files::path(directory, file))?.blocks() * STAT_BLOCK_BYTES;
        used_bytes += allocated;
        sparse.extend((allocated < length && skipped != Some(file)).then_some((file, length)));
    }
    if used_bytes < SPARSE_BYTES_MAX {
        return Ok(false);
    }
    sparse
        .into_iter()
        .try_for_each(|(file, length)| files::reserve(directory, file, 0..length))
        .map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_sparse_until_the_shard_is_large() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        fs::create_dir(files::wal(directory)).unwrap();
        let segment = files::path(directory, FileId::Segment(0));
        let pages = files::path(directory, FileId::Pages);
        let allocated = || fs::metadata(&segment).unwrap().blocks() * STAT_BLOCK_BYTES;
        assert!(create(directory, FileId::Segment(0), 1 << 20).unwrap());
        assert!(allocated() < 1 << 16);
        assert!(create(directory, FileId::Segment(0), 1 << 20).is_err());

        fs::write(&pages, [1; 3]).unwrap();
        assert!(extend(directory, FileId::Pages, 2..4).unwrap());
        assert_eq!(fs::read(&pages).unwrap(), [1, 1, 0, 0]);

        files::reserve(directory, FileId::Pages, 0..SPARSE_BYTES_MAX).unwrap();
        assert!(!create(directory, FileId::Segment(1), 1 << 20).unwrap());
        assert!(allocated() >= 1 << 20);
    }
}
