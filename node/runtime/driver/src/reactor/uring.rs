//! The production backend: an io_uring ring with registered files and buffers.
#![expect(unsafe_code, reason = "io_uring's submission queue takes raw memory")]

use super::operations::{FileOperation, OpenFile, WriteMode};
use crate::{
    buffer::BufferPool,
    limits::{RING_COMPLETIONS, RING_ENTRIES, RING_FILES_MAX},
};
use io_uring::{IoUring, Probe, opcode, squeue, types};
use std::{
    io,
    os::fd::{AsRawFd, RawFd},
    time::Duration,
};

const ENTER_GETEVENTS: u32 = 1;
/// Bits of an operation's user data that distinguish its completions.
const PART_BITS: u32 = 1;
/// User data of completions that are ignored.
const IGNORED: u64 = u64::MAX;

/// A ring that only the thread that created it may use.
pub struct Uring {
    ring: IoUring,
    free_files: Vec<u32>,
    /// Whether the kernel can leave out the completion of an operation that succeeds (Linux 5.17).
    pub skips_completions: bool,
}

/// Checks that this process can create and use a ring.
pub fn probe_io_uring() -> io::Result<()> {
    build().map(drop)
}

/// A completion that arrives while the thread runs does not interrupt it; the queue's flag shows that it is there. It
/// is posted only when the thread enters this ring, so the thread must wait nowhere else.
fn build() -> io::Result<IoUring> {
    let modern = IoUring::builder()
        .setup_cqsize(RING_COMPLETIONS)
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_coop_taskrun()
        .setup_taskrun_flag()
        .build(RING_ENTRIES);
    let ring = match modern {
        // Kernels before 6.1 do not know all of these flags.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            IoUring::builder().setup_cqsize(RING_COMPLETIONS).build(RING_ENTRIES)?
        }
        built => built?,
    };
    if !ring.params().is_feature_ext_arg() {
        // Before Linux 5.11, waiting on the ring cannot take a timeout.
        return Err(io::Error::from_raw_os_error(libc::ENOSYS));
    }
    // A seccomp filter may block only the other two system calls.
    ring.submitter().register_probe(&mut Probe::new())?;
    ring.submit()?;
    Ok(ring)
}

impl Uring {
    pub fn new() -> io::Result<Uring> {
        let ring = build()?;
        // Without registered files, operations use plain descriptors, which is only slightly slower.
        let files = ring.submitter().register_files_sparse(RING_FILES_MAX).map_or(0, |()| RING_FILES_MAX);
        let skips_completions = ring.params().is_feature_skip_cqe_on_success();
        Ok(Uring { ring, free_files: (0..files).rev().collect(), skips_completions })
    }

    /// Pins the pool's memory, if the memlock limit allows.
    ///
    /// # Safety
    /// The pool must outlive the ring.
    pub unsafe fn register_buffers(&self, pool: &BufferPool) {
        // SAFETY: the regions are the pool's pages, which live as long as the pool.
        match unsafe { self.ring.submitter().register_buffers(&pool.regions()) } {
            Ok(()) => pool.set_registered(),
            Err(error) => tracing::warn!(
                %error,
                "cannot register WAL buffers with io_uring, so writes use slightly more CPU; raise the \
                 memlock limit (ulimit -l)"
            ),
        }
    }

    /// Registers a file, if an entry is free.
    pub fn register_file(&mut self, fd: RawFd) -> Option<u32> {
        self.ring.submitter().register_files_update(*self.free_files.last()?, &[fd]).ok()?;
        self.free_files.pop()
    }

    pub fn unregister_file(&mut self, entry: u32) {
        // An entry that could not be cleared is never reused. It only keeps a descriptor open.
        if self.ring.submitter().register_files_update(entry, &[-1]).is_ok() {
            self.free_files.push(entry);
        }
    }

    /// Queues a poll for `events` of `poll(2)`.
    pub fn queue_poll(&mut self, index: u32, fd: RawFd, events: u32) {
        // SAFETY: a poll names no memory.
        unsafe { self.push(index, 0, opcode::PollAdd::new(types::Fd(fd), events).build()) };
    }

    /// Queues the cancellation of a poll. Entries run in order, so it cannot affect a later poll with the same index.
    pub fn queue_poll_removal(&mut self, index: u32) {
        let removal = opcode::PollRemove::new(u64::from(index) << PART_BITS).build().user_data(IGNORED);
        // SAFETY: a cancellation names no memory.
        unsafe { self.ring.submission().push(&removal) }.expect("a full queue is submitted at once");
    }

    /// Queues a file operation, and returns which completions to expect. With `may_block` it runs on a kernel worker, and
    /// skips the non-blocking attempt that returns EAGAIN.
    ///
    /// # Safety
    /// Its memory and `file` must stay valid, and the memory untouched, until the last of them.
    pub unsafe fn queue(
        &mut self,
        index: u32,
        file: &OpenFile,
        operation: FileOperation,
        may_block: bool,
    ) -> Progress {
        // SAFETY: the entries name only what the caller keeps valid.
        let push = |uring: &mut Uring, part, entry| unsafe { uring.push(index, part, entry) };
        let first = entry(file, operation).flags(if may_block {
            squeue::Flags::ASYNC
        } else {
            squeue::Flags::empty()
        });
        let FileOperation::Write { mode: WriteMode::Linked, length, .. } = operation else {
            push(self, 0, first);
            return Progress::SINGLE;
        };
        // With skipping, the core is woken once: by the write if it fails, else by the sync.
        let (skip, outstanding) = if self.skips_completions {
            (squeue::Flags::SKIP_SUCCESS, 1)
        } else {
            (squeue::Flags::empty(), 2)
        };
        push(self, 0, first.flags(squeue::Flags::IO_LINK | skip));
        push(self, 1, entry(file, FileOperation::Sync));
        Progress { outstanding, results: [length.cast_signed(), 0] }
    }

    /// # Safety
    /// What the entry names must stay valid until it completes.
    unsafe fn push(&mut self, index: u32, part: u64, entry: squeue::Entry) {
        let entry = entry.user_data(u64::from(index) << PART_BITS | part);
        // SAFETY: the caller keeps the entry's memory and file valid.
        unsafe { self.ring.submission().push(&entry) }.expect("a full queue is submitted at once");
    }

    /// Number of entries that are not submitted yet.
    pub fn queued(&mut self) -> usize {
        self.ring.submission().len()
    }

    /// Whether the next operation might not fit into the queue.
    pub fn is_full(&mut self) -> bool {
        self.queued() + (1 << PART_BITS) > RING_ENTRIES as usize
    }

    /// Whether entries are queued, or the kernel has completions to post.
    pub fn needs_enter(&mut self) -> bool {
        let queue = self.ring.submission();
        !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
    }

    /// Submits the queue and lets the kernel post completions. If it returns false, reap and call it again.
    pub fn enter(&mut self) -> bool {
        let queued = self.queued() as u32;
        // SAFETY: no argument is passed, so there is no memory for the kernel to read.
        match unsafe { self.ring.submitter().enter::<libc::sigset_t>(queued, 0, ENTER_GETEVENTS, None) } {
            Ok(_) => self.queued() == 0,
            Err(error) => {
                assert_transient(&error);
                std::thread::yield_now();
                false
            }
        }
    }

    /// Takes the posted completions: the operation's index, which part of it, and the result.
    pub fn completions(&mut self) -> impl Iterator<Item = (u32, usize, i32)> {
        self.ring.completion().filter(|entry| entry.user_data() != IGNORED).map(|entry| {
            let data = entry.user_data();
            ((data >> PART_BITS) as u32, (data & ((1 << PART_BITS) - 1)) as usize, entry.result())
        })
    }

    /// Submits the queue and blocks until a completion, a signal or the timeout.
    pub fn sleep(&self, timeout: Duration) {
        let timeout = types::Timespec::from(timeout);
        if let Err(error) =
            self.ring.submitter().submit_with_args(1, &types::SubmitArgs::new().timespec(&timeout))
        {
            assert_transient(&error);
        }
    }

    /// Queues the cancellation of all operations that can be cancelled; false on failure.
    pub fn cancel_all(&mut self) -> bool {
        let cancel = opcode::AsyncCancel2::new(types::CancelBuilder::any().all()).build().user_data(IGNORED);
        // SAFETY: a cancellation names no memory.
        unsafe { self.ring.submission().push(&cancel) }.is_ok()
    }

    /// Submits the queue and blocks until a completion; false on failure.
    pub fn wait(&self) -> bool {
        self.ring.submit_and_wait(1).is_ok()
    }
}

/// Accepts a timeout, a signal, and a lack of kernel memory or completion queue space.
fn assert_transient(error: &io::Error) {
    let is_transient =
        matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY));
    assert!(is_transient, "io_uring failed: {error}");
}

fn entry(file: &OpenFile, operation: FileOperation) -> squeue::Entry {
    // The opcodes take either kind of file through a sealed trait, so this cannot be a function.
    macro_rules! on_file {
        ($opcode:ident($($argument:expr),*)) => {
            match file.registered {
                Some(entry) => opcode::$opcode::new(types::Fixed(entry), $($argument),*),
                None => opcode::$opcode::new(types::Fd(file.fd.as_raw_fd()), $($argument),*),
            }
        };
    }
    match operation {
        FileOperation::Read { offset, address, length } => {
            on_file!(Read(address, length)).offset(offset).build()
        }
        FileOperation::ReadVectored { offset, regions, count, .. } => {
            on_file!(Readv(regions, count)).offset(offset).build()
        }
        FileOperation::Write { offset, address, length, registered, mode } => {
            let flags = if mode == WriteMode::Dsync { libc::RWF_DSYNC } else { 0 };
            match registered {
                Some(buffer) => {
                    on_file!(WriteFixed(address, length, buffer)).offset(offset).rw_flags(flags).build()
                }
                None => on_file!(Write(address, length)).offset(offset).rw_flags(flags).build(),
            }
        }
        FileOperation::Sync => on_file!(Fsync()).flags(types::FsyncFlags::DATASYNC).build(),
    }
}

/// The completions of an operation. A linked write has two parts.
#[derive(Debug)]
pub(crate) struct Progress {
    pub outstanding: u8,
    pub results: [i32; 2],
}

impl Progress {
    pub(crate) const SINGLE: Progress = Progress { outstanding: 1, results: [0; 2] };
}
