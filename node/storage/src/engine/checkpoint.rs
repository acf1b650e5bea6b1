//! Checkpoints: a flush merges a memtable into its tree, and a checkpoint commit makes the new trees durable so that
//! the WAL can be trimmed.
//!
//! ```text
//! checkpoint(partition) ── freeze ── flush ── new root in memory ──┐
//! checkpoint(partition) ── freeze ── flush ── new root in memory ──┼──► commit ── durable ──► segments free
//! drop ──────────────────────────────────────────────────────────-┘
//! ```
//!
//! The partition layer waits for checkpoints to be [due](Engine::checkpoints_due), flushes each partition along with
//! its own current state, then commits. The WAL keeps a record until a durable checkpoint covers it, and a commit waits
//! until everything its manifest refers to is durable in the WAL. The two are therefore always consistent.

mod bookmarks;
mod commit;
mod key_rotation;
mod schedule;

use super::{
    Engine, Isolation,
    damage::ContentVersion,
    freeze::{ConsistencyPoint, Frozen},
};
use crate::{
    attribution::{Attribution, attributed},
    error::{TooManyFrozen, WalFailed},
    limits::STUCK_AGAIN_NS,
    memtable,
    pace::{self, Pacer},
    partition::Partition,
    partitions::Progress,
    space::{
        Batch, Detached, FinishedBatch, ManifestRow, PageKind, Pin, RootReference, SpaceError, StateReference,
    },
    tree::{self, TreeError},
};
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime};
use evenkeel_model::PartitionId;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::Future,
    rc::Rc,
    task::Waker,
};

/// Flushes trigger a checkpoint commit once they have released 1/N of the pages in use and the file would otherwise
/// grow.
const GIVEN_UP_PART: u64 = 8;

/// A checkpoint failed; nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The partition is not here, or was dropped or replaced during the checkpoint.
    #[error("partition {id} is no longer on this shard")]
    Gone {
        /// The partition.
        id: PartitionId,
    },
    /// Another checkpoint of the partition is in progress, or it still shares its parent's tree, which has not been
    /// [cut](crate::Engine::cut) yet.
    #[error("partition {id} is already being checkpointed")]
    InProgress {
        /// The partition.
        id: PartitionId,
    },
    /// Too many memtable snapshots are pinned.
    #[error(transparent)]
    Pinned(#[from] TooManyFrozen),
    /// The old tree could not be read, or the new one could not be written.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// The page file is full or has failed.
    #[error(transparent)]
    Space(#[from] SpaceError),
    /// The WAL has stopped.
    #[error(transparent)]
    Log(#[from] WalFailed),
}

impl CheckpointError {
    /// Whether the page file is temporarily out of space.
    fn is_space_shortage(&self) -> bool {
        let (CheckpointError::Space(space) | CheckpointError::Tree(TreeError::Space(space))) = self else {
            return false;
        };
        matches!(space, SpaceError::Full { .. })
    }

    /// The cause, if it is an unreadable or corrupt page.
    pub(super) fn unreadable(&self) -> Option<&TreeError> {
        match self {
            CheckpointError::Tree(error @ (TreeError::Page(_) | TreeError::Malformed { .. })) => Some(error),
            _ => None,
        }
    }
}

/// Flush and checkpoint counters since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushCounts {
    /// Flushes whose tree was installed.
    pub merges: u64,
    /// Memtable bytes flushed.
    pub table_bytes: u64,
    /// Checkpoints committed.
    pub checkpoints: u64,
    /// Failed flushes and commits; they are retried.
    pub failed: u64,
    /// Flushes that ended at a consistency point.
    pub marks: u64,
    /// Skipped consistency points: no flush has ended or will end there.
    pub marks_passed: u64,
    /// Inner pages that were unreadable when their tree was freed. The pages below them leak.
    pub unreleased: u64,
}

/// State of in-progress checkpoint work.
pub(super) struct CheckpointState<D: Disk, R: Runtime> {
    /// Flushes awaiting a checkpoint commit: their pages and the WAL range they cover.
    finished: RefCell<Vec<FinishedBatch<D, R>>>,
    /// WAL ranges to release once the next checkpoint is durable.
    trims: RefCell<Vec<Trim>>,
    /// The commit in progress takes it.
    manifest: Cell<commit::ManifestCopy>,
    /// The segment at which the last checkpoint lets replay start; 0 before the first of this run.
    replay_segment: Cell<u32>,
    /// The newest segment for which a commit was started.
    newest_segment: Cell<u32>,
    /// The commit in progress. Commits are serialised, or an older manifest could replace a newer one.
    committing: RefCell<Option<Detached<Result<(), CheckpointError>>>>,
    /// Partitions with a consistency point waiting to be flushed.
    marked: RefCell<VecDeque<PartitionId>>,
    /// Partitions whose reads have requested a flush to remove tombstones.
    requested: RefCell<Vec<PartitionId>>,
    /// Partitions that a key rotation wants flushed, and the bytes of leaves that its current step may still rewrite.
    rotated: RefCell<Vec<PartitionId>>,
    rewrite_bytes: Cell<u64>,
    /// A key rotation waits for the release of the frames before this one.
    rotation_frame: Cell<u64>,
    owner: RefCell<Option<Waker>>,
    /// A checkpoint commit is needed.
    is_checkpoint_wanted: Cell<bool>,
    counts: Cell<FlushCounts>,
    /// The last flush ran out of page file space.
    is_out_of_space: Cell<bool>,
    is_closed: Cell<bool>,
}

impl<D: Disk, R: Runtime> Default for CheckpointState<D, R> {
    fn default() -> Self {
        CheckpointState {
            finished: RefCell::default(),
            trims: RefCell::default(),
            manifest: Cell::default(),
            replay_segment: Cell::new(0),
            newest_segment: Cell::new(0),
            committing: RefCell::default(),
            marked: RefCell::default(),
            requested: RefCell::default(),
            rotated: RefCell::default(),
            rewrite_bytes: Cell::new(0),
            rotation_frame: Cell::new(0),
            owner: RefCell::default(),
            is_checkpoint_wanted: Cell::new(false),
            counts: Cell::default(),
            is_out_of_space: Cell::new(false),
            is_closed: Cell::new(false),
        }
    }
}

/// Part of a partition's log that is no longer needed.
#[derive(Clone, Copy)]
pub(super) struct Trim {
    pub(super) id: PartitionId,
    pub(super) life: u64,
    /// The oldest segment that is still needed.
    pub(super) segment: u32,
    /// The trim is allowed once this frame is durable.
    pub(super) moved_frame: u64,
    /// Bytes of the log entries that the checkpoint replaces.
    pub(super) logged_bytes: u64,
}

/// The starting state of a flush in progress.
struct ActiveFlush<D: Disk, R: Runtime> {
    of: ContentVersion,
    frozen: Frozen,
    tree: Option<RootReference>,
    /// Where tombstones in its runs slow reads.
    purged: Option<tree::compare::KeyRange>,
    /// The previous flush's manifest row, if any.
    replaced: Option<ManifestRow>,
    /// Pins the pages that the flush reads, even if the partition is dropped.
    pin: Pin<D, R>,
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Creates a pacer for background work that starts now.
    pub(super) fn pace(&self, pressure: impl Fn() -> f64 + 'static) -> Pacer<D, R> {
        Pacer::new(self.inner.pages.disk().clone(), self.inner.runtime.clone(), Rc::new(pressure))
    }

    /// Drops a memtable snapshot, in slices if that frees many entries.
    pub(super) fn free_in_background(&self, mut memtable: memtable::Pinned) {
        memtable.release_shared();
        if memtable.len() <= pace::FREED_AT_ONCE as u64 || std::thread::panicking() {
            return;
        }
        let slicer = self.inner.pages.slicer();
        self.inner.runtime.spawn(async move {
            for () in memtable.free().step_by(pace::FREED_AT_ONCE) {
                slicer.yield_if_due().await;
            }
        });
    }

    /// Flush urgency, set by the memtables or the WAL, whichever is fuller.
    pub(super) fn pressure(&self) -> f64 {
        let (partitions, log) = (self.inner.partitions.borrow(), self.inner.log.borrow());
        let of_log = pace::pressure(log.ring.live_count() as u64, log.ring.files_max() as u64);
        let (bytes, budget) = partitions.mergeable_bytes();
        of_log.max(pace::pressure(bytes, budget))
    }

    /// Flushes everything applied at the time of the call into the tree, along with the caller's partition state. If a
    /// consistency point ([mark](Self::mark)) is pending, flushes only up to it. Durable after the next checkpoint
    /// commit ([`commit_checkpoint`](Self::commit_checkpoint)).
    pub fn checkpoint(
        &self,
        id: PartitionId,
        state: &[u8],
    ) -> impl Future<Output = Result<(), CheckpointError>> + use<D, R> {
        let _attribution = Attribution::enter(id);
        let begun = self.begin_merge(id, state).map(|merging| {
            let (of, engine) = (merging.of, self.clone());
            (merging, of, FlushGuard { engine, id, life: of.life })
        });
        async move {
            let (merging, of, in_flight) = begun?;
            let engine = &in_flight.engine;
            let merged = attributed(id, engine.merge(merging)).await;
            if let Some(error) = merged.as_ref().err().and_then(CheckpointError::unreadable) {
                engine.meet(of, error);
                in_flight.hold_back();
            }
            engine.after_merge(&merged).await;
            merged
        }
    }

    /// Follow-up work after a flush or physical split.
    pub(super) async fn after_merge(&self, merged: &Result<(), CheckpointError>) {
        self.count_failure(merged);
        self.inner.upkeep.is_out_of_space.set(merged.as_ref().is_err_and(CheckpointError::is_space_shortage));
        if merged.is_ok() && self.gives_up_much() {
            // On failure, the caller's own commit reports the error.
            let _ = self.commit_checkpoint().await;
        }
    }

    /// Whether flushes since the last commit have released enough pages that the next should reuse them rather than
    /// grow the file. A commit is cheap compared with such flushes.
    fn gives_up_much(&self) -> bool {
        let finished = self.inner.upkeep.finished.borrow();
        let given_up: u64 = finished.iter().map(FinishedBatch::released_blocks).sum();
        let used = self.inner.pages.used();
        given_up >= self.inner.pages.step_blocks()
            && given_up >= used.used_blocks / GIVEN_UP_PART
            && given_up > used.free_blocks
    }

    fn begin_merge(&self, id: PartitionId, state: &[u8]) -> Result<ActiveFlush<D, R>, CheckpointError> {
        let mut partitions = self.inner.partitions.borrow_mut();
        let mut log = self.inner.log.borrow_mut();
        let may_be_merged = partitions.may_be_merged(id);
        let begun = partitions.counted(id, |partition| {
            if !may_be_merged || partition.standing.part_of().is_some() {
                return Err(CheckpointError::InProgress { id });
            }
            let frozen = self.frozen(&mut log, id, partition, state)?;
            partition.content.begin_merge();
            Ok(ActiveFlush {
                of: ContentVersion::of(id, partition),
                frozen,
                tree: partition.content.tree(),
                purged: partition.content.memtable().skips().in_runs.take().map(|range| *range),
                replaced: partition.content.checkpoint().cloned(),
                pin: self.inner.pages.pin_partition(id),
            })
        });
        begun.unwrap_or(Err(CheckpointError::Gone { id }))
    }

    async fn merge(&self, mut merging: ActiveFlush<D, R>) -> Result<(), CheckpointError> {
        if matches!(merging.frozen.isolation, Isolation::Spilled) {
            return Ok(());
        }
        let pages = &self.inner.pages;
        let mut batch = pages.batch();
        batch.set_owner(merging.of.id);
        let engine = self.clone();
        let pace = self.pace(move || engine.pressure());
        pace.yield_if_due().await;
        let is_spilled =
            self.spill_if_quarantined(&mut batch, merging.of, &mut merging.frozen, &pace).await?;
        if merging.tree.is_some_and(|root| root.key_id < batch.key_id())
            && self.damage(merging.of.id).is_none()
        {
            batch.rewrite_bytes = self.inner.upkeep.rewrite_bytes.take();
        }
        let purged = merging.purged.take();
        let root = if is_spilled
            || (merging.frozen.memtable.is_empty() && batch.rewrite_bytes == 0 && purged.is_none())
        {
            merging.tree
        } else {
            let flush = tree::Flush { purged, ..self.tree_flush(merging.of.id, &mut batch, &pace) };
            let memtable = &merging.frozen.memtable;
            let room = ReclaimGuard::begin(self, memtable.len());
            let passed = || room.progress.pass();
            flush.run(merging.tree, memtable, &passed).await?
        };
        self.inner.upkeep.rewrite_bytes.update(|bytes| bytes.max(batch.rewrite_bytes));
        let replaced = merging.replaced.as_ref();
        if let Some(old) = replaced.and_then(|replaced| replaced.root).filter(|_| merging.is_replacing()) {
            self.release_tree(&mut batch, &old).await;
        }
        if let Some(old) = replaced.and_then(|replaced| replaced.state) {
            self.release_state(&mut batch, old);
        }
        let Frozen { checkpoint, state, .. } = &mut merging.frozen;
        checkpoint.root = root;
        if !is_spilled {
            checkpoint.state = write_state(&mut batch, state).await?;
        }
        let finished = batch.finish().await?;
        let merged = self.end_merge(merging, finished)?;
        pace.free(merged.free()).await;
        Ok(())
    }

    /// Atomically installs the new tree. Returns the flushed part of the memtable.
    fn end_merge(
        &self,
        merging: ActiveFlush<D, R>,
        finished: FinishedBatch<D, R>,
    ) -> Result<memtable::Pinned, CheckpointError> {
        let ActiveFlush { of, frozen, tree, pin, .. } = merging;
        drop(pin);
        let Frozen { memtable, table_bytes, checkpoint, moved_frame, logged_bytes, is_mark, .. } = frozen;
        let mut partitions = self.inner.partitions.borrow_mut();
        let ContentVersion { id, life, .. } = of;
        let (segment, root) = (checkpoint.log.segment, checkpoint.root);
        let content_hash = root.map_or(0, |root| root.content_hash);
        let mut mark = is_mark.then_some(ConsistencyPoint { slot: checkpoint.applied, content_hash });
        if partitions.get(id).is_some_and(|partition| of.is_in(partition)) {
            partitions.counted(id, |partition| partition.checkpointed(&memtable, checkpoint, mark));
        } else if partitions.merged_before_split(life, tree, &memtable, checkpoint) {
            // A partition that has been split gets no consistency check.
            mark = None;
        } else {
            self.free_in_background(memtable);
            return Err(CheckpointError::Gone { id });
        }
        let upkeep = &self.inner.upkeep;
        upkeep.add_trim(Trim { id, life, segment, moved_frame, logged_bytes });
        upkeep.add_finished(finished);
        mark.into_iter().for_each(|mark| self.keep_if_wanted(id, mark, root));
        upkeep.count(|counts| {
            counts.merges += 1;
            counts.marks += u64::from(mark.is_some());
            counts.table_bytes += table_bytes;
        });
        Ok(memtable)
    }

    /// Releases all reachable pages of a tree.
    pub(super) async fn release_tree(&self, batch: &mut Batch<D, R>, root: &RootReference) {
        let unread = tree::release(&self.inner.pages, batch, root).await;
        self.inner.upkeep.count(|counts| counts.unreleased += unread);
    }

    fn count_failure(&self, result: &Result<(), CheckpointError>) {
        // A dropped partition is not a failure.
        let failed = !matches!(result, Ok(()) | Err(CheckpointError::Gone { .. }));
        self.inner.upkeep.count(|counts| counts.failed += u64::from(failed));
    }

    /// Flush and checkpoint counters.
    pub fn flush_counts(&self) -> FlushCounts {
        self.inner.upkeep.counts.get()
    }
}

impl<D: Disk, R: Runtime> ActiveFlush<D, R> {
    /// Whether all data was replaced since the last flush, making that flush's whole tree obsolete.
    fn is_replacing(&self) -> bool {
        let old = self.replaced.as_ref().and_then(|replaced| replaced.root);
        old.is_some() && old != self.tree
    }
}

impl<D: Disk, R: Runtime> CheckpointState<D, R> {
    /// Whether the engine is closed, so no more work will arrive.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Whether the page file is too full to flush.
    pub(super) fn is_out_of_space(&self) -> bool {
        self.is_out_of_space.get()
    }

    /// Schedules a WAL trim for after the next checkpoint commit.
    pub(super) fn add_trim(&self, trim: Trim) {
        self.trims.borrow_mut().push(trim);
    }

    /// Queues a batch for the next checkpoint commit.
    pub(super) fn add_finished(&self, finished: FinishedBatch<D, R>) {
        self.finished.borrow_mut().push(finished);
    }

    /// Requests a checkpoint commit.
    pub(super) fn want_checkpoint(&self) {
        self.is_checkpoint_wanted.set(true);
    }

    /// Queues a partition whose consistency point needs flushing.
    pub(super) fn add_marked(&self, id: PartitionId) {
        self.marked.borrow_mut().push_back(id);
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut FlushCounts)) {
        let mut counts = self.counts.get();
        change(&mut counts);
        self.counts.set(counts);
    }
}

/// Guard held during a flush that frees space.
pub(super) struct ReclaimGuard<D: Disk, R: Runtime> {
    engine: Engine<D, R>,
    pub(super) progress: Rc<Progress>,
}

impl<D: Disk, R: Runtime> ReclaimGuard<D, R> {
    /// Starts a flush of about `items` items.
    pub(super) fn begin(engine: &Engine<D, R>, items: u64) -> Self {
        let progress = Progress::of(items);
        engine.inner.partitions.borrow_mut().begin_progress(&progress);
        ReclaimGuard { engine: engine.clone(), progress }
    }
}

impl<D: Disk, R: Runtime> Drop for ReclaimGuard<D, R> {
    fn drop(&mut self) {
        self.engine.inner.partitions.borrow_mut().end_progress(&self.progress);
    }
}

/// Guard that marks a partition as being flushed or physically split.
pub(super) struct FlushGuard<D: Disk, R: Runtime> {
    pub(super) engine: Engine<D, R>,
    pub(super) id: PartitionId,
    pub(super) life: u64,
}

impl<D: Disk, R: Runtime> FlushGuard<D, R> {
    /// Backs off after an unreadable page: other partitions are flushed first and this one is retried later.
    fn hold_back(&self) {
        let until_ns = self.engine.inner.runtime.now_ns().saturating_add(STUCK_AGAIN_NS);
        let mut partitions = self.engine.inner.partitions.borrow_mut();
        let same = |partition: &&mut Partition| partition.standing.life() == self.life;
        if let Some(partition) = partitions.get_mut(self.id).filter(same) {
            partition.content.hold_back(until_ns);
        }
    }
}

impl<D: Disk, R: Runtime> Drop for FlushGuard<D, R> {
    fn drop(&mut self) {
        self.engine.inner.partitions.borrow_mut().end_merge(self.id, self.life);
        // A physical split may be waiting for this.
        self.engine.wake_upkeep();
    }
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
