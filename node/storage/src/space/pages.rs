//! A shard's pages: read by reference, written in batches and committed by checkpoints.
//!
//! ```text
//! batch ── write … write ── flush ── finish ──┐
//! batch ── write ── release … ─────── finish ─┼──► commit(manifest) ──► durable, all or nothing
//! ```
//!
//! - A batch's writes and releases take effect with the checkpoint that commits it. Dropping it, or a crash, rolls it
//!   back.
//! - A reader takes a [`Pin`] first, then a root. Roots are replaced in memory before their checkpoint commit starts,
//!   so a pin protects every page under any root taken after it.
//! - After a failed write or sync the file is read-only, because its on-disk state is unknown.
//!
//! This module is unaware of trees.

pub use super::batch::{Batch, FinishedBatch};
use super::{
    Extent, PageKind, PageReference, SpaceUsed,
    cache::{Access, CacheCounts, Page, PageCache, PageError, PageRead},
    delta::Chain,
    extents::Extents,
    holes::Holes,
    pins::PinKey,
    wait::{Detached, detach},
};
use crate::background::{BackgroundQueue, IoClass, Stopwatch};
use crate::encryption::{BlockLayout, Cipher};
use evenkeel_host::queue::{Flow, Permit, ShardQueue};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, HistogramSnapshot, Runtime, Slicer, Urgency};
use evenkeel_model::{ClusterId, NodeId, PartitionId, ShardId};
use std::{
    cell::{Cell, RefCell},
    ops::Range,
    rc::Rc,
};

/// Reclaim steps before an allocation that does not depend on them.
const RECLAIM_STEPS: usize = 15;

#[derive(Clone, Copy, Debug)]
pub struct PagesConfig {
    /// The cluster; another cluster's file is rejected.
    pub cluster: ClusterId,
    /// The node; another node's file is rejected.
    pub node: NodeId,
    /// The shard; another shard's file is rejected.
    pub shard: ShardId,
    /// Length of a new file, a multiple of 4096.
    pub first_bytes: u64,
    /// The file grows by this much, a multiple of 4096, when less than half of it is free.
    pub step_bytes: u64,
    /// Maximum length of the file.
    pub bytes_max: u64,
    pub cache_bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpaceError {
    /// The file is full and cannot grow. Clears when pages are released or disk space is freed.
    #[error("the page file is full: {used} of {max} bytes are in use")]
    Full {
        /// Bytes in use.
        used: u64,
        /// The configured maximum file size.
        max: u64,
    },
    /// A write failed: no more pages are written.
    #[error("the page file has stopped: {0}")]
    Failed(DiskError),
}

/// Totals of what was written since the file was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCounts {
    pub pages: u64,
    /// Page and manifest bytes written.
    pub bytes: u64,
    /// The device writes of those bytes.
    pub writes: u64,
    /// Bursts synced.
    pub bursts: u64,
    /// Checkpoints committed.
    pub checkpoints: u64,
    /// Manifest bytes of these checkpoints.
    pub manifest_bytes: u64,
    /// Times the file grew.
    pub growths: u64,
    /// Runs that flushes have written.
    pub runs: u64,
    /// Completed compactions of runs.
    pub compactions: u64,
    /// Completed folds of runs into a base.
    pub folds: u64,
}

/// A handle to a shard's page file. Clones share it.
pub struct Pages<D: Disk, R: Runtime> {
    pub(super) inner: Rc<Inner<D, R>>,
}

impl<D: Disk, R: Runtime> Clone for Pages<D, R> {
    fn clone(&self) -> Self {
        Pages { inner: Rc::clone(&self.inner) }
    }
}

pub(super) struct Inner<D: Disk, R: Runtime> {
    pub(super) disk: D,
    pub(super) runtime: R,
    pub(super) background: Rc<BackgroundQueue<R>>,
    pub(super) config: PagesConfig,
    pub(super) cipher: Option<Rc<Cipher>>,
    pub(super) cache: PageCache<D>,
    pub(super) space: RefCell<Space>,
    pub(super) counts: Cell<WriteCounts>,
}

#[derive(Debug)]
pub(super) struct Space {
    pub(super) extents: Extents,
    pub(super) manifest: Chain,
    pub(super) holes: Holes,
    /// The error that made the file read-only, if any.
    pub(super) failed: Option<DiskError>,
    /// The checkpoint commit in progress.
    pub(super) committing: Option<Detached<Result<(), SpaceError>>>,
    growing: Option<Detached<Result<(), SpaceError>>>,
    /// The sync in flight.
    syncing: Option<Detached<Result<(), DiskError>>>,
    /// The last attempt to grow found no space, so the next one waits until it is needed.
    has_failed_to_grow: bool,
    /// The file system has reported less than a step of free space, and the file has not grown since.
    pub(super) is_file_system_full: bool,
    pub(super) is_restoring_margin: bool,
    /// The longest extent that has fitted no free extent; 0 if there is none.
    pub(super) wanted_extent_blocks: u64,
    /// Background tasks start no further step.
    pub(super) is_closed: bool,
}

impl Space {
    /// Whether the file system probably has no space for the file to grow.
    pub(super) fn is_starved(&self) -> bool {
        self.has_failed_to_grow || self.is_file_system_full
    }
}

impl<D: Disk, R: Runtime> Pages<D, R> {
    pub(super) fn new(
        disk: D,
        runtime: R,
        config: PagesConfig,
        cipher: Option<Rc<Cipher>>,
        extents: Extents,
        manifest: Vec<PageReference>,
    ) -> Self {
        let space = Space {
            extents,
            manifest: Chain::new(manifest),
            holes: Holes::new(),
            failed: None,
            committing: None,
            growing: None,
            syncing: None,
            has_failed_to_grow: false,
            is_file_system_full: false,
            is_restoring_margin: false,
            wanted_extent_blocks: 0,
            is_closed: false,
        };
        let cache = PageCache::new(disk.clone(), config.cache_bytes).with_cipher(cipher.clone());
        let background = Rc::new(BackgroundQueue::new(runtime.clone()));
        Pages {
            inner: Rc::new(Inner {
                disk,
                runtime,
                background,
                config,
                cipher,
                cache,
                space: RefCell::new(space),
                counts: Cell::default(),
            }),
        }
    }

    /// Reads a page from the cache or with one device read. Its write must have completed, and the caller must keep it live,
    /// usually with a pin.
    pub async fn read(&self, reference: PageReference, kind: PageKind) -> Result<Page<D::Buffer>, PageError> {
        let page = self.read_as_cached(reference, kind).await?;
        // The complete form is needed briefly, so it competes with the leaves.
        let is_condensed = page.condensed().is_some();
        if is_condensed { self.read_as_cached(reference, PageKind::Leaf).await } else { Ok(page) }
    }

    /// The same, but an inner page may be condensed.
    pub(crate) async fn read_as_cached(
        &self,
        reference: PageReference,
        kind: PageKind,
    ) -> Result<Page<D::Buffer>, PageError> {
        let is_foreground = self.inner.background.current().is_none();
        if !is_foreground && self.inner.cache.lacks(&reference, kind) {
            self.admit_read(reference.extent.bytes()).await;
        }
        // A request waits for the drive before it announces its read to the cache. Until then no other request depends
        // on it, so it can be dropped when it expires.
        let permit = match self.inner.disk.queue() {
            Some(queue) if self.inner.cache.lacks(&reference, kind) => {
                Some(queue.admit(self.flow(), reference.extent.bytes()).await)
            }
            _ => None,
        };
        if is_foreground && self.inner.cache.lacks(&reference, kind) {
            self.inner.cache.count_foreground_read(reference.extent.bytes());
        }
        self.inner.cache.read_admitted(&self.inner.runtime, reference, kind, permit).await
    }

    /// The flow in which the caller's reads wait for the drive.
    pub(crate) fn flow(&self) -> Flow {
        match self.inner.background.current() {
            Some(IoClass::Flush | IoClass::Fold | IoClass::Checkpoint) => Flow::Flush,
            Some(_) => Flow::Background,
            None => self.drive_queue().map_or(Flow::Background, ShardQueue::flow),
        }
    }

    /// The queue that bounds the drive's operations in flight, if there is one.
    pub fn drive_queue(&self) -> Option<&ShardQueue> {
        self.inner.disk.queue()
    }

    /// Accounts for one device read. A background job waits for its turn, which must come before the read is announced to
    /// the cache, or a request for the same page would wait too.
    pub(crate) async fn admit_read(&self, bytes: usize) {
        match self.inner.background.current() {
            Some(class) => {
                // Boxed, to keep the futures of requests small.
                Box::pin(self.inner.background.admit(class, bytes)).await;
            }
            None => self.inner.cache.count_foreground_read(bytes),
        }
    }

    pub(crate) fn background(&self) -> &Rc<BackgroundQueue<R>> {
        &self.inner.background
    }

    pub(crate) fn mutant_enabled(&self, mutant: evenkeel_host::Mutant) -> bool {
        self.inner.runtime.mutant_enabled(mutant)
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut WriteCounts)) {
        self.inner.count(change);
    }

    pub(crate) fn cache_bytes_max(&self) -> u64 {
        self.inner.config.cache_bytes
    }

    pub(crate) fn cache(&self) -> &PageCache<D> {
        &self.inner.cache
    }

    /// Prefetches leaves. The reads hold `pin` even if the caller is cancelled. A background job must have
    /// [waited for its turn](Self::admit_prefetch).
    pub(crate) fn prefetch_leaves(
        &self,
        references: &[PageReference],
        pin: &Pin<D, R>,
        access: Access,
        permit: Option<Permit>,
        stopwatch: Option<Rc<Stopwatch<R>>>,
    ) -> Vec<PageRead<D::Buffer>> {
        if self.inner.background.current().is_none() {
            let missing = references.iter().filter(|leaf| self.inner.cache.lacks(leaf, PageKind::Leaf));
            self.inner.cache.count_foreground_read(missing.map(|leaf| leaf.extent.bytes()).sum());
        }
        let _scope = self.drive_queue().map(|queue| queue.enter(self.flow()));
        let keep = (pin.clone(), stopwatch);
        self.inner.cache.prefetch_all(&self.inner.runtime, references, access, &keep, permit)
    }

    /// Waits for a background job's turn for the device reads that a prefetch of these leaves takes.
    pub(crate) async fn admit_prefetch(
        &self,
        class: IoClass,
        leaves: impl Iterator<Item = PageReference>,
    ) -> Option<Rc<Stopwatch<R>>> {
        let missing = leaves.filter(|leaf| self.inner.cache.lacks(leaf, PageKind::Leaf));
        let mut extents: Vec<Extent> = missing.map(|leaf| leaf.extent).collect();
        extents.sort_unstable_by_key(|extent| extent.first_block);
        let adjoins =
            |one: &Extent, next: &Extent| one.first_block + u64::from(one.blocks) == next.first_block;
        let bytes: usize = extents.iter().map(|extent| extent.bytes()).sum();
        if bytes == 0 {
            return None;
        }
        let queue = &self.inner.background;
        let operations = extents.chunk_by(adjoins).count();
        queue.stopwatch(queue.admit_reads(class, bytes, operations).await)
    }

    /// Reads blocks in one operation, bypassing the cache. The pages in them must be [checked](Self::check).
    pub(crate) async fn read_extent(&self, extent: Extent) -> Result<D::Buffer, DiskError> {
        let disk = &self.inner.disk;
        let bytes = extent.bytes();
        // A disk may submit the read when it is called, which must be after the turn.
        let read = async {
            self.inner.cache.count_read(bytes);
            disk.read(FileId::Pages, extent.offset(), disk.page_buffer(bytes)).await
        };
        let Some(class) = self.inner.background.current() else {
            self.inner.cache.count_foreground_read(bytes);
            return read.await;
        };
        self.inner.background.admit(class, bytes).await.measure(read).await
    }

    /// Compares stored bytes with their reference, and then decrypts them.
    pub(crate) fn check(
        &self,
        reference: PageReference,
        stored: D::Buffer,
    ) -> Result<Page<D::Buffer>, PageError> {
        self.inner.cache.check(&self.inner.runtime, reference, stored)
    }

    /// The page as the device has it now.
    pub async fn read_from_device(&self, reference: PageReference) -> Result<Page<D::Buffer>, PageError> {
        self.admit_read(reference.extent.bytes()).await;
        self.inner.cache.read_from_device(&self.inner.runtime, reference).await
    }

    /// The shard's cipher, if it is encrypted.
    pub(crate) fn cipher(&self) -> Option<&Rc<Cipher>> {
        self.inner.cipher.as_ref()
    }

    pub(crate) fn layout(&self) -> BlockLayout {
        self.inner.layout()
    }

    /// Whether a pin from checkpoint `sequence` or an earlier one exists.
    pub(crate) fn is_pinned_through(&self, sequence: u64) -> bool {
        self.inner.space.borrow().extents.pins.oldest().is_some_and(|oldest| oldest <= sequence)
    }

    /// The free bytes; unlimited while the file can grow.
    pub(crate) fn available_bytes(&self) -> u64 {
        let can_grow = self.inner.can_grow(&self.inner.space.borrow());
        if can_grow { u64::MAX } else { self.used().free_blocks * BLOCK_BYTES as u64 }
    }

    pub(crate) fn runtime(&self) -> &R {
        &self.inner.runtime
    }

    pub(crate) fn disk(&self) -> &D {
        &self.inner.disk
    }

    /// Time slices for work on many pages.
    pub(crate) fn slicer(&self) -> Slicer<R> {
        Slicer::new(&self.inner.runtime, Urgency::High)
    }

    /// Starts a write batch.
    pub fn batch(&self) -> Batch<D, R> {
        Batch::new(self.clone())
    }

    /// Pins every page under any root taken from now on, until the pin is dropped.
    pub fn pin(&self) -> Pin<D, R> {
        Pin::new(&self.inner, PinKey { partition: None, sequence: self.durable() })
    }

    /// Like [`pin`](Self::pin), but only for a tree that this partition shares with no other.
    pub fn pin_partition(&self, id: PartitionId) -> Pin<D, R> {
        Pin::new(&self.inner, PinKey { partition: Some(id), sequence: self.durable() })
    }

    /// Extends a partition's existing pins to all pages, because other partitions inherit its tree.
    pub(crate) fn widen_pins(&self, id: PartitionId) {
        self.inner.space.borrow_mut().extents.pins.widen(id);
    }

    /// Waits for background file growth and detached commits. Batches and reads are their callers' responsibility.
    pub async fn close(&self) {
        self.inner.end_of_checkpoint().await;
        self.stop_returning().await;
        let growing = self.inner.space.borrow().growing.clone();
        if let Some(growing) = growing {
            // By now it does not matter whether the file grew.
            let _ = growing.done().await;
        }
    }

    /// The last durable checkpoint.
    pub fn durable(&self) -> u64 {
        self.inner.space.borrow().extents.durable()
    }

    pub fn used(&self) -> SpaceUsed {
        self.inner.space.borrow().extents.used()
    }

    /// The file grows by this many blocks.
    pub(crate) fn step_blocks(&self) -> u64 {
        self.inner.config.step_bytes / BLOCK_BYTES as u64
    }

    /// Blocks of the manifest and its deltas; counted as used.
    pub fn manifest_blocks(&self) -> u64 {
        self.inner.space.borrow().manifest.blocks()
    }

    pub fn cache_counts(&self) -> CacheCounts {
        self.inner.cache.counts()
    }

    /// Whether a request waits for a device read.
    pub fn is_reading(&self) -> bool {
        self.inner.cache.is_reading()
    }

    /// Reads the first block several times at once, so that the caller can time the device.
    pub async fn probe(&self) {
        const READS: usize = 8;
        self.inner.cache.count_foreground_read(READS * BLOCK_BYTES);
        let disk = &self.inner.disk;
        evenkeel_host::join::all(
            (0..READS).map(|_| disk.read(FileId::Pages, 0, disk.page_buffer(BLOCK_BYTES))),
        )
        .await;
    }

    /// Latencies of device reads.
    pub fn read_latency(&self) -> HistogramSnapshot {
        self.inner.cache.read_latency()
    }

    pub fn write_counts(&self) -> WriteCounts {
        self.inner.counts.get()
    }

    /// The error that made the file read-only, if any.
    pub fn failed(&self) -> Option<SpaceError> {
        self.inner.space.borrow().failed.clone().map(SpaceError::Failed)
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    pub(super) fn layout(&self) -> BlockLayout {
        BlockLayout::of(self.cipher.is_some())
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut WriteCounts)) {
        let mut counts = self.counts.get();
        change(&mut counts);
        self.counts.set(counts);
    }

    /// Makes the file read-only after a failed write. Returns the error for the caller.
    pub(super) fn fail(&self, error: DiskError) -> SpaceError {
        let mut space = self.space.borrow_mut();
        SpaceError::Failed(space.failed.get_or_insert(error).clone())
    }

    pub(super) fn check(&self) -> Result<(), SpaceError> {
        self.space.borrow().failed.clone().map_or(Ok(()), |error| Err(SpaceError::Failed(error)))
    }

    /// Makes everything written durable. Only one sync runs at a time: a failed one may lose what others wrote, and
    /// their own sync would then succeed with nothing left to do.
    pub(super) async fn sync(self: &Rc<Self>) -> Result<(), DiskError> {
        loop {
            let syncing = self.space.borrow().syncing.clone();
            let Some(syncing) = syncing else { break };
            // Its own caller gets the result; a failure is checked for below.
            let _ = syncing.done().await;
        }
        if let Some(failed) = &self.space.borrow().failed {
            return Err(failed.clone());
        }
        let inner = Rc::clone(self);
        let syncing = detach(&self.runtime, async move {
            let synced = inner.disk.sync(FileId::Pages).await;
            let mut space = inner.space.borrow_mut();
            space.syncing = None;
            if let Err(error) = &synced {
                space.failed.get_or_insert_with(|| error.clone());
            }
            synced
        });
        self.space.borrow_mut().syncing = Some(syncing.clone());
        syncing.done().await
    }

    /// Allocates `blocks`, growing the file if needed. Calls `take` with them immediately, before any further await.
    pub(super) async fn allocate(
        self: &Rc<Self>,
        blocks: u32,
        take: &mut impl FnMut(Extent),
    ) -> Result<Extent, SpaceError> {
        loop {
            self.reclaim_for(blocks).await;
            self.check()?;
            let extent = self.space.borrow_mut().extents.allocate(blocks);
            self.evict_freed();
            if let Some(extent) = extent {
                take(extent);
                self.grow_ahead();
                return Ok(extent);
            }
            self.grow(u64::from(blocks)).done().await?;
        }
    }

    /// See [`Extents::allocate_sequential`].
    pub(super) fn allocate_sequential(self: &Rc<Self>, from: u64, blocks: u32) -> Option<Range<u64>> {
        let reserved = self.space.borrow_mut().extents.allocate_sequential(from, blocks.into());
        self.evict_freed();
        self.grow_ahead();
        reserved
    }

    /// Frees all released blocks that no pin holds.
    pub(super) async fn reclaim_all(&self) {
        let slicer = Slicer::new(&self.runtime, Urgency::High);
        while self.free_some() {
            slicer.yield_if_due().await;
        }
    }

    /// Frees some unreachable blocks, and more until `blocks` fit.
    async fn reclaim_for(&self, blocks: u32) {
        let slicer = Slicer::new(&self.runtime, Urgency::High);
        for step in 0.. {
            let is_enough = step >= RECLAIM_STEPS && self.space.borrow().extents.surely_fits(blocks);
            if is_enough || !self.space.borrow_mut().extents.reclaim() {
                return;
            }
            self.evict_freed();
            slicer.yield_if_due().await;
        }
    }

    /// Removes pages from the cache whose blocks are free.
    pub(super) fn evict_freed(&self) {
        for extent in self.space.borrow_mut().extents.take_freed() {
            self.cache.forget(extent);
        }
    }

    /// Grows the file in the background before it is full.
    fn grow_ahead(self: &Rc<Self>) {
        let wanted = {
            let space = self.space.borrow();
            let free = space.extents.used().free_blocks * BLOCK_BYTES as u64;
            free < self.config.step_bytes / 2 && self.can_grow(&space) && space.growing.is_none()
        };
        if wanted {
            self.grow(1);
        }
        self.restore_margin();
    }

    /// Whether more free blocks can probably be had from the file system.
    pub(super) fn can_grow(&self, space: &Space) -> bool {
        let below_max = space.extents.blocks_total() * (BLOCK_BYTES as u64) < self.config.bytes_max;
        !space.is_starved() && (below_max || space.extents.used().returned_blocks > 0)
    }

    /// Joins the growth in progress, or starts one large enough for `blocks`.
    pub(super) fn grow(self: &Rc<Self>, blocks: u64) -> Detached<Result<(), SpaceError>> {
        if let Some(growing) = &self.space.borrow().growing {
            return growing.clone();
        }
        let inner = Rc::clone(self);
        let growing = detach(&self.runtime, async move {
            let grown = inner.grow_now(blocks).await;
            let mut space = inner.space.borrow_mut();
            space.growing = None;
            space.has_failed_to_grow = grown.is_err();
            space.is_file_system_full &= grown.is_err();
            grown
        });
        self.space.borrow_mut().growing = Some(growing.clone());
        growing
    }

    pub(super) fn full(&self) -> SpaceError {
        let space = self.space.borrow();
        let SpaceUsed { free_blocks, returned_blocks, .. } = space.extents.used();
        let used = space.extents.blocks_total() - free_blocks - returned_blocks;
        SpaceError::Full { used: used * BLOCK_BYTES as u64, max: self.config.bytes_max }
    }

    async fn grow_now(self: &Rc<Self>, blocks: u64) -> Result<(), SpaceError> {
        let block_bytes = BLOCK_BYTES as u64;
        let from = self.space.borrow().extents.blocks_total() * block_bytes;
        let steps = (blocks * block_bytes).div_ceil(self.config.step_bytes);
        let to = (from + steps * self.config.step_bytes).min(self.config.bytes_max);
        let can_extend = to >= from + blocks * block_bytes;
        // A failed sync has stopped the file, whatever its reason.
        let failed = |error: DiskError| {
            if error.is_disk_full() && self.check().is_ok() { self.full() } else { self.fail(error) }
        };
        // As a last resort, short holes may join free blocks to an extent that is long enough.
        if self.fill_holes(if can_extend { blocks } else { 1 }).await.map_err(failed)? {
            return Ok(());
        }
        if !can_extend {
            return Err(self.full());
        }
        self.disk.extend(FileId::Pages, from, to, &*self.background).await.map_err(failed)?;
        self.sync().await.map_err(failed)?;
        self.space.borrow_mut().extents.grow(to / block_bytes);
        self.count(|counts| counts.growths += 1);
        Ok(())
    }
}

/// Pins the pages of the last durable checkpoint at its creation, and of all later ones.
pub struct Pin<D: Disk, R: Runtime> {
    inner: Rc<Inner<D, R>>,
    key: PinKey,
}

impl<D: Disk, R: Runtime> Pin<D, R> {
    fn new(inner: &Rc<Inner<D, R>>, key: PinKey) -> Self {
        inner.space.borrow_mut().extents.pins.add(key);
        Pin { inner: Rc::clone(inner), key }
    }

    /// The pinned checkpoint's sequence.
    pub fn sequence(&self) -> u64 {
        self.key.sequence
    }
}

impl<D: Disk, R: Runtime> Clone for Pin<D, R> {
    fn clone(&self) -> Self {
        Pin::new(&self.inner, self.key)
    }
}

impl<D: Disk, R: Runtime> Drop for Pin<D, R> {
    fn drop(&mut self) {
        self.inner.space.borrow_mut().extents.pins.remove(self.key);
    }
}
