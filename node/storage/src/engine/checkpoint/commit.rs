//! Checkpoint commit: makes flushed trees durable and trims the WAL.

use super::error::CheckpointError;
use super::schedule::{Schedule, Trim};
use crate::background::IoClass;
use crate::engine::scrub::Scrubber;
use crate::engine::state::EngineState;
use crate::history::History;
use crate::pace;
use crate::partition::Partition;
use crate::partitions::DroppedPartition;
use crate::space::wait::Detached;
use crate::space::{FinishedBatch, Manifest, ManifestRow, detach};
use crate::wal::log::Log;
use evenkeel_host::{BLOCK_BYTES, Disk, Runtime, Slicer};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::CollectByInsert;
use std::cell::{Cell, RefCell};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// A copy of the manifest's content. Only commits change it, so they can encode it in steps.
#[derive(Default)]
pub(super) struct ManifestCopy {
    /// All rows except those of split parents.
    rows: BTreeMap<PartitionId, ManifestRow>,
    /// The partitions whose row may differ from the durable one.
    changed: BTreeSet<PartitionId>,
    /// The durable history and memo; `None` before the first commit of this run.
    durable: Option<(History, Rc<[u8]>)>,
}

/// Writes manifests.
pub struct Committer<D: Disk, R: Runtime> {
    pub(super) state: Rc<EngineState<D, R>>,
    pub(super) schedule: Rc<Schedule<D, R>>,
    pub(super) scrubber: Rc<Scrubber<D, R>>,
    /// The pages of flushes that await a commit.
    finished: RefCell<Vec<FinishedBatch<D, R>>>,
    /// The commit in progress takes it.
    manifest: Cell<ManifestCopy>,
    /// The newest segment for which a commit was started.
    pub(super) newest_segment: Cell<u32>,
    /// The commit in progress. Commits are serialised, or an older manifest could replace a newer one.
    committing: RefCell<Option<Detached<Result<(), CheckpointError>>>>,
}

impl<D: Disk, R: Runtime> Committer<D, R> {
    pub(crate) fn new(
        state: Rc<EngineState<D, R>>,
        schedule: Rc<Schedule<D, R>>,
        scrubber: Rc<Scrubber<D, R>>,
    ) -> Rc<Self> {
        Rc::new(Self {
            state,
            schedule,
            scrubber,
            finished: RefCell::default(),
            manifest: Cell::default(),
            newest_segment: Cell::default(),
            committing: RefCell::default(),
        })
    }

    /// Queues a batch for the next checkpoint commit.
    pub(crate) fn add_finished(&self, finished: FinishedBatch<D, R>) {
        self.finished.borrow_mut().push(finished);
    }

    /// Whether any batch awaits a commit.
    pub(crate) fn has_finished(&self) -> bool {
        !self.finished.borrow().is_empty()
    }

    /// Whether flushes since the last commit have released enough pages that the next should reuse them rather than
    /// grow the file. A commit is cheap compared with such flushes.
    pub(crate) fn releases_much(&self) -> bool {
        let finished = self.finished.borrow();
        let released: u64 = finished.iter().map(FinishedBatch::released_blocks).sum();
        let used = self.state.pages.used();
        let margin = self.state.margin();
        if margin.is_kept() && margin.is_capped() {
            // The next flush, and the puts before it, need that space.
            return released * BLOCK_BYTES as u64 > margin.spare() / SPARE_PART;
        }
        released >= self.state.pages.step_blocks()
            && released >= used.used_blocks / RELEASED_PART
            && released + margin.bytes() / BLOCK_BYTES as u64 > used.free_blocks
    }

    /// Makes all completed flushes durable and releases the WAL records they cover. Dropping the future does not cancel
    /// the commit.
    ///
    /// # Errors
    /// Nothing changed. The call may be retried, except after [`SpaceError::Failed`](crate::space::SpaceError::Failed)
    /// or a WAL failure.
    pub async fn commit_checkpoint(self: &Rc<Self>) -> Result<(), CheckpointError> {
        self.commit_unless(|| false).await
    }

    /// Commits a checkpoint, unless `is_done` holds after the commits in progress finish. This lets many callers share
    /// one commit.
    pub(crate) async fn commit_unless(
        self: &Rc<Self>,
        is_done: impl Fn() -> bool,
    ) -> Result<(), CheckpointError> {
        while !is_done() {
            let before = self.committing.borrow().clone();
            let Some(before) = before else { return self.begin_checkpoint().await };
            // That commit's result matters only to its own caller.
            let _ = before.done().await;
        }
        Ok(())
    }

    async fn begin_checkpoint(self: &Rc<Self>) -> Result<(), CheckpointError> {
        assert!(self.committing.borrow().is_none(), "commits are serialised");
        let committer = self.clone();
        let committing = detach(&self.state.runtime, async move {
            committer.state.runtime.set_task_name("checkpoint");
            let checkpointed =
                committer.state.pages.background().run_as(IoClass::Checkpoint, committer.commit_now()).await;
            committer.state.count_failure(&checkpointed);
            *committer.committing.borrow_mut() = None;
            committer.state.waiters.wake();
            checkpointed
        });
        *self.committing.borrow_mut() = Some(committing.clone());
        committing.done().await
    }

    async fn commit_now(&self) -> Result<(), CheckpointError> {
        let slicer = self.state.pages.slicer();
        // A manifest that omits a partition must also free its pages, or they would leak. More partitions can be
        // dropped while this yields.
        loop {
            self.release_dropped().await?;
            self.update_rows(&slicer).await;
            if self.state.partitions.borrow().next_unreleased().is_none() {
                break;
            }
        }
        // Capture the rest of a consistent state before the next await.
        let was_wanted = self.schedule.is_checkpoint_wanted.take();
        let (mut manifest, incarnations, gone) = self.state.partitions.borrow_mut().begin_manifest();
        let trims = self.schedule.trims.take();
        let mut finished = self.finished.take();
        let (bookmarks, frame) = self.bookmarks(&finished);
        let frame = gone.iter().map(|gone| gone.frame).fold(frame, u64::max);
        let frame = trims.iter().map(|trim| trim.moved_frame).fold(frame, u64::max);
        manifest.bookmarks = Some(bookmarks.clone());
        let mut copy = self.manifest.take();
        let checkpointed = self.write_manifest(&mut copy, manifest, frame, &mut finished).await;
        self.manifest.set(copy);
        match checkpointed {
            Ok(sequence) => {
                self.release(sequence, &trims, &gone, &slicer).await;
                self.state.partitions.borrow_mut().set_listed(&incarnations);
                self.schedule.replay_segment.set(bookmarks.segments.last().map_or(0, |start| start.sequence));
                self.scrubber.scrub_position_saved(bookmarks.scrub);
                self.state.pages.return_space();
                if self.state.update_margin().is_capped() {
                    // Admission counts only blocks that are free.
                    self.state.pages.free_released().await;
                }
                Ok(())
            }
            Err(error) => {
                // Keep batches added meanwhile after the older ones.
                finished.append(&mut self.finished.borrow_mut());
                *self.finished.borrow_mut() = finished;
                self.schedule.trims.borrow_mut().extend(trims);
                self.schedule
                    .is_checkpoint_wanted
                    .set(was_wanted || self.schedule.is_checkpoint_wanted.get());
                self.state.partitions.borrow_mut().gone.extend(gone);
                Err(error)
            }
        }
    }

    /// Updates the copy of the partitions' rows. It is current on return, whatever has changed meanwhile.
    async fn update_rows(&self, slicer: &Slicer<R>) {
        let mut copy = self.manifest.take();
        loop {
            let Some(id) = self.state.partitions.borrow_mut().update_row(&mut copy.rows) else { break };
            copy.changed.insert(id);
            slicer.yield_if_due().await;
        }
        self.manifest.set(copy);
    }

    /// Commits `copy` and `manifest`, which has the rows of split parents, as a delta if possible. Waits until `frame` and
    /// the frames of all rows are durable.
    async fn write_manifest(
        &self,
        copy: &mut ManifestCopy,
        mut manifest: Manifest,
        mut frame: u64,
        finished: &mut Vec<FinishedBatch<D, R>>,
    ) -> Result<u64, CheckpointError> {
        let pages = &self.state.pages;
        let slicer = self.state.pages.slicer();
        let parents = std::mem::take(&mut manifest.partitions);
        // Changes of these rows are not tracked, so they are part of this delta and the next.
        let parent_ids: BTreeSet<_> = parents.iter().map(|parent| parent.id).collect_by_insert();
        let are_distinct =
            parent_ids.len() == parents.len() && !parent_ids.iter().any(|id| copy.rows.contains_key(id));
        assert!(are_distinct, "a partition has one row");
        copy.changed.extend(&parent_ids);
        let mut changes = Manifest { history: History::default(), ..manifest.clone() };
        let mut removed = Vec::new();
        for &id in &copy.changed {
            match copy.rows.get(&id).or_else(|| parents.iter().find(|parent| parent.id == id)) {
                Some(row) => {
                    frame = frame.max(row.log.frame);
                    changes.partitions.push(row.clone());
                }
                None => removed.push(id),
            }
            slicer.yield_if_due().await;
        }
        // A replica can apply and flush an entry before its own WAL write completes. The manifest waits for the WAL, or
        // a crash could leave a tree that is ahead of the log.
        let durable = self.state.log.borrow().commits.wait(frame);
        durable.await?;
        // With this, recovery notices a WAL that has lost its end.
        manifest.log_frame = self.state.log.borrow().commits.durable();
        assert!(manifest.log_frame >= frame, "a manifest is never ahead of the durable WAL");
        changes.log_frame = manifest.log_frame;
        let delta = match &copy.durable {
            // A delta can neither change the history nor clear the memo.
            Some((history, memo))
                if *history == manifest.history && (memo.is_empty() || !manifest.memo.is_empty()) =>
            {
                if Rc::ptr_eq(memo, &manifest.memo) {
                    changes.memo = Rc::default();
                }
                pages.commit_delta(&changes, &removed, finished).await?
            }
            _ => None,
        };
        let sequence = match delta {
            Some(sequence) => sequence,
            None => {
                manifest.partitions = all_rows(&copy.rows, parents, &slicer).await;
                pages.commit_checkpoint(&manifest, finished).await?
            }
        };
        assert!(finished.is_empty(), "a checkpoint includes the pages of all its flushes");
        for row in manifest.partitions.into_iter().chain(changes.partitions) {
            drop(row);
            slicer.yield_if_due().await;
        }
        copy.changed = parent_ids;
        copy.durable = Some((manifest.history, manifest.memo));
        Ok(sequence)
    }

    /// Releases the pages of dropped partitions.
    async fn release_dropped(&self) -> Result<(), CheckpointError> {
        loop {
            let next = self.state.partitions.borrow_mut().next_unreleased();
            let Some(checkpoint) = next else { return Ok(()) };
            let mut batch = self.state.pages.batch();
            batch.set_owner(checkpoint.id);
            if let Some(root) = &checkpoint.root {
                batch.set_dropped_owner(checkpoint.id);
                self.state.release_tree(&mut batch, root).await;
            }
            if let Some(state) = checkpoint.state {
                self.state.release_state(&mut batch, state);
            }
            let finished = batch.finish().await?;
            self.finished.borrow_mut().push(finished);
            self.state.partitions.borrow_mut().set_released(&checkpoint);
        }
    }

    /// Releases the WAL records made obsolete by checkpoint `sequence`.
    async fn release(&self, sequence: u64, trims: &[Trim], gone: &[DroppedPartition], slicer: &Slicer<R>) {
        assert!(
            sequence <= self.state.pages.durable(),
            "the WAL is trimmed only after the checkpoint is durable"
        );
        let durable_frame = self.state.log.borrow().commits.durable();
        for &Trim { id, incarnation, segment, moved_frame, logged_bytes } in trims {
            assert!(
                moved_frame <= durable_frame,
                "rewritten entries are durable before their originals are trimmed"
            );
            slicer.yield_if_due().await;
            let mut log = self.state.log.borrow_mut();
            // A frame that announces released segments must also name the checkpoint that replaces them.
            log.checkpointed(sequence);
            self.state.partitions.borrow_mut().counted(id, |partition| {
                if partition.status.incarnation() != incarnation {
                    return;
                }
                let segment = kept_from(&log, partition, segment);
                let tail = &mut partition.tail;
                let before = tail.release(segment, logged_bytes);
                // Unpinning frees nothing yet. `SegmentRing::release` does that later.
                if let Some(oldest) = tail.oldest_records_in() {
                    log.ring.pin(oldest);
                }
                for segment in before {
                    log.ring.unpin(segment);
                }
            });
        }
        let mut partitions = self.state.partitions.borrow_mut();
        let mut log = self.state.log.borrow_mut();
        for dropped in gone {
            assert!(
                dropped.frame <= durable_frame,
                "a drop or split is durable before earlier records are trimmed"
            );
            for &segment in &dropped.segments {
                log.ring.unpin(segment);
            }
        }
        log.checkpointed(sequence);
        if let Some(frame) = log.ring.index().first() {
            partitions.trim_indexes(frame);
        }
        self.state.count(|counts| counts.checkpoints += 1);
    }
}

/// Merges the rows of partitions and split parents, by id.
async fn all_rows<R: Runtime>(
    rows: &BTreeMap<PartitionId, ManifestRow>,
    parents: Vec<ManifestRow>,
    slicer: &Slicer<R>,
) -> Vec<ManifestRow> {
    let mut all = Vec::with_capacity(rows.len() + parents.len());
    let mut parents = parents.into_iter().peekable();
    for row in rows.values() {
        all.extend(std::iter::from_fn(|| parents.next_if(|parent| parent.id < row.id)));
        all.push(row.clone());
        slicer.yield_if_due().await;
    }
    all.extend(parents);
    all
}

/// The oldest segment to retain for a partition that itself needs `segment` onwards. Nothing is retained for other
/// replicas once flushes are due, or they would speed up without freeing space. A ring that retains segments keeps as much
/// without pins, which would lengthen the replay.
pub(super) fn kept_from<D: Disk>(log: &Log<D>, partition: &Partition, segment: u32) -> u32 {
    let is_due = log.ring.live_count() as u64 > pace::wal_due(log.ring.files_max() as u64);
    if is_due || log.ring.is_retaining() {
        return segment;
    }
    partition.tail.held_segment().map_or(segment, |held| held.min(segment))
}

/// Flushes trigger a checkpoint commit once they have released 1/N of the pages in use and the file would otherwise
/// grow.
const RELEASED_PART: u64 = 64;
/// If it cannot grow, they do so at 1/N of its spare space.
const SPARE_PART: u64 = 8;
