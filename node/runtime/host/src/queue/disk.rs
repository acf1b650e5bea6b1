//! A disk whose operations hold slots of its drive's queue.
//!
//! Dropping a future does not cancel a submitted operation, so the slots must outlive the caller. An operation therefore
//! runs in a task of its own. The exceptions avoid that allocation, and are never cancelled while the shard runs: WAL
//! appends, zero-fill, and admitted page reads.
//!
//! Listing files and finding or punching holes take no slots. They block a helper thread, not the core.

use super::{DriveQueue, Flow, Permit, ShardQueue, waiters::Stage};
use crate::{Disk, DiskError, FileId, FillPace, Runtime};
use std::{
    cell::Cell,
    future::poll_fn,
    ops::Range,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

/// Wraps a shard's disk so that no operation can exceed the bound of its drive.
#[derive(Clone, Debug)]
pub struct QueuedDisk<D, R> {
    disk: D,
    runtime: R,
    queue: ShardQueue,
}

/// The result of a detached operation.
struct Completion<T> {
    result: Cell<Option<T>>,
    waker: Cell<Option<Waker>>,
}

impl<T> Completion<T> {
    async fn wait(self: Rc<Self>) -> T {
        poll_fn(|context| {
            if let Some(result) = self.result.take() {
                return Poll::Ready(result);
            }
            self.waker.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await
    }
}

impl<D: Disk, R: Runtime> QueuedDisk<D, R> {
    /// Adds a shard to those that share `drive`.
    pub fn new(disk: D, runtime: R, drive: &Arc<DriveQueue>) -> Self {
        QueuedDisk { disk, runtime, queue: ShardQueue::new(drive) }
    }

    /// Runs an operation to its end once it has slots. If they are free, this call submits it.
    fn detach<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        flow: Flow,
        bytes: usize,
        operation: impl FnOnce(D) -> F,
    ) -> Rc<Completion<T>> {
        let admission = self.queue.acquire(flow, Stage::Started, bytes);
        let operation = operation(self.disk.clone());
        let completion = Rc::new(Completion { result: Cell::new(None), waker: Cell::new(None) });
        let own = Rc::clone(&completion);
        let mut task: Pin<Box<dyn Future<Output = ()>>> = Box::pin(async move {
            let _permit = admission.await;
            own.result.set(Some(operation.await));
            if let Some(waker) = own.waker.take() {
                waker.wake();
            }
        });
        // The executor's first poll replaces this waker.
        if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            self.runtime.spawn_unboxed(task);
        }
        completion
    }

    fn paced<'a, P>(&'a self, pace: &'a P) -> QueuedPace<'a, P> {
        QueuedPace { pace, queue: &self.queue }
    }
}

impl<D: Disk, R: Runtime> Disk for QueuedDisk<D, R> {
    type Buffer = D::Buffer;

    fn buffer(&self, bytes: usize) -> D::Buffer {
        self.disk.buffer(bytes)
    }

    fn page_buffer(&self, bytes: usize) -> D::Buffer {
        self.disk.page_buffer(bytes)
    }

    fn queue(&self) -> Option<&ShardQueue> {
        Some(&self.queue)
    }

    async fn files(&self) -> Result<Vec<(FileId, u64)>, DiskError> {
        self.disk.files().await
    }

    async fn create(&self, file: FileId, bytes: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        self.disk.create(file, bytes, &self.paced(pace)).await
    }

    async fn extend(&self, file: FileId, from: u64, to: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        self.disk.extend(file, from, to, &self.paced(pace)).await
    }

    async fn punch_holes(&self, file: FileId, ranges: &[Range<u64>]) -> Result<(), DiskError> {
        self.disk.punch_holes(file, ranges).await
    }

    async fn fill_holes(
        &self,
        file: FileId,
        ranges: &[Range<u64>],
        pace: &impl FillPace,
    ) -> Result<(), DiskError> {
        self.disk.fill_holes(file, ranges, &self.paced(pace)).await
    }

    async fn holes(&self, file: FileId) -> Result<Vec<Range<u64>>, DiskError> {
        self.disk.holes(file).await
    }

    async fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes().await
    }

    async fn read(&self, file: FileId, offset: u64, buffer: D::Buffer) -> Result<D::Buffer, DiskError> {
        let bytes = buffer.len();
        let read = move |disk: D| async move { disk.read(file, offset, buffer).await };
        self.detach(self.queue.flow(), bytes, read).wait().await
    }

    async fn read_admitted(
        &self,
        permit: Option<Permit>,
        file: FileId,
        offset: u64,
        buffer: D::Buffer,
    ) -> Result<D::Buffer, DiskError> {
        let Some(_permit) = permit else { return self.read(file, offset, buffer).await };
        self.disk.read(file, offset, buffer).await
    }

    async fn read_sectors(
        &self,
        file: FileId,
        offset: u64,
        bytes: usize,
    ) -> Result<Option<D::Buffer>, DiskError> {
        let read = move |disk: D| async move { disk.read_sectors(file, offset, bytes).await };
        self.detach(self.queue.flow(), bytes, read).wait().await
    }

    async fn read_adjacent(
        &self,
        file: FileId,
        offset: u64,
        buffers: Vec<D::Buffer>,
    ) -> Result<Vec<D::Buffer>, DiskError> {
        let bytes = buffers.iter().map(|buffer| buffer.len()).sum();
        let read = move |disk: D| async move { disk.read_adjacent(file, offset, buffers).await };
        self.detach(self.queue.flow(), bytes, read).wait().await
    }

    fn append(
        &self,
        file: FileId,
        offset: u64,
        buffer: D::Buffer,
        bytes: usize,
    ) -> impl Future<Output = Result<D::Buffer, DiskError>> {
        let mut admission = self.queue.acquire(Flow::Wal, Stage::Started, bytes);
        let append = match Pin::new(&mut admission).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(permit) => Append::Submitted(permit, self.disk.append(file, offset, buffer, bytes)),
            Poll::Pending => {
                drop(admission);
                let append = move |disk: D| async move { disk.append(file, offset, buffer, bytes).await };
                Append::Queued(self.detach(Flow::Wal, bytes, append))
            }
        };
        async move {
            match append {
                Append::Submitted(_permit, append) => append.await,
                Append::Queued(completion) => completion.wait().await,
            }
        }
    }

    fn write(
        &self,
        file: FileId,
        offset: u64,
        buffer: D::Buffer,
    ) -> impl Future<Output = Result<D::Buffer, DiskError>> {
        let bytes = buffer.len();
        let write = move |disk: D| async move { disk.write(file, offset, buffer).await };
        self.detach(Flow::Flush, bytes, write).wait()
    }

    fn together(&self) -> impl Sized {
        self.disk.together()
    }

    fn submit_reads(&self) {
        self.disk.submit_reads();
    }

    fn yield_now(&self) -> impl Future<Output = ()> {
        self.disk.yield_now()
    }

    async fn sync(&self, file: FileId) -> Result<(), DiskError> {
        self.detach(Flow::Flush, 0, move |disk: D| async move { disk.sync(file).await }).wait().await
    }
}

enum Append<F, T> {
    Submitted(Permit, F),
    Queued(Rc<Completion<T>>),
}

/// Takes slots for each slice of a zero-fill, after the slice has waited for its turn.
struct QueuedPace<'a, P> {
    pace: &'a P,
    queue: &'a ShardQueue,
}

impl<P: FillPace> FillPace for QueuedPace<'_, P> {
    const SLICE_BYTES: usize = P::SLICE_BYTES;

    async fn write<T>(&self, bytes: usize, write: impl Future<Output = T>) -> T {
        let admitted = async move {
            let _permit = self.queue.acquire(Flow::Flush, Stage::Started, bytes).await;
            write.await
        };
        self.pace.write(bytes, admitted).await
    }
}
