//! The core's io_uring ring: submits operations, reaps completions and wakes tasks.
//!
//! Invariants:
//! - an operation is submitted when called or in a batch, at the latest before the core sleeps; its future only waits;
//! - an operation's buffer and file stay in its slot until its last completion is reaped, even if the future was
//!   dropped;
//! - nothing is retried: the kernel's results are returned as they are;
//! - in steady state only vectored reads allocate.
//!
//! File operations are in `operations.rs`, the idle loop in `idle.rs`.
#![expect(unsafe_code, reason = "io_uring's submission queue takes raw memory")]

mod idle;
mod operations;

pub use operations::{RingFile, WriteMode};

use crate::{
    buffer::BufferPool,
    busy_poll::Reads,
    limits::{RING_COMPLETIONS, RING_ENTRIES, RING_FILES_MAX},
    slots::Slots,
};
use io_uring::{IoUring, opcode, squeue, types};
use operations::Owned;
use std::{
    cell::{Cell, RefCell},
    fmt,
    future::Future,
    io, mem,
    os::fd::{AsFd, AsRawFd},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

const ENTER_GETEVENTS: u32 = 1;
/// Bits of an operation's user data that distinguish its completions.
const PART_BITS: u32 = 1;
/// User data of completions that are ignored.
const UNHEARD: u64 = u64::MAX;

#[derive(Debug)]
struct Slot {
    /// Number of completions that the kernel has yet to deliver.
    outstanding: u8,
    results: [i32; 2],
    abandoned: bool,
    waker: Option<Waker>,
    owned: Owned,
}

/// The ring of one core.
pub struct Ring {
    uring: RefCell<IoUring>,
    slots: RefCell<Slots<Slot>>,
    woken: RefCell<Vec<Waker>>,
    free_files: RefCell<Vec<u32>>,
    /// Whether the kernel can leave out the completion of an operation that succeeds (Linux 5.17).
    skips: Cell<bool>,
    pool: RefCell<Option<Rc<BufferPool>>>,
    /// When completions and timers were last polled.
    looked: Cell<Instant>,
    reads: Rc<Reads>,
    /// Submission is deferred to form a batch.
    is_held: Cell<bool>,
}

/// Batching guard: submits the queued operations on drop.
#[derive(Debug)]
pub struct SubmitGuard<'a>(&'a Ring);

impl Drop for SubmitGuard<'_> {
    fn drop(&mut self) {
        self.0.is_held.set(false);
        if !self.0.uring.borrow_mut().submission().is_empty() {
            self.0.enter();
            self.0.reap();
        }
    }
}

impl Ring {
    /// Creates a ring that only the calling thread may use.
    ///
    /// # Errors
    /// The OS error; see [`crate::CoreError`] for its meaning.
    pub fn new() -> io::Result<Rc<Ring>> {
        let uring = build_uring()?;
        if !uring.params().is_feature_ext_arg() {
            // Before Linux 5.11, waiting on the ring cannot take a timeout.
            return Err(io::Error::from_raw_os_error(libc::ENOSYS));
        }
        // Without registered files, operations use plain descriptors, which is only slightly slower.
        let files =
            if uring.submitter().register_files_sparse(RING_FILES_MAX).is_ok() { RING_FILES_MAX } else { 0 };
        let skips = Cell::new(uring.params().is_feature_skip_cqe_on_success());
        Ok(Rc::new(Ring {
            skips,
            uring: RefCell::new(uring),
            slots: RefCell::new(Slots::with_capacity(RING_COMPLETIONS as usize)),
            woken: RefCell::new(Vec::with_capacity(RING_COMPLETIONS as usize)),
            free_files: RefCell::new((0..files).rev().collect()),
            pool: RefCell::new(None),
            looked: Cell::new(Instant::now()),
            reads: Rc::default(),
            is_held: Cell::new(false),
        }))
    }

    /// The core's pool of buffers. The first call registers it with the ring.
    pub fn pool(&self) -> Rc<BufferPool> {
        if let Some(pool) = &*self.pool.borrow() {
            return Rc::clone(pool);
        }
        let pool = BufferPool::new();
        let regions = pool.regions();
        let uring = self.uring.borrow();
        // SAFETY: the regions are the pool's pages, which live as long as the pool; the ring holds the
        // pool until the ring itself is gone.
        match unsafe { uring.submitter().register_buffers(&regions) } {
            Ok(()) => pool.set_registered(),
            Err(error) => tracing::warn!(
                %error,
                "cannot register WAL buffers with io_uring, so writes use slightly more CPU; raise the \
                 memlock limit (ulimit -l)"
            ),
        }
        *self.pool.borrow_mut() = Some(Rc::clone(&pool));
        pool
    }

    /// Resolves when `fd` is ready for one of `events` (of `poll(2)`), or in error.
    pub fn poll(self: &Rc<Self>, fd: &impl AsFd, events: i16) -> Submission {
        self.submit([poll_entry(fd, events)], Owned::default())
    }

    /// Like `poll`, but defers submission. The descriptor must stay open until the next [turn](Self::turn).
    pub fn poll_later(self: &Rc<Self>, fd: &impl AsFd, events: i16) -> Submission {
        self.submit_later(poll_entry(fd, events), Owned::default())
    }

    /// Batches operations until the guard is dropped. Submitting a batch to the device costs about as much as
    /// submitting one operation.
    pub fn hold(&self) -> SubmitGuard<'_> {
        self.is_held.set(true);
        SubmitGuard(self)
    }

    /// Submits all queued operations.
    pub fn pass_on(&self) {
        drop(SubmitGuard(self));
    }

    /// Submits operations immediately, unless they are [held](Self::hold).
    fn submit<const N: usize>(self: &Rc<Self>, entries: [squeue::Entry; N], owned: Owned) -> Submission {
        self.submit_expecting(entries, owned, N as u8, [0; 2])
    }

    /// Defers submission to the next [turn](Self::turn), sleep or other operation.
    fn submit_later(self: &Rc<Self>, entry: squeue::Entry, owned: Owned) -> Submission {
        let was_held = self.is_held.replace(true);
        let submission = self.submit([entry], owned);
        self.is_held.set(was_held);
        submission
    }

    /// Like `submit`, for operations of which some have no completion; `results` holds their results in advance.
    fn submit_expecting<const N: usize>(
        self: &Rc<Self>,
        entries: [squeue::Entry; N],
        owned: Owned,
        outstanding: u8,
        results: [i32; 2],
    ) -> Submission {
        const { assert!(N >= 1 && N <= 1 << PART_BITS) };
        let slot = Slot { outstanding, results, abandoned: false, waker: None, owned };
        let index = self.slots.borrow_mut().insert(slot);
        let mut part = 0;
        let entries = entries.map(|entry| {
            let data = u64::from(index) << PART_BITS | part;
            part += 1;
            entry.user_data(data)
        });
        let has_room = {
            let mut uring = self.uring.borrow_mut();
            let mut queue = uring.submission();
            // SAFETY: the entries name memory and files that `owned` holds in the slot, which is freed
            // only after the kernel's last completion; polls name a descriptor and no memory.
            unsafe { queue.push_multiple(&entries) }.expect("every call leaves room in the submission queue");
            queue.capacity() - queue.len() >= 1 << PART_BITS
        };
        if !(self.is_held.get() && has_room) {
            self.enter();
            self.reap();
        }
        Submission { ring: Rc::clone(self), index: Some(index) }
    }

    /// Submits the queued operations and lets the kernel post completions for this thread.
    fn enter(&self) {
        loop {
            let result = {
                let mut uring = self.uring.borrow_mut();
                let queued = uring.submission().len() as u32;
                // SAFETY: no argument is passed, so there is no memory for the kernel to read.
                unsafe { uring.submitter().enter::<libc::sigset_t>(queued, 0, ENTER_GETEVENTS, None) }
            };
            match result {
                Ok(_) if self.uring.borrow_mut().submission().is_empty() => return,
                Ok(_) => {}
                Err(error) => match error.raw_os_error() {
                    Some(libc::EINTR) => {}
                    // Out of kernel memory or completion queue space: reap and retry.
                    Some(libc::EAGAIN | libc::EBUSY) => {
                        self.reap();
                        std::thread::yield_now();
                    }
                    _ => panic!("io_uring failed: {error}"),
                },
            }
        }
    }

    /// Reaps completions; returns true if there were any. Makes a system call only if operations are queued or the
    /// kernel has more to post.
    pub fn turn(&self) -> bool {
        let pending = {
            let mut uring = self.uring.borrow_mut();
            let queue = uring.submission();
            !queue.is_empty() || queue.taskrun() || queue.cq_overflow()
        };
        if pending {
            self.enter();
        }
        self.reap()
    }

    fn reap(&self) -> bool {
        let mut woken = mem::take(&mut *self.woken.borrow_mut());
        let mut released = Vec::new();
        let mut any = false;
        {
            let mut uring = self.uring.borrow_mut();
            let mut slots = self.slots.borrow_mut();
            for completion in uring.completion() {
                if completion.user_data() == UNHEARD {
                    continue;
                }
                any = true;
                let index = (completion.user_data() >> PART_BITS) as u32;
                let slot = slots.get_mut(index);
                slot.results[(completion.user_data() & ((1 << PART_BITS) - 1)) as usize] =
                    completion.result();
                slot.outstanding -= 1;
                if slot.outstanding == 0 {
                    match slot.abandoned {
                        true => released.push(slots.remove(index)),
                        false => woken.extend(slot.waker.take()),
                    }
                }
            }
        }
        // Wakers run arbitrary code and dropping a file's last reference re-enters the ring, so no borrow may be held.
        for waker in woken.drain(..) {
            waker.wake();
        }
        *self.woken.borrow_mut() = woken;
        drop(released);
        any
    }

    /// Submits queued operations and sleeps until a completion, a signal or the timeout `time`.
    fn sleep(&self, time: Duration) {
        let time = types::Timespec::from(time);
        let slept =
            self.uring.borrow().submitter().submit_with_args(1, &types::SubmitArgs::new().timespec(&time));
        if let Err(error) = slept {
            let passes =
                matches!(error.raw_os_error(), Some(libc::ETIME | libc::EINTR | libc::EAGAIN | libc::EBUSY));
            assert!(passes, "io_uring failed: {error}");
        }
    }

    /// The reads for which the core stays awake.
    pub fn reads(&self) -> Rc<Reads> {
        Rc::clone(&self.reads)
    }

    fn forget(&self, index: u32) {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.get_mut(index);
        slot.abandoned = true;
        let waker = slot.waker.take();
        let done = (slot.outstanding == 0).then(|| slots.remove(index));
        // Dropping a waker or a file's last reference may call the ring again.
        drop(slots);
        drop((waker, done));
    }

    /// Cancels all operations that can be cancelled and waits for the others.
    fn drain(&mut self) {
        let uring = self.uring.get_mut();
        let cancel = opcode::AsyncCancel2::new(types::CancelBuilder::any().all()).build().user_data(UNHEARD);
        // SAFETY: a cancellation names no memory.
        let pushed = unsafe { uring.submission().push(&cancel) };
        let mut cancelled = pushed.is_ok();
        while cancelled && !self.slots.get_mut().is_empty() {
            cancelled = self.uring.get_mut().submit_and_wait(1).is_ok();
            self.reap();
        }
        if !cancelled {
            // The kernel may still access the buffers of in-flight operations, so leak them.
            mem::forget(mem::replace(self.slots.get_mut(), Slots::with_capacity(0)));
        }
    }
}

impl fmt::Debug for Ring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ring").field("under_way", &self.slots.borrow().len()).finish_non_exhaustive()
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        if !self.slots.get_mut().is_empty() {
            self.drain();
        }
    }
}

fn poll_entry(fd: &impl AsFd, events: i16) -> squeue::Entry {
    opcode::PollAdd::new(types::Fd(fd.as_fd().as_raw_fd()), events as u32).build()
}

/// A completion that arrives while the thread runs does not interrupt it; the queue's flag shows that it is there
/// ([`Ring::turn`]). It is posted only when the thread enters this ring, so the thread must wait nowhere else.
fn build_uring() -> io::Result<IoUring> {
    let modern = IoUring::builder()
        .setup_cqsize(RING_COMPLETIONS)
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_coop_taskrun()
        .setup_taskrun_flag()
        .build(RING_ENTRIES);
    match modern {
        // Kernels before 6.1 do not know all of these flags.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
            IoUring::builder().setup_cqsize(RING_COMPLETIONS).build(RING_ENTRIES)
        }
        built => built,
    }
}

/// An in-flight operation. Dropping this does not cancel it.
#[derive(Debug)]
#[must_use = "an operation's result must be looked at"]
pub struct Submission {
    ring: Rc<Ring>,
    index: Option<u32>,
}

impl Submission {
    /// Whether the result has arrived.
    pub fn is_done(&self) -> bool {
        self.index.is_none_or(|index| self.ring.slots.borrow_mut().get_mut(index).outstanding == 0)
    }
}

impl Future for Submission {
    type Output = ([i32; 2], Owned);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let index = self.index.expect("an operation is not polled after it was done");
        let slot = {
            let mut slots = self.ring.slots.borrow_mut();
            let slot = slots.get_mut(index);
            if slot.outstanding > 0 {
                if slot.waker.as_ref().is_none_or(|waker| !waker.will_wake(context.waker())) {
                    let old = slot.waker.replace(context.waker().clone());
                    drop(slots);
                    drop(old);
                }
                return Poll::Pending;
            }
            slots.remove(index)
        };
        self.index = None;
        Poll::Ready((slot.results, slot.owned))
    }
}

impl Drop for Submission {
    fn drop(&mut self) {
        if let Some(index) = self.index {
            self.ring.forget(index);
        }
    }
}
