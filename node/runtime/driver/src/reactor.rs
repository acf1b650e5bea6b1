//! A core's reactor: submits operations to its backend, reaps completions and wakes tasks.
//!
//! Invariants:
//! - an operation is submitted when called or in a batch, at the latest before the core sleeps; its future only waits;
//! - an operation's buffer and file stay in its slot until its last completion is reaped, even if the future was
//!   dropped;
//! - a read or write may be [resubmitted](resubmission) in its slot, but a sync that has failed never is;
//! - with io_uring, only vectored reads allocate in steady state.
#![expect(unsafe_code, reason = "the backends borrow memory for longer than a call")]

mod epoll;
mod faults;
mod idle;
mod operations;
mod resubmission;
mod thread_pool;
mod uring;

pub use faults::IoFault;
pub use operations::{OpenFile, WriteMode};
pub use uring::probe_io_uring;

use crate::{buffer::BufferPool, busy_poll::Reads, cycles::Cycles, limits::RING_COMPLETIONS, timer};
use epoll::Epoll;
use operations::{FileOperation, Owned};
use resubmission::Attempts;
use slab::Slab;
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::VecDeque,
    fmt,
    future::Future,
    io, mem,
    os::fd::AsRawFd,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};
use thread_pool::ThreadPool;
use uring::{Progress, Uring};

enum Backend {
    Uring(Uring),
    Portable(Epoll, ThreadPool),
}

#[derive(Debug)]
struct Slot {
    progress: Progress,
    abandoned: bool,
    waker: Option<Waker>,
    owned: Owned,
    /// `None` for a poll.
    attempts: Option<Attempts>,
    /// For tests: the fault of the current submission.
    fault: Option<IoFault>,
}

impl Slot {
    fn new(owned: Owned, attempts: Option<Attempts>) -> Slot {
        Slot { progress: Progress::SINGLE, abandoned: false, waker: None, owned, attempts, fault: None }
    }

    /// Call it after the last completion of a submission. Returns the pause before the next one, if there is one.
    fn complete(&mut self) -> Option<Duration> {
        let attempts = self.attempts.as_mut()?;
        if let Some(fault) = self.fault.take() {
            fault.report(attempts.operation(), &mut self.progress.results);
        }
        let pause = attempts.complete(&mut self.progress.results, &mut self.owned)?;
        // Its future keeps waiting.
        self.progress = Progress::SINGLE;
        Some(pause)
    }
}

/// The I/O of one core.
pub struct Reactor {
    /// Declared first: it must be dropped before the memory that `slots` and `pool` lend to it.
    backend: RefCell<Backend>,
    /// The kernel knows an operation by its index, so a slot is freed only after its completion.
    slots: RefCell<Slab<Slot>>,
    pool: OnceCell<Rc<BufferPool>>,
    woken: RefCell<Vec<Waker>>,
    /// When completions and timers were last polled.
    polled: Cell<Cycles>,
    turn_observer: OnceCell<Box<dyn Fn(Duration)>>,
    reads: Rc<Reads>,
    /// Since when, and for how many nanoseconds, the core polls instead of sleeping.
    busy_poll: Cell<Option<(Cycles, u64)>>,
    /// Submission is deferred to form a batch.
    is_held: Cell<bool>,
    /// The slots that wait for their resubmission, and when it is due. The backend has nothing of theirs.
    paused: RefCell<Vec<(Instant, u32)>>,
    /// For tests: the faults of the next submissions.
    faults: RefCell<VecDeque<IoFault>>,
}

/// Batching guard: submits the queued operations on drop.
#[derive(Debug)]
pub struct SubmitGuard<'a>(&'a Reactor);

impl Drop for SubmitGuard<'_> {
    fn drop(&mut self) {
        self.0.is_held.set(false);
        if self.0.queued() > 0 {
            self.0.turn();
        }
    }
}

impl Reactor {
    /// Creates a reactor on io_uring, for the calling thread.
    pub fn io_uring() -> io::Result<Rc<Reactor>> {
        Ok(Reactor::new(Backend::Uring(Uring::new()?)))
    }

    /// Creates a reactor on epoll and a thread pool.
    pub fn portable() -> io::Result<Rc<Reactor>> {
        let threads = ThreadPool::start()?;
        Ok(Reactor::new(Backend::Portable(Epoll::new(threads.event())?, threads)))
    }

    fn new(backend: Backend) -> Rc<Reactor> {
        Rc::new(Reactor {
            backend: RefCell::new(backend),
            slots: RefCell::new(Slab::with_capacity(RING_COMPLETIONS as usize)),
            pool: OnceCell::new(),
            woken: RefCell::new(Vec::with_capacity(RING_COMPLETIONS as usize)),
            polled: Cell::new(Cycles::now()),
            turn_observer: OnceCell::new(),
            reads: Rc::default(),
            busy_poll: Cell::new(None),
            is_held: Cell::new(false),
            paused: RefCell::default(),
            faults: RefCell::default(),
        })
    }

    /// Calls `act` if the backend is io_uring, and returns the default otherwise.
    fn with_uring<T: Default>(&self, act: impl FnOnce(&mut Uring) -> T) -> T {
        match &mut *self.backend.borrow_mut() {
            Backend::Uring(uring) => act(uring),
            Backend::Portable(..) => T::default(),
        }
    }

    /// Behaves as on a kernel before 5.17.
    pub fn disable_completion_skipping(&self) {
        self.with_uring(|uring| uring.skips_completions = false);
    }

    /// Replaces the faults of the next submissions, and returns the unused ones.
    pub fn inject_faults(&self, faults: Vec<IoFault>) -> Vec<IoFault> {
        self.faults.replace(faults.into()).into()
    }

    /// The core's pool of buffers. The first call registers it with io_uring.
    pub fn pool(&self) -> Rc<BufferPool> {
        Rc::clone(self.pool.get_or_init(|| {
            let pool = BufferPool::new();
            // SAFETY: the reactor holds the pool until its backend is gone.
            self.with_uring(|uring| unsafe { uring.register_buffers(&pool) });
            pool
        }))
    }

    /// The reads for which the core stays awake.
    pub fn reads(&self) -> Rc<Reads> {
        Rc::clone(&self.reads)
    }

    /// Resolves when `fd` is ready for one of `events` (of `poll(2)`), or in error.
    pub fn poll(self: &Rc<Self>, fd: &impl AsRawFd, events: i16) -> Submission {
        self.start(Slot::new(Owned::default(), None), |backend, index, _| match backend {
            Backend::Uring(uring) => uring.queue_poll(index, fd.as_raw_fd(), events as u32),
            Backend::Portable(epoll, _) => epoll.submit(index, fd.as_raw_fd(), events as u32),
        })
    }

    /// Like `poll`, but defers submission. The descriptor must stay open until the next [turn](Self::turn).
    pub fn poll_later(self: &Rc<Self>, fd: &impl AsRawFd, events: i16) -> Submission {
        self.deferred(|| self.poll(fd, events))
    }

    /// Batches operations until the guard is dropped. Submitting a batch to the device costs about as much as
    /// submitting one operation.
    pub fn hold(&self) -> SubmitGuard<'_> {
        self.is_held.set(true);
        SubmitGuard(self)
    }

    /// Submits all queued operations.
    pub fn flush(&self) {
        drop(SubmitGuard(self));
    }

    /// Defers a submission to the next [turn](Self::turn), sleep or other operation.
    fn deferred(&self, submit: impl FnOnce() -> Submission) -> Submission {
        let was_held = self.is_held.replace(true);
        let submission = submit();
        self.is_held.set(was_held);
        submission
    }

    /// Number of operations that wait for their batch. The portable backend does not batch.
    fn queued(&self) -> usize {
        self.with_uring(Uring::queued)
    }

    /// Starts an operation on memory that `owned` holds.
    fn submit(self: &Rc<Self>, file: &Rc<OpenFile>, operation: FileOperation, owned: Owned) -> Submission {
        let slot = Slot::new(owned.with_file(file), Some(Attempts::new(operation)));
        self.start(slot, |backend, index, slot| self.queue(backend, index, slot))
    }

    /// Hands what is left of a slot's file operation to the backend.
    fn queue(&self, backend: &mut Backend, index: u32, slot: &mut Slot) {
        let attempts = slot.attempts.as_ref().expect("a poll is queued elsewhere");
        let mut operation = attempts.operation();
        slot.fault = self.faults.borrow_mut().pop_front();
        if let Some(fault) = slot.fault {
            operation = fault.distort(operation, &slot.owned);
        }
        let file = slot.owned.file();
        slot.progress = match backend {
            // SAFETY: the slot holds the memory and the file until the last completion.
            Backend::Uring(uring) => unsafe { uring.queue(index, file, operation, attempts.was_refused()) },
            // SAFETY: the slot holds the memory and the file until the result is taken or the backend dropped.
            Backend::Portable(_, threads) => unsafe { threads.submit(index, file.fd.as_raw_fd(), operation) },
        };
    }

    /// Stores an operation's slot and submits it, unless submission is [held](Self::hold).
    fn start(self: &Rc<Self>, slot: Slot, queue: impl FnOnce(&mut Backend, u32, &mut Slot)) -> Submission {
        let index = {
            let mut slots = self.slots.borrow_mut();
            let index = slots.insert(slot);
            queue(&mut self.backend.borrow_mut(), index as u32, &mut slots[index]);
            index as u32
        };
        if self.with_uring(|uring| !self.is_held.get() || uring.is_full()) {
            self.turn();
        }
        Submission { reactor: Rc::clone(self), index: Some(index) }
    }

    /// Submits queued operations and reaps completions; returns true if there were any. With io_uring, it makes a
    /// system call only if operations are queued or the kernel has more to post.
    pub fn turn(&self) -> bool {
        let mut any = false;
        loop {
            let is_done = match &mut *self.backend.borrow_mut() {
                Backend::Uring(uring) => !uring.needs_enter() || uring.enter(),
                Backend::Portable(epoll, _) => {
                    epoll.fetch();
                    true
                }
            };
            any |= self.reap();
            if !self.queue_due() && is_done {
                return any;
            }
        }
    }

    /// Queues the resubmissions that are due, as far as they fit. Returns whether any was due.
    fn queue_due(&self) -> bool {
        let mut paused = self.paused.borrow_mut();
        if paused.is_empty() {
            return false;
        }
        let now = timer::now();
        let mut is_any_due = false;
        paused.retain(|&(due, index)| {
            is_any_due |= due <= now;
            if due > now || self.with_uring(Uring::is_full) {
                return true;
            }
            self.queue(&mut self.backend.borrow_mut(), index, &mut self.slots.borrow_mut()[index as usize]);
            false
        });
        is_any_due
    }

    /// Time until the next resubmission is due.
    fn until_resubmission(&self) -> Option<Duration> {
        let due = self.paused.borrow().iter().map(|&(due, _)| due).min()?;
        Some(due.saturating_duration_since(timer::now()))
    }

    fn reap(&self) -> bool {
        let mut woken = self.woken.take();
        let mut released = Vec::new();
        let mut any = false;
        let mut slots = self.slots.borrow_mut();
        let complete = |(index, part, result): (u32, usize, i32)| {
            any = true;
            let slot = &mut slots[index as usize];
            slot.progress.results[part] = result;
            slot.progress.outstanding -= 1;
            if slot.progress.outstanding > 0 {
                return;
            }
            if let Some(pause) = slot.complete() {
                self.paused.borrow_mut().push((timer::now() + pause, index));
            } else if slot.abandoned {
                released.push(slots.remove(index as usize));
            } else {
                woken.extend(slot.waker.take());
            }
        };
        match &mut *self.backend.borrow_mut() {
            Backend::Uring(uring) => uring.completions().for_each(complete),
            Backend::Portable(epoll, threads) => {
                let polls = epoll.results().map(|(index, result)| (index, 0, result));
                polls.chain(threads.completions()).for_each(complete);
            }
        }
        // Wakers run arbitrary code and dropping a file re-enters the reactor, so no borrow may be held.
        drop(slots);
        for waker in woken.drain(..) {
            waker.wake();
        }
        *self.woken.borrow_mut() = woken;
        drop(released);
        any
    }

    fn forget(&self, index: u32) {
        let mut slots = self.slots.borrow_mut();
        let slot = &mut slots[index as usize];
        slot.abandoned = true;
        let is_pending_poll = slot.progress.outstanding > 0 && slot.attempts.is_none();
        let waker = slot.waker.take();
        let done = (slot.progress.outstanding == 0).then(|| slots.remove(index as usize));
        // Dropping a waker or a file may re-enter the reactor.
        drop(slots);
        if is_pending_poll {
            self.cancel_poll(index);
        }
        drop((waker, done));
    }

    /// Ends a poll by the next [turn](Self::turn). With io_uring, it would keep the port of a closed socket bound.
    fn cancel_poll(&self, index: u32) {
        match &mut *self.backend.borrow_mut() {
            Backend::Uring(uring) => uring.queue_poll_removal(index),
            Backend::Portable(epoll, _) => epoll.cancel(index),
        }
        if self.with_uring(Uring::is_full) {
            self.turn();
        }
    }
}

impl fmt::Debug for Reactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reactor").field("in_flight", &self.slots.borrow().len()).finish_non_exhaustive()
    }
}

impl Drop for Reactor {
    /// Cancels the ring's operations where possible and waits for the others. The thread pool waits in its own drop.
    fn drop(&mut self) {
        if self.slots.get_mut().is_empty() || matches!(self.backend.get_mut(), Backend::Portable(..)) {
            return;
        }
        let mut is_draining = self.with_uring(Uring::cancel_all);
        while is_draining {
            // No completion would come for these.
            for (_, index) in self.paused.take() {
                self.slots.get_mut().remove(index as usize);
            }
            if self.slots.get_mut().is_empty() {
                return;
            }
            is_draining = self.with_uring(|uring| uring.wait());
            self.reap();
        }
        // The kernel may still access the buffers of in-flight operations, so leak them.
        mem::forget(self.slots.replace(Slab::new()));
    }
}

/// An OS error as the result of a completion.
fn error_result(error: &io::Error) -> i32 {
    -error.raw_os_error().unwrap_or(libc::EIO)
}

/// An in-flight operation. Dropping this cancels a poll, but not a file operation.
#[derive(Debug)]
#[must_use = "an operation's result must be looked at"]
pub struct Submission {
    reactor: Rc<Reactor>,
    index: Option<u32>,
}

impl Submission {
    pub fn is_done(&self) -> bool {
        self.index
            .is_none_or(|index| self.reactor.slots.borrow_mut()[index as usize].progress.outstanding == 0)
    }
}

impl Future for Submission {
    type Output = ([i32; 2], Owned);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let index = self.index.expect("an operation is not polled after it was done");
        let slot = {
            let mut slots = self.reactor.slots.borrow_mut();
            let slot = &mut slots[index as usize];
            if slot.progress.outstanding > 0 {
                if slot.waker.as_ref().is_none_or(|waker| !waker.will_wake(context.waker())) {
                    let old = slot.waker.replace(context.waker().clone());
                    drop(slots);
                    drop(old);
                }
                return Poll::Pending;
            }
            slots.remove(index as usize)
        };
        self.index = None;
        Poll::Ready((slot.progress.results, slot.owned))
    }
}

impl Drop for Submission {
    fn drop(&mut self) {
        if let Some(index) = self.index {
            self.reactor.forget(index);
        }
    }
}
