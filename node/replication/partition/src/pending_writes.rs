//! A core's proposed writes, as records that wait to be chosen. One task completes all of them.
//!
//! Each partition with such writes borrows a queue from a slab. Its writes are decided in order, so a wake-up looks only
//! at the front of the queues whose partitions have made progress.

use crate::error::WriteError;
use crate::mutants;
use crate::partition::inline_write::ProposedWrite;
use crate::partition::{Partition, Written};
use evenkeel_host::{Disk, Runtime};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A free queue keeps room for this many writes.
const FREE_CAPACITY_MAX: usize = 256;

/// Proposed writes, each with the caller's record of its request. A shard has at most one of these.
pub struct PendingWrites<D: Disk, R: Runtime, T> {
    queues: RefCell<Vec<Queue<D, R, T>>>,
    free: RefCell<Vec<usize>>,
    progress: Rc<Progress>,
}

struct Queue<D: Disk, R: Runtime, T> {
    /// `None` while the queue is free.
    partition: Option<Rc<Partition<D, R>>>,
    writes: VecDeque<(ProposedWrite, T)>,
}

/// A write whose outcome is decided, or can no longer be learned.
pub struct CompletedWrite<'a> {
    pub key: &'a [u8],
    /// The result of [`Partition::write`].
    pub result: Result<&'a Written, WriteError>,
    pub proposed_ns: u64,
    /// A clock reading that the writes of one wake-up share.
    pub now_ns: u64,
}

/// The queues to look at, and the task that does.
#[derive(Default)]
struct Progress {
    queues: RefCell<VecDeque<usize>>,
    waker: Cell<Option<Waker>>,
    is_closed: Cell<bool>,
}

/// A partition's link to its queue.
pub(crate) struct QueueHandle {
    progress: Rc<Progress>,
    index: usize,
}

impl QueueHandle {
    /// Reports that writes of the queue may be decided.
    pub(crate) fn notify(&self) {
        self.progress.queues.borrow_mut().push_back(self.index);
        if let Some(waker) = self.progress.waker.take() {
            waker.wake();
        }
    }
}

impl<D: Disk, R: Runtime, T> Default for PendingWrites<D, R, T> {
    fn default() -> Self {
        PendingWrites { queues: RefCell::default(), free: RefCell::default(), progress: Rc::default() }
    }
}

impl<D: Disk, R: Runtime, T> PendingWrites<D, R, T> {
    /// Adds the write that `partition` has just proposed.
    #[inline]
    pub fn push(&self, partition: &Rc<Partition<D, R>>, write: ProposedWrite, request: T) {
        let mut handle = partition.lifecycle.write_queue().borrow_mut();
        let handle = handle.get_or_insert_with(|| self.assign_queue(partition));
        assert!(Rc::ptr_eq(&handle.progress, &self.progress), "a shard has one set of pending writes");
        // The proposal itself may have halted the partition.
        if outcome(partition, &write).is_some() {
            handle.notify();
        }
        self.queues.borrow_mut()[handle.index].writes.push_back((write, request));
    }

    fn assign_queue(&self, partition: &Rc<Partition<D, R>>) -> QueueHandle {
        let mut queues = self.queues.borrow_mut();
        let index = self.free.borrow_mut().pop().unwrap_or_else(|| {
            queues.push(Queue { partition: None, writes: VecDeque::new() });
            queues.len() - 1
        });
        queues[index].partition = Some(Rc::clone(partition));
        QueueHandle { progress: Rc::clone(&self.progress), index }
    }

    /// Passes each write to `complete` once, until [`close`](Self::close). `complete` must not add writes.
    pub async fn run(&self, runtime: &R, mut complete: impl FnMut(&mut T, CompletedWrite<'_>)) {
        poll_fn(|context| {
            if self.progress.is_closed.get() {
                return Poll::Ready(());
            }
            let now_ns = runtime.now_ns();
            for index in std::iter::from_fn(|| self.progress.queues.borrow_mut().pop_front()) {
                self.complete_queue(index, now_ns, &mut complete);
            }
            self.progress.waker.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }

    fn complete_queue(
        &self,
        index: usize,
        now_ns: u64,
        complete: &mut impl FnMut(&mut T, CompletedWrite<'_>),
    ) {
        let queue = &mut self.queues.borrow_mut()[index];
        let Some(partition) = &queue.partition else { return };
        let mut completed = 0;
        for (write, request) in &mut queue.writes {
            let Some(outcome) = outcome(partition, write) else { break };
            if outcome.is_ok() {
                partition.hub.commit_latency.record(now_ns.saturating_sub(write.proposed_ns));
            }
            complete(
                request,
                CompletedWrite {
                    key: &write.key,
                    result: outcome.map(|()| &write.written),
                    proposed_ns: write.proposed_ns,
                    now_ns,
                },
            );
            completed += 1;
        }
        queue.writes.drain(..completed);
        if queue.writes.is_empty() {
            partition.lifecycle.write_queue().take();
            queue.partition = None;
            queue.writes.shrink_to(FREE_CAPACITY_MAX);
            self.free.borrow_mut().push(index);
        }
    }

    /// Ends [`run`](Self::run), and drops the remaining writes without an outcome.
    pub fn close(&self) {
        self.progress.is_closed.set(true);
        self.free.take();
        for partition in self.queues.take().into_iter().filter_map(|queue| queue.partition) {
            partition.lifecycle.write_queue().take();
        }
        if let Some(waker) = self.progress.waker.take() {
            waker.wake();
        }
    }
}

fn outcome<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    write: &ProposedWrite,
) -> Option<Result<(), WriteError>> {
    if partition.mutant_enabled(mutants::ANSWERED_BEFORE_CHOSEN) {
        return Some(Ok(()));
    }
    partition.lifecycle.outcome(write.proposal)
}
