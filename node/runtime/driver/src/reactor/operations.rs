//! File operations on the core's reactor: reads, writes and syncs.
//!
//! A read or write that stays short, such as one past the end of its file, is an error.

use super::{Backend, Reactor, Submission};
use crate::buffer::IoBuffer;
use std::{
    future::Future,
    io,
    os::fd::{AsRawFd, OwnedFd},
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll},
};

/// Number of queued reads that triggers submission.
const READ_BATCH: usize = 4;

/// How a write becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Only by a later sync.
    Plain,
    /// By a linked fdatasync: two operations, the second of which only starts after a complete first.
    Linked,
    /// By the write itself, with `RWF_DSYNC`. The portable backend treats it like `Linked`.
    Dsync,
}

/// What a backend does to a file. The memory belongs to the operation's [`Owned`].
#[derive(Clone, Copy, Debug)]
pub enum FileOperation {
    Read { offset: u64, address: *mut u8, length: u32 },
    ReadVectored { offset: u64, regions: *const libc::iovec, count: u32, length: u32 },
    Write { offset: u64, address: *const u8, length: u32, registered: Option<u16>, mode: WriteMode },
    Sync,
}

impl FileOperation {
    /// The bytes to transfer.
    pub(super) fn length(self) -> u32 {
        match self {
            Self::Read { length, .. } | Self::ReadVectored { length, .. } | Self::Write { length, .. } => {
                length
            }
            Self::Sync => 0,
        }
    }

    /// Leaves out the first `bytes`, which a short transfer has done.
    pub(super) fn advance(&mut self, bytes: u32, owned: &mut Owned) {
        assert!(bytes < self.length(), "something is left");
        let (offset, length) = match self {
            Self::Read { offset, address, length } => {
                *address = address.wrapping_add(bytes as usize);
                (offset, length)
            }
            Self::Write { offset, address, length, .. } => {
                *address = address.wrapping_add(bytes as usize);
                (offset, length)
            }
            Self::ReadVectored { offset, regions, count, length } => {
                let vectored = owned.vectored.as_mut().expect("a vectored read owns its regions");
                vectored.advance(bytes as usize);
                *regions = vectored.regions.as_ptr();
                *count = vectored.regions.len() as u32;
                (offset, length)
            }
            Self::Sync => unreachable!("a sync has no length"),
        };
        *offset += u64::from(bytes);
        *length -= bytes;
    }
}

/// An open file, registered with io_uring if an entry was free.
#[derive(Debug)]
pub struct OpenFile {
    pub(super) fd: OwnedFd,
    pub(super) registered: Option<u32>,
    reactor: Weak<Reactor>,
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if let (Some(index), Some(reactor)) = (self.registered, self.reactor.upgrade()) {
            reactor.with_uring(|uring| uring.unregister_file(index));
        }
    }
}

/// Everything that an operation owns while the kernel works on it.
#[derive(Debug, Default)]
pub struct Owned {
    buffer: Option<IoBuffer>,
    vectored: Option<Box<VectoredBuffers>>,
    /// Keeps the file open, because a queued or linked operation looks it up only when it starts.
    file: Option<Rc<OpenFile>>,
}

impl Owned {
    pub(super) fn with_file(self, file: &Rc<OpenFile>) -> Owned {
        Owned { file: Some(Rc::clone(file)), ..self }
    }

    pub(super) fn file(&self) -> &OpenFile {
        self.file.as_ref().expect("only a poll has no file")
    }

    /// What a vectored read has yet to fill.
    pub(super) fn regions(&self) -> &[libc::iovec] {
        self.vectored.as_ref().map_or(&[], |vectored| &vectored.regions)
    }
}

/// The buffers and iovecs of a vectored read.
#[derive(Debug)]
struct VectoredBuffers {
    buffers: Vec<IoBuffer>,
    regions: Vec<libc::iovec>,
}

impl VectoredBuffers {
    /// Removes the first `bytes` from the regions.
    fn advance(&mut self, mut bytes: usize) {
        self.regions.retain_mut(|region| {
            let filled = bytes.min(region.iov_len);
            bytes -= filled;
            region.iov_base = region.iov_base.wrapping_byte_add(filled);
            region.iov_len -= filled;
            region.iov_len > 0
        });
    }
}

impl Reactor {
    /// Takes over an open file.
    pub fn file(self: &Rc<Self>, fd: OwnedFd) -> Rc<OpenFile> {
        let registered = self.with_uring(|uring| uring.register_file(fd.as_raw_fd()));
        Rc::new(OpenFile { fd, registered, reactor: Rc::downgrade(self) })
    }

    /// Writes the first `bytes` of `buffer`.
    pub fn write(
        self: &Rc<Self>,
        file: &Rc<OpenFile>,
        offset: u64,
        buffer: IoBuffer,
        bytes: usize,
        mode: WriteMode,
    ) -> BufferOperation {
        assert!(bytes <= buffer.len(), "{bytes} bytes of a buffer of {}", buffer.len());
        let length = u32::try_from(bytes).expect("a buffer is smaller than 4 GiB");
        let address = buffer.address().cast_const();
        let registered = buffer.registered_index();
        let is_portable = matches!(*self.backend.borrow(), Backend::Portable(..));
        let mode = if mode == WriteMode::Dsync && is_portable { WriteMode::Linked } else { mode };
        let write = FileOperation::Write { offset, address, length, registered, mode };
        let operation = self.submit(file, write, Owned { buffer: Some(buffer), ..Owned::default() });
        BufferOperation { operation, bytes }
    }

    /// Fills all of `buffer`.
    pub fn read(self: &Rc<Self>, file: &Rc<OpenFile>, offset: u64, buffer: IoBuffer) -> BufferOperation {
        let bytes = buffer.len();
        let length = u32::try_from(bytes).expect("a buffer is smaller than 4 GiB");
        let read = FileOperation::Read { offset, address: buffer.address(), length };
        let submit = || self.submit(file, read, Owned { buffer: Some(buffer), ..Owned::default() });
        // While other reads are in flight, this one may wait for a batch.
        let is_batched = self.reads.in_flight() > 1 && self.queued() + 1 < READ_BATCH;
        let operation = if is_batched { self.deferred(submit) } else { submit() };
        BufferOperation { operation, bytes }
    }

    /// Fills all of `buffers` with one vectored read.
    pub async fn read_vectored(
        self: &Rc<Self>,
        file: &Rc<OpenFile>,
        offset: u64,
        buffers: Vec<IoBuffer>,
    ) -> io::Result<Vec<IoBuffer>> {
        let bytes: usize = buffers.iter().map(|buffer| buffer.len()).sum();
        let length = u32::try_from(bytes).expect("a read is smaller than 4 GiB");
        let region =
            |buffer: &IoBuffer| libc::iovec { iov_base: buffer.address().cast(), iov_len: buffer.len() };
        let vectored = Box::new(VectoredBuffers { regions: buffers.iter().map(region).collect(), buffers });
        let regions = vectored.regions.as_ptr();
        let count = vectored.regions.len() as u32;
        let read = FileOperation::ReadVectored { offset, regions, count, length };
        let (results, owned) =
            self.submit(file, read, Owned { vectored: Some(vectored), ..Owned::default() }).await;
        check(results[0], bytes)?;
        Ok(owned.vectored.expect("an operation on buffers gives them back").buffers)
    }

    /// Makes everything written to `file` durable.
    pub async fn sync(self: &Rc<Self>, file: &Rc<OpenFile>) -> io::Result<()> {
        let (results, _) = self.submit(file, FileOperation::Sync, Owned::default()).await;
        check(results[0], 0)
    }
}

/// Fails on an error or a short transfer.
fn check(result: i32, expected: usize) -> io::Result<()> {
    match usize::try_from(result) {
        Ok(done) if done == expected => Ok(()),
        Ok(done) => Err(io::Error::new(
            io::ErrorKind::WriteZero,
            format!("only {done} of {expected} bytes were transferred"),
        )),
        Err(_) => Err(io::Error::from_raw_os_error(-result)),
    }
}

/// An in-flight read or write; returns the buffer on completion.
#[derive(Debug)]
#[must_use = "an operation's result must be looked at"]
pub struct BufferOperation {
    operation: Submission,
    bytes: usize,
}

impl Future for BufferOperation {
    type Output = (io::Result<()>, IoBuffer);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (results, owned) = std::task::ready!(Pin::new(&mut self.operation).poll(context));
        let outcome = check(results[0], self.bytes).and_then(|()| check(results[1], 0));
        Poll::Ready((outcome, owned.buffer.expect("an operation on a buffer gives it back")))
    }
}
