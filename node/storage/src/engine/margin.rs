//! Decides how much of the page file must stay free, so that [admission](super::admission) can reject what would take it.
//!
//! Deletes free space only through a flush, which has to write the puts before them too. If those did not fit, the WAL
//! could never be trimmed and would soon reject the deletes. So the *margin* has two parts:
//!
//! - the *flush space*, which the memtables and prepared transactions will take once they are flushed;
//! - the *reserve*, in which tombstones are flushed and [runs are folded](super::reclaim) on a full disk.

use super::Engine;
use super::state::EngineState;
use crate::limits::{RESERVE_FROM_BYTES, RESERVE_FROM_PART, RESERVE_STEPS};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Leaves are at least half full, so a flushed item takes at most this multiple of its memory.
const FLUSH_EXPANSION: u64 = 2;
/// The reserve is at most 1/N of the file's maximum length.
const LIMIT_PART: u64 = 8;
/// A full shard accepts puts again once it has 1/N of the reserve to spare, so that its readiness does not flap.
const HYSTERESIS_PART: u64 = 8;
/// A file is nearly full with less than 1/N of its data to spare. That is more than placement keeps free.
const NEARLY_FULL_PART: u64 = 16;
/// A shard reports that it lacks long extents while it still has them for this many leaves of the large item.
const SPARE_LEAVES: u64 = 8;
/// In a file that cannot grow, a partition's state takes at most 1/N of the free space, but may always take the minimum.
const STATE_PART: u64 = 8;
const STATE_BYTES_MIN: u64 = 32 * 1024;

/// The page file's free space and the claims on it, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Margin {
    /// Usable free space in the file.
    usable: u64,
    /// The other free space, in short gaps.
    gaps: u64,
    /// What the file can probably grow by.
    growth: u64,
    /// 0 on a small shard, which keeps no margin.
    reserve: u64,
    /// The part of the reserve that is for manifests.
    manifests: u64,
    flush_space: u64,
    /// The memtables and the reservations of transactions, for which most of the flush space is.
    memtable_bytes: u64,
    reserved_bytes: u64,
}

impl Margin {
    /// The free space, including growth.
    pub fn free(&self) -> u64 {
        self.usable + self.growth
    }

    /// Whether the shard is large enough to keep a margin.
    pub fn is_kept(&self) -> bool {
        self.reserve > 0
    }

    /// The space to keep free.
    pub fn bytes(&self) -> u64 {
        if self.is_kept() { self.reserve + self.flush_space } else { 0 }
    }

    /// Whether the file can hardly grow any more, so that work must fit into its free space.
    pub fn is_capped(&self) -> bool {
        self.growth <= self.bytes()
    }

    /// Whether puts are rejected, or soon will be.
    pub fn is_short(&self) -> bool {
        self.free() < self.reserve + self.reserve / 2 + 2 * self.flush_space
    }

    /// Whether a file with this much data has too little space for new replicas, or soon will have.
    pub fn is_nearly_full(&self, used_bytes: u64) -> bool {
        self.free() < self.bytes() + self.reserve / 2 + used_bytes / NEARLY_FULL_PART
    }

    /// The free space beyond the flush space and the half of the reserve that is only for deletes.
    pub fn spare(&self) -> u64 {
        self.free().saturating_sub(self.flush_space + self.reserve / 2)
    }

    /// Whether `bytes` more in the memtables can be flushed, leaving these sixteenths of the reserve.
    pub fn fits(&self, bytes: u64, kept_sixteenths: u64) -> bool {
        self.free() >= self.flush_space + FLUSH_EXPANSION * bytes + self.kept(kept_sixteenths)
    }

    /// The most bytes that [fit](Self::fits).
    pub fn memtable_space(&self, kept_sixteenths: u64) -> u64 {
        self.free().saturating_sub(self.flush_space + self.kept(kept_sixteenths)) / FLUSH_EXPANSION
    }

    fn kept(&self, sixteenths: u64) -> u64 {
        self.manifests + self.reserve.saturating_sub(self.manifests) * sixteenths / 16
    }

    /// The margin after a flush of all memtables that takes no space.
    pub fn after_flush(&self) -> Margin {
        let flush_space = self.flush_space - FLUSH_EXPANSION * self.memtable_bytes;
        Margin { flush_space, memtable_bytes: 0, ..*self }
    }

    /// The margin if no transaction had reserved space.
    pub fn without_reservations(&self) -> Margin {
        let flush_space = self.flush_space - FLUSH_EXPANSION * self.reserved_bytes;
        Margin { flush_space, reserved_bytes: 0, ..*self }
    }

    /// The free space beyond the flush space.
    pub fn beyond_flushes(&self) -> u64 {
        self.free().saturating_sub(self.flush_space)
    }

    /// A state is one extent, and the [defragmenter](super::defragment) clears at most a quarter of the free space for it.
    /// A larger state would fail every flush of its partition, so that no delete could free space.
    fn state_bytes_max(&self) -> u64 {
        if self.is_capped() { (self.free() / STATE_PART).max(STATE_BYTES_MIN) } else { u64::MAX }
    }

    /// Lowers a memtable budget to what the free space covers, so that flushes are due before puts are rejected.
    pub fn limit_budget(&self, budget: u64) -> u64 {
        let covered = self.free().saturating_sub(self.reserve) / FLUSH_EXPANSION;
        if self.is_kept() { budget.min(covered.max(self.reserve / 4)) } else { budget }
    }
}

impl<D: Disk, R: Runtime> EngineState<D, R> {
    pub fn margin(&self) -> Margin {
        let pages = &self.pages;
        let partitions = self.partitions.borrow();
        let memtable_bytes = partitions.flushable_bytes().0;
        let used = pages.used();
        let growth = pages.growth_bytes();
        let data_bytes = used.used_blocks * BLOCK + memtable_bytes;
        // A file that cannot grow keeps its reserve when deletes shrink its data.
        let file_bytes = if growth == 0 {
            (used.used_blocks + used.free_blocks + used.pending_blocks + used.pinned_blocks) * BLOCK
        } else {
            0
        };
        let is_small = data_bytes.max(file_bytes) < self.reserve_from_bytes();
        let usable = pages.usable_bytes();
        Margin {
            usable,
            gaps: (used.free_blocks * BLOCK).saturating_sub(usable),
            growth,
            // Both bounds are equal in a file that has just its data and its reserve.
            reserve: if is_small { 0 } else { self.reserve_bytes((data_bytes / 2).max(file_bytes / 3)) },
            manifests: self.manifests_bytes(),
            flush_space: FLUSH_EXPANSION * (memtable_bytes + partitions.reserved_bytes())
                + partitions.remembered_bytes(),
            memtable_bytes,
            reserved_bytes: partitions.reserved_bytes(),
        }
    }

    /// The size from which a shard keeps a margin.
    fn reserve_from_bytes(&self) -> u64 {
        RESERVE_FROM_BYTES.min(self.pages.bytes_max() / RESERVE_FROM_PART)
    }

    /// The next full manifest is written before the present one is freed.
    fn manifests_bytes(&self) -> u64 {
        2 * self.pages.manifest_blocks() * BLOCK
    }

    /// The reserve, with at most `bytes_max` for deletes.
    fn reserve_bytes(&self, bytes_max: u64) -> u64 {
        let pages = &self.pages;
        let for_deletes = (RESERVE_STEPS * pages.step_blocks() * BLOCK).min(pages.bytes_max() / LIMIT_PART);
        for_deletes.min(bytes_max) + self.manifests_bytes()
    }

    /// Makes the page file keep the margin that is needed now.
    pub fn update_margin(&self) -> Margin {
        let margin = self.margin();
        self.pages.set_margin(margin.bytes());
        // Each state is written before its predecessor is freed. A small or full file must use every free block.
        let state_bytes = self.partitions.borrow().remembered_bytes() + margin.manifests;
        self.pages.withhold_for_states((margin.is_kept() && !margin.is_capped()).then_some(state_bytes));
        let free = margin.free() + margin.gaps;
        self.capped_free_peak.update(|peak| if margin.is_capped() { peak.max(free) } else { 0 });
        self.state_bytes_max.set(margin.state_bytes_max());
        margin
    }

    /// The margin as deletes see it. Their small pages fit into gaps. If the disk was full before the reserve was
    /// allocated, they share what there is; waiting for the whole reserve would reject them for ever.
    pub(super) fn margin_for_deletes(&self, margin: &Margin) -> Margin {
        let allocated = if margin.is_capped() { self.capped_free_peak.get() } else { u64::MAX };
        let usable = margin.usable + margin.gaps;
        Margin { usable, gaps: 0, reserve: margin.reserve.min(allocated), ..*margin }
    }

    /// Whether new puts are rejected for lack of margin.
    pub fn is_page_file_full(&self, margin: &Margin) -> bool {
        let hysteresis = if self.was_full.get() { margin.reserve / HYSTERESIS_PART } else { 0 };
        self.was_full.set(margin.free() < margin.bytes() + hysteresis);
        self.was_full.get()
    }

    /// Whether the free extents that fit the leaf of an item this large cover the flush space and `spare_leaves` more.
    /// If not, the defragmenter makes such extents.
    pub(super) fn has_extents_for(&self, margin: &Margin, item_bytes: usize, spare_leaves: u64) -> bool {
        let leaf_bytes = item_bytes + BLOCK_BYTES;
        let needed = margin.flush_space + (spare_leaves * leaf_bytes as u64).min(margin.reserve / 2);
        let fits = self.pages.usable_bytes_for(leaf_bytes) + margin.growth > needed;
        if !fits {
            self.pages.want_extent(leaf_bytes);
        }
        fits
    }

    /// Counts the shard as full if it will soon have to reject such items, although they were admitted elsewhere. That would
    /// block the deletes behind them.
    pub(super) fn await_extents_for(&self, margin: &Margin, item_bytes: usize) {
        if !self.has_extents_for(margin, item_bytes, SPARE_LEAVES) {
            self.awaited_item_bytes.update(|bytes| bytes.max(item_bytes));
        }
    }

    /// Whether the extents that the shard [awaits](Self::await_extents_for) are still missing.
    pub(super) fn lacks_long_extents(&self, margin: &Margin) -> bool {
        let item_bytes = self.awaited_item_bytes.get();
        let is_lacking =
            item_bytes > 0 && margin.is_capped() && !self.has_extents_for(margin, item_bytes, SPARE_LEAVES);
        if !is_lacking {
            self.awaited_item_bytes.set(0);
        }
        is_lacking
    }
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Whether new puts are rejected for lack of disk space. The reserves are still there when this turns true, for
    /// deletes and for the writes that were admitted elsewhere.
    pub fn is_disk_full(&self) -> bool {
        let state = &self.inner.state;
        if state.log.borrow().is_disk_full() || self.inner.schedule.is_out_of_space() {
            return true;
        }
        let margin = state.margin();
        state.is_page_file_full(&margin) || state.lacks_long_extents(&margin)
    }

    /// The bytes that new items can take, if the file system has `free_bytes` for this shard. Excludes the margin, and
    /// gaps that are too short for some pages.
    pub fn available_bytes(&self, free_bytes: u64) -> u64 {
        let state = &self.inner.state;
        let margin = state.margin();
        let free = margin.usable + state.pages.growth_bytes_within(free_bytes);
        // The reserve grows with the data, up to a third of what the file can hold.
        let capacity = state.pages.used().used_blocks * BLOCK + free;
        let reserve = state.reserve_bytes(capacity / 3).max(margin.reserve);
        // The flushes return the part of their space that is only a margin.
        let claimed = margin.after_flush().flush_space + margin.memtable_bytes;
        free.saturating_sub(claimed + reserve + reserve / HYSTERESIS_PART)
    }
}
