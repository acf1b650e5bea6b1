//! Returns the space of dropped partitions and deleted items to the file system, as holes in the page file.
//!
//! Only free blocks become holes, so a crash at any point is harmless. A hole is filled before it is allocated, so a full
//! disk fails the allocation and never a write. Holes are not recorded: a start asks the file system for them.

use super::{
    FinishedBatch, SpaceUsed,
    free::{ExtentSet, FreeMap},
    pages::{Inner, Pages},
    pins::Origin,
    wait::{Detached, detach},
};
use crate::background::IoClass;
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, Runtime};
use std::{io, ops::Range, rc::Rc, time::Duration};

const BLOCK: u64 = BLOCK_BYTES as u64;
/// Shorter free extents are kept for reuse: each hole costs the file system an extent.
const HOLE_BLOCKS_MIN: u64 = 4;
/// Maximum number of holes punched or filled at once. Together they are at most one growth step.
const HOLES_PER_STEP: usize = 64;
/// Free space beyond 1/N of the used space is returned too: flushes of the dropped partitions have left it.
const SPARE_PART: u64 = 8;
/// The space of deleted items is returned once the used space has shrunk by 1/N of its peak. Folds shrink it by less.
const SHRUNK_PART: u64 = 3;
/// On a full file system, WALs and other shards would take the space. It is then kept unless only 1/N is still used.
const USED_PART_IF_FULL: u64 = 4;
/// It must stay that low for this long, or a queue would return and fill the same space all the time.
const SHRUNK_NS: u64 = 10_000_000_000;
/// Polling interval meanwhile, and while a snapshot pins the pages of a dropped partition.
const PINNED_POLL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Holes {
    /// The returned blocks, except those being punched or filled.
    map: FreeMap,
    /// The latest step of the task that returns space, while that runs.
    step: Option<Detached<Option<Duration>>>,
    /// The most blocks in use since the space of deleted items was last returned.
    peak_blocks: u64,
    shrunk_since_ns: Option<u64>,
}

impl Holes {
    pub(super) fn new() -> Self {
        Holes { map: FreeMap::new(ExtentSet::new()), step: None, peak_blocks: 0, shrunk_since_ns: None }
    }
}

impl<D: Disk, R: Runtime> Pages<D, R> {
    /// Excludes the file's existing holes from allocation.
    pub(super) async fn find_holes(&self) -> Result<(), DiskError> {
        let holes = self.inner.disk.holes(FileId::Pages).await?;
        let space = &mut *self.inner.space.borrow_mut();
        space.holes.peak_blocks = space.extents.used().used_blocks;
        for bytes in holes {
            while let Some(range) =
                space.extents.return_within(&(bytes.start / BLOCK..bytes.end.div_ceil(BLOCK)))
            {
                space.holes.map.insert(range);
            }
        }
        Ok(())
    }

    /// Number of blocks that are still to be returned once `finished` is committed.
    pub(crate) fn unreturned_blocks(&self, finished: &[FinishedBatch<D, R>]) -> u64 {
        let dropped = finished.iter().filter(|batch| matches!(batch.origin, Origin::Dropped(_)));
        let extents = &self.inner.space.borrow().extents;
        dropped.map(FinishedBatch::released_blocks).sum::<u64>()
            + extents.dropped_blocks
            + extents.surplus_blocks
    }

    /// Restores that number after a restart.
    pub(crate) fn set_unreturned_blocks(&self, blocks: u64) {
        let extents = &mut self.inner.space.borrow_mut().extents;
        extents.surplus_blocks = blocks.min(extents.used().free_blocks);
    }

    /// The blocks that deletes have freed since the peak, if they are worth returning.
    fn shrunk_blocks(&self) -> Option<u64> {
        let step = self.step_blocks();
        let space = &mut *self.inner.space.borrow_mut();
        let used_blocks = space.extents.used().used_blocks;
        space.holes.peak_blocks = space.holes.peak_blocks.max(used_blocks);
        let blocks = space.holes.peak_blocks - used_blocks;
        let is_kept = space.is_file_system_full && used_blocks > space.holes.peak_blocks / USED_PART_IF_FULL;
        (!is_kept && blocks > (space.holes.peak_blocks / SHRUNK_PART).max(2 * step)).then_some(blocks)
    }

    /// Adds the space of deleted items to the surplus, once it has stayed unused. Returns whether that is still awaited.
    fn collect_shrinkage(&self) -> bool {
        let shrunk_blocks = self.shrunk_blocks();
        let now_ns = self.inner.runtime.now_ns();
        let space = &mut *self.inner.space.borrow_mut();
        let since_ns = space.holes.shrunk_since_ns.take().unwrap_or(now_ns);
        let Some(blocks) = shrunk_blocks else { return false };
        let SpaceUsed { used_blocks, pinned_blocks, .. } = space.extents.used();
        if now_ns < since_ns + SHRUNK_NS || pinned_blocks > blocks / SPARE_PART {
            space.holes.shrunk_since_ns = Some(since_ns);
            return true;
        }
        space.extents.surplus_blocks += blocks;
        space.holes.peak_blocks = used_blocks;
        false
    }

    /// Returns the space of dropped partitions and deleted items in the background.
    pub(crate) fn return_space(&self) {
        let has_work = self.shrunk_blocks().is_some() || self.unreturned_blocks(&[]) > 0;
        if !has_work || self.inner.space.borrow().holes.step.is_some() {
            return;
        }
        // A sleeping task must not keep the file open.
        let inner = Rc::downgrade(&self.inner);
        let runtime = self.inner.runtime.clone();
        let mut step = self.clone().begin_return_step();
        self.inner.runtime.spawn(async move {
            while let Some(pause) = step.done().await {
                runtime.sleep(pause).await;
                let Some(inner) = inner.upgrade() else { return };
                step = Pages { inner }.begin_return_step();
            }
        });
    }

    pub(super) async fn stop_returning(&self) {
        self.inner.space.borrow_mut().is_closed = true;
        let step = self.inner.space.borrow().holes.step.clone();
        if let Some(step) = step {
            step.done().await;
        }
    }

    fn begin_return_step(self) -> Detached<Option<Duration>> {
        let inner = Rc::clone(&self.inner);
        let step = detach(&inner.runtime, async move {
            self.inner.runtime.set_task_name("checkpoint");
            let pause = self.return_step().await;
            if pause.is_none() {
                self.inner.space.borrow_mut().holes.step = None;
            }
            pause
        });
        inner.space.borrow_mut().holes.step = Some(step.clone());
        step
    }

    /// Punches some holes. Returns the pause before the next step, if one is needed.
    async fn return_step(&self) -> Option<Duration> {
        let inner = &self.inner;
        loop {
            if inner.space.borrow().is_closed || inner.check().is_err() {
                return None;
            }
            if !inner.space.borrow_mut().extents.reclaim() {
                break;
            }
            inner.evict_freed();
            inner.runtime.yield_if_due().await;
        }
        let awaits_shrinkage = self.collect_shrinkage();
        let ranges = self.take_surplus();
        let began_ns = inner.runtime.now_ns();
        if !ranges.is_empty() && self.punch(ranges).await {
            let took_ns = inner.runtime.now_ns().saturating_sub(began_ns);
            return Some(inner.background.charge_time(IoClass::Punch, took_ns));
        }
        let extents = &mut inner.space.borrow_mut().extents;
        extents.surplus_blocks = 0;
        (extents.dropped_blocks > 0 || awaits_shrinkage).then_some(PINNED_POLL)
    }

    /// Takes the next extents to punch. The margin and at least one growth step stay free, so that checkpoints work on
    /// a full disk.
    fn take_surplus(&self) -> Vec<Range<u64>> {
        let step = self.step_blocks();
        let extents = &mut self.inner.space.borrow_mut().extents;
        if extents.surplus_blocks == 0 {
            return Vec::new();
        }
        let SpaceUsed { free_blocks, used_blocks, .. } = extents.used();
        let kept = free_blocks.saturating_sub(extents.surplus_blocks).min(used_blocks / SPARE_PART).max(step);
        extents.reserve_extent(step);
        let mut blocks = free_blocks.saturating_sub(kept).min(step);
        if extents.margin_blocks > 0 {
            blocks = blocks.min(extents.usable_blocks().saturating_sub(extents.margin_blocks));
        }
        let ranges = take_ranges(blocks, |max| extents.return_extent(HOLE_BLOCKS_MIN, max));
        let taken = free_blocks - extents.used().free_blocks;
        // It stays above zero until a step finds nothing, so that a restart continues the work.
        extents.surplus_blocks = extents.surplus_blocks.saturating_sub(taken).max(1);
        ranges
    }

    /// Returns whether it succeeded. A failure loses nothing, so it does not stop the page file.
    async fn punch(&self, ranges: Vec<Range<u64>>) -> bool {
        let punched = self.inner.disk.punch_holes(FileId::Pages, &byte_ranges(&ranges)).await;
        let space = &mut *self.inner.space.borrow_mut();
        for range in ranges {
            match &punched {
                Err(error) if error.source.kind == io::ErrorKind::Unsupported => space.extents.regain(range),
                _ => space.holes.map.insert(range),
            }
        }
        punched.is_ok()
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Makes some holes of at least `blocks` free again. Returns whether there were any.
    pub(super) async fn fill_holes(self: &Rc<Self>, blocks: u64) -> Result<bool, DiskError> {
        let wanted = blocks.max(self.config.step_bytes / BLOCK);
        let ranges = take_ranges(wanted, |max| self.space.borrow_mut().holes.map.take_long(blocks, max));
        if ranges.is_empty() {
            return Ok(false);
        }
        let filled = match self.disk.fill_holes(FileId::Pages, &byte_ranges(&ranges), &*self.background).await
        {
            Ok(()) => self.sync().await,
            failed => failed,
        };
        let space = &mut *self.space.borrow_mut();
        for range in ranges {
            match filled {
                Ok(()) => space.extents.regain(range),
                Err(_) => space.holes.map.insert(range),
            }
        }
        filled.map(|()| true)
    }
}

/// Collects one step's extents, of at most `blocks` together. `take` gets the number of blocks left.
fn take_ranges(mut blocks: u64, mut take: impl FnMut(u64) -> Option<Range<u64>>) -> Vec<Range<u64>> {
    let next = || take(blocks).inspect(|range| blocks -= range.end - range.start);
    std::iter::from_fn(next).take(HOLES_PER_STEP).collect()
}

fn byte_ranges(ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    ranges.iter().map(|range| range.start * BLOCK..range.end * BLOCK).collect()
}
