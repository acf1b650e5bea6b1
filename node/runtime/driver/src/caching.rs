//! The choice between direct and buffered I/O for a data directory.

use crate::{backend::IoBackend, buffer::IoBuffer, files};
use evenkeel_host::BLOCK_BYTES;
use std::{
    fs::OpenOptions,
    io::ErrorKind,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

/// Whether files bypass the page cache. Writes are synced either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caching {
    Direct,
    Buffered,
}

impl Caching {
    /// What `backend` uses in `directory`. Blocks.
    pub fn choose(backend: IoBackend, directory: &Path) -> Caching {
        match backend {
            IoBackend::IoUring => Caching::Direct,
            IoBackend::Auto | IoBackend::Portable if has_direct_io(directory) => Caching::Direct,
            IoBackend::Auto | IoBackend::Portable | IoBackend::Buffered => Caching::Buffered,
        }
    }

    /// Options that open a file for reading and writing.
    pub fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options.read(true).write(true).custom_flags(if self == Caching::Direct { libc::O_DIRECT } else { 0 });
        options
    }
}

/// False if the file system that holds, or will hold, `directory` rejects direct I/O. Other errors are left to the
/// code that opens the directory.
pub fn has_direct_io(directory: &Path) -> bool {
    let file = files::create_unnamed(files::nearest_existing(directory), BLOCK_BYTES as u64, Caching::Direct);
    // Some file systems accept the flag, and then reject writes.
    let written = file.and_then(|file| file.write_all_at(&IoBuffer::owned(BLOCK_BYTES), 0));
    !written.is_err_and(|error| matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported))
}
