//! Page prefetching. Adjacent pages are read in one operation, which costs little more than a single page.
//!
//! Flushes write pages in key order, so consecutive leaves are often adjacent on disk.

use super::{Access, PageCache, PageKind, PageRead, PageReference, PendingRead};
use crate::space::wait::Detached;
use evenkeel_host::queue::{Flow, Permit, ShardQueue};
use evenkeel_host::{Disk, FileId, Runtime};
use std::{
    future::{Future, poll_fn},
    task::Poll,
};

/// A page that is not in memory, and its read.
type Missing<B> = (PageReference, PendingRead<B>);

/// The requested pages in order, and those whose reads still have to be submitted.
type Prefetch<B> = (Vec<PageRead<B>>, Vec<Missing<B>>);

impl<D: Disk> PageCache<D> {
    /// Looks up leaves and starts reading the misses. `keep` lives until those reads complete. The caller bounds the
    /// batch size. Each leaf must be [expanded](Self::expand) for use. The reads inherit the slots of `permit`.
    pub(in crate::space) fn prefetch_all<R: Runtime>(
        &self,
        runtime: &R,
        references: &[PageReference],
        access: Access,
        keep: &(impl Clone + 'static),
        permit: Option<Permit>,
    ) -> Vec<PageRead<D::Buffer>> {
        let (begun, mut missing) = self.find_all(references, access);
        missing.sort_unstable_by_key(|(reference, _)| reference.extent.first_block);
        let adjoins = |(one, _): &Missing<D::Buffer>, (next, _): &Missing<D::Buffer>| {
            one.extent.first_block + u64::from(one.extent.blocks) == next.extent.first_block
        };
        let runs: Vec<_> = missing.chunk_by(adjoins).map(<[_]>::to_vec).collect();
        if !runs.is_empty() {
            let flow = self.disk.queue().map_or(Flow::Background, ShardQueue::flow);
            runtime.spawn(self.clone().read_runs(runtime.clone(), runs, access, flow, permit, keep.clone()));
        }
        begun
    }

    /// Reads all runs of adjacent pages concurrently.
    async fn read_runs<R: Runtime>(
        self,
        runtime: R,
        runs: Vec<Vec<Missing<D::Buffer>>>,
        access: Access,
        flow: Flow,
        mut permit: Option<Permit>,
        _keep: impl Sized,
    ) {
        let read = |neighbours| Box::pin(self.read_neighbours(&runtime, neighbours, access));
        let mut reads: Vec<_> = runs.into_iter().map(read).collect();
        let mut together = Some(self.disk.together());
        poll_fn(|context| {
            let _scope = self.disk.queue().map(|queue| queue.enter(flow));
            // The first poll begins the reads.
            reads.retain_mut(|read| read.as_mut().poll(context).is_pending());
            drop(together.take());
            // Reads that found no slots are now queued ahead of their table's new requests.
            drop(permit.take());
            if reads.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn find_all(&self, references: &[PageReference], access: Access) -> Prefetch<D::Buffer> {
        let state = &mut *self.state.borrow_mut();
        let mut missing = Vec::new();
        let begun = references.iter().map(|reference| {
            state.find_pending(reference, PageKind::Leaf, access).unwrap_or_else(|| {
                let reading = Detached::awaited();
                state.reading.insert(*reference, reading.clone());
                missing.push((*reference, reading.clone()));
                PageRead::Reading(reading)
            })
        });
        (begun.collect(), missing)
    }

    async fn read_neighbours<R: Runtime>(
        &self,
        runtime: &R,
        neighbours: Vec<Missing<D::Buffer>>,
        access: Access,
    ) {
        let mut buffers = self.read_coalesced(runtime, &neighbours).await.into_iter();
        for (reference, reading) in neighbours {
            let read = match buffers.next() {
                Some(buffer) => self.check(runtime, reference, buffer),
                // The page has no neighbours, or the combined read failed, possibly because of another page.
                None => self.read_from_device(runtime, reference).await,
            };
            reading.end(self.keep(reference, PageKind::Leaf, access, read));
        }
    }

    /// Reads adjacent pages in one operation; empty if that is pointless or fails.
    async fn read_coalesced(
        &self,
        runtime: &impl Runtime,
        neighbours: &[Missing<D::Buffer>],
    ) -> Vec<D::Buffer> {
        let [(first, _), _, ..] = neighbours else { return Vec::new() };
        let buffer = |(reference, _): &Missing<D::Buffer>| self.disk.page_buffer(reference.extent.bytes());
        let buffers: Vec<D::Buffer> = neighbours.iter().map(buffer).collect();
        self.count_read(buffers.iter().map(|buffer| buffer.len()).sum());
        let began_ns = runtime.now_ns();
        let read = self.disk.read_adjacent(FileId::Pages, first.extent.offset(), buffers).await;
        self.record_read(runtime, began_ns);
        read.unwrap_or_default()
    }
}
