//! The queue of locally led partitions that have background work. Partitions enqueue themselves, so nothing scans for
//! them.

use crate::partition::Partition;
use crate::shard::Shard;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// Partitions waiting for their workers.
#[derive(Default)]
pub(crate) struct WorkQueue {
    waiting: RefCell<BTreeSet<PartitionId>>,
    waker: RefCell<Option<Waker>>,
}

impl WorkQueue {
    /// Enqueues a partition.
    pub fn add(&self, id: PartitionId) {
        self.waiting.borrow_mut().insert(id);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// The next locally led partition with background work. It may already have running workers. Only one task may wait
    /// on this.
    pub async fn next_work_item(&self) -> Rc<Partition<D, R>> {
        let work_queue = &self.core.hub.work_queue;
        poll_fn(|context| {
            loop {
                let next = work_queue.waiting.borrow_mut().pop_first();
                let Some(id) = next else {
                    work_queue.waker.replace(Some(context.waker().clone()));
                    return Poll::Pending;
                };
                let partition = self.core.partitions.borrow().get(&id).cloned();
                let is_led = |here: &Rc<Partition<D, R>>| here.tenure().is_some() && !here.is_closed();
                if let Some(partition) = partition.filter(is_led) {
                    return Poll::Ready(partition);
                }
            }
        })
        .await
    }
}
