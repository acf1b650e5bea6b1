//! The disk interface: a few functions over owned, aligned buffers.
//!
//! Production uses io_uring. Tests and the simulator use an in-memory disk that tears, loses and corrupts writes. An
//! operation owns its buffer and returns it with the result, so it never borrows memory that the caller could free.
//!
//! On open, the implementation must ensure that no write from an earlier process is still in flight, because recovery
//! reads the disk only once. A lock that the kernel releases with the last operation does this.

use crate::queue::{Permit, ShardQueue};
use std::{
    fmt,
    future::Future,
    io,
    ops::{DerefMut, Range},
};

/// The unit of every offset and length: direct IO works on whole blocks.
pub const BLOCK_BYTES: usize = 4096;
/// The smallest unit that most devices can read; see [`Disk::read_sectors`].
pub const SECTOR_BYTES: usize = 512;

/// Size of background writes, which share the device with the WAL. Implementations pool buffers of this size.
pub const BURST_BYTES: usize = 256 * 1024;

const _: () = assert!(BURST_BYTES.is_multiple_of(BLOCK_BYTES));

/// A file of one shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FileId {
    /// A WAL segment, by file number. Files are recycled, so the number does not imply a position in the WAL.
    Segment(u32),
    /// The page file: four superblock copies, then the pages of all partitions. It may have holes.
    Pages,
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileId::Segment(number) => write!(f, "segment-{number:08}"),
            FileId::Pages => f.write_str("pages"),
        }
    }
}

/// Decides when each slice of a zero-fill is written.
pub trait FillPace {
    /// The size of a slice.
    const SLICE_BYTES: usize = BURST_BYTES;

    /// Runs the write of one slice, which must submit nothing before it is polled.
    fn write<T>(&self, bytes: usize, write: impl Future<Output = T>) -> impl Future<Output = T>;
}

/// Fills at the device's full speed, for a shard that serves no requests yet.
#[derive(Clone, Copy, Debug)]
pub struct Unpaced;

impl FillPace for Unpaced {
    const SLICE_BYTES: usize = 4 * BURST_BYTES;

    fn write<T>(&self, _: usize, write: impl Future<Output = T>) -> impl Future<Output = T> {
        write
    }
}

/// The files of one shard. Offsets and lengths are bytes and multiples of [`BLOCK_BYTES`].
pub trait Disk: Clone + 'static {
    /// Owned memory, aligned to [`BLOCK_BYTES`].
    type Buffer: DerefMut<Target = [u8]> + 'static;

    /// Zeroed memory of exactly `bytes`, a multiple of [`BLOCK_BYTES`].
    fn buffer(&self, bytes: usize) -> Self::Buffer;

    /// Like [`buffer`](Disk::buffer), but for long-lived or numerous buffers. Never uses the WAL's buffer pool, and may
    /// contain stale data.
    fn page_buffer(&self, bytes: usize) -> Self::Buffer;

    /// The queue that bounds this disk's operations in flight, if there is one.
    fn queue(&self) -> Option<&ShardQueue> {
        None
    }

    /// Every complete file, with its length, in no particular order.
    fn files(&self) -> impl Future<Output = Result<Vec<(FileId, u64)>, DiskError>>;

    /// Creates a file of `bytes` zeros, by real writes in paced slices. File and directory entry are durable when the
    /// future resolves; until then the file is not among [`files`](Disk::files).
    fn create(
        &self,
        file: FileId,
        bytes: u64,
        pace: &impl FillPace,
    ) -> impl Future<Output = Result<(), DiskError>>;

    /// Fills `file` with zeros from byte `from` to byte `to`, by real writes in paced slices, and makes it longer if it
    /// ends before `to`. Zeros and length are durable after the next [`sync`](Disk::sync). A crash before that may
    /// leave any length in between, and the same call completes the work.
    ///
    /// It must not sync by itself: Linux reports a lost write to only one sync, which the file's owner has to see.
    fn extend(
        &self,
        file: FileId,
        from: u64,
        to: u64,
        pace: &impl FillPace,
    ) -> impl Future<Output = Result<(), DiskError>>;

    /// Returns byte ranges of `file` to the file system. They must be [filled](Disk::fill_holes) before they are written.
    /// After a crash or an error, any part of them may be a hole; after [`io::ErrorKind::Unsupported`], none is.
    fn punch_holes(
        &self,
        file: FileId,
        _ranges: &[Range<u64>],
    ) -> impl Future<Output = Result<(), DiskError>> {
        async move { Err(DiskError::new("punch", Some(file), 0, &io::ErrorKind::Unsupported.into())) }
    }

    /// Allocates and zeroes byte ranges inside `file`, so that writes to them succeed on a full disk. Like
    /// [`extend`](Disk::extend), it does not sync.
    fn fill_holes(
        &self,
        file: FileId,
        ranges: &[Range<u64>],
        pace: &impl FillPace,
    ) -> impl Future<Output = Result<(), DiskError>> {
        async move {
            for range in ranges {
                self.extend(file, range.start, range.end, pace).await?;
            }
            Ok(())
        }
    }

    /// The byte ranges of `file` that must be filled before they are written. They need not be whole blocks.
    fn holes(&self, _file: FileId) -> impl Future<Output = Result<Vec<Range<u64>>, DiskError>> {
        async { Ok(Vec::new()) }
    }

    /// The free bytes of the file system, if it reports them.
    fn free_bytes(&self) -> impl Future<Output = Option<u64>> {
        async { None }
    }

    /// Fills `buffer` from `offset`. Reading past the end of a file is an error.
    fn read(
        &self,
        file: FileId,
        offset: u64,
        buffer: Self::Buffer,
    ) -> impl Future<Output = Result<Self::Buffer, DiskError>>;

    /// Like [`read`](Disk::read), for a caller that may already hold a permit of the [`queue`](Disk::queue). Run the future
    /// to its end: dropping it would release the permit while the device still has the read.
    fn read_admitted(
        &self,
        _permit: Option<Permit>,
        file: FileId,
        offset: u64,
        buffer: Self::Buffer,
    ) -> impl Future<Output = Result<Self::Buffer, DiskError>> {
        self.read(file, offset, buffer)
    }

    /// Reads a range aligned to [`SECTOR_BYTES`]. `None` if the device reads only whole blocks.
    fn read_sectors(
        &self,
        _file: FileId,
        _offset: u64,
        _bytes: usize,
    ) -> impl Future<Output = Result<Option<Self::Buffer>, DiskError>> {
        async { Ok(None) }
    }

    /// Fills several buffers from a contiguous range starting at `offset`, possibly in one operation.
    fn read_adjacent(
        &self,
        file: FileId,
        offset: u64,
        buffers: Vec<Self::Buffer>,
    ) -> impl Future<Output = Result<Vec<Self::Buffer>, DiskError>> {
        async move {
            let mut read = Vec::with_capacity(buffers.len());
            let mut offset = offset;
            for buffer in buffers {
                let bytes = buffer.len() as u64;
                read.push(self.read(file, offset, buffer).await?);
                offset += bytes;
            }
            Ok(read)
        }
    }

    /// Writes the first `bytes` of `buffer`; they are durable when the future resolves. The call itself submits or
    /// queues the write. Dropping the future does not cancel the write.
    fn append(
        &self,
        file: FileId,
        offset: u64,
        buffer: Self::Buffer,
        bytes: usize,
    ) -> impl Future<Output = Result<Self::Buffer, DiskError>>;

    /// Writes all of `buffer`. The write is only durable after a [`sync`](Disk::sync) of the file that begins when this
    /// future has resolved. The call itself submits or queues the write, and dropping the future does not cancel it.
    fn write(
        &self,
        file: FileId,
        offset: u64,
        buffer: Self::Buffer,
    ) -> impl Future<Output = Result<Self::Buffer, DiskError>>;

    /// Allows operations to be batched until the guard is dropped. Do not await them before that.
    fn together(&self) -> impl Sized {}

    /// Submits reads queued for batching. Call during long work that does not yield.
    fn submit_reads(&self) {}

    /// Yields to other ready tasks, including those whose disk operations have completed. For long-running work.
    fn yield_now(&self) -> impl Future<Output = ()> {
        crate::runtime::yield_now()
    }

    /// Makes every write to `file` durable that has resolved, in this process or an earlier one, even if it is in a
    /// volatile cache of the device. After an error it is not known what is durable.
    fn sync(&self, file: FileId) -> impl Future<Output = Result<(), DiskError>>;
}

/// The device or its file system failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{operation} of {} at offset {offset} failed: {source}", FileName(*file))]
pub struct DiskError {
    /// What was attempted: `create`, `read`, `append`, ...
    pub operation: &'static str,
    /// The file; `None` for the directory.
    pub file: Option<FileId>,
    /// Where in the file, in bytes.
    pub offset: u64,
    /// The length of a failed read; 0 for other operations.
    pub read_bytes: u32,
    pub source: SystemError,
}

impl DiskError {
    pub fn new(operation: &'static str, file: Option<FileId>, offset: u64, source: &io::Error) -> Self {
        DiskError {
            operation,
            file,
            offset,
            read_bytes: 0,
            source: SystemError { kind: source.kind(), text: source.to_string() },
        }
    }

    pub fn of_read(file: FileId, offset: u64, bytes: usize, source: &io::Error) -> Self {
        let read_bytes = u32::try_from(bytes).expect("a read is far smaller than 4 GiB");
        DiskError { read_bytes, ..DiskError::new("read", Some(file), offset, source) }
    }

    /// Whether the kernel kept refusing a read with EAGAIN or EINTR. That says nothing about the data or the device, so it
    /// is never damage.
    pub fn is_transient(&self) -> bool {
        self.read_bytes > 0
            && matches!(self.source.kind, io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
    }

    /// Whether the file system has no space, or the user's quota has none.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.source.kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// An OS error that can be cloned for each waiter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct SystemError {
    pub kind: io::ErrorKind,
    pub text: String,
}

struct FileName(Option<FileId>);

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(file) => fmt::Display::fmt(&file, f),
            None => f.write_str("the directory"),
        }
    }
}
