//! What all components of an engine share: the WAL, the partitions and the page file.

use super::checkpoint::error::CheckpointError;
use crate::error::Refused;
use crate::pace::Pacer;
use crate::partition::Partition;
use crate::partition::frozen::Isolation;
use crate::partitions::Partitions;
use crate::space::{Batch, PageKind, Pages, RootReference, SpaceError, StateReference};
use crate::throttle::Throttle;
use crate::tree::Limits;
use crate::waiters::Waiters;
use crate::wal::log::Log;
use crate::{memtable, pace, space, tree};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

#[derive(Clone, Copy, Default)]
pub(crate) struct Refusals {
    pub memtable_full: u64,
    pub log_full: u64,
    pub disk_full: u64,
    pub busy: u64,
    pub above_share: u64,
}

/// Flush and checkpoint counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushCounts {
    /// Flushes whose tree was installed.
    pub flushes: u64,
    /// Memtable bytes flushed.
    pub memtable_bytes: u64,
    /// Checkpoints committed.
    pub checkpoints: u64,
    /// Failed flushes and commits; they are retried.
    pub failed: u64,
    /// Flushes that ended at a consistency point.
    pub consistency_points: u64,
    /// Skipped consistency points: no flush has ended or will end there.
    pub consistency_points_skipped: u64,
    /// Inner pages that were unreadable when their tree was freed. The pages below them leak.
    pub unreleased: u64,
}

/// Writes the partition layer's state to its own blocks.
pub(super) async fn write_state<D: Disk, R: Runtime>(
    batch: &mut Batch<D, R>,
    state: &[u8],
) -> Result<Option<StateReference>, SpaceError> {
    let Ok(bytes) = u32::try_from(state.len()) else { panic!("what an owner knows fits into a frame") };
    if bytes == 0 {
        return Ok(None);
    }
    let mut blocks = state.to_vec();
    blocks.resize(state.len().next_multiple_of(BLOCK_BYTES), 0);
    let page = batch.write(&blocks, PageKind::Leaf).await?;
    Ok(Some(StateReference { page, bytes, key_id: batch.key_id() }))
}

pub(crate) struct EngineState<D: Disk, R: Runtime> {
    pub runtime: R,
    pub log: Rc<RefCell<Log<D>>>,
    pub partitions: RefCell<Partitions>,
    pub pages: Pages<D, R>,
    pub limits: Limits,
    pub throttle: RefCell<Throttle>,
    /// When a flush last reported its progress; `None` while the flush task may be idle.
    pub flush_reported_ns: Cell<Option<u64>>,
    pub waiters: Rc<Waiters<R>>,
    pub refusals: RefCell<Refusals>,
    pub flush_counts: Cell<FlushCounts>,
    /// The page file lacked its margin when that was last checked.
    pub was_full: Cell<bool>,
    /// The largest item that was admitted elsewhere and for which the long free runs are short; 0 if there is none.
    pub awaited_item_bytes: Cell<usize>,
    /// The most free bytes that the page file has had since it stopped growing.
    pub capped_free_peak: Cell<u64>,
    /// The size of a partition's state for which the page file can still make a free run.
    pub state_bytes_max: Cell<u64>,
}

impl<D: Disk, R: Runtime> Drop for EngineState<D, R> {
    fn drop(&mut self) {
        self.log.borrow_mut().close();
    }
}

impl<D: Disk, R: Runtime> EngineState<D, R> {
    pub fn refuse(&self, refused: Refused) -> Refused {
        let mut refusals = self.refusals.borrow_mut();
        match refused {
            Refused::MemtableFull { .. } => refusals.memtable_full += 1,
            Refused::LogFull { .. } => refusals.log_full += 1,
            Refused::DiskFull | Refused::StreamFull => refusals.disk_full += 1,
            Refused::QueueFull | Refused::TooManyPending | Refused::Sealed | Refused::SegmentNotReady => {
                refusals.busy += 1;
            }
            Refused::AboveShare { .. } => refusals.above_share += 1,
            Refused::TooLarge { .. } => {}
        }
        refused
    }

    pub fn count(&self, change: impl FnOnce(&mut FlushCounts)) {
        let mut counts = self.flush_counts.get();
        change(&mut counts);
        self.flush_counts.set(counts);
    }

    /// Creates a pacer for background work that starts now.
    pub fn pace(&self, pressure: impl Fn() -> f64 + 'static) -> Pacer<D, R> {
        Pacer::new(self.pages.disk().clone(), self.runtime.clone(), Rc::new(pressure))
    }

    /// Drops a memtable snapshot, in slices if that frees many entries.
    pub fn free_in_background(&self, mut memtable: memtable::Pinned) {
        memtable.release_shared();
        if memtable.len() <= pace::FREED_AT_ONCE as u64 || std::thread::panicking() {
            return;
        }
        let slicer = self.pages.slicer();
        self.runtime.spawn(async move {
            for () in memtable.free().step_by(pace::FREED_AT_ONCE) {
                slicer.yield_if_due().await;
            }
        });
    }

    /// Flush urgency, set by the memtables or the WAL, whichever is fuller. It is at least 1 while writers are delayed.
    pub fn pressure(&self) -> f64 {
        let log = self.log.borrow();
        let files_max = log.ring.files_max() as u64;
        let of_log = pace::pressure(log.ring.live_count() as u64, pace::wal_due(files_max), files_max);
        let partitions = self.partitions.borrow();
        let is_delaying = self.throttle.borrow().is_delaying() && partitions.is_flush_due();
        of_log.max(partitions.pressure()).max(f64::from(u8::from(is_delaying)))
    }

    /// Releases all reachable pages of a tree.
    pub async fn release_tree(&self, batch: &mut Batch<D, R>, root: &RootReference) {
        let unread = tree::release(&self.pages, batch, root).await;
        self.count(|counts| counts.unreleased += unread);
    }

    pub fn count_failure(&self, result: &Result<(), CheckpointError>) {
        // A dropped partition is not a failure.
        let failed = !matches!(result, Ok(()) | Err(CheckpointError::Gone { .. }));
        self.count(|counts| counts.failed += u64::from(failed));
    }

    pub fn is_quarantined(&self, id: PartitionId) -> bool {
        let partitions = self.partitions.borrow();
        partitions.get(id).is_some_and(|one| !matches!(one.status.isolation, Isolation::InService))
    }

    /// Frees the state of a row that is replaced or dropped, with its chunks if it is a spill.
    pub fn release_state(&self, batch: &mut Batch<D, R>, state: StateReference) {
        batch.release(state.page.extent);
        // The list is kept, because the batch may fail and be repeated.
        let partitions = self.partitions.borrow();
        let chunks = partitions.quarantine.chunks.get(&state.page);
        chunks.into_iter().flatten().for_each(|chunk| batch.release(chunk.page.extent));
    }

    /// Pins a partition's pages; those of all partitions while it shares its parent's tree.
    pub fn pin_pages(&self, id: PartitionId, partition: &Partition) -> space::Pin<D, R> {
        match partition.status.part_of() {
            Some(_) => self.pages.pin(),
            None => self.pages.pin_partition(id),
        }
    }
}
