//! File operations on the core's ring: reads, writes and syncs.
//!
//! A short read or write is an error.

use super::{Ring, Submission};
use crate::buffer::RingBuffer;
use io_uring::{opcode, squeue, types};
use std::{
    future::Future,
    io,
    os::fd::{AsRawFd, OwnedFd},
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll},
};

/// Number of queued reads that triggers submission.
const READS_TOGETHER: usize = 4;

/// How a write becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// Only by a later sync.
    Plain,
    /// By a linked fdatasync: two operations, the second of which only starts after a complete first.
    Linked,
    /// By the write itself, with `RWF_DSYNC`.
    Dsync,
}

/// An open file, registered with the ring if a slot was free.
#[derive(Debug)]
pub struct RingFile {
    fd: OwnedFd,
    registered: Option<u32>,
    ring: Weak<Ring>,
}

impl Drop for RingFile {
    fn drop(&mut self) {
        if let (Some(index), Some(ring)) = (self.registered, self.ring.upgrade()) {
            ring.unregister_file(index);
        }
    }
}

/// Everything that an operation owns while the kernel works on it.
#[derive(Debug, Default)]
pub struct Owned {
    buffer: Option<RingBuffer>,
    several: Option<Box<VectoredBuffers>>,
    /// Never read: it keeps the file open, because the kernel looks up the file of a linked operation only when that
    /// operation starts.
    _file: Option<Rc<RingFile>>,
}

/// The buffers and iovecs of a vectored read.
#[derive(Debug)]
struct VectoredBuffers {
    buffers: Vec<RingBuffer>,
    places: Vec<libc::iovec>,
}

impl Ring {
    /// Registers an open file with the ring, if a slot is free.
    pub fn file(self: &Rc<Self>, fd: OwnedFd) -> Rc<RingFile> {
        let mut registered = self.free_files.borrow_mut().pop();
        if let Some(index) = registered {
            let updated = self.uring.borrow().submitter().register_files_update(index, &[fd.as_raw_fd()]);
            if updated.is_err() {
                self.free_files.borrow_mut().push(index);
                registered = None;
            }
        }
        Rc::new(RingFile { fd, registered, ring: Rc::downgrade(self) })
    }

    fn unregister_file(&self, index: u32) {
        // An entry that could not be cleared is never reused. It only keeps a descriptor open.
        if self.uring.borrow().submitter().register_files_update(index, &[-1]).is_ok() {
            self.free_files.borrow_mut().push(index);
        }
    }

    /// Writes the first `bytes` of `buffer`.
    pub fn write(
        self: &Rc<Self>,
        file: &Rc<RingFile>,
        offset: u64,
        buffer: RingBuffer,
        bytes: usize,
        mode: WriteMode,
    ) -> BufferOperation {
        assert!(bytes <= buffer.len(), "{bytes} bytes of a buffer of {}", buffer.len());
        let length = u32::try_from(bytes).expect("a buffer is smaller than 4 GiB");
        let flags = if mode == WriteMode::Dsync { libc::RWF_DSYNC } else { 0 };
        let address = buffer.address().cast_const();
        let write = match (file.registered, buffer.registered_index()) {
            (Some(index), Some(memory)) => {
                let write = opcode::WriteFixed::new(types::Fixed(index), address, length, memory);
                write.offset(offset).rw_flags(flags).build()
            }
            (None, Some(memory)) => {
                let write = opcode::WriteFixed::new(types::Fd(file.fd.as_raw_fd()), address, length, memory);
                write.offset(offset).rw_flags(flags).build()
            }
            (Some(index), None) => {
                let write = opcode::Write::new(types::Fixed(index), address, length);
                write.offset(offset).rw_flags(flags).build()
            }
            (None, None) => {
                let write = opcode::Write::new(types::Fd(file.fd.as_raw_fd()), address, length);
                write.offset(offset).rw_flags(flags).build()
            }
        };
        let owned = Owned { buffer: Some(buffer), _file: Some(Rc::clone(file)), ..Owned::default() };
        let link = squeue::Flags::IO_LINK;
        let operation = match mode {
            // The core is woken once: if the write fails, only the write reports it, and not its sync.
            WriteMode::Linked if self.skips.get() => {
                let entries = [write.flags(link | squeue::Flags::SKIP_SUCCESS), datasync(file)];
                self.submit_expecting(entries, owned, 1, [length.cast_signed(), 0])
            }
            WriteMode::Linked => self.submit([write.flags(link), datasync(file)], owned),
            WriteMode::Plain | WriteMode::Dsync => self.submit([write], owned),
        };
        BufferOperation { operation, bytes, linked: mode == WriteMode::Linked }
    }

    /// Fills all of `buffer`.
    pub fn read(self: &Rc<Self>, file: &Rc<RingFile>, offset: u64, buffer: RingBuffer) -> BufferOperation {
        let bytes = buffer.len();
        let length = u32::try_from(bytes).expect("a buffer is smaller than 4 GiB");
        let address = buffer.address();
        let read = match file.registered {
            Some(index) => opcode::Read::new(types::Fixed(index), address, length).offset(offset).build(),
            None => opcode::Read::new(types::Fd(file.fd.as_raw_fd()), address, length).offset(offset).build(),
        };
        let owned = Owned { buffer: Some(buffer), _file: Some(Rc::clone(file)), ..Owned::default() };
        BufferOperation { operation: self.submit_read(read, owned), bytes, linked: false }
    }

    /// Submits a read. While other reads are in flight it may be queued for batching. Every [turn](Self::turn) and
    /// every other operation submits the queue.
    fn submit_read(self: &Rc<Self>, read: squeue::Entry, owned: Owned) -> Submission {
        let waiting = self.uring.borrow_mut().submission().len();
        match self.reads.in_flight() > 1 && waiting + 1 < READS_TOGETHER {
            true => self.submit_later(read, owned),
            false => self.submit([read], owned),
        }
    }

    /// Fills all of `buffers` with one vectored read.
    pub async fn read_several(
        self: &Rc<Self>,
        file: &Rc<RingFile>,
        offset: u64,
        buffers: Vec<RingBuffer>,
    ) -> io::Result<Vec<RingBuffer>> {
        let bytes = buffers.iter().map(|buffer| buffer.len()).sum();
        let place =
            |buffer: &RingBuffer| libc::iovec { iov_base: buffer.address().cast(), iov_len: buffer.len() };
        let several = Box::new(VectoredBuffers { places: buffers.iter().map(place).collect(), buffers });
        let (places, count) = (several.places.as_ptr(), several.places.len() as u32);
        let read = match file.registered {
            Some(index) => opcode::Readv::new(types::Fixed(index), places, count).offset(offset).build(),
            None => opcode::Readv::new(types::Fd(file.fd.as_raw_fd()), places, count).offset(offset).build(),
        };
        let owned = Owned { buffer: None, several: Some(several), _file: Some(Rc::clone(file)) };
        let (results, owned) = self.submit([read], owned).await;
        check(results[0], bytes)?;
        Ok(owned.several.expect("an operation on buffers gives them back").buffers)
    }

    /// Makes everything written to `file` durable.
    pub async fn sync(self: &Rc<Self>, file: &Rc<RingFile>) -> io::Result<()> {
        let owned = Owned { _file: Some(Rc::clone(file)), ..Owned::default() };
        let (results, _) = self.submit([datasync(file)], owned).await;
        check(results[0], 0)
    }
}

fn datasync(file: &RingFile) -> squeue::Entry {
    let flags = types::FsyncFlags::DATASYNC;
    match file.registered {
        Some(index) => opcode::Fsync::new(types::Fixed(index)).flags(flags).build(),
        None => opcode::Fsync::new(types::Fd(file.fd.as_raw_fd())).flags(flags).build(),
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
    linked: bool,
}

impl Future for BufferOperation {
    type Output = (io::Result<()>, RingBuffer);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let (results, owned) = std::task::ready!(Pin::new(&mut self.operation).poll(context));
        let mut outcome = check(results[0], self.bytes);
        if self.linked && outcome.is_ok() {
            outcome = check(results[1], 0);
        }
        Poll::Ready((outcome, owned.buffer.expect("an operation on a buffer gives it back")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{CoreConfig, Placement, run_core};
    use std::fs::OpenOptions;

    /// Opens a file with `options` and durably writes a block to it again and again; returns the last result.
    fn write_linked(options: &OpenOptions, skips: bool) -> io::Result<()> {
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let fd = OwnedFd::from(options.open(&path).unwrap());
        let config = CoreConfig { name: "ring".to_owned(), placement: Placement::Unbound };
        let core = run_core(config, move |core| async move {
            let ring = core.ring();
            ring.skips.set(ring.skips.get() && skips);
            let file = ring.file(fd);
            let mut last = Ok(());
            for _ in 0..100 {
                let written = ring.write(&file, 0, ring.pool().buffer(4096), 4096, WriteMode::Linked).await;
                last = written.0;
            }
            last.map_err(|error| error.raw_os_error())
        });
        core.unwrap().join().unwrap().map_err(|code| io::Error::from_raw_os_error(code.unwrap()))
    }

    #[test]
    fn a_linked_write_says_once_how_it_went() {
        for skips in [false, true] {
            write_linked(OpenOptions::new().write(true), skips).unwrap();
            let error = write_linked(OpenOptions::new().read(true), skips).unwrap_err();
            assert_eq!(error.raw_os_error(), Some(libc::EBADF));
        }
    }
}
