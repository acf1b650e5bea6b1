//! Keeps free space in the page file, so that it is there when the disk turns out to be full.
//!
//! Other files may take the file system's free space at any time, so the *margin* is allocated ahead. The
//! engine decides how much it is. Manifests, and batches that [may use it](super::Batch::use_margin), can take it.

use super::{
    SpaceError,
    extents::USABLE_EXTENT_BLOCKS,
    pages::{Inner, Pages, Space},
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime, Slicer, Urgency};
use evenkeel_model::PartitionId;
use std::rc::Rc;

const BLOCK: u64 = BLOCK_BYTES as u64;

impl<D: Disk, R: Runtime> Pages<D, R> {
    /// Sets the margin, and grows the file in the background until it has that much usable space.
    pub(crate) fn set_margin(&self, bytes: u64) {
        self.inner.space.borrow_mut().extents.margin_blocks = bytes.div_ceil(BLOCK);
        self.inner.restore_margin();
    }

    /// Sets the bytes in long extents that sequential pages must leave to the partitions' states. With `None` they take
    /// any free block, as other pages do.
    pub(crate) fn withhold_for_states(&self, bytes: Option<u64>) {
        self.inner.space.borrow_mut().extents.withheld_blocks = bytes.map(|bytes| bytes.div_ceil(BLOCK));
    }

    /// Free bytes, without the gaps that are too short for some ordinary pages.
    pub(crate) fn usable_bytes(&self) -> u64 {
        self.usable_bytes_for(0)
    }

    /// The same for pages of up to `page_bytes`.
    pub(crate) fn usable_bytes_for(&self, page_bytes: usize) -> u64 {
        let blocks = USABLE_EXTENT_BLOCKS.max(page_bytes.div_ceil(BLOCK_BYTES) as u64);
        self.inner.space.borrow().extents.blocks_in_extents_of(blocks) * BLOCK
    }

    /// Bytes by which the file can probably grow: none if the file system is full.
    pub(crate) fn growth_bytes(&self) -> u64 {
        self.inner.growth_blocks(&self.inner.space.borrow()) * BLOCK
    }

    /// Bytes by which the file can grow if the file system has `free_bytes` for it.
    pub(crate) fn growth_bytes_within(&self, free_bytes: u64) -> u64 {
        let allowed = self.inner.allowed_growth_blocks(&self.inner.space.borrow()) * BLOCK;
        // A step is taken whole or not at all.
        let step_bytes = self.inner.config.step_bytes;
        if allowed <= free_bytes { allowed } else { free_bytes / step_bytes * step_bytes }
    }

    /// Checks whether the file system has space for another step. A file with free space does not try to grow, so it would
    /// not notice that it cannot, and would keep its deleted items until puts are rejected.
    pub(crate) async fn check_file_system(&self) {
        let free_bytes = self.inner.disk.free_bytes().await;
        let is_full = free_bytes.is_some_and(|bytes| bytes < self.inner.config.step_bytes);
        self.inner.space.borrow_mut().is_file_system_full = is_full;
    }

    /// Maximum length of the file.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.inner.config.bytes_max
    }

    /// Grows the file by a step, even if the last attempt failed.
    pub(crate) async fn try_grow(&self) -> Result<(), SpaceError> {
        self.inner.check()?;
        self.inner.grow(USABLE_EXTENT_BLOCKS).done().await
    }

    /// Frees all released blocks that no pin holds. Otherwise allocations do that gradually.
    pub(crate) async fn free_released(&self) {
        self.inner.reclaim_all().await;
    }

    /// Whether a lasting pin would hold the pages that this partition releases. Under load, some read always spans the
    /// last checkpoint, so the pin must have outlasted two.
    pub(crate) fn has_lasting_pin(&self, id: PartitionId) -> bool {
        let extents = &self.inner.space.borrow().extents;
        extents.pins.oldest_on(id).is_some_and(|sequence| sequence + 1 < extents.durable())
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Fails unless the margin remains after `blocks` are allocated.
    pub(super) async fn check_margin(self: &Rc<Self>, blocks: u64) -> Result<(), SpaceError> {
        let is_lacking = || {
            let space = self.space.borrow();
            let margin = space.extents.margin_blocks;
            margin > 0 && space.extents.usable_blocks() + self.growth_blocks(&space) < margin + blocks
        };
        while is_lacking() {
            self.free_or_grow().await?;
        }
        Ok(())
    }

    /// Starts the task that grows the file until it has its margin, if that is needed.
    pub(super) fn restore_margin(self: &Rc<Self>) {
        if self.space.borrow().is_restoring_margin || !self.can_restore_margin() {
            return;
        }
        self.space.borrow_mut().is_restoring_margin = true;
        let inner = Rc::clone(self);
        self.runtime.spawn(async move {
            inner.runtime.set_task_name("checkpoint");
            while inner.can_restore_margin() && inner.free_or_grow().await.is_ok() {}
            inner.space.borrow_mut().is_restoring_margin = false;
        });
    }

    fn can_restore_margin(&self) -> bool {
        let space = self.space.borrow();
        space.extents.usable_blocks() < space.extents.margin_blocks
            && self.can_grow(&space)
            && space.failed.is_none()
            && !space.is_closed
    }

    /// Frees some released blocks, or grows the file if there are none.
    async fn free_or_grow(self: &Rc<Self>) -> Result<(), SpaceError> {
        self.check()?;
        if !self.free_some() {
            return self.grow(USABLE_EXTENT_BLOCKS).done().await;
        }
        Slicer::new(&self.runtime, Urgency::High).yield_if_due().await;
        Ok(())
    }

    pub(super) fn free_some(&self) -> bool {
        let has_freed = self.space.borrow_mut().extents.reclaim();
        self.evict_freed();
        has_freed
    }

    fn growth_blocks(&self, space: &Space) -> u64 {
        if space.is_starved() { 0 } else { self.allowed_growth_blocks(space) }
    }

    /// The blocks up to the maximum length, and those of holes.
    fn allowed_growth_blocks(&self, space: &Space) -> u64 {
        (self.config.bytes_max / BLOCK).saturating_sub(space.extents.blocks_total())
            + space.extents.used().returned_blocks
    }
}
