//! Makes a long free extent in a page file that cannot grow and has only short gaps.
//!
//! A partition's state and a large item's leaf are one extent each. The allocator keeps long extents for them, but
//! files of earlier versions may have none left. The pages of one mostly free window are then moved into other gaps.

use super::checkpoint::TreeWriter;
use super::checkpoint::error::CheckpointError;
use super::tree_rewrite::TreeRewrite;
use crate::background::IoClass;
use crate::limits::{RECLAIM_PAUSE_NS_MAX, SPACE_POLL_INTERVAL};
use crate::space::{Extent, USABLE_EXTENT_BLOCKS};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::{cell::Cell, ops::Range, rc::Rc, time::Duration};

/// A window is at most 1/N of the usable space, which has to take its pages and their parents.
const USABLE_PART: u64 = 4;
/// Finding its pages reads all inner pages of the shard, so a window is at least 1/N of a growth step if possible.
const STEP_PART: u64 = 4;
/// Time for the reads that still pin the moved pages to end.
const UNPIN_DELAY: Duration = Duration::from_millis(20);
/// Bounds the memory and time of a search that avoids long pages.
const LONG_PAGES_MAX: usize = 4096;

/// Clears windows of a shard's page file.
pub(super) struct Defragmenter<D: Disk, R: Runtime> {
    trees: Rc<TreeWriter<D, R>>,
    /// The block at which the search for the next window starts.
    next_block: Cell<u64>,
    /// Backoff after windows that could not be cleared.
    pause_ns: Cell<u64>,
    retry_at_ns: Cell<u64>,
}

impl<D: Disk, R: Runtime> Defragmenter<D, R> {
    pub fn new(trees: Rc<TreeWriter<D, R>>) -> Self {
        Defragmenter {
            trees,
            next_block: Cell::default(),
            pause_ns: Cell::default(),
            retry_at_ns: Cell::default(),
        }
    }

    /// Whether an extent has fitted no gap, although there is enough free space.
    pub fn is_due(&self) -> bool {
        self.window_blocks().is_some() && self.trees.state.runtime.now_ns() >= self.retry_at_ns.get()
    }

    fn window_blocks(&self) -> Option<u64> {
        let pages = &self.trees.state.pages;
        let most = pages.usable_bytes() / BLOCK_BYTES as u64 / USABLE_PART;
        let wanted = pages.wanted_extent_blocks().filter(|&blocks| blocks <= most)?;
        Some((2 * wanted).max(pages.step_blocks() / STEP_PART).min(most))
    }

    /// Clears one window, and commits that.
    pub async fn step(&self) -> Result<(), CheckpointError> {
        let state = &self.trees.state;
        let pages = &self.trees.state.pages;
        pages.free_released().await;
        let Some(blocks) = self.window_blocks() else { return Ok(()) };
        pages.clear_wanted_extent();
        let mut cleared = self.clear_next(blocks, Vec::new()).await;
        // The emptiest windows tend to hold long pages, which need just the kind of extent that is missing.
        if cleared.as_ref().is_err_and(CheckpointError::is_space_shortage) {
            cleared = async { self.clear_next(blocks, self.long_pages().await?).await }.await;
        }
        if cleared == Ok(true) {
            self.pause_ns.set(0);
            self.trees.planner.forget_failures();
        } else {
            let first_ns = SPACE_POLL_INTERVAL.as_nanos() as u64;
            self.pause_ns.update(|pause_ns| (2 * pause_ns).clamp(first_ns, RECLAIM_PAUSE_NS_MAX));
            self.retry_at_ns.set(state.runtime.now_ns().saturating_add(self.pause_ns.get()));
        }
        cleared.map(drop)
    }

    /// Clears the best of the next windows that have no state and no extent of `fixed`.
    async fn clear_next(&self, blocks: u64, mut fixed: Vec<Extent>) -> Result<bool, CheckpointError> {
        let state = &self.trees.state;
        fixed.extend(state.partitions.borrow().rows().filter_map(|row| Some(row.state?.page.extent)));
        let (window, next_block) = match state.pages.find_window(blocks, self.next_block.get(), &fixed) {
            // Reaching the end of the file is no reason to back off.
            (None, 0) => state.pages.find_window(blocks, 0, &fixed),
            found => found,
        };
        self.next_block.set(next_block);
        match window {
            Some(window) => self.clear(window).await,
            None => Ok(false),
        }
    }

    /// The pages that do not fit into every usable gap. Those that the search reaches first are preferred.
    async fn long_pages(&self) -> Result<Vec<Extent>, CheckpointError> {
        let from = self.next_block.get();
        let mut pages = SortedMap::new();
        let mut on_page = |page: Extent| {
            if u64::from(page.blocks) > USABLE_EXTENT_BLOCKS {
                pages.insert(page.first_block.wrapping_sub(from), page);
                if pages.len() > LONG_PAGES_MAX {
                    pages.pop_last();
                }
            }
        };
        let mut last = None;
        while let Some((id, mut rewrite)) = self.next_tree(&mut last).await {
            let root = rewrite.root;
            let listed = self.in_background(id, rewrite.flush(0).list_pages(root, &mut on_page)).await;
            listed.inspect_err(|error| rewrite.on_error(error))?;
        }
        Ok(pages.into_values().collect())
    }

    /// Starts a rewrite of the next tree after `last` that can be moved.
    async fn next_tree(&self, last: &mut Option<PartitionId>) -> Option<(PartitionId, TreeRewrite<D, R>)> {
        let state = &self.trees.state;
        let slicer = state.pages.slicer();
        loop {
            slicer.yield_if_due().await;
            *last = state.partitions.borrow().tree_after(*last);
            let id = (*last)?;
            // Pinned pages would take space twice.
            if !state.pages.has_lasting_pin(id)
                && let Some(rewrite) = self.trees.begin_rewrite(id)
            {
                return Some((id, rewrite));
            }
        }
    }

    async fn in_background<T>(&self, id: PartitionId, work: impl Future<Output = T>) -> T {
        crate::attributed(
            id,
            crate::Activity::Flushes,
            self.trees.state.pages.background().run_as(IoClass::Fold, work),
        )
        .await
    }

    /// Returns whether the whole window is free afterwards. A snapshot, or a tree that cannot be rewritten, prevents that.
    async fn clear(&self, window: Range<u64>) -> Result<bool, CheckpointError> {
        let state = &self.trees.state;
        let fence = state.pages.fence(&window);
        let mut last = None;
        while let Some((id, mut rewrite)) = self.next_tree(&mut last).await {
            let root = rewrite.root;
            let moved = self.in_background(id, rewrite.flush(0).move_out_of(root, &window)).await;
            let moved = moved.inspect_err(|error| rewrite.on_error(error))?;
            if moved != Some(root) {
                rewrite.install(moved, u64::MAX).await?;
            }
        }
        self.trees.committer.commit_checkpoint().await?;
        state.runtime.sleep(UNPIN_DELAY).await;
        state.pages.free_released().await;
        drop(fence);
        Ok(state.pages.is_free(&window))
    }
}
