//! Finds and fences *windows*: ranges of blocks that become one free extent once their pages are moved.

use super::{
    Extent, ExtentSet,
    extents::USABLE_EXTENT_BLOCKS,
    pages::{Inner, Pages},
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use std::{ops::Range, rc::Rc};

/// The free extents that one search looks at.
const SEARCHED_EXTENTS: usize = 2048;

/// Keeps the free blocks of a window from being allocated, until it is dropped.
pub(crate) struct Fence<D: Disk, R: Runtime> {
    inner: Rc<Inner<D, R>>,
    blocks: ExtentSet,
}

impl<D: Disk, R: Runtime> Pages<D, R> {
    /// Records that the free extents are too short for an extent of `bytes`.
    pub(crate) fn want_extent(&self, bytes: usize) {
        let wanted = &mut self.inner.space.borrow_mut().wanted_extent_blocks;
        *wanted = (*wanted).max(bytes.div_ceil(BLOCK_BYTES) as u64);
    }

    /// The longest such extent, unless any usable extent would fit it.
    pub(crate) fn wanted_extent_blocks(&self) -> Option<u64> {
        Some(self.inner.space.borrow().wanted_extent_blocks).filter(|&blocks| blocks > USABLE_EXTENT_BLOCKS)
    }

    pub(crate) fn clear_wanted_extent(&self) {
        self.inner.space.borrow_mut().wanted_extent_blocks = 0;
    }

    /// Searches from block `from` for the window of `blocks` with the fewest pages to move. It is not free already, and has
    /// no manifest piece, unpublished page or extent of `fixed`. Also returns where the next search starts.
    pub(crate) fn find_window(&self, blocks: u64, from: u64, fixed: &[Extent]) -> (Option<Range<u64>>, u64) {
        let space = &mut *self.inner.space.borrow_mut();
        let mut immovable = ExtentSet::new();
        for extent in fixed.iter().copied().chain(space.manifest.pieces.iter().map(|piece| piece.extent)) {
            if !immovable.overlaps(&extent.into()) {
                immovable.insert(extent.into());
            }
        }
        let ranges: Vec<_> = space.extents.free_set().iter_from(from).take(SEARCHED_EXTENTS).collect();
        let mut best: Option<(u64, Range<u64>)> = None;
        let mut end = 0;
        let mut free_blocks = 0;
        for range in &ranges {
            let window = range.start..range.start + blocks;
            while let Some(next) = ranges.get(end).filter(|next| next.start < window.end) {
                end += 1;
                free_blocks += next.end - next.start;
            }
            let inside = free_blocks - ranges[end - 1].end.saturating_sub(window.end);
            let is_movable = window.end <= space.extents.blocks_total()
                && !immovable.overlaps(&window)
                && !space.extents.has_unpublished(&window);
            if is_movable && inside < blocks && best.as_ref().is_none_or(|(most, _)| inside > *most) {
                best = Some((inside, window));
            }
            free_blocks -= range.end - range.start;
        }
        // A window that cannot be cleared is not found again at once.
        let searched_end =
            if ranges.len() == SEARCHED_EXTENTS { ranges[SEARCHED_EXTENTS - 1].end } else { 0 };
        let window = best.map(|(_, window)| window);
        let next = window.as_ref().map_or(searched_end, |window| window.end);
        (window, next)
    }

    /// Fences the blocks of `window` that are free now.
    pub(crate) fn fence(&self, window: &Range<u64>) -> Fence<D, R> {
        let blocks = self.inner.space.borrow_mut().extents.allocate_within(window);
        Fence { inner: Rc::clone(&self.inner), blocks }
    }

    /// Whether all blocks of `window` are free.
    pub(crate) fn is_free(&self, window: &Range<u64>) -> bool {
        self.inner.space.borrow_mut().extents.free_set().contains(window)
    }
}

impl<D: Disk, R: Runtime> Drop for Fence<D, R> {
    fn drop(&mut self) {
        self.inner.space.borrow_mut().extents.abandon(&self.blocks);
    }
}
