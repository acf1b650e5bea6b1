//! Checkpoints: a flush merges a memtable into its tree, and a checkpoint commit makes the new trees durable so that
//! the WAL can be trimmed.
//!
//! ```text
//! checkpoint(partition) ── freeze ── flush ── new root in memory ──┐
//! checkpoint(partition) ── freeze ── flush ── new root in memory ──┼──► commit ── durable ──► segments free
//! drop ──────────────────────────────────────────────────────────-┘
//! ```
//!
//! The partition layer waits for checkpoints to be [due](crate::Schedule::checkpoints_due), flushes each partition along with
//! its own current state, then commits. The WAL keeps a record until a durable checkpoint covers it, and a commit waits
//! until everything its manifest refers to is durable in the WAL. The two are therefore always consistent.

mod bookmarks;
pub(super) mod commit;
pub(crate) mod error;
mod flush_space;
pub(super) mod key_rotation;
pub(super) mod progress;
pub(super) mod schedule;

use super::Isolation;
use super::consistency_trees::ConsistencyTrees;
use super::damage::{ContentVersion, DamageTracker};
use super::scrub::Scrubber;
use super::state::{EngineState, write_state};
use crate::background::IoClass;
use crate::partition::frozen::{ConsistencyPoint, Frozen};
use crate::{
    Activity,
    attribution::{Attribution, attributed},
    limits::FLUSH_RETRY_NS,
    memtable,
    partition::Partition,
    space::{Batch, FinishedBatch, ManifestRow, Pin, RootReference},
    tree::{self},
};
use commit::Committer;
use error::CheckpointError;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use flush_space::FlushPlanner;
use progress::FlushProgress;
use schedule::{Schedule, Trim};
use std::{cell::RefCell, future::Future, rc::Rc};

/// The starting state of a flush in progress.
struct ActiveFlush<D: Disk, R: Runtime> {
    of: ContentVersion,
    frozen: Frozen,
    tree: Option<RootReference>,
    /// Where tombstones in its runs slow reads.
    purged: Option<tree::compare::KeyRange>,
    may_be_blind: bool,
    /// The previous flush's manifest row, if any.
    replaced: Option<ManifestRow>,
    /// Pins the pages that the flush reads, even if the partition is dropped.
    pin: Pin<D, R>,
}

/// Writes new trees: flushes, physical splits, bulk loads and snapshots.
pub struct TreeWriter<D: Disk, R: Runtime> {
    pub(super) state: Rc<EngineState<D, R>>,
    pub(super) schedule: Rc<Schedule<D, R>>,
    pub(super) damage: Rc<DamageTracker<D, R>>,
    pub(super) scrubber: Rc<Scrubber<D, R>>,
    pub(super) committer: Rc<Committer<D, R>>,
    pub(super) planner: FlushPlanner<D, R>,
    pub(super) consistency_trees: RefCell<ConsistencyTrees<D, R>>,
}

impl<D: Disk, R: Runtime> TreeWriter<D, R> {
    pub(crate) fn new(
        state: Rc<EngineState<D, R>>,
        schedule: Rc<Schedule<D, R>>,
        damage: Rc<DamageTracker<D, R>>,
        scrubber: Rc<Scrubber<D, R>>,
        committer: Rc<Committer<D, R>>,
    ) -> Rc<Self> {
        let planner = FlushPlanner::new(Rc::clone(&state));
        Rc::new(Self {
            state,
            schedule,
            damage,
            scrubber,
            committer,
            planner,
            consistency_trees: RefCell::default(),
        })
    }

    /// Flushes everything applied at the time of the call into the tree, along with the caller's partition state. If a
    /// consistency point ([`set_consistency_point`](crate::TreeWriter::set_consistency_point)) is pending, flushes only
    /// up to it. Durable after the next checkpoint commit ([`commit_checkpoint`](crate::Committer::commit_checkpoint)).
    pub fn checkpoint(
        self: &Rc<Self>,
        id: PartitionId,
        state: &[u8],
    ) -> impl Future<Output = Result<(), CheckpointError>> + use<D, R> {
        let _attribution = Attribution::enter(id, Activity::Flushes);
        // The memtable is frozen now and not when the future is polled, so that it matches the caller's `state`.
        let begun = self.begin_flush(id, state).map(|flushing| {
            let of = flushing.of;
            let writer = self.clone();
            (flushing, of, FlushGuard { writer, id, incarnation: of.incarnation })
        });
        async move {
            let (flushing, of, in_flight) = begun?;
            let writer = &in_flight.writer;
            let flush = writer.state.pages.background().run_as(IoClass::Flush, writer.run_flush(flushing));
            let flushed = attributed(id, Activity::Flushes, flush).await;
            if let Some(error) = flushed.as_ref().err().and_then(CheckpointError::unreadable) {
                writer.damage.on_error(of, error);
                in_flight.back_off();
            }
            writer.after_flush(&flushed).await;
            flushed
        }
    }

    /// Sets whether a partition's next flushes may write blind runs, which make its counts estimates. They do not by default.
    pub fn allow_blind_runs(&self, id: PartitionId, is_allowed: bool) {
        if let Some(partition) = self.state.partitions.borrow_mut().get_mut(id) {
            partition.status.allows_blind_runs = is_allowed;
        }
    }

    /// Follow-up work after a flush or physical split.
    pub(super) async fn after_flush(&self, flushed: &Result<(), CheckpointError>) {
        self.state.count_failure(flushed);
        self.schedule.is_out_of_space.set(flushed.as_ref().is_err_and(CheckpointError::is_space_shortage));
        self.state.waiters.wake();
        if flushed.is_ok() && self.committer.releases_much() {
            // On failure, the caller's own commit reports the error.
            let _ = self.committer.commit_checkpoint().await;
        }
    }

    fn begin_flush(&self, id: PartitionId, state: &[u8]) -> Result<ActiveFlush<D, R>, CheckpointError> {
        let mut partitions = self.state.partitions.borrow_mut();
        let mut log = self.state.log.borrow_mut();
        let can_flush = partitions.can_flush(id);
        let begun = partitions.counted(id, |partition| {
            if !can_flush || partition.status.part_of().is_some() {
                return Err(CheckpointError::InProgress { id });
            }
            let frozen = self.frozen(&mut log, id, partition, state)?;
            assert_eq!(frozen.checkpoint.id, id);
            assert!(
                partition.content.checkpoint().is_none_or(|last| last.applied <= frozen.checkpoint.applied),
                "the WAL before the last flush may be trimmed, so a flush never ends at an earlier slot"
            );
            partition.content.begin_flush();
            Ok(ActiveFlush {
                of: ContentVersion::of(id, partition),
                frozen,
                tree: partition.content.tree(),
                purged: partition.content.memtable().skips().in_runs.take().map(|range| *range),
                may_be_blind: partition.status.allows_blind_runs,
                replaced: partition.content.checkpoint().cloned(),
                pin: self.state.pages.pin_partition(id),
            })
        });
        begun.unwrap_or(Err(CheckpointError::Gone { id }))
    }

    async fn run_flush(&self, flushing: ActiveFlush<D, R>) -> Result<(), CheckpointError> {
        if matches!(flushing.frozen.isolation, Isolation::Spilled) {
            return Ok(());
        }
        let id = flushing.of.id;
        let mut batch = self.state.pages.batch();
        batch.set_owner(id);
        let plan = self.planner.plan(id, flushing.frozen.memtable.bytes(), &mut batch).await?;
        let flushed = self.write_flush(flushing, batch, plan.budget).await;
        self.planner.record(id, plan, &flushed);
        flushed
    }

    async fn write_flush(
        &self,
        mut flushing: ActiveFlush<D, R>,
        mut batch: Batch<D, R>,
        budget: Option<u64>,
    ) -> Result<(), CheckpointError> {
        let state = Rc::clone(&self.state);
        let pace = self.state.pace(move || state.pressure());
        let memtable = &flushing.frozen.memtable;
        let progress = FlushProgress::begin(&self.state, memtable.len(), memtable.bytes());
        pace.yield_if_due().await;
        let is_spilled =
            self.spill_if_quarantined(&mut batch, flushing.of, &mut flushing.frozen, &pace).await?;
        if flushing.tree.is_some_and(|root| root.key_id < batch.key_id())
            && self.damage.damage(flushing.of.id).is_none()
        {
            batch.rewrite_bytes = self.schedule.rewrite_bytes.take();
        }
        let purged = flushing.purged.take();
        let root = if is_spilled
            || (flushing.frozen.memtable.is_empty() && batch.rewrite_bytes == 0 && purged.is_none())
        {
            flushing.tree
        } else {
            let may_be_blind = flushing.may_be_blind;
            let flush = tree::Flush {
                purged,
                may_be_blind,
                ..self.tree_flush(flushing.of.id, &mut batch, &pace, budget)
            };
            flush.run(flushing.tree, &flushing.frozen.memtable, &|| progress.pass()).await?
        };
        self.schedule.rewrite_bytes.update(|bytes| bytes.max(batch.rewrite_bytes));
        let replaced = flushing.replaced.as_ref();
        if let Some(old) = replaced.and_then(|replaced| replaced.root)
            && flushing.is_replacing()
        {
            self.state.release_tree(&mut batch, &old).await;
        }
        if let Some(old) = replaced.and_then(|replaced| replaced.state) {
            self.state.release_state(&mut batch, old);
        }
        let Frozen { checkpoint, state, .. } = &mut flushing.frozen;
        checkpoint.root = root;
        if !is_spilled {
            checkpoint.state = write_state(&mut batch, state).await?;
        }
        // The new tree must be on disk before it replaces the memtable for readers.
        let finished = batch.finish().await?;
        let flushed = self.end_flush(flushing, finished)?;
        drop(progress);
        pace.free(flushed.free()).await;
        Ok(())
    }

    /// Atomically installs the new tree. Returns the flushed part of the memtable.
    fn end_flush(
        &self,
        flushing: ActiveFlush<D, R>,
        finished: FinishedBatch<D, R>,
    ) -> Result<memtable::Pinned, CheckpointError> {
        let ActiveFlush { of, frozen, tree, pin, .. } = flushing;
        drop(pin);
        let Frozen {
            memtable,
            memtable_bytes,
            checkpoint,
            moved_frame,
            logged_bytes,
            is_consistency_point,
            ..
        } = frozen;
        let mut partitions = self.state.partitions.borrow_mut();
        let ContentVersion { id, incarnation, .. } = of;
        let segment = checkpoint.log.segment;
        let root = checkpoint.root;
        let content_hash = root.map_or(Some(0), |root| root.content_hash());
        let mut point =
            is_consistency_point.then_some(ConsistencyPoint { slot: checkpoint.applied, content_hash });
        // The partition may have been split, dropped or replaced by a snapshot during the flush.
        if partitions.get(id).is_some_and(|partition| of.is_in(partition)) {
            partitions.counted(id, |partition| partition.checkpointed(&memtable, checkpoint, point));
        } else if partitions.flushed_before_split(incarnation, tree, &memtable, checkpoint) {
            // A partition that has been split gets no consistency check.
            point = None;
        } else {
            self.state.free_in_background(memtable);
            return Err(CheckpointError::Gone { id });
        }
        // Neither WAL records nor old pages are freed yet. Until the commit, a crash recovers from the old tree and
        // needs both.
        self.schedule.add_trim(Trim { id, incarnation, segment, moved_frame, logged_bytes });
        self.committer.add_finished(finished);
        if let Some(point) = point {
            self.pin_if_wanted(of, point, root);
        }
        self.state.count(|counts| {
            counts.flushes += 1;
            counts.consistency_points += u64::from(point.is_some());
            counts.memtable_bytes += memtable_bytes;
        });
        Ok(memtable)
    }
}

impl<D: Disk, R: Runtime> ActiveFlush<D, R> {
    /// Whether all data was replaced since the last flush, making that flush's whole tree obsolete.
    fn is_replacing(&self) -> bool {
        let old = self.replaced.as_ref().and_then(|replaced| replaced.root);
        old.is_some() && old != self.tree
    }
}

/// Guard that marks a partition as being flushed or physically split.
pub(super) struct FlushGuard<D: Disk, R: Runtime> {
    pub(super) writer: Rc<TreeWriter<D, R>>,
    pub(super) id: PartitionId,
    pub(super) incarnation: u64,
}

impl<D: Disk, R: Runtime> FlushGuard<D, R> {
    /// Backs off after an unreadable page: other partitions are flushed first and this one is retried later.
    fn back_off(&self) {
        let until_ns = self.writer.state.runtime.now_ns().saturating_add(FLUSH_RETRY_NS);
        let mut partitions = self.writer.state.partitions.borrow_mut();
        let same = |partition: &&mut Partition| partition.status.incarnation() == self.incarnation;
        if let Some(partition) = partitions.get_mut(self.id).filter(same) {
            partition.content.back_off(until_ns);
        }
    }
}

impl<D: Disk, R: Runtime> Drop for FlushGuard<D, R> {
    fn drop(&mut self) {
        self.writer.state.partitions.borrow_mut().end_flush(self.id, self.incarnation);
        // A physical split may be waiting for this.
        self.writer.schedule.wake_flusher();
    }
}
