//! The block allocator, which also decides when a released block may be reused.
//!
//! A block is in exactly one of these states:
//!
//! ```text
//! free ──allocate──► unpublished ──publish──► used ──release──► pending ──durable──► pinned ──► free
//!                        └── abandon ──► free
//! ```
//!
//! - *unpublished*: allocated but not in any checkpoint. A crash frees it, so the persisted free map counts it as free.
//! - *pending*: released by the next or in-progress checkpoint. A crash would restore the manifest that still refers to
//!   it.
//! - *pinned*: that checkpoint, sequence s, is durable, but a snapshot pinned at or before s may still read the block.
//! - *returned*: taken from the free blocks to be a hole in the file. The persisted free map counts it as free.
//!
//! A pure state machine, unaware of disks and block contents.

use super::{
    Extent, HEAD_BLOCKS,
    codec::{DecodeError, Reader},
    free::{ExtentSet, FreeMap, decode_set, encoded_bytes_max},
    pins::{Origin, Pins, Released},
};
use std::ops::Range;

/// Preferred size of the free extent to allocate from, so that bursts are contiguous.
const BURST_EXTENT_BLOCKS: u64 = 64;
/// Each long allocation forgets 1/N of the longest before it.
const LONGEST_DECAY_PART: u64 = 16;
/// A free extent of this length fits any page except the leaf of a large item.
pub(crate) const USABLE_EXTENT_BLOCKS: u64 = 8;
/// Maximum number of blocks freed in one step, so that no step takes long.
const RECLAIM_BLOCKS: u64 = 64;

/// Use of the blocks of the page file. They add up to the length of the file without its head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceUsed {
    /// Referenced by the last or in-progress checkpoint, or allocated for the next.
    pub used_blocks: u64,
    /// Used blocks not yet in any checkpoint.
    pub unpublished_blocks: u64,
    /// Free to be allocated.
    pub free_blocks: u64,
    /// Released by a checkpoint that is not durable yet.
    pub pending_blocks: u64,
    /// Released durably, and kept for a snapshot or not yet collected.
    pub pinned_blocks: u64,
    /// Returned to the file system.
    pub returned_blocks: u64,
}

/// The blocks of one page file.
#[derive(Debug)]
pub struct Extents {
    blocks_total: u64,
    free: FreeMap,
    /// The free extent from which blocks are allocated sequentially.
    current: Range<u64>,
    /// The longest free extents, up to this many blocks, are used only for what fits nowhere else.
    pub(super) margin_blocks: u64,
    /// What [sequential allocation](Self::allocate_sequential) leaves in extents that fit a state; `None` turns it off.
    pub(super) withheld_blocks: Option<u64>,
    /// About the longest recent allocation.
    longest_blocks: u64,
    unpublished: ExtentSet,
    /// The free map to persist: the blocks that the next checkpoint does not reference. Only checkpoint commits change
    /// it, so they can encode it in steps while blocks are allocated, abandoned and reclaimed, and the file grows.
    unreferenced: ExtentSet,
    /// The file length that `unreferenced` covers.
    covered_blocks: u64,
    /// Released for the next checkpoint.
    released: Vec<Released>,
    /// Released by the in-progress checkpoint.
    committing: Option<Vec<Released>>,
    pub(super) pins: Pins,
    pending_blocks: u64,
    pinned_blocks: u64,
    returned_blocks: u64,
    /// Pending and pinned blocks of dropped partitions.
    pub(super) dropped_blocks: u64,
    /// Number of blocks that dropped partitions have freed, and that are still to be returned.
    pub(super) surplus_blocks: u64,
    /// The last durable checkpoint.
    durable: u64,
    /// Blocks that have become free since the last call of `take_freed`.
    freed: Vec<Range<u64>>,
}

impl Extents {
    /// An allocator for a file of `blocks_total` blocks at checkpoint `durable`.
    pub fn new(blocks_total: u64, free: ExtentSet, durable: u64) -> Self {
        assert!(blocks_total >= HEAD_BLOCKS, "the head is there");
        assert!(free.first().is_none_or(|extent| extent.start >= HEAD_BLOCKS), "the head is never free");
        assert!(
            free.last().is_none_or(|extent| extent.end <= blocks_total),
            "free blocks are within the file"
        );
        Extents {
            blocks_total,
            unreferenced: free.clone(),
            covered_blocks: blocks_total,
            free: FreeMap::new(free),
            current: 0..0,
            margin_blocks: 0,
            withheld_blocks: None,
            longest_blocks: 0,
            unpublished: ExtentSet::new(),
            released: Vec::new(),
            committing: None,
            pins: Pins::default(),
            pending_blocks: 0,
            pinned_blocks: 0,
            returned_blocks: 0,
            dropped_blocks: 0,
            surplus_blocks: 0,
            durable,
            freed: Vec::new(),
        }
    }

    /// Records that the file has grown to `blocks_total` blocks.
    pub fn grow(&mut self, blocks_total: u64) {
        assert!(blocks_total > self.blocks_total, "a file grows");
        self.free.insert(self.blocks_total..blocks_total);
        self.blocks_total = blocks_total;
    }

    /// Length of the file.
    pub fn blocks_total(&self) -> u64 {
        self.blocks_total
    }

    /// The last durable checkpoint.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Allocates after the previous allocation, else in an extent that fits a whole burst and is outside the margin,
    /// else best fit. `None` if no free extent is long enough.
    pub fn allocate(&mut self, blocks: u32) -> Option<Extent> {
        assert!(blocks > 0, "an extent has blocks");
        self.reclaim();
        let needed = u64::from(blocks);
        if needed > BURST_EXTENT_BLOCKS {
            self.longest_blocks = needed.max(self.longest_blocks - self.longest_blocks / LONGEST_DECAY_PART);
        }
        while self.current.end - self.current.start < needed {
            self.end_extent();
            if let Some(extent) = self.take_extent(needed) {
                self.current = extent;
            } else if !self.reclaim() {
                return None;
            }
        }
        let first_block = self.current.start;
        self.current.start += needed;
        let extent = Extent { first_block, blocks };
        assert!(
            first_block >= HEAD_BLOCKS && self.current.start <= self.blocks_total,
            "{extent} is out of bounds"
        );
        assert!(!self.is_referenced(extent), "{extent} is both free and in use");
        self.unpublished.insert(extent.into());
        Some(extent)
    }

    /// Allocates at least `blocks` and up to a burst: at block `from` if that is free, or else in one of the longest extents.
    /// Short extents thus stay free until their neighbours are freed and join them. `None` for a page that is not suited to this.
    pub(super) fn allocate_sequential(&mut self, from: u64, blocks: u64) -> Option<Range<u64>> {
        let withheld = self.withheld_blocks.filter(|_| blocks <= BURST_EXTENT_BLOCKS)?;
        self.end_extent();
        let long = self.longest_blocks.max(BURST_EXTENT_BLOCKS);
        let has_spare = self.free.blocks_in_extents_of(long) >= withheld + BURST_EXTENT_BLOCKS;
        let below = if has_spare || withheld == 0 { u64::MAX } else { long };
        let is_suitable = |extent: &Range<u64>| (blocks..below).contains(&(extent.end - extent.start));
        let continued = self.free.set().extent_at(from).map(|extent| from..extent.end).filter(is_suitable);
        let extent = continued.or_else(|| self.free.longest_below(below).filter(is_suitable))?;
        let taken = extent.start..extent.end.min(extent.start + BURST_EXTENT_BLOCKS);
        assert!(
            !self
                .is_referenced(Extent { first_block: taken.start, blocks: (taken.end - taken.start) as u32 }),
            "{taken:?} is both free and in use"
        );
        self.free.remove(taken.clone());
        self.unpublished.insert(taken.clone());
        Some(taken)
    }

    /// Whether any block of `extent` is published and not yet released.
    pub(super) fn is_referenced(&self, extent: Extent) -> bool {
        let Range { start, end } = extent.into();
        start < self.covered_blocks && !self.unreferenced.contains(&(start..end.min(self.covered_blocks)))
    }

    /// Takes the free extent for the next allocations, the first of which has `needed` blocks.
    ///
    /// A partition's state is one extent of up to several MiB. If pages took every long extent, each state would make
    /// the file grow, pages would take the rest of that growth too, and the short gaps would never be filled.
    fn take_extent(&mut self, needed: u64) -> Option<Range<u64>> {
        let spare = self.free.blocks_in_extents_of(BURST_EXTENT_BLOCKS).saturating_sub(self.margin_blocks);
        let for_burst =
            if spare >= BURST_EXTENT_BLOCKS { self.free.take(needed.max(BURST_EXTENT_BLOCKS)) } else { None };
        let mut extent = for_burst.or_else(|| self.free.take(needed))?;
        let end = extent.start + needed.max(spare);
        if extent.end - extent.start >= BURST_EXTENT_BLOCKS && end < extent.end {
            self.free.insert(end..extent.end);
            extent.end = end;
        }
        Some(extent)
    }

    /// Free blocks in extents of at least `blocks`. Above 16 it leaves out some extents of less than twice that length.
    pub(super) fn blocks_in_extents_of(&self, blocks: u64) -> u64 {
        let current = self.current.end - self.current.start;
        self.free.blocks_in_extents_of(blocks) + if current >= blocks { current } else { 0 }
    }

    /// Free blocks that any ordinary page can use.
    pub(super) fn usable_blocks(&self) -> u64 {
        self.blocks_in_extents_of(USABLE_EXTENT_BLOCKS)
    }

    /// All free blocks. It ends sequential allocation.
    pub(super) fn free_set(&mut self) -> &ExtentSet {
        self.end_extent();
        self.free.set()
    }

    /// Allocates all free blocks in `range`.
    pub(super) fn allocate_within(&mut self, range: &Range<u64>) -> ExtentSet {
        let mut allocated = ExtentSet::new();
        while let Some(extent) = self.free_set().last_within(range) {
            self.free.remove(extent.clone());
            self.unpublished.insert(extent.clone());
            allocated.insert(extent);
        }
        allocated
    }

    pub(super) fn has_unpublished(&self, range: &Range<u64>) -> bool {
        self.unpublished.overlaps(range)
    }

    fn end_extent(&mut self) {
        if !self.current.is_empty() {
            self.free.insert(std::mem::take(&mut self.current));
        }
    }

    /// Reserves up to `blocks` of a long extent for the next allocations. They cannot be returned.
    pub(super) fn reserve_extent(&mut self, blocks: u64) {
        self.end_extent();
        self.current = self.free.take_long(1, blocks).unwrap_or_default();
    }

    /// Marks between `min` and `max` adjacent free blocks as returned.
    pub(super) fn return_extent(&mut self, min: u64, max: u64) -> Option<Range<u64>> {
        self.free.take_long(min, max).inspect(|extent| self.returned_blocks += extent.end - extent.start)
    }

    /// Marks a free part of `range` as returned.
    pub(super) fn return_within(&mut self, range: &Range<u64>) -> Option<Range<u64>> {
        let extent = self.free.set().last_within(range)?;
        self.free.remove(extent.clone());
        self.returned_blocks += extent.end - extent.start;
        Some(extent)
    }

    /// Marks returned blocks as free again.
    pub(super) fn regain(&mut self, extent: Range<u64>) {
        assert!(extent.end - extent.start <= self.returned_blocks, "only returned blocks are regained");
        self.returned_blocks -= extent.end - extent.start;
        self.free.insert(extent);
    }

    /// Whether `blocks` can certainly be allocated without reclaiming any.
    pub(super) fn surely_fits(&self, blocks: u32) -> bool {
        self.current.end - self.current.start >= blocks.into() || self.free.surely_fits(blocks.into())
    }

    /// Immediately frees unpublished blocks. No write to them may be in flight.
    pub fn abandon(&mut self, unpublished: &ExtentSet) {
        for extent in unpublished.iter() {
            self.abandon_extent(extent);
        }
    }

    pub(super) fn abandon_extent(&mut self, extent: Range<u64>) {
        self.unpublished.remove(extent.clone());
        self.free.insert(extent.clone());
        self.freed.push(extent);
    }

    /// Adds these blocks to the next checkpoint.
    pub fn publish(&mut self, blocks: &ExtentSet) {
        self.cover_growth();
        for extent in blocks.iter() {
            self.unpublished.remove(extent.clone());
            self.unreferenced.remove(extent);
        }
    }

    fn cover_growth(&mut self) {
        if self.covered_blocks < self.blocks_total {
            self.unreferenced.insert(self.covered_blocks..self.blocks_total);
            self.covered_blocks = self.blocks_total;
        }
    }

    /// Releases these published blocks with the next checkpoint. A double free panics.
    pub(super) fn release(&mut self, origin: Origin, blocks: ExtentSet) {
        let Some(first) = blocks.first() else { return };
        let last = blocks.last().expect("the set is not empty");
        assert!(
            first.start >= HEAD_BLOCKS && last.end <= self.covered_blocks,
            "only what is used is released"
        );
        self.pending_blocks += blocks.blocks();
        if matches!(origin, Origin::Dropped(_)) {
            self.dropped_blocks += blocks.blocks();
        }
        let sequence = self.durable + 1 + u64::from(self.committing.is_some());
        let last = self.released.pop_if(|last| last.origin == origin);
        let mut released = last.unwrap_or(Released { origin, sequence, blocks: ExtentSet::new() });
        for extent in blocks.iter() {
            self.unreferenced.insert(extent.clone());
            released.blocks.insert(extent);
        }
        self.released.push(released);
    }

    /// Starts a checkpoint commit and returns its sequence. Blocks released so far are freed once it is durable.
    pub fn begin_checkpoint(&mut self) -> u64 {
        assert!(self.committing.is_none(), "one checkpoint commit at a time");
        self.cover_growth();
        let sequence = self.durable + 1;
        assert!(
            self.released.iter().all(|released| released.sequence == sequence),
            "pins are compared with the checkpoint that releases a block"
        );
        self.committing = Some(std::mem::take(&mut self.released));
        sequence
    }

    /// Marks the in-progress checkpoint as durable.
    pub fn checkpoint_durable(&mut self, sequence: u64) {
        let released = self.committing.take().expect("a checkpoint commit is in progress");
        assert_eq!(self.durable + 1, sequence, "checkpoints become durable in order");
        self.durable = sequence;
        for released in released {
            self.pending_blocks -= released.blocks.blocks();
            self.pinned_blocks += released.blocks.blocks();
            self.pins.add_released(released);
        }
        let for_next: u64 = self.released.iter().map(|released| released.blocks.blocks()).sum();
        assert_eq!(self.pending_blocks, for_next, "only the next checkpoint's blocks are still pending");
    }

    /// Frees some unreachable blocks; returns whether there were any.
    pub fn reclaim(&mut self) -> bool {
        let mut left = RECLAIM_BLOCKS;
        while left > 0
            && let Some(released) = self.pins.unreachable()
            && let Some(mut extent) = released.blocks.first()
        {
            let blocks = left.min(extent.end - extent.start);
            extent.end = extent.start + blocks;
            released.blocks.remove(extent.clone());
            left -= blocks;
            self.pinned_blocks -= blocks;
            if matches!(released.origin, Origin::Dropped(_)) {
                self.dropped_blocks -= blocks;
                self.surplus_blocks += blocks;
            }
            self.free.insert(extent.clone());
            self.freed.push(extent);
        }
        left < RECLAIM_BLOCKS
    }

    /// The blocks freed since the last call, for cache invalidation.
    pub fn take_freed(&mut self) -> impl Iterator<Item = Range<u64>> {
        self.freed.drain(..)
    }

    /// Numbers of blocks in each state.
    pub fn used(&self) -> SpaceUsed {
        let free_blocks = self.free.set().blocks() + (self.current.end - self.current.start);
        let Extents { pending_blocks, pinned_blocks, returned_blocks, .. } = *self;
        let all = self.blocks_total - HEAD_BLOCKS;
        SpaceUsed {
            used_blocks: all - free_blocks - pending_blocks - pinned_blocks - returned_blocks,
            unpublished_blocks: self.unpublished.blocks(),
            free_blocks,
            pending_blocks,
            pinned_blocks,
            returned_blocks,
        }
    }

    /// Upper bound on the encoded free map, even after `more` further extents are published or released.
    pub fn encoded_free_bytes_max(&self, more: usize) -> usize {
        encoded_bytes_max(self.unreferenced.extent_count() + 2 + more, self.blocks_total)
    }

    /// The in-progress checkpoint's free map: all blocks that its manifest does not reference, within the file's length
    /// at its start.
    pub(super) fn free_map(&self) -> &ExtentSet {
        assert!(self.committing.is_some() && self.released.is_empty(), "a free map belongs to a checkpoint");
        &self.unreferenced
    }

    /// Reads a free map of a file of `blocks_total` from the front of `bytes`.
    pub(super) fn decode_free(reader: &mut Reader<'_>, blocks_total: u64) -> Result<ExtentSet, DecodeError> {
        decode_set(reader, HEAD_BLOCKS..blocks_total)
    }
}

#[cfg(test)]
#[path = "extents_tests.rs"]
mod tests;
