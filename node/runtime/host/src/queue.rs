//! Bounds a drive's operations in flight below its queue depth.
//!
//! When a device queue is full, the kernel puts the submitting thread to sleep, and with it every request of that core.
//! So each operation of a [`QueuedDisk`] first takes slots of the drive's [`DriveQueue`], and waits in user space if there
//! are none. The WAL, flushes and reads have separate pools of slots, so none of them can starve another.

mod disk;
mod pool;
#[cfg(test)]
mod tests;
mod waiters;

pub use disk::QueuedDisk;

use pool::{Lease, Pool};
use std::{
    cell::Cell,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};
use waiters::{Place, Stage};

/// The smallest depth that leaves a slot for each pool and for the file system.
pub const QUEUE_DEPTH_MIN: u32 = 8;

/// Each pool's part of the depth, in sixteenths. The rest is for the file system's journal and for other threads.
const READ_SIXTEENTHS: u32 = 7;
const WAL_SIXTEENTHS: u32 = 4;
const FLUSH_SIXTEENTHS: u32 = 3;

const _: () = assert!(READ_SIXTEENTHS + WAL_SIXTEENTHS + FLUSH_SIXTEENTHS < 16);
const _: () = assert!(QUEUE_DEPTH_MIN * FLUSH_SIXTEENTHS >= 16);

/// On whose behalf an operation runs. Flows that share a pool take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flow {
    /// Appends to the WAL.
    Wal,
    /// Page writes, syncs, zero-fill, and the reads of flushes and checkpoints.
    Flush,
    /// Reads that belong to no table's request.
    Background,
    /// The reads of requests, by table id.
    Table(u64),
}

impl Flow {
    /// The index of its pool.
    fn pool(self) -> usize {
        match self {
            Flow::Wal => 0,
            Flow::Flush => 1,
            Flow::Background | Flow::Table(_) => 2,
        }
    }
}

/// The slots of one drive, which all its shards share.
#[derive(Debug)]
pub struct DriveQueue {
    depth: u32,
    split_bytes: usize,
    pools: [Pool; 3],
}

impl DriveQueue {
    /// For a device that queues `depth` operations, and splits those above `split_bytes` into several.
    pub fn new(depth: u32, split_bytes: usize) -> Self {
        assert!(split_bytes > 0, "a device takes operations of some size");
        let pool = |sixteenths: u32| Pool::new((depth.saturating_mul(sixteenths) / 16).max(1));
        let pools = [WAL_SIXTEENTHS, FLUSH_SIXTEENTHS, READ_SIXTEENTHS].map(pool);
        DriveQueue { depth, split_bytes, pools }
    }

    pub fn depth(&self) -> u32 {
        self.depth
    }

    /// The most slots that the operations of a flow can hold at once.
    pub fn slots(&self, flow: Flow) -> u32 {
        self.pools[flow.pool()].capacity()
    }

    /// The slots that an operation takes. One that exceeds its pool runs alone.
    fn weight(&self, flow: Flow, bytes: usize) -> u32 {
        bytes.div_ceil(self.split_bytes).clamp(1, self.slots(flow) as usize) as u32
    }
}

/// A shard's totals since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueCounts {
    /// Reads that had to wait for a slot, except those of flushes.
    pub queued_reads: u64,
    /// Those among them that were dropped before they reached the device.
    pub dropped_reads: u64,
    /// Operations whose slots were not in the shard's lease, so that they took the drive's lock.
    pub lease_misses: u64,
}

/// How many operations of one pool a shard has begun and ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolProgress {
    pub begun: u64,
    pub ended: u64,
}

/// A shard's access to its drive's slots. Clones share it.
#[derive(Clone, Debug)]
pub struct ShardQueue(Rc<Shard>);

#[derive(Debug)]
struct Shard {
    drive: Arc<DriveQueue>,
    /// By pool.
    leases: [Arc<Lease>; 3],
    /// The flow of the code that is being polled.
    flow: Cell<Flow>,
    pending_polls: Cell<u64>,
    counts: Cell<QueueCounts>,
    /// By pool.
    progress: [Cell<PoolProgress>; 3],
}

impl ShardQueue {
    fn new(drive: &Arc<DriveQueue>) -> Self {
        ShardQueue(Rc::new(Shard {
            drive: Arc::clone(drive),
            leases: drive.pools.each_ref().map(Pool::join),
            flow: Cell::new(Flow::Background),
            pending_polls: Cell::new(0),
            counts: Cell::default(),
            progress: Default::default(),
        }))
    }

    pub fn drive(&self) -> &DriveQueue {
        &self.0.drive
    }

    pub fn counts(&self) -> QueueCounts {
        self.0.counts.get()
    }

    pub fn progress(&self) -> [PoolProgress; 3] {
        self.0.progress.each_ref().map(Cell::get)
    }

    /// The flow of the reads that start now.
    pub fn flow(&self) -> Flow {
        self.0.flow.get()
    }

    /// Assigns reads to `flow` until the guard is dropped. Never hold it across an `await`.
    #[inline]
    pub fn enter(&self, flow: Flow) -> FlowScope<'_> {
        FlowScope { shard: &self.0, outer: self.0.flow.replace(flow), polls: self.0.pending_polls.get() }
    }

    /// Waits for the slots of a read that has not started. Dropping the future, or its permit, passes them on.
    pub fn admit(&self, flow: Flow, bytes: usize) -> Admission {
        self.acquire(flow, Stage::New, bytes)
    }

    fn acquire(&self, flow: Flow, stage: Stage, bytes: usize) -> Admission {
        Admission { queue: self.clone(), flow, stage, weight: self.0.drive.weight(flow, bytes), place: None }
    }

    fn pool(&self, flow: Flow) -> (&Pool, &Lease) {
        (&self.0.drive.pools[flow.pool()], &*self.0.leases[flow.pool()])
    }

    fn count(&self, change: impl FnOnce(&mut QueueCounts)) {
        let mut counts = self.counts();
        change(&mut counts);
        self.0.counts.set(counts);
    }
}

/// Restores the previous flow when it is dropped.
#[must_use]
pub struct FlowScope<'a> {
    shard: &'a Shard,
    outer: Flow,
    polls: u64,
}

impl FlowScope<'_> {
    /// Whether a future that was polled in this scope waits for slots.
    #[inline]
    pub fn is_queued(&self) -> bool {
        self.shard.pending_polls.get() != self.polls
    }
}

impl Drop for FlowScope<'_> {
    #[inline]
    fn drop(&mut self) {
        self.shard.flow.set(self.outer);
    }
}

/// The slots of one operation. Dropping it releases them.
#[derive(Debug)]
#[must_use]
pub struct Permit {
    queue: ShardQueue,
    flow: Flow,
    weight: u32,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (pool, lease) = self.queue.pool(self.flow);
        pool.release(lease, self.weight);
        let progress = &self.queue.0.progress[self.flow.pool()];
        progress.update(|before| PoolProgress { ended: before.ended + 1, ..before });
    }
}

/// The wait for a [`Permit`].
#[derive(Debug)]
#[must_use]
pub struct Admission {
    queue: ShardQueue,
    flow: Flow,
    stage: Stage,
    weight: u32,
    /// Set from when it is queued until its slots pass to a permit.
    place: Option<Place>,
}

impl Admission {
    fn is_read(&self) -> bool {
        matches!(self.flow, Flow::Background | Flow::Table(_))
    }
}

impl Future for Admission {
    type Output = Permit;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Permit> {
        let this = self.get_mut();
        let (pool, lease) = this.queue.pool(this.flow);
        match this.place {
            Some(place) if pool.is_granted(place, context.waker()) => this.place = None,
            Some(_) => {}
            None if pool.take_leased(lease, this.weight) => {}
            None => {
                this.place = pool.take_or_queue(lease, this.flow, this.stage, this.weight, context.waker());
                let is_queued_read = this.place.is_some() && this.is_read();
                this.queue.count(|counts| {
                    counts.lease_misses += 1;
                    counts.queued_reads += u64::from(is_queued_read);
                });
            }
        }
        if this.place.is_some() {
            this.queue.0.pending_polls.update(|polls| polls + 1);
            return Poll::Pending;
        }
        let progress = &this.queue.0.progress[this.flow.pool()];
        progress.update(|before| PoolProgress { begun: before.begun + 1, ..before });
        Poll::Ready(Permit { queue: this.queue.clone(), flow: this.flow, weight: this.weight })
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let Some(place) = self.place else { return };
        self.queue.pool(self.flow).0.cancel(place, self.weight);
        self.queue.count(|counts| counts.dropped_reads += u64::from(self.is_read()));
    }
}
