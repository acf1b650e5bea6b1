//! A shard's data directory: file names, locks and temporary files.
//!
//! | path | what it is |
//! |---|---|
//! | `LOCK` | locked by the process that has the directory open; holds its PID |
//! | `wal/segment-00000001.log` | a complete, durable WAL segment |
//! | `pages.dat` | superblock and pages |
//! | `*.tmp`, `wal/*.tmp` | a partly created file; removed at startup |
//!
//! Each file is also locked through the descriptor used for writing. The kernel holds that lock until the last
//! in-flight write completes, even if the process was killed. Acquiring it therefore proves that no write from an
//! earlier process can still reach the file.
//!
//! All functions block; none is on the request path.

use crate::caching::Caching;
use crate::disk::holder;
use crate::durable::{create_dir, make_private, sync_directory};
use crate::{diagnostics, system};
use evenkeel_host::FileId;
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, Write},
    ops::Range,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// How long to wait for a killed process's in-flight writes.
const EARLIER_WRITES_WAIT: Duration = Duration::from_secs(10);

/// The extension of a partly created file.
pub const TEMPORARY: &str = "tmp";
const PAGES: &str = "pages.dat";

/// Creates the directory if needed and locks it for this process.
pub fn open_directory(directory: &Path) -> Result<File, OpenError> {
    let failed = |source| OpenError::Directory { directory: directory.to_owned(), source };
    create_dir(&wal(directory)).map_err(failed)?;
    make_private(directory);
    let mut options = OpenOptions::new();
    let mut lock = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(directory.join("LOCK"))
        .map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            // The holder's PID is only for the error message.
            let _ = lock.read_to_string(&mut holder);
            return Err(OpenError::Locked {
                directory: directory.to_owned(),
                process: holder.trim().parse().ok(),
            });
        }
        Err(TryLockError::Error(source)) => return Err(failed(source)),
    }
    remove_temporary(directory).map_err(failed)?;
    lock.rewind().map_err(failed)?;
    // Fixed width, so overwriting allocates nothing. If the disk is full, other processes just cannot report the
    // holder's PID.
    match writeln!(lock, "{:<10}", std::process::id()) {
        Err(error) if error.kind() != io::ErrorKind::StorageFull => return Err(failed(error)),
        _ => {}
    }
    // An earlier process may have made the directories and been killed before that was durable.
    sync_directory(directory).map_err(failed)?;
    if let Some(parent) = directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_directory(parent).map_err(failed)?;
    }
    if system::is_memory_backed(directory) {
        tracing::warn!("{}", diagnostics::data_directory(directory, true));
    }
    Ok(lock)
}

/// Removes files that an earlier process had not finished.
fn remove_temporary(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(wal(directory))?.chain(fs::read_dir(directory)?) {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == TEMPORARY) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Complete files with their lengths.
pub fn list(directory: &Path) -> io::Result<Vec<(FileId, u64)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(wal(directory))?.chain(fs::read_dir(directory)?) {
        let entry = entry?;
        let named = parse(&entry.file_name().to_string_lossy());
        if let Some(file) = named.filter(|file| path(directory, *file) == entry.path()) {
            files.push((file, entry.metadata()?.len()));
        }
    }
    Ok(files)
}

/// Opens a complete file, once no earlier process is still writing to it.
pub fn open(directory: &Path, file: FileId, caching: Caching) -> io::Result<OwnedFd> {
    let opened = caching.options().open(path(directory, file))?;
    let start = Instant::now();
    loop {
        match opened.try_lock() {
            Ok(()) => break,
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if start.elapsed() > EARLIER_WRITES_WAIT => {
                return Err(io::Error::new(
                    io::ErrorKind::ResourceBusy,
                    "writes of an earlier process are still in flight, or another process has locked the file",
                ));
            }
            Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
    if caching == Caching::Buffered {
        // After a failed sync, Linux keeps the unwritten pages cached as clean. Recovery must not take them for durable.
        system::evict_cached(&opened);
    }
    Ok(opened.into())
}

/// Creates a file under its temporary name and reserves its blocks.
pub fn create_temporary(directory: &Path, file: FileId, bytes: u64, caching: Caching) -> io::Result<OwnedFd> {
    if path(directory, file).exists() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let temporary = path(directory, file).with_added_extension(TEMPORARY);
    let created = create_scratch(&temporary, bytes, caching).inspect_err(|_| {
        // On a full disk this file would hold the last free space; the next attempt recreates it anyway.
        let _ = fs::remove_file(&temporary);
    })?;
    created.try_lock()?;
    Ok(created.into())
}

/// Creates a file that is removed at the next start.
fn create_scratch(path: &Path, bytes: u64, caching: Caching) -> io::Result<File> {
    let created = caching.options().create(true).truncate(true).open(path)?;
    match system::allocate(&created, 0..bytes) {
        // A file system that cannot reserve blocks allocates them as they are written.
        Err(error) if error.kind() != io::ErrorKind::Unsupported => Err(error),
        _ => Ok(created),
    }
}

/// Creates a file that disappears on close. Its name is unguessable, since the directory may be shared.
pub fn create_unnamed(directory: &Path, bytes: u64, caching: Caching) -> io::Result<File> {
    let random = getrandom::u64().expect("the kernel's random source works on every supported kernel");
    let path = directory.join(format!("evenkeel-{random:016x}.{TEMPORARY}"));
    let created = create_scratch(&path, bytes, caching);
    let removed = fs::remove_file(path);
    // If creation failed, there may be no file to remove.
    created.and_then(|file| removed.map(|()| file))
}

/// Gives a complete file its final name, durably.
pub fn publish(directory: &Path, file: FileId) -> io::Result<()> {
    let name = path(directory, file);
    fs::rename(name.with_added_extension(TEMPORARY), &name)?;
    sync_directory(name.parent().expect("every file is in a directory"))
}

/// Reserves the blocks of a byte range, growing the file if needed.
pub fn reserve(directory: &Path, file: FileId, bytes: Range<u64>) -> io::Result<()> {
    match system::allocate(&OpenOptions::new().write(true).open(path(directory, file))?, bytes) {
        Err(error) if error.kind() != io::ErrorKind::Unsupported => Err(error),
        _ => Ok(()),
    }
}

/// Like [`reserve`], for ranges that hold no data. ext4 keeps the blocks of a failed call, which are all that the file
/// system had left, so a failure gives them back.
pub fn reserve_unused(directory: &Path, file: FileId, ranges: &[Range<u64>]) -> io::Result<()> {
    release_on_failure(directory, file, ranges, |bytes| reserve(directory, file, bytes))
}

fn release_on_failure(
    directory: &Path,
    file: FileId,
    ranges: &[Range<u64>],
    reserve: impl Fn(Range<u64>) -> io::Result<()>,
) -> io::Result<()> {
    let opened = OpenOptions::new().write(true).open(path(directory, file))?;
    let length = opened.metadata()?.len();
    ranges.iter().cloned().try_for_each(reserve).inspect_err(|_| {
        // The caller needs the first error.
        let _ = opened.set_len(length);
        for bytes in ranges {
            drop(system::punch_hole(&opened, bytes.clone()));
        }
    })
}

/// Frees the blocks of byte ranges.
pub fn punch_holes(directory: &Path, file: FileId, ranges: Vec<Range<u64>>) -> io::Result<()> {
    let opened = OpenOptions::new().write(true).open(path(directory, file))?;
    ranges.into_iter().try_for_each(|bytes| system::punch_hole(&opened, bytes))
}

/// The holes of a file.
pub fn holes(directory: &Path, file: FileId) -> io::Result<Vec<Range<u64>>> {
    system::holes(&File::open(path(directory, file))?)
}

pub fn wal(directory: &Path) -> PathBuf {
    directory.join("wal")
}

/// The directory or its nearest existing ancestor.
pub fn nearest_existing(directory: &Path) -> &Path {
    let mut named = directory.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty());
    named.find(|ancestor| ancestor.exists()).unwrap_or(Path::new("."))
}

/// The path of a complete file.
pub fn path(directory: &Path, file: FileId) -> PathBuf {
    match file {
        FileId::Segment(number) => wal(directory).join(format!("segment-{number:08}.log")),
        FileId::Pages => directory.join(PAGES),
    }
}

fn parse(name: &str) -> Option<FileId> {
    if name == PAGES {
        return Some(FileId::Pages);
    }
    let number = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    let all_digits = number.len() >= 8 && number.bytes().all(|byte| byte.is_ascii_digit());
    if all_digits { number.parse().ok().map(FileId::Segment) } else { None }
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory could not be created, read or written.
    #[error("{}", diagnostics::unusable_directory(directory, source))]
    Directory { directory: PathBuf, source: io::Error },
    /// Another process, or another core of this one, has it open.
    #[error("data directory {} is in use{}", directory.display(), holder(*process))]
    Locked {
        directory: PathBuf,
        /// The process that holds the lock, according to the lock file.
        process: Option<u32>,
    },
    #[error("{}", diagnostics::no_direct_io(directory, source))]
    DirectIo { directory: PathBuf, source: io::Error },
    #[error("data directory {} cannot be written durably: {source}", directory.display())]
    SelfTest { directory: PathBuf, source: io::Error },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_reservation_keeps_no_blocks_and_all_data() {
        use std::os::unix::fs::MetadataExt;
        const MIB: u64 = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let pages = directory.path().join(PAGES);
        let directory = directory.path();
        fs::write(&pages, [7; 4096]).unwrap();
        OpenOptions::new().write(true).open(&pages).unwrap().set_len(2 * MIB).unwrap();
        let run_out = |bytes: Range<u64>| {
            reserve(directory, FileId::Pages, bytes.clone())?;
            if bytes.end > 2 * MIB { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        };
        let failed = release_on_failure(directory, FileId::Pages, &[MIB..2 * MIB, 2 * MIB..4 * MIB], run_out);
        assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
        let left = pages.metadata().unwrap();
        assert!(left.len() == 2 * MIB && left.blocks() * 512 < MIB / 8, "{left:?}");
        assert_eq!(fs::read(&pages).unwrap()[..4096], [7; 4096]);
    }

    #[test]
    fn only_canonical_file_names_are_parsed() {
        let directory = Path::new("d");
        for number in [0, 1, 99_999_999, 100_000_000, u32::MAX] {
            let path = path(directory, FileId::Segment(number));
            assert_eq!(parse(path.file_name().unwrap().to_str().unwrap()), Some(FileId::Segment(number)));
        }
        let pages = path(directory, FileId::Pages);
        assert_eq!(parse(pages.file_name().unwrap().to_str().unwrap()), Some(FileId::Pages));
        for name in
            ["segment-1.log", "segment-00000001.log.tmp", "segment-0000000x.log", "segment-99999999999.log"]
        {
            assert_eq!(parse(name), None, "{name}");
        }
    }
}
