//! File operations of the portable backend, as blocking calls on a few threads per core.
//!
//! Durable writes have a thread of their own, so the WAL never waits behind page I/O. Each job makes its calls once: the
//! reactor decides what is [resubmitted](super::resubmission).
#![expect(unsafe_code, reason = "positioned I/O on memory that the reactor lends")]

use super::operations::{FileOperation, WriteMode};
use super::uring::Progress;
use crate::{limits::PAGE_IO_THREADS, system};
use std::{
    fs::File,
    io::{self, Write},
    os::fd::RawFd,
    sync::{Arc, Mutex, mpsc},
    thread::{self, JoinHandle},
};

/// As io_uring gives it: the operation's index, which part of it, and the bytes transferred or a negated error code.
type Completion = (u32, usize, i32);

struct Job {
    index: u32,
    fd: RawFd,
    operation: FileOperation,
}

// SAFETY: nothing else accesses the memory of a job until its result has been sent back.
unsafe impl Send for Job {}

/// Threads that are joined on drop.
struct Workers(Vec<JoinHandle<()>>);

impl Drop for Workers {
    fn drop(&mut self) {
        for worker in self.0.drain(..) {
            drop(worker.join());
        }
    }
}

/// The I/O threads of a core. Dropping it waits for all submitted operations.
pub struct ThreadPool {
    wal: mpsc::Sender<Job>,
    pages: mpsc::Sender<Job>,
    /// Declared after the senders: the threads exit once those are dropped.
    _workers: Workers,
    completions: mpsc::Receiver<Completion>,
    event: Arc<File>,
}

impl ThreadPool {
    /// Starts the threads with the caller's CPU affinity.
    pub fn start() -> io::Result<ThreadPool> {
        let event = Arc::new(system::event()?);
        let (done, completions) = mpsc::channel();
        let mut workers = Workers(Vec::new());
        let mut start_queue = |name: &str, threads: usize| {
            let (sender, jobs) = mpsc::channel();
            let jobs = Arc::new(Mutex::new(jobs));
            for _ in 0..threads {
                let jobs = Arc::clone(&jobs);
                let done = done.clone();
                let event = Arc::clone(&event);
                let builder = thread::Builder::new().name(name.to_owned());
                workers.0.push(builder.spawn(move || work(&jobs, &done, &event))?);
            }
            io::Result::Ok(sender)
        };
        let wal = start_queue("wal-io", 1)?;
        let pages = start_queue("page-io", PAGE_IO_THREADS)?;
        Ok(ThreadPool { wal, pages, _workers: workers, completions, event })
    }

    /// An eventfd that is signalled after each result.
    pub fn event(&self) -> &File {
        &self.event
    }

    /// Starts an operation, and returns which completions to expect.
    ///
    /// # Safety
    /// Its memory and `fd` must stay valid, and the memory untouched, until its result is taken or the pool is dropped.
    pub unsafe fn submit(&self, index: u32, fd: RawFd, operation: FileOperation) -> Progress {
        let job = Job { index, fd, operation };
        let (queue, outstanding) = if job.has_linked_sync() { (&self.wal, 2) } else { (&self.pages, 1) };
        queue.send(job).expect("the threads run as long as the pool");
        Progress { outstanding, results: [0; 2] }
    }

    /// Takes the completions so far.
    pub fn completions(&self) -> impl Iterator<Item = Completion> {
        self.completions.try_iter()
    }
}

fn work(jobs: &Mutex<mpsc::Receiver<Job>>, done: &mpsc::Sender<Completion>, mut event: &File) {
    let next = || jobs.lock().ok()?.recv().ok();
    while let Some(job) = next() {
        let complete =
            |part, result| done.send((job.index, part, result)).expect("the receiver outlives the threads");
        let result = job.call(job.operation);
        if job.has_linked_sync() {
            let is_written = u32::try_from(result) == Ok(job.operation.length());
            complete(1, if is_written { job.call(FileOperation::Sync) } else { -libc::ECANCELED });
        }
        complete(0, result);
        event.write_all(&1u64.to_ne_bytes()).expect("an eventfd takes a count of one");
    }
}

impl Job {
    fn has_linked_sync(&self) -> bool {
        matches!(self.operation, FileOperation::Write { mode: WriteMode::Linked | WriteMode::Dsync, .. })
    }

    /// Makes the system call for the job's operation, or for its sync.
    fn call(&self, operation: FileOperation) -> i32 {
        let result = match operation {
            // SAFETY: by the contract of `submit`, the memory is this job's alone.
            FileOperation::Read { offset, address, length } => unsafe {
                libc::pread(self.fd, address.cast(), length as usize, offset.cast_signed())
            },
            // SAFETY: by the contract of `submit`, the list is valid, and its regions are this job's alone.
            FileOperation::ReadVectored { offset, regions, count, .. } => unsafe {
                libc::preadv(self.fd, regions, count.cast_signed(), offset.cast_signed())
            },
            // SAFETY: by the contract of `submit`, the memory is valid.
            FileOperation::Write { offset, address, length, .. } => unsafe {
                libc::pwrite(self.fd, address.cast(), length as usize, offset.cast_signed())
            },
            // SAFETY: the call takes no pointers.
            FileOperation::Sync => unsafe { libc::fdatasync(self.fd) as isize },
        };
        if result < 0 { super::error_result(&io::Error::last_os_error()) } else { result as i32 }
    }
}
