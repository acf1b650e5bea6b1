//! The page cache: clean pages within a byte budget.
//!
//! - Inner pages may take nearly all of the budget; leaves get the rest. Each kind uses scan-resistant eviction
//!   (Clock-PRO, from `quick_cache`).
//! - Concurrent reads of a page share one device read, which continues even if all are cancelled.
//! - Every page read from the device is verified against its reference. A mismatch is counted, never cached, and
//!   reported in detail.
//! - Pages are reference-counted, so an evicted page stays valid for its readers.
//! - Adjacent pages are prefetched in one read (`together`).
//!
//! A prefetched leaf stays compressed until it is used, so that read-ahead takes no more memory than it has read. Once
//! inner pages take a noticeable share, parents of leaves are cached in condensed form. The cache does not track which
//! pages are live.

mod prefetch;
mod shortcuts;

use super::{
    PageKind, PageReference, checksum,
    wait::{Detached, detach},
};
use crate::{
    encryption::Cipher,
    key_prefixes::KeyPrefixes,
    mutants,
    tree::{Condensed, compression},
};
use evenkeel_cipher::KeyError;
use evenkeel_host::queue::Permit;
use evenkeel_host::random::Random;
use evenkeel_host::{Disk, DiskError, FileId, Histogram, HistogramSnapshot, Runtime};
use quick_cache::{Lifecycle, Weighter, unsync};
use std::{
    cell::{OnceCell, RefCell},
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
    ops::{Deref, Range},
    rc::Rc,
};

/// Overhead per page, excluding key heads: buffer header, cache entry and hash table slot.
const PAGE_OVERHEAD_BYTES: u64 = 192;
/// Key heads use at most 1/N of a page's size.
const PAGE_TO_HEADS: usize = 32;
/// 1/N of the budget is reserved for leaves.
const LEAF_SHARE: u64 = 16;
/// Inner pages are condensed once they take 1/N of the budget.
const COMPLETE_SHARE: u64 = 32;
/// Number of steps in which budget moves from leaves to inner pages. Each resize loses some eviction history.
const STEPS: u64 = 32;

/// Why a page is read, which decides what the cache keeps of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// It may be needed again.
    Lookup,
    /// A hit does not count as a use. The page is kept, since the next request may continue in it.
    Scan,
    /// A flush is replacing the page or its item, so keeping it would only evict others.
    Once,
}

/// A page in memory, aligned for direct IO and shared.
#[derive(Debug)]
pub struct Page<B>(Rc<Shared<B>>);

#[derive(Debug)]
enum Content<B> {
    Stored(B),
    Decompressed(Box<[u8]>),
    /// It has none of the stored bytes.
    Condensed(Box<Condensed>),
}

#[derive(Debug)]
struct Shared<B> {
    content: Content<B>,
    validated: OnceCell<(PageKind, KeyPrefixes)>,
}

impl<B> Page<B> {
    pub(super) fn new(buffer: B) -> Self {
        Page::of(Content::Stored(buffer))
    }

    fn of(content: Content<B>) -> Self {
        Page(Rc::new(Shared { content, validated: OnceCell::new() }))
    }

    pub(crate) fn condensed(&self) -> Option<&Condensed> {
        if let Content::Condensed(page) = &self.0.content { Some(page) } else { None }
    }

    /// The page's key heads, if it was already validated as this kind.
    pub(crate) fn validated(&self, kind: PageKind) -> Option<&KeyPrefixes> {
        self.0.validated.get().filter(|(of, _)| *of == kind).map(|(_, heads)| heads)
    }
}

impl<B: Deref<Target = [u8]>> Page<B> {
    /// The plain form of a tree's page.
    pub(crate) fn decompressed(self) -> Self {
        compression::decompress(&self).map(Content::Decompressed).map_or(self, Page::of)
    }

    /// Marks the page as validated, with `count` keys.
    pub(crate) fn set_validated<'a>(&'a self, kind: PageKind, count: usize, key: impl Fn(usize) -> &'a [u8]) {
        let heads = || KeyPrefixes::of(count, key, self.len() / PAGE_TO_HEADS);
        self.0.validated.get_or_init(|| (kind, heads()));
    }
}

impl<B> Clone for Page<B> {
    fn clone(&self) -> Self {
        Page(Rc::clone(&self.0))
    }
}

impl<B: Deref<Target = [u8]>> Deref for Page<B> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0.content {
            Content::Stored(buffer) => buffer,
            Content::Decompressed(bytes) => bytes,
            Content::Condensed(_) => &[],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("{file} at block {block} is intact but cannot be decrypted: {fault}", file = FileId::Pages)]
    Key {
        /// The page's first block.
        block: u64,
        fault: KeyError,
    },
    /// The page does not match the checksum in its reference.
    #[error(
        "{file} at block {block} ({blocks} blocks) is corrupt: expected checksum {expected:016x}, found {found:016x}"
    )]
    Corrupt {
        file: FileId,
        /// The page's first block.
        block: u64,
        blocks: u32,
        /// The checksum in the reference.
        expected: u64,
        /// The checksum of what was read.
        found: u64,
    },
}

/// Page cache counters and gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheCounts {
    /// Reads of inner pages answered from memory.
    pub inner_hits: u64,
    /// Reads of inner pages that were not in memory.
    pub inner_misses: u64,
    /// Reads of leaves answered from memory.
    pub leaf_hits: u64,
    /// Reads of leaves that were not in memory.
    pub leaf_misses: u64,
    /// Misses that joined an in-flight read.
    pub shared_reads: u64,
    pub device_reads: u64,
    pub device_read_bytes: u64,
    /// Bytes of the page file that were read outside every background class.
    pub foreground_read_bytes: u64,
    /// The number of those reads. The refill of a read-ahead window counts as one.
    pub foreground_reads: u64,
    pub evictions: u64,
    /// Pages whose checksum was wrong.
    pub corrupt_pages: u64,
    /// Bytes held now.
    pub bytes: u64,
    /// Inner pages held now.
    pub inner_pages: u64,
    /// Leaves held now.
    pub leaf_pages: u64,
}

#[derive(Debug)]
struct Entry<B> {
    reference: PageReference,
    page: Page<B>,
}

/// Upper bound on a cached page's memory.
const fn page_cost(page_bytes: usize) -> u64 {
    (page_bytes + page_bytes / PAGE_TO_HEADS) as u64 + PAGE_OVERHEAD_BYTES
}

#[derive(Clone, Copy, Debug, Default)]
struct Bytes;

impl<B> Weighter<u64, Entry<B>> for Bytes {
    fn weight(&self, _first_block: &u64, entry: &Entry<B>) -> u64 {
        match &entry.page.0.content {
            Content::Stored(_) => page_cost(entry.reference.extent.bytes()),
            Content::Decompressed(bytes) => page_cost(bytes.len()),
            Content::Condensed(page) => page.memory_bytes() as u64 + PAGE_OVERHEAD_BYTES,
        }
    }
}

/// Counts evictions.
#[derive(Clone, Copy, Debug, Default)]
struct Evictions;

impl<B> Lifecycle<u64, Entry<B>> for Evictions {
    type RequestState = u64;

    fn on_evict(&self, count: &mut u64, _first_block: u64, _entry: Entry<B>) {
        *count += 1;
    }
}

/// A deterministic hasher for block numbers (the SplitMix64 finaliser).
#[derive(Clone, Copy, Debug, Default)]
struct BlockHasher(u64);

impl Hasher for BlockHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = Random(self.0 ^ value).bits();
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

type BlockHash = BuildHasherDefault<BlockHasher>;
type Pages<B> = unsync::Cache<u64, Entry<B>, Bytes, BlockHash, Evictions>;
type PendingRead<B> = Detached<Result<Page<B>, PageError>>;

/// A page that is cached or being read.
#[derive(Debug)]
pub(crate) enum PageRead<B> {
    Here(Page<B>),
    Reading(PendingRead<B>),
}

impl<B> PageRead<B> {
    /// Resolves with the page when it is in memory.
    pub(crate) async fn page(self) -> Result<Page<B>, PageError> {
        match self {
            PageRead::Here(page) => Ok(page),
            PageRead::Reading(reading) => reading.done().await,
        }
    }
}

#[derive(Debug)]
struct State<B> {
    inner: Pages<B>,
    leaves: Pages<B>,
    bytes_max: u64,
    /// The part of the budget that is used outside the cache.
    lent_bytes: u64,
    /// Steps of the budget that are lent, or reserved for inner pages.
    steps_reserved: u64,
    reading: HashMap<PageReference, PendingRead<B>, BlockHash>,
    counts: CacheCounts,
    read_latency: Histogram,
}

impl<B: Deref<Target = [u8]>> State<B> {
    fn new(bytes_max: u64) -> Self {
        // The number of pages only determines how many evicted ones are remembered: 8 KiB is a usual leaf.
        let pages = usize::try_from(bytes_max / 8192).unwrap_or(usize::MAX).max(8);
        let cache = |bytes| Pages::with(pages, bytes, Bytes, BlockHash::default(), Evictions);
        State {
            inner: cache(bytes_max - bytes_max / LEAF_SHARE),
            leaves: cache(bytes_max),
            bytes_max,
            lent_bytes: 0,
            steps_reserved: 0,
            reading: HashMap::default(),
            counts: CacheCounts::default(),
            read_latency: Histogram::default(),
        }
    }

    fn pages(&mut self, kind: PageKind) -> &mut Pages<B> {
        match kind {
            PageKind::Inner => &mut self.inner,
            PageKind::Leaf => &mut self.leaves,
        }
    }

    /// The page if it is in memory. An older page of the same blocks does not count.
    fn find(&mut self, reference: &PageReference, kind: PageKind, access: Access) -> Option<Page<B>> {
        let pages = self.pages(kind);
        let key = &reference.extent.first_block;
        // `get` counts as a use for eviction; `peek` does not.
        let entry = if access == Access::Lookup { pages.get(key) } else { pages.peek(key) };
        let page = entry.filter(|entry| entry.reference == *reference).map(|entry| entry.page.clone());
        let counts = &mut self.counts;
        let count = match (kind, page.is_some()) {
            (PageKind::Inner, true) => &mut counts.inner_hits,
            (PageKind::Inner, false) => &mut counts.inner_misses,
            (PageKind::Leaf, true) => &mut counts.leaf_hits,
            (PageKind::Leaf, false) => &mut counts.leaf_misses,
        };
        *count += 1;
        page
    }

    /// The cached page or its in-flight read.
    fn find_pending(
        &mut self,
        reference: &PageReference,
        kind: PageKind,
        access: Access,
    ) -> Option<PageRead<B>> {
        if let Some(page) = self.find(reference, kind, access) {
            return Some(PageRead::Here(page));
        }
        let reading = self.reading.get(reference)?.clone();
        self.counts.shared_reads += 1;
        Some(PageRead::Reading(reading))
    }

    fn insert(&mut self, reference: PageReference, kind: PageKind, page: Page<B>) {
        let is_tight = kind == PageKind::Inner && self.inner.weight() > self.bytes_max / COMPLETE_SHARE;
        let condensed = if is_tight { Condensed::of(&page) } else { None };
        let page = condensed.map_or(page, |page| Page::of(Content::Condensed(Box::new(page))));
        let mut evicted = 0;
        let entry = Entry { reference, page };
        self.pages(kind).insert_with_lifecycle(reference.extent.first_block, entry, &mut evicted);
        let before = self.leaves.len() as u64;
        self.share_budget();
        self.counts.evictions += evicted + before - self.leaves.len() as u64;
    }

    /// Gives leaves the part of the budget that inner pages do not use.
    fn share_budget(&mut self) {
        let step_bytes = (self.bytes_max / STEPS).max(1);
        let steps = (self.inner.weight() + self.lent_bytes).div_ceil(step_bytes);
        if steps > self.steps_reserved || steps + 2 <= self.steps_reserved {
            self.steps_reserved = steps;
            let left = self.bytes_max.saturating_sub(steps * step_bytes);
            self.leaves.set_capacity(left.max(self.bytes_max / LEAF_SHARE));
        }
    }
}

/// A shard's page cache. Clones share it.
pub struct PageCache<D: Disk> {
    disk: D,
    cipher: Option<Rc<Cipher>>,
    state: Rc<RefCell<State<D::Buffer>>>,
    pub(crate) shortcuts: Rc<shortcuts::Shortcuts>,
}

impl<D: Disk> Clone for PageCache<D> {
    fn clone(&self) -> Self {
        PageCache {
            disk: self.disk.clone(),
            cipher: self.cipher.clone(),
            state: Rc::clone(&self.state),
            shortcuts: Rc::clone(&self.shortcuts),
        }
    }
}

impl<D: Disk> PageCache<D> {
    /// An empty cache of at most `bytes_max`, over the page file of `disk`.
    pub fn new(disk: D, bytes_max: u64) -> Self {
        let shortcuts = Rc::new(shortcuts::Shortcuts::new(bytes_max));
        PageCache { disk, cipher: None, state: Rc::new(RefCell::new(State::new(bytes_max))), shortcuts }
    }

    /// Takes a total of `bytes` from the budget of leaves, and returns the limit. Inner pages come first, because every
    /// read needs them.
    pub(crate) fn lend(&self, bytes: u64) -> u64 {
        let state = &mut *self.state.borrow_mut();
        state.lent_bytes = bytes;
        state.share_budget();
        state.inner.capacity().saturating_sub(state.inner.weight()).min(state.bytes_max / 2)
    }

    /// Decrypts what is read from the device. The cache holds plaintext.
    pub(super) fn with_cipher(self, cipher: Option<Rc<Cipher>>) -> Self {
        PageCache { cipher, ..self }
    }

    /// The page, from memory or by a device read.
    pub async fn read<R: Runtime>(
        &self,
        runtime: &R,
        reference: PageReference,
        kind: PageKind,
    ) -> Result<Page<D::Buffer>, PageError> {
        self.read_admitted(runtime, reference, kind, None).await
    }

    /// The same with a permit for the device read, which is released at once if none is needed.
    pub(super) async fn read_admitted<R: Runtime>(
        &self,
        runtime: &R,
        reference: PageReference,
        kind: PageKind,
        permit: Option<Permit>,
    ) -> Result<Page<D::Buffer>, PageError> {
        let begun = {
            let state = &mut *self.state.borrow_mut();
            state.find_pending(&reference, kind, Access::Lookup).unwrap_or_else(|| {
                let cache = self.clone();
                let owned = runtime.clone();
                let reading = detach(runtime, async move {
                    let read = cache.read_uncached(&owned, reference, permit).await;
                    cache.keep(reference, kind, Access::Lookup, read.map(Page::decompressed))
                });
                state.reading.insert(reference, reading.clone());
                PageRead::Reading(reading)
            })
        };
        Ok(self.expand(reference, begun.page().await?, Access::Lookup))
    }

    /// Whether reading a page would start a device read.
    pub(crate) fn lacks(&self, reference: &PageReference, kind: PageKind) -> bool {
        let state = &mut *self.state.borrow_mut();
        state
            .pages(kind)
            .peek(&reference.extent.first_block)
            .is_none_or(|entry| entry.reference != *reference)
            && !state.reading.contains_key(reference)
    }

    /// Decompresses a prefetched leaf.
    pub(crate) fn expand(
        &self,
        reference: PageReference,
        page: Page<D::Buffer>,
        access: Access,
    ) -> Page<D::Buffer> {
        if !compression::is_compressed(&page) {
            return page;
        }
        let plain = page.decompressed();
        let state = &mut *self.state.borrow_mut();
        // In a full cache, the plain leaves behind a scan would evict the compressed ones ahead of it.
        let has_space = state.leaves.weight() + page_cost(plain.len()) <= state.leaves.capacity() / 2;
        if access == Access::Lookup || access == Access::Scan && has_space {
            state.insert(reference, PageKind::Leaf, plain.clone());
        }
        plain
    }

    /// The page, if it is ready for use. Not counted: a caller that misses any page repeats all with
    /// [`read`](Self::read).
    pub(crate) fn cached(&self, reference: &PageReference, kind: PageKind) -> Option<Page<D::Buffer>> {
        let mut state = self.state.borrow_mut();
        let entry = state.pages(kind).get(&reference.extent.first_block)?;
        (entry.reference == *reference && !compression::is_compressed(&entry.page))
            .then(|| entry.page.clone())
    }

    /// Counts the hits of a read that found a leaf and the pages above it [cached](Self::cached).
    pub(crate) fn count_cached_path(&self, inner_pages: u64) {
        let counts = &mut self.state.borrow_mut().counts;
        counts.inner_hits += inner_pages;
        counts.leaf_hits += 1;
    }

    /// Completes a page read, caching the page if it is intact.
    fn keep(
        &self,
        reference: PageReference,
        kind: PageKind,
        access: Access,
        read: Result<Page<D::Buffer>, PageError>,
    ) -> Result<Page<D::Buffer>, PageError> {
        let mut state = self.state.borrow_mut();
        state.reading.remove(&reference);
        if let Ok(page) = &read
            && access != Access::Once
        {
            state.insert(reference, kind, page.clone());
        }
        read
    }

    /// Reads the page from the device, bypassing the cache.
    pub async fn read_from_device<R: Runtime>(
        &self,
        runtime: &R,
        reference: PageReference,
    ) -> Result<Page<D::Buffer>, PageError> {
        self.read_uncached(runtime, reference, None).await
    }

    async fn read_uncached<R: Runtime>(
        &self,
        runtime: &R,
        reference: PageReference,
        permit: Option<Permit>,
    ) -> Result<Page<D::Buffer>, PageError> {
        let extent = reference.extent;
        let buffer = self.disk.page_buffer(extent.bytes());
        self.count_read(extent.bytes());
        let began_ns = runtime.now_ns();
        let read = self.disk.read_admitted(permit, FileId::Pages, extent.offset(), buffer).await;
        self.record_read(runtime, began_ns);
        self.check(runtime, reference, read?)
    }

    fn record_read(&self, runtime: &impl Runtime, began_ns: u64) {
        self.state.borrow().read_latency.record(runtime.now_ns().saturating_sub(began_ns));
    }

    /// Whether a request waits for a device read.
    pub fn is_reading(&self) -> bool {
        !self.state.borrow().reading.is_empty()
    }

    /// Latencies of device reads.
    pub fn read_latency(&self) -> HistogramSnapshot {
        self.state.borrow().read_latency.snapshot()
    }

    pub(super) fn count_read(&self, bytes: usize) {
        let counts = &mut self.state.borrow_mut().counts;
        counts.device_reads += 1;
        counts.device_read_bytes += bytes as u64;
    }

    pub(super) fn count_foreground_read(&self, bytes: usize) {
        let counts = &mut self.state.borrow_mut().counts;
        counts.foreground_read_bytes += bytes as u64;
        counts.foreground_reads += u64::from(bytes > 0);
    }

    /// Compares what was read with its reference, and then decrypts it.
    pub(super) fn check<R: Runtime>(
        &self,
        runtime: &R,
        reference: PageReference,
        mut buffer: D::Buffer,
    ) -> Result<Page<D::Buffer>, PageError> {
        let PageReference { extent, checksum: expected } = reference;
        let found = checksum(&buffer);
        if found != expected && !runtime.mutant_enabled(mutants::PAGE_UNCHECKED) {
            self.state.borrow_mut().counts.corrupt_pages += 1;
            return Err(PageError::Corrupt {
                file: FileId::Pages,
                block: extent.first_block,
                blocks: extent.blocks,
                expected,
                found,
            });
        }
        if let Some(cipher) = &self.cipher {
            let decrypted = cipher.decrypt_extent(extent, &mut buffer);
            decrypted.map_err(|fault| PageError::Key { block: extent.first_block, fault })?;
        }
        Ok(Page::new(buffer))
    }

    /// Caches a page that was just written.
    pub fn insert(&self, reference: PageReference, kind: PageKind, page: Page<D::Buffer>) {
        self.state.borrow_mut().insert(reference, kind, page);
    }

    /// Invalidates the pages that start in these freed blocks.
    pub fn forget(&self, blocks: Range<u64>) {
        let state = &mut *self.state.borrow_mut();
        for first_block in blocks {
            state.leaves.remove(&first_block);
            state.inner.remove(&first_block);
        }
        state.share_budget();
    }

    pub fn counts(&self) -> CacheCounts {
        let state = self.state.borrow();
        CacheCounts {
            bytes: state.inner.weight() + state.leaves.weight(),
            inner_pages: state.inner.len() as u64,
            leaf_pages: state.leaves.len() as u64,
            ..state.counts
        }
    }
}

#[cfg(test)]
#[path = "cache_tests.rs"]
mod tests;
