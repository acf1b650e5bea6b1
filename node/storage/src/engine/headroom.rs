//! Decides how much of the page file must stay free, and rejects the puts that would take it.
//!
//! Deletes free space only through a flush, which has to write the puts before them too. If those did not fit, the WAL
//! could never be trimmed and would soon reject the deletes. So the *headroom* has two parts:
//!
//! - the *flush space*, which the memtables will take once they are flushed;
//! - the *reserve*, in which tombstones are flushed and [runs are folded](super::reclaim) on a full disk.

use super::Engine;
use super::state::EngineState;
use crate::limits::{RESERVE_FROM_BYTES, RESERVE_STEPS};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Leaves are at least half full, so a flushed item takes at most this multiple of its memory.
const FLUSH_EXPANSION: u64 = 2;
/// The reserve is at most 1/N of the file's maximum length.
const LIMIT_PART: u64 = 8;
/// A full shard accepts puts again once it has 1/N of the reserve to spare, so that its readiness does not flap.
const HYSTERESIS_PART: u64 = 8;

/// The page file's free space and the claims on it, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headroom {
    /// Usable free space in the file.
    usable: u64,
    /// What the file can probably grow by.
    growth: u64,
    /// 0 on a small shard, which keeps no headroom.
    reserve: u64,
    flush_space: u64,
}

impl Headroom {
    /// The free space, including growth.
    pub fn free(&self) -> u64 {
        self.usable + self.growth
    }

    /// Whether the shard is large enough to keep headroom.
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

    /// The free space beyond the flush space and the half of the reserve that is only for deletes.
    pub fn spare(&self) -> u64 {
        self.free().saturating_sub(self.flush_space + self.reserve / 2)
    }

    /// Lowers a memtable budget to what the free space covers, so that flushes are due before puts are rejected.
    pub fn limit_budget(&self, budget: u64) -> u64 {
        let covered = self.free().saturating_sub(self.reserve) / FLUSH_EXPANSION;
        if self.is_kept() { budget.min(covered.max(self.reserve / 4)) } else { budget }
    }
}

/// The source of an entry that is to be admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// This replica proposes it.
    Proposal,
    /// The leader has admitted it already.
    Leader,
}

impl<D: Disk, R: Runtime> EngineState<D, R> {
    pub fn headroom(&self) -> Headroom {
        let (pages, partitions) = (&self.pages, self.partitions.borrow());
        let (memtable_bytes, used, growth) =
            (partitions.flushable_bytes().0, pages.used(), pages.growth_bytes());
        let data_bytes = used.used_blocks * BLOCK + memtable_bytes;
        // A file that cannot grow keeps its reserve when deletes shrink its data.
        let file_bytes = if growth == 0 {
            (used.used_blocks + used.free_blocks + used.pending_blocks + used.pinned_blocks) * BLOCK
        } else {
            0
        };
        let is_small = data_bytes.max(file_bytes) < RESERVE_FROM_BYTES;
        Headroom {
            usable: pages.usable_bytes(),
            growth,
            // Both bounds are equal in a file that has just its data and its reserve.
            reserve: if is_small { 0 } else { self.reserve_bytes((data_bytes / 2).max(file_bytes / 3)) },
            flush_space: FLUSH_EXPANSION * memtable_bytes + partitions.remembered_bytes(),
        }
    }

    /// The reserve, with at most `bytes_max` for deletes.
    fn reserve_bytes(&self, bytes_max: u64) -> u64 {
        let pages = &self.pages;
        let for_deletes = (RESERVE_STEPS * pages.step_blocks() * BLOCK).min(pages.bytes_max() / LIMIT_PART);
        // The next full manifest is written before the present one is freed.
        for_deletes.min(bytes_max) + 2 * pages.manifest_blocks() * BLOCK
    }

    /// Makes the page file keep the headroom that is needed now.
    pub fn update_headroom(&self) -> Headroom {
        let headroom = self.headroom();
        self.pages.set_headroom(headroom.bytes());
        headroom
    }

    /// Whether new puts are rejected for lack of headroom.
    pub fn is_page_file_full(&self, headroom: &Headroom) -> bool {
        let margin = if self.was_full.get() { headroom.reserve / HYSTERESIS_PART } else { 0 };
        self.was_full.set(headroom.free() < headroom.bytes() + margin);
        self.was_full.get()
    }

    /// Whether a put can be flushed later. `item_bytes` returns the size of its largest item.
    pub(super) fn has_space_for_put(
        &self,
        headroom: &Headroom,
        source: Source,
        item_bytes: impl Fn() -> usize,
    ) -> bool {
        if !headroom.is_kept() {
            return true;
        }
        // Replicas fill up at slightly different times. A follower that rejects a put cannot accept the deletes after it,
        // so it gives the leader time to become full too.
        let has_space = match source {
            Source::Proposal => !self.is_page_file_full(headroom),
            Source::Leader => headroom.spare() > 0,
        };
        if !has_space || !headroom.is_capped() {
            return has_space;
        }
        // A large item's leaf needs a long run.
        let leaf_bytes = item_bytes() + BLOCK_BYTES;
        let fits = self.pages.usable_bytes_for(leaf_bytes) + headroom.growth > headroom.flush_space;
        if !fits {
            self.pages.want_run(leaf_bytes);
        }
        fits
    }
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Whether the disk is so full that only deletes are accepted.
    pub fn is_disk_full(&self) -> bool {
        let state = &self.inner.state;
        state.log.borrow().is_disk_full()
            || self.inner.schedule.is_out_of_space()
            || state.is_page_file_full(&state.headroom())
    }

    /// The bytes that new pages can take, if the file system has `free_bytes` for this shard. Excludes the headroom, and
    /// gaps that are too short for some pages.
    pub fn available_bytes(&self, free_bytes: u64) -> u64 {
        let (state, headroom) = (&self.inner.state, self.inner.state.headroom());
        // The reserve grows with the data, so its final size counts.
        let reserve = state.reserve_bytes(u64::MAX);
        (headroom.usable + state.pages.growth_bytes_within(free_bytes))
            .saturating_sub(headroom.flush_space + reserve + reserve / HYSTERESIS_PART)
    }
}
