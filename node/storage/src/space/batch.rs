//! Writes pages in bursts, syncing each before writing the next.
//!
//! A burst is at most [`BURST_BYTES`], because the WAL shares the device and its syncs wait for all unsynced data. The
//! next burst is buffered while one is written, so a batch holds at most two in memory.
//!
//! A burst is one write only if its pages are neighbours. So a *sequential* batch reserves a burst's worth of a long free extent
//! at a time, and stays in that extent. What it writes together is later read and freed together.
//!
//! Pages are opaque bytes here.

use super::{
    Extent, PageKind, PageReference,
    cache::Page,
    checksum,
    free::ExtentSet,
    pages::{Inner, Pages, SpaceError},
    pins::Origin,
    wait::{Detached, detach},
};
use crate::background::IoClass;
use crate::{encryption::has_trailer_space, mutants};
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, Disk, DiskError, FileId, Runtime};
use evenkeel_model::PartitionId;
use std::{cell::RefCell, ops::Range, rc::Rc};

/// Pages that are written together. Those that they replace are released together.
///
/// Dropping the batch undoes what was written.
pub struct Batch<D: Disk, R: Runtime> {
    pages: Pages<D, R>,
    blocks: Rc<RefCell<Blocks>>,
    burst: Burst<D>,
    writing: Option<Detached<Result<(), SpaceError>>>,
    /// Bytes of the current burst that were written early, and are not synced yet.
    unsynced_bytes: usize,
    /// Set by [`finish`](Batch::finish).
    is_finished: bool,
    key_lease: Option<Rc<u32>>,
    /// Its first so many bytes may come from the file's margin.
    margin_bytes: u64,
    /// If it only measures: the blocks that it would have written.
    measured_blocks: Option<u64>,
    /// Blocks that are allocated for the next sequential pages.
    reserved: Range<u64>,
    /// Whether the next pages belong to a long sequence. Other pages fill the gaps between those.
    pub(crate) is_sequential: bool,
    /// Bytes of unchanged leaves that a flush may still rewrite because their key is old.
    pub(crate) rewrite_bytes: u64,
    /// The blocks of unchanged pages that a flush must rewrite. They include the ancestors of each.
    pub(crate) moved_pages: ExtentSet,
}

/// Blocks that a batch has allocated and released.
#[derive(Debug, Default)]
struct Blocks {
    allocated: ExtentSet,
    released: ExtentSet,
    origin: Origin,
}

/// A finished batch, whose pages are durable and await a checkpoint commit. Dropping it rolls it back.
pub struct FinishedBatch<D: Disk, R: Runtime> {
    inner: Rc<Inner<D, R>>,
    pub(super) allocated: ExtentSet,
    pub(super) released: ExtentSet,
    pub(super) origin: Origin,
    _key_lease: Option<Rc<u32>>,
}

impl<D: Disk, R: Runtime> Batch<D, R> {
    pub(super) fn new(pages: Pages<D, R>) -> Self {
        let key_lease = pages.cipher().map(|cipher| cipher.lease());
        Batch {
            pages,
            blocks: Rc::default(),
            burst: Burst { buffer: None, bytes: 0, extents: Vec::new() },
            writing: None,
            unsynced_bytes: 0,
            is_finished: false,
            key_lease,
            margin_bytes: 0,
            measured_blocks: None,
            reserved: 0..0,
            is_sequential: false,
            rewrite_bytes: 0,
            moved_pages: ExtentSet::new(),
        }
    }

    pub(crate) fn pages(&self) -> &Pages<D, R> {
        &self.pages
    }

    /// Lets the batch take the file's margin.
    pub(crate) fn use_margin(&mut self) {
        self.use_margin_for(u64::MAX);
    }

    /// The same for its first `bytes` only.
    pub(crate) fn use_margin_for(&mut self, bytes: u64) {
        self.margin_bytes = bytes;
    }

    /// Makes the batch count pages instead of writing them. Their references must not be used.
    pub(crate) fn measure_only(&mut self) {
        self.measured_blocks = Some(0);
    }

    /// Bytes counted so far.
    pub(crate) fn measured_bytes(&self) -> u64 {
        self.measured_blocks.unwrap_or(0) * BLOCK_BYTES as u64
    }

    /// Bytes released so far.
    pub(crate) fn released_bytes(&self) -> u64 {
        self.blocks.borrow().released.blocks() * BLOCK_BYTES as u64
    }

    /// Bytes written so far.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.blocks.borrow().allocated.blocks() * BLOCK_BYTES as u64
    }

    /// The oldest data key that its pages may use; 0 if they are not encrypted.
    pub(crate) fn key_id(&self) -> u32 {
        self.key_lease.as_deref().copied().unwrap_or(0)
    }

    /// Writes a page of whole blocks and returns its reference. The page may be read once a later
    /// [`flush`](Self::flush) has resolved. An inner page is kept in the cache. Encryption may append a block,
    /// which reads as zeros.
    pub async fn write(&mut self, bytes: &[u8], kind: PageKind) -> Result<PageReference, SpaceError> {
        assert!(!bytes.is_empty() && bytes.len().is_multiple_of(BLOCK_BYTES), "a page is whole blocks");
        let is_extended = self.key_lease.is_some() && !has_trailer_space(bytes);
        let stored_bytes = bytes.len() + usize::from(is_extended) * BLOCK_BYTES;
        if self.unsynced_bytes + self.burst.bytes + stored_bytes > BURST_BYTES {
            self.send(true).await?;
        }
        let blocks = u32::try_from(stored_bytes / BLOCK_BYTES).expect("a page is far smaller than that");
        if let Some(measured) = &mut self.measured_blocks {
            *measured += u64::from(blocks);
            return Ok(PageReference { extent: Extent { first_block: *measured, blocks }, checksum: 0 });
        }
        let extent = self.allocate(blocks).await?;
        let inner = &self.pages.inner;
        let stored = self.burst.push(&inner.disk, extent, bytes);
        if let Some(cipher) = &inner.cipher {
            cipher.encrypt_extent(extent, stored);
        }
        let reference = PageReference { extent, checksum: checksum(stored) };
        if kind == PageKind::Inner {
            let mut buffer = inner.disk.page_buffer(bytes.len());
            buffer.copy_from_slice(bytes);
            inner.cache.insert(reference, kind, Page::new(buffer));
        }
        inner.count(|counts| counts.pages += 1);
        Ok(reference)
    }

    async fn allocate(&mut self, blocks: u32) -> Result<Extent, SpaceError> {
        let bytes = blocks as usize * BLOCK_BYTES;
        let is_reserved = self.is_sequential && self.reserved.end - self.reserved.start >= blocks.into();
        if !is_reserved {
            if self.allocated_bytes() + bytes as u64 > self.margin_bytes {
                self.pages.inner.check_margin(blocks.into()).await?;
            }
            if !(self.is_sequential && self.reserve(blocks).await?) {
                let mut take = |extent: Extent| {
                    self.blocks.borrow_mut().allocated.insert(extent.into());
                };
                let allocated = self.pages.inner.allocate(blocks, &mut take).await;
                return allocated.inspect_err(|_| self.pages.want_extent(bytes));
            }
        }
        let extent = Extent { first_block: self.reserved.start, blocks };
        self.reserved.start += u64::from(blocks);
        self.blocks.borrow_mut().allocated.insert(extent.into());
        Ok(extent)
    }

    /// Replaces the reserved blocks by at least `blocks`, at the same place if possible. Returns whether there are any.
    async fn reserve(&mut self, blocks: u32) -> Result<bool, SpaceError> {
        let inner = Rc::clone(&self.pages.inner);
        inner.reclaim_all().await;
        inner.check()?;
        let from = self.reserved.start;
        self.end_reservation();
        self.reserved = inner.allocate_sequential(from, blocks).unwrap_or_default();
        Ok(!self.reserved.is_empty())
    }

    fn end_reservation(&mut self) {
        let unused = std::mem::take(&mut self.reserved);
        if !unused.is_empty() {
            self.pages.inner.space.borrow_mut().extents.abandon_extent(unused);
        }
    }

    /// Releases a page, possibly one written by this batch. Its blocks are freed once the batch's checkpoint is durable
    /// and no older pin remains.
    pub fn release(&mut self, extent: Extent) {
        self.blocks.borrow_mut().released.insert(extent.into());
    }

    /// Declares that all released pages are this partition's, so that the pins of others do not hold them.
    pub fn set_owner(&mut self, id: PartitionId) {
        self.blocks.borrow_mut().origin = Origin::Partition(id);
    }

    /// Like [`set_owner`](Self::set_owner), and also marks the released space for return to the file system.
    pub(crate) fn set_dropped_owner(&mut self, id: PartitionId) {
        self.blocks.borrow_mut().origin = Origin::Dropped(id);
    }

    /// Makes everything written durable.
    pub async fn flush(&mut self) -> Result<(), SpaceError> {
        self.send(true).await?;
        self.wait().await
    }

    /// Makes a tree readable if this batch has written its root, which is its last page.
    pub(crate) async fn make_readable(&mut self, root: PageReference) -> Result<(), SpaceError> {
        let blocks = Range::from(root.extent);
        if self.burst.extents.iter().any(|&extent| Range::from(extent).contains(&blocks.start)) {
            return self.make_all_readable().await;
        }
        let is_own = self.blocks.borrow().allocated.overlaps(&blocks);
        if is_own { self.wait().await } else { Ok(()) }
    }

    /// Makes everything written readable. The small steps of a flush can thus share one sync.
    pub(crate) async fn make_all_readable(&mut self) -> Result<(), SpaceError> {
        self.send(self.burst.bytes >= BURST_BYTES).await?;
        self.wait().await
    }

    /// Syncs the batch and readies it for a checkpoint commit.
    pub async fn finish(mut self) -> Result<FinishedBatch<D, R>, SpaceError> {
        self.end_reservation();
        self.flush().await?;
        // A failed sync by another caller may have lost what was written here.
        self.pages.inner.check()?;
        let is_durable = self.burst.bytes == 0 && self.writing.is_none() && self.unsynced_bytes == 0;
        assert!(is_durable, "pages are durable before a manifest can point to them");
        self.is_finished = true;
        let Blocks { allocated, released, origin } = self.blocks.take();
        Ok(FinishedBatch {
            inner: Rc::clone(&self.pages.inner),
            allocated,
            released,
            origin,
            _key_lease: self.key_lease.take(),
        })
    }

    async fn send(&mut self, syncs: bool) -> Result<(), SpaceError> {
        self.wait().await?;
        self.pages.inner.check()?;
        if self.burst.bytes == 0 && !(syncs && self.unsynced_bytes > 0) {
            return Ok(());
        }
        self.unsynced_bytes = if syncs { 0 } else { self.unsynced_bytes + self.burst.bytes };
        let chunks = self.burst.chunks(&self.pages.inner.disk);
        let inner = Rc::clone(&self.pages.inner);
        let class = inner.background.current().unwrap_or(IoClass::Flush);
        let writing =
            async move { inner.write_chunks(class, chunks, syncs).await.map_err(|error| inner.fail(error)) };
        self.writing = Some(detach(&self.pages.inner.runtime, writing));
        Ok(())
    }

    async fn wait(&mut self) -> Result<(), SpaceError> {
        if let Some(writing) = &self.writing {
            writing.done().await?;
            self.writing = None;
        }
        Ok(())
    }
}

impl<D: Disk, R: Runtime> Drop for Batch<D, R> {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        self.end_reservation();
        let inner = Rc::clone(&self.pages.inner);
        let allocated = self.blocks.take().allocated;
        let Some(writing) = self.writing.take() else {
            inner.space.borrow_mut().extents.abandon(&allocated);
            return;
        };
        // An in-flight write could otherwise overwrite reallocated blocks.
        self.pages.inner.runtime.spawn(async move {
            let _ = writing.done().await;
            inner.space.borrow_mut().extents.abandon(&allocated);
        });
    }
}

impl<D: Disk, R: Runtime> FinishedBatch<D, R> {
    /// Blocks that committing this batch will free.
    pub(crate) fn released_blocks(&self) -> u64 {
        self.released.blocks()
    }

    /// By how much committing this batch raises the bytes in use.
    pub(crate) fn growth_bytes(&self) -> u64 {
        self.allocated.blocks().saturating_sub(self.released.blocks()) * BLOCK_BYTES as u64
    }

    /// Takes the allocated and the released blocks; afterwards the batch has nothing to undo.
    pub(super) fn into_blocks(mut self) -> (ExtentSet, ExtentSet) {
        (std::mem::take(&mut self.allocated), std::mem::take(&mut self.released))
    }
}

impl<D: Disk, R: Runtime> Drop for FinishedBatch<D, R> {
    fn drop(&mut self) {
        let allocated = std::mem::take(&mut self.allocated);
        self.inner.space.borrow_mut().extents.abandon(&allocated);
    }
}

/// Pages gathered for one burst.
struct Burst<D: Disk> {
    /// Its first `bytes` hold the pages.
    buffer: Option<D::Buffer>,
    bytes: usize,
    /// Target extents, with adjacent ones coalesced.
    extents: Vec<Extent>,
}

impl<D: Disk> Burst<D> {
    /// Returns the copy, padded to the length of the extent. A page that is larger than a burst must be the only one.
    fn push(&mut self, disk: &D, extent: Extent, page: &[u8]) -> &mut [u8] {
        match self.extents.last_mut() {
            Some(last) if last.first_block + u64::from(last.blocks) == extent.first_block => {
                last.blocks += extent.blocks;
            }
            _ => self.extents.push(extent),
        }
        self.buffer.take_if(|buffer| buffer.len() < extent.bytes());
        let buffer = self.buffer.get_or_insert_with(|| disk.page_buffer(BURST_BYTES.max(extent.bytes())));
        let stored = &mut buffer[self.bytes..][..extent.bytes()];
        self.bytes += extent.bytes();
        stored[..page.len()].copy_from_slice(page);
        stored[page.len()..].fill(0);
        stored
    }

    /// Takes the burst as device writes, none larger than a burst. A full burst in one extent is not copied.
    fn chunks(&mut self, disk: &D) -> Vec<Chunk<D>> {
        let bytes = std::mem::take(&mut self.bytes);
        let extents = std::mem::take(&mut self.extents);
        if let [only] = extents[..]
            && let Some(buffer) = self.buffer.take_if(|buffer| bytes == BURST_BYTES && buffer.len() == bytes)
        {
            return vec![Chunk { offset: only.offset(), buffer }];
        }
        let mut chunks = Vec::with_capacity(extents.len());
        let mut rest = self.buffer.as_deref().map_or(&[][..], |buffer| &buffer[..bytes]);
        for extent in extents {
            cut(disk, extent, rest.split_off(..extent.bytes()).expect("its pages are buffered"), &mut chunks);
        }
        assert!(rest.is_empty(), "every buffered byte has an extent");
        chunks
    }
}

/// One device write.
pub(super) struct Chunk<D: Disk> {
    offset: u64,
    buffer: D::Buffer,
}

/// Copies the bytes of an extent into device writes of at most a burst.
pub(super) fn cut<D: Disk>(disk: &D, extent: Extent, bytes: &[u8], chunks: &mut Vec<Chunk<D>>) {
    let offsets = (extent.offset()..).step_by(BURST_BYTES);
    for (offset, piece) in offsets.zip(bytes.chunks(BURST_BYTES)) {
        let mut buffer = disk.page_buffer(piece.len());
        buffer.copy_from_slice(piece);
        chunks.push(Chunk { offset, buffer });
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Writes the chunks in bursts. If `syncs`, each burst is synced, even a single empty one.
    pub(super) async fn write_chunks(
        self: &Rc<Self>,
        class: IoClass,
        chunks: Vec<Chunk<D>>,
        syncs: bool,
    ) -> Result<(), DiskError> {
        let mut chunks = chunks.into_iter().peekable();
        loop {
            let mut burst = Vec::new();
            let mut bytes = 0;
            while let Some(chunk) =
                chunks.next_if(|chunk| bytes == 0 || bytes + chunk.buffer.len() <= BURST_BYTES)
            {
                bytes += chunk.buffer.len();
                burst.push(chunk);
            }
            let writes = burst.len();
            let turn = self.background.admit_writes(class, bytes, writes).await;
            turn.measure(self.write_burst(burst, syncs)).await?;
            self.count(|counts| {
                counts.writes += writes as u64;
                counts.bursts += u64::from(syncs);
                counts.bytes += bytes as u64;
            });
            if chunks.peek().is_none() {
                return Ok(());
            }
        }
    }

    async fn write_burst(self: &Rc<Self>, burst: Vec<Chunk<D>>, syncs: bool) -> Result<(), DiskError> {
        let together = self.disk.together();
        let writes: Vec<_> = burst
            .into_iter()
            .map(|chunk| self.disk.write(FileId::Pages, chunk.offset, chunk.buffer))
            .collect();
        drop(together);
        // Await every write even after a failure, so that none stays in flight.
        let mut written = Ok(());
        for write in writes {
            written = written.and(write.await.map(drop));
        }
        written?;
        if syncs && !self.runtime.mutant_enabled(mutants::SUPERBLOCK_FIRST) {
            self.sync().await?;
        }
        Ok(())
    }
}
