//! Leaf read-ahead, which avoids paying the device latency for each leaf.
//!
//! A traversal announces the leaves it will need, in order. It may read others in between.

use super::pages::{LeafPage, TreeError, TreePage, leaf_page};
use crate::background::Stopwatch;
use crate::space::{Access, PageKind, PageRead, PageReference, Pages, Pin};
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, Disk, Runtime, queue::Permit};
use std::collections::VecDeque;
use std::rc::Rc;

/// The size of a refill. Limited to one write burst, since the WAL shares the device.
const REFILL_BYTES: usize = BURST_BYTES;
/// A refill starts when this much of the last one is left.
const LEFT_BYTES: usize = REFILL_BYTES / 2;

/// The read-ahead queue: announced leaves and in-flight reads.
pub(crate) struct ReadAhead<D: Disk, R: Runtime> {
    pages: Pages<D, R>,
    /// Pins the leaves.
    pin: Pin<D, R>,
    wanted: VecDeque<PageReference>,
    wanted_bytes: usize,
    /// The rest of the range after the announced leaves.
    pub(super) beyond: Option<RemainingRange>,
    begun: VecDeque<(PageReference, PageRead<D::Buffer>)>,
    begun_bytes: usize,
    access: Access,
    /// If set, it reads this much, and only when the next leaf is missing. A scan takes a few leaves of a run per page, and
    /// would otherwise add as few to those in the cache each time.
    pub(super) on_demand_bytes: Option<u64>,
}

/// The rest of a range whose leaves are not announced yet: they have another parent.
pub(super) struct RemainingRange {
    /// The key at which the rest begins, in the direction of the reader.
    pub(super) from: Vec<u8>,
    /// Maximum items that the reader will use.
    pub(super) items: u64,
    /// Their maximum size in bytes.
    pub(super) bytes: u64,
}

impl<D: Disk, R: Runtime> ReadAhead<D, R> {
    /// Creates an empty queue. `pin` must cover the tree to be read.
    pub(crate) fn new(pages: Pages<D, R>, pin: Pin<D, R>, access: Access) -> Self {
        ReadAhead {
            pages,
            pin,
            wanted: VecDeque::new(),
            wanted_bytes: 0,
            beyond: None,
            begun: VecDeque::new(),
            begun_bytes: 0,
            access,
            on_demand_bytes: None,
        }
    }

    /// An empty queue for another layer of the same partition.
    pub(super) fn sibling(&self) -> Self {
        ReadAhead::new(self.pages.clone(), self.pin.clone(), self.access)
    }

    pub(super) fn pages(&self) -> &Pages<D, R> {
        &self.pages
    }

    /// Whether its reader is likely to go on after the range that it has announced.
    pub(super) fn is_scan(&self) -> bool {
        self.access == Access::Scan || self.pages.background().current().is_some()
    }

    /// Whether all leaves that were announced have been used.
    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty() && self.begun.is_empty()
    }

    /// Announces leaves that will be needed, in this order.
    pub(super) fn want(&mut self, leaves: impl Iterator<Item = PageReference>) {
        for leaf in leaves {
            self.wanted_bytes += leaf.extent.bytes();
            self.wanted.push_back(leaf);
        }
    }

    /// The rest of the range, once its leaves should be announced. The queued leaves are read meanwhile.
    pub(super) fn take_beyond(&mut self) -> Option<RemainingRange> {
        if self.wanted_bytes >= REFILL_BYTES {
            return None;
        }
        let beyond = self.beyond.take()?;
        // A background job must wait for its turn first, and prefers one large read to two early ones.
        if self.pages.background().current().is_none() {
            self.prefetch_more(None, None);
        }
        Some(beyond)
    }

    /// The next leaf, whether it was announced or not.
    pub(super) async fn leaf(&mut self, reference: PageReference) -> Result<LeafPage<D>, TreeError> {
        let is_first = self.begun.is_empty();
        let mut stopwatch = None;
        if let Some(class) = self.pages.background().current()
            && self.due().next().is_some()
        {
            // Boxed, to keep the futures of requests small.
            stopwatch = Box::pin(self.pages.admit_prefetch(class, self.due())).await;
        }
        let permit = self.admit_refill().await;
        if self.prefetch_more(permit, stopwatch) && !is_first {
            // Yield, or a long, fully cached range would starve other tasks.
            self.pages.disk().yield_now().await;
        }
        let Some((_, begun)) = self.begun.pop_front_if(|(first, _)| *first == reference) else {
            return leaf_page(&self.pages, reference).await;
        };
        self.begun_bytes -= reference.extent.bytes();
        let page = self.pages.cache().expand(reference, begun.page().await?, self.access);
        Ok(LeafPage(TreePage { reference, page }))
    }

    /// Waits for the reader's turn at the drive, if a refill needs it. An expired request is dropped here, before it has
    /// queued a whole window of reads.
    async fn admit_refill(&self) -> Option<Permit> {
        let queue = self.pages.drive_queue()?;
        if !self.due().any(|leaf| self.pages.cache().lacks(&leaf, PageKind::Leaf)) {
            return None;
        }
        Some(queue.admit(self.pages.flow(), BLOCK_BYTES).await)
    }

    /// The leaves that refill the window, once that is due.
    fn due(&self) -> impl Iterator<Item = PageReference> {
        let is_on_demand = self.on_demand_bytes.is_some();
        let left_bytes = if is_on_demand { 0 } else { LEFT_BYTES };
        let count = match self.wanted.front() {
            _ if self.begun_bytes > left_bytes => 0,
            Some(next) if is_on_demand && !self.pages.cache().lacks(next, PageKind::Leaf) => 1,
            _ => self.wanted.len(),
        };
        let mut bytes = 0;
        self.wanted.iter().copied().take(count).take_while(move |leaf| {
            let is_first = bytes == 0;
            bytes += leaf.extent.bytes();
            is_first || bytes <= REFILL_BYTES
        })
    }

    /// Starts the reads that are due; returns whether there were any.
    fn prefetch_more(&mut self, permit: Option<Permit>, stopwatch: Option<Rc<Stopwatch<R>>>) -> bool {
        let next: Vec<_> = self.due().collect();
        if next.is_empty() {
            return false;
        }
        for reference in self.wanted.drain(..next.len()) {
            self.wanted_bytes -= reference.extent.bytes();
            self.begun_bytes += reference.extent.bytes();
        }
        let begun = self.pages.prefetch_leaves(&next, &self.pin, self.access, permit, stopwatch);
        self.begun.extend(next.into_iter().zip(begun));
        true
    }
}
