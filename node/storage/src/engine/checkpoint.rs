//! Checkpoints move the content of tables into trees. Flips make the trees durable, and the log can then be trimmed.
//!
//! ```text
//! checkpoint(partition) ── freeze ── merge ── new root in memory ──┐
//! checkpoint(partition) ── freeze ── merge ── new root in memory ──┼──► flip ── durable ──► segments free
//! drop ──────────────────────────────────────────────────────────-┘
//! ```
//!
//! The owner of the partitions asks which checkpoints are [due](Engine::checkpoints_due), makes each of them with what
//! it knows of the partition at that moment, and then flips. The log keeps a record until a durable flip replaces it. A
//! flip waits until the log holds everything that its inventory refers to. So each of the two can be read after the
//! other.

mod due;
mod flip;

use super::{
    Engine, Isolation,
    damage::Edition,
    freeze::{Frozen, Mark},
};
use crate::{
    attribution::{Attribution, attributed},
    error::{TooManyFrozen, WalFailed},
    limits::STUCK_AGAIN_NS,
    pace::{self, Pace},
    partition::Partition,
    partitions::Progress,
    space::{
        Batch, Detached, Finished, InventoryRow, PageKind, Pin, RootReference, SpaceError, StateReference,
    },
    table,
    tree::{self, Place, TreeError},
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

/// Merges flip by themselves when they have given up the pages in use divided by this, and the file would have to grow.
const GIVEN_UP_PART: u64 = 8;
/// Number of a table's entries that are freed between two looks at the clock.
const FREED_AT_ONCE: usize = 64;

/// A checkpoint could not be made; nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The partition is not here, or was dropped or replaced during the checkpoint.
    #[error("partition {id} is no longer on this shard")]
    Gone {
        /// The partition.
        id: PartitionId,
    },
    /// Another checkpoint of the partition is under way, or it is part of one that has not been
    /// [cut](crate::Engine::cut) yet.
    #[error("partition {id} is already being checkpointed")]
    UnderWay {
        /// The partition.
        id: PartitionId,
    },
    /// Too many states of the table are pinned.
    #[error(transparent)]
    Pinned(#[from] TooManyFrozen),
    /// The old tree could not be read, or the new one could not be written.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// The page file takes no more data, for now or for good.
    #[error(transparent)]
    Space(#[from] SpaceError),
    /// The log has stopped.
    #[error(transparent)]
    Log(#[from] WalFailed),
}

impl CheckpointError {
    /// Whether the cause is that the page file has no room for now.
    fn is_for_room(&self) -> bool {
        let (CheckpointError::Space(space) | CheckpointError::Tree(TreeError::Space(space))) = self else {
            return false;
        };
        matches!(space, SpaceError::Full { .. })
    }

    /// The cause, if it is a page that cannot be read, or is not what it should be.
    pub(super) fn unreadable(&self) -> Option<&TreeError> {
        match self {
            CheckpointError::Tree(error @ (TreeError::Page(_) | TreeError::Malformed { .. })) => Some(error),
            _ => None,
        }
    }
}

/// What checkpoints have done, since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeCounts {
    /// Merges whose tree replaced the previous one.
    pub merges: u64,
    /// Bytes of tables that these merges took in.
    pub table_bytes: u64,
    /// Flips that were made durable.
    pub flips: u64,
    /// Checkpoints and flips that failed; they are tried again.
    pub failed: u64,
    /// Merges that ended at a mark.
    pub marks: u64,
    /// Marks that were passed over: no merge has ended or will end there.
    pub marks_passed: u64,
    /// Inner pages that could not be read when their tree was given up. The pages below them stay allocated.
    pub unreleased: u64,
}

/// Work of checkpoints that is under way.
pub(super) struct Upkeep<D: Disk, R: Runtime> {
    /// Merges that wait for a flip: their pages, and the part of the log that they replace.
    finished: RefCell<Vec<Finished<D, R>>>,
    /// Parts of the log that are no longer needed once the next flip is durable.
    trims: RefCell<Vec<Trim>>,
    /// The flip under way. There is only one at a time; otherwise an older inventory could replace a newer one.
    flipping: RefCell<Option<Detached<Result<(), CheckpointError>>>>,
    /// Partitions with a mark that waits to be merged.
    marked: RefCell<VecDeque<PartitionId>>,
    /// Partitions whose reads have requested a flush to remove tombstones.
    requested: RefCell<Vec<PartitionId>>,
    owner: RefCell<Option<Waker>>,
    /// There is something for a flip to write.
    is_flip_wanted: Cell<bool>,
    counts: Cell<MergeCounts>,
    /// The last merge found no room in the page file.
    lacks_room: Cell<bool>,
    is_closed: Cell<bool>,
}

impl<D: Disk, R: Runtime> Default for Upkeep<D, R> {
    fn default() -> Self {
        Upkeep {
            finished: RefCell::default(),
            trims: RefCell::default(),
            flipping: RefCell::default(),
            marked: RefCell::default(),
            requested: RefCell::default(),
            owner: RefCell::default(),
            is_flip_wanted: Cell::new(false),
            counts: Cell::default(),
            lacks_room: Cell::new(false),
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

/// A merge under way: the state that it started from.
struct Merging<D: Disk, R: Runtime> {
    of: Edition,
    frozen: Frozen,
    tree: Option<RootReference>,
    /// The result of the merge before, if there was one.
    replaced: Option<InventoryRow>,
    /// Keeps the pages that the merge reads, even if the partition is dropped meanwhile.
    pin: Pin<D, R>,
}

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The pace of a piece of background work that begins now.
    pub(super) fn pace(&self, pressure: impl Fn() -> f64 + 'static) -> Pace<D, R> {
        Pace::new(self.inner.pages.disk().clone(), self.inner.runtime.clone(), Rc::new(pressure))
    }

    /// How urgently merges are needed: the fuller of tables and log decides.
    pub(super) fn pressure(&self) -> f64 {
        let (partitions, log) = (self.inner.partitions.borrow(), self.inner.log.borrow());
        let of_log = pace::pressure(log.ring.live_count() as u64, log.ring.files_max() as u64);
        let (bytes, budget) = partitions.mergeable_bytes();
        of_log.max(pace::pressure(bytes, budget))
    }

    /// Merges into the tree what is applied at the moment of the call, together with what the owner knows of the
    /// partition then. If there is a [mark](Self::mark) that has not been merged, the merge ends there instead. The
    /// checkpoint counts once a [`flip`](Self::flip) is durable.
    pub fn checkpoint(
        &self,
        id: PartitionId,
        state: &[u8],
    ) -> impl Future<Output = Result<(), CheckpointError>> + use<D, R> {
        let _attribution = Attribution::enter(id);
        let begun = self.begin_merge(id, state).map(|merging| {
            let (of, engine) = (merging.of, self.clone());
            (merging, of, UnderWay { engine, id, life: of.life })
        });
        async move {
            let (merging, of, under_way) = begun?;
            let engine = &under_way.engine;
            let merged = attributed(id, engine.merge(merging)).await;
            if let Some(error) = merged.as_ref().err().and_then(CheckpointError::unreadable) {
                engine.meet(of, error);
                under_way.hold_back();
            }
            engine.after_merge(&merged).await;
            merged
        }
    }

    /// What follows a merge or a cut.
    pub(super) async fn after_merge(&self, merged: &Result<(), CheckpointError>) {
        self.count_failure(merged);
        self.inner.upkeep.lacks_room.set(merged.as_ref().is_err_and(CheckpointError::is_for_room));
        if merged.is_ok() && self.gives_up_much() {
            // If it fails, the flip of the owner will say why.
            let _ = self.flip().await;
        }
    }

    /// Whether merges since the last flip have given up so much that the next merge should write where that was, and
    /// not make the file grow. A flip costs little beside such merges.
    fn gives_up_much(&self) -> bool {
        let finished = self.inner.upkeep.finished.borrow();
        let given_up: u64 = finished.iter().map(Finished::released_blocks).sum();
        let used = self.inner.pages.used();
        given_up >= self.inner.pages.step_blocks()
            && given_up >= used.used_blocks / GIVEN_UP_PART
            && given_up > used.free_blocks
    }

    fn begin_merge(&self, id: PartitionId, state: &[u8]) -> Result<Merging<D, R>, CheckpointError> {
        let mut partitions = self.inner.partitions.borrow_mut();
        let mut log = self.inner.log.borrow_mut();
        let may_be_merged = partitions.may_be_merged(id);
        let begun = partitions.counted(id, |partition| {
            if !may_be_merged || partition.standing.part_of().is_some() {
                return Err(CheckpointError::UnderWay { id });
            }
            let frozen = self.frozen(&mut log, id, partition, state)?;
            partition.content.begin_merge();
            Ok(Merging {
                of: Edition::of(id, partition),
                frozen,
                tree: partition.content.tree(),
                replaced: partition.content.checkpoint().cloned(),
                pin: self.inner.pages.pin(),
            })
        });
        begun.unwrap_or(Err(CheckpointError::Gone { id }))
    }

    async fn merge(&self, mut merging: Merging<D, R>) -> Result<(), CheckpointError> {
        if matches!(merging.frozen.isolation, Isolation::Spilled) {
            return Ok(());
        }
        let pages = &self.inner.pages;
        let mut batch = pages.batch();
        let engine = self.clone();
        let pace = self.pace(move || engine.pressure());
        let is_spilled =
            self.spill_if_quarantined(&mut batch, merging.of, &mut merging.frozen, &pace).await?;
        let root = if is_spilled || merging.frozen.table.is_empty() {
            merging.tree
        } else {
            let place = Place { partition: merging.of.id, limits: self.inner.limits };
            let table = &merging.frozen.table;
            let room = MakingRoom::begin(self, table.len());
            let passed = || room.progress.pass();
            tree::merge(pages, &mut batch, place, merging.tree, table, &pace, &passed).await?
        };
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
        free_in_slices(merged.free(), &pace).await;
        Ok(())
    }

    /// Replaces the previous tree with the new one, all at once. Returns the part of the table that is in the tree now.
    fn end_merge(
        &self,
        merging: Merging<D, R>,
        finished: Finished<D, R>,
    ) -> Result<table::Pinned, CheckpointError> {
        let Merging { of, frozen, tree, pin, .. } = merging;
        drop(pin);
        let Frozen { table, table_bytes, checkpoint, moved_frame, logged_bytes, is_mark, .. } = frozen;
        let mut partitions = self.inner.partitions.borrow_mut();
        let Edition { id, life, .. } = of;
        let (segment, root) = (checkpoint.log.segment, checkpoint.root);
        let content_hash = root.map_or(0, |root| root.content_hash);
        let mut mark = is_mark.then_some(Mark { slot: checkpoint.applied, content_hash });
        if partitions.get(id).is_some_and(|partition| of.is_in(partition)) {
            partitions.counted(id, |partition| partition.checkpointed(&table, checkpoint, mark));
        } else if partitions.merged_before_split(life, tree, &table, checkpoint) {
            // Nobody compares a partition that was split.
            mark = None;
        } else {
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
        Ok(table)
    }

    /// Gives up the pages of a tree, as far as they can be found.
    pub(super) async fn release_tree(&self, batch: &mut Batch<D, R>, root: &RootReference) {
        let unread = tree::release(&self.inner.pages, batch, root).await;
        self.inner.upkeep.count(|counts| counts.unreleased += unread);
    }

    fn count_failure(&self, result: &Result<(), CheckpointError>) {
        // A partition that went away is not a failure.
        let failed = !matches!(result, Ok(()) | Err(CheckpointError::Gone { .. }));
        self.inner.upkeep.count(|counts| counts.failed += u64::from(failed));
    }

    /// What checkpoints have done.
    pub fn merge_counts(&self) -> MergeCounts {
        self.inner.upkeep.counts.get()
    }
}

impl<D: Disk, R: Runtime> Merging<D, R> {
    /// Whether the content was replaced as a whole since the last merge, so that nothing of that merge's tree is left.
    fn is_replacing(&self) -> bool {
        let old = self.replaced.as_ref().and_then(|replaced| replaced.root);
        old.is_some() && old != self.tree
    }
}

impl<D: Disk, R: Runtime> Upkeep<D, R> {
    /// Whether the engine is closed, so that nobody should wait for more work.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Whether the page file has no room for the content to be merged.
    pub(super) fn lacks_room(&self) -> bool {
        self.lacks_room.get()
    }

    /// Lets the log release records once a flip is durable.
    pub(super) fn add_trim(&self, trim: Trim) {
        self.trims.borrow_mut().push(trim);
    }

    /// Adds a batch that waits for a flip.
    pub(super) fn add_finished(&self, finished: Finished<D, R>) {
        self.finished.borrow_mut().push(finished);
    }

    /// Notes that there is something for a flip to write.
    pub(super) fn want_flip(&self) {
        self.is_flip_wanted.set(true);
    }

    /// Notes that a mark of a partition waits to be merged.
    pub(super) fn add_marked(&self, id: PartitionId) {
        self.marked.borrow_mut().push_back(id);
    }

    pub(super) fn count(&self, change: impl FnOnce(&mut MergeCounts)) {
        let mut counts = self.counts.get();
        change(&mut counts);
        self.counts.set(counts);
    }
}

/// Exists while a merge that makes room is under way.
pub(super) struct MakingRoom<D: Disk, R: Runtime> {
    engine: Engine<D, R>,
    pub(super) progress: Rc<Progress>,
}

impl<D: Disk, R: Runtime> MakingRoom<D, R> {
    /// Begins to merge about this many items.
    pub(super) fn begin(engine: &Engine<D, R>, items: u64) -> Self {
        let progress = Progress::of(items);
        engine.inner.partitions.borrow_mut().begin_progress(&progress);
        MakingRoom { engine: engine.clone(), progress }
    }
}

impl<D: Disk, R: Runtime> Drop for MakingRoom<D, R> {
    fn drop(&mut self) {
        self.engine.inner.partitions.borrow_mut().end_progress(&self.progress);
    }
}

/// While this exists the partition is being merged, or cut. Dropping it ends that, however it went.
pub(super) struct UnderWay<D: Disk, R: Runtime> {
    pub(super) engine: Engine<D, R>,
    pub(super) id: PartitionId,
    pub(super) life: u64,
}

impl<D: Disk, R: Runtime> UnderWay<D, R> {
    /// A page could not be read: other partitions are merged first, and this one is tried again later.
    fn hold_back(&self) {
        let until_ns = self.engine.inner.runtime.now_ns().saturating_add(STUCK_AGAIN_NS);
        let mut partitions = self.engine.inner.partitions.borrow_mut();
        let same = |partition: &&mut Partition| partition.standing.life() == self.life;
        if let Some(partition) = partitions.get_mut(self.id).filter(same) {
            partition.content.hold_back(until_ns);
        }
    }
}

impl<D: Disk, R: Runtime> Drop for UnderWay<D, R> {
    fn drop(&mut self) {
        self.engine.inner.partitions.borrow_mut().end_merge(self.id, self.life);
        // Perhaps a cut has waited for this.
        self.engine.wake_upkeep();
    }
}

/// Frees entries of tables, a few at a time.
pub(super) async fn free_in_slices<D: Disk, R: Runtime>(
    mut entries: impl Iterator<Item = ()>,
    pace: &Pace<D, R>,
) {
    while entries.by_ref().take(FREED_AT_ONCE).count() > 0 {
        pace.breathe().await;
    }
}

/// Writes the owner's state into blocks of its own.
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
    Ok(Some(StateReference { page, bytes }))
}
