//! File operations of the portable backend, as blocking calls on a few threads per core.
//!
//! Durable writes have a thread of their own, so the WAL is written in order and never waits behind page I/O.
#![expect(unsafe_code, reason = "positioned I/O on memory that the reactor lends")]

use super::operations::{FileOperation, WriteMode};
use crate::{limits::PAGE_IO_THREADS, system};
use std::{
    fs::File,
    io::{self, Write},
    os::fd::RawFd,
    sync::{Arc, Mutex, mpsc},
    thread::{self, JoinHandle},
};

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
        self.0.drain(..).for_each(|worker| drop(worker.join()));
    }
}

/// The I/O threads of a core. Dropping it waits for all submitted operations.
pub struct ThreadPool {
    wal: mpsc::Sender<Job>,
    pages: mpsc::Sender<Job>,
    /// Declared after the senders: the threads exit once those are dropped.
    _workers: Workers,
    results: mpsc::Receiver<(u32, i32)>,
    event: Arc<File>,
}

impl ThreadPool {
    /// Starts the threads with the caller's CPU affinity.
    pub fn start() -> io::Result<ThreadPool> {
        let (event, (done, results)) = (Arc::new(system::event()?), mpsc::channel());
        let mut workers = Workers(Vec::new());
        let mut start_queue = |name: &str, threads: usize| {
            let (sender, jobs) = mpsc::channel();
            let jobs = Arc::new(Mutex::new(jobs));
            for _ in 0..threads {
                let (jobs, done, event) = (Arc::clone(&jobs), done.clone(), Arc::clone(&event));
                let builder = thread::Builder::new().name(name.to_owned());
                workers.0.push(builder.spawn(move || work(&jobs, &done, &event))?);
            }
            io::Result::Ok(sender)
        };
        let wal = start_queue("wal-io", 1)?;
        let pages = start_queue("page-io", PAGE_IO_THREADS)?;
        Ok(ThreadPool { wal, pages, _workers: workers, results, event })
    }

    /// An eventfd that is signalled after each result.
    pub fn event(&self) -> &File {
        &self.event
    }

    /// Starts an operation.
    ///
    /// # Safety
    /// Its memory and `fd` must stay valid, and the memory untouched, until its result is taken or the pool is dropped.
    pub unsafe fn submit(&self, index: u32, fd: RawFd, operation: FileOperation) {
        let queue = match operation {
            FileOperation::Write { mode: WriteMode::Linked | WriteMode::Dsync, .. } => &self.wal,
            _ => &self.pages,
        };
        queue.send(Job { index, fd, operation }).expect("the threads run as long as the pool");
    }

    /// Takes the results so far, as io_uring gives them: bytes transferred, or a negated error code.
    pub fn results(&self) -> impl Iterator<Item = (u32, i32)> {
        self.results.try_iter()
    }
}

fn work(jobs: &Mutex<mpsc::Receiver<Job>>, done: &mpsc::Sender<(u32, i32)>, mut event: &File) {
    let next = || jobs.lock().ok()?.recv().ok();
    while let Some(job) = next() {
        let result = job.run().map_or_else(|error| super::error_result(&error), |bytes| bytes as i32);
        done.send((job.index, result)).expect("the receiver outlives the threads");
        event.write_all(&1u64.to_ne_bytes()).expect("an eventfd takes a count of one");
    }
}

impl Job {
    fn run(&self) -> io::Result<usize> {
        match self.operation {
            FileOperation::Read { offset, address, length } => self.read(offset, address, length as usize),
            FileOperation::ReadVectored { offset, regions, count } => {
                // SAFETY: by the contract of `submit`, the list is valid.
                self.read_vectored(offset, unsafe { std::slice::from_raw_parts(regions, count as usize) })
            }
            FileOperation::Write { offset, address, length, mode, .. } => {
                let written = transfer(offset, length as usize, |done, rest, position| {
                    // SAFETY: by the contract of `submit`, the memory is valid, and the range is inside it.
                    unsafe { libc::pwrite(self.fd, address.wrapping_add(done).cast(), rest, position) }
                })?;
                if mode != WriteMode::Plain {
                    self.sync()?;
                }
                Ok(written)
            }
            FileOperation::Sync => self.sync(),
        }
    }

    fn read(&self, offset: u64, address: *mut u8, length: usize) -> io::Result<usize> {
        transfer(offset, length, |done, rest, position| {
            // SAFETY: by the contract of `submit`, the memory is this job's alone, and the range is inside it.
            unsafe { libc::pread(self.fd, address.wrapping_add(done).cast(), rest, position) }
        })
    }

    fn read_vectored(&self, offset: u64, regions: &[libc::iovec]) -> io::Result<usize> {
        let read = system::retry_interrupted(|| {
            // SAFETY: by the contract of `submit`, the regions are this job's alone.
            unsafe { libc::preadv(self.fd, regions.as_ptr(), regions.len() as i32, offset.cast_signed()) }
        })?;
        if read == regions.iter().map(|region| region.iov_len).sum::<usize>() {
            return Ok(read);
        }
        regions.iter().try_fold(0, |done, region| {
            Ok(done + self.read(offset + done as u64, region.iov_base.cast(), region.iov_len)?)
        })
    }

    fn sync(&self) -> io::Result<usize> {
        // SAFETY: the call takes no pointers.
        system::retry_interrupted(|| unsafe { libc::fdatasync(self.fd) } as isize)
    }
}

/// Calls `call(bytes done, bytes left, file position)` until all is transferred or the file ends. Network and FUSE file
/// systems may transfer less than requested.
fn transfer(
    offset: u64,
    length: usize,
    mut call: impl FnMut(usize, usize, i64) -> isize,
) -> io::Result<usize> {
    let mut done = 0;
    while done < length {
        match system::retry_interrupted(|| call(done, length - done, (offset + done as u64).cast_signed()))? {
            0 => break,
            bytes => done += bytes,
        }
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_transfer_continues_until_the_file_ends() {
        let (mut results, mut calls) = ([3, 4, 0].into_iter(), Vec::new());
        let done = transfer(100, 10, |done, rest, position| {
            calls.push((done, rest, position));
            results.next().unwrap()
        });
        assert_eq!((done.unwrap(), calls), (7, vec![(0, 10, 100), (3, 7, 103), (7, 3, 107)]));
    }
}
