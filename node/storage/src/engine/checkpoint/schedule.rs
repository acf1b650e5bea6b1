//! Decides which checkpoints are due and notifies the partition layer.

use crate::engine::records::{blocks_wal, can_move, can_move_stalled};
use crate::engine::state::EngineState;
use crate::limits::{SPACE_FLUSH_PARTITIONS, STALLED_PART};
use crate::pace;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;
use std::{collections::BTreeSet, future::poll_fn, task::Poll};

/// Partitions examined between two chances to yield.
const PARTITIONS_PER_STEP: usize = 64;
/// Each phase flushes 1/N of the memtable budget earlier than the one before, so that replicas drift apart.
const PHASE_OFFSET_PART: u64 = 32;

/// The flushes and commits that are due, and the task that waits for them.
pub struct Schedule<D: Disk, R: Runtime> {
    state: Rc<EngineState<D, R>>,
    /// Partitions with a consistency point waiting to be flushed.
    with_pending_point: RefCell<VecDeque<PartitionId>>,
    /// Partitions whose reads have requested a flush to remove tombstones.
    requested: RefCell<Vec<PartitionId>>,
    /// Partitions that a key rotation wants flushed, and the bytes of leaves that its current step may still rewrite.
    pub(super) rotated: RefCell<Vec<PartitionId>>,
    pub(super) rewrite_bytes: Cell<u64>,
    /// WAL ranges to release once the next checkpoint is durable.
    pub(super) trims: RefCell<Vec<Trim>>,
    /// The segment at which the last checkpoint lets replay start; 0 before the first of this run.
    pub(super) replay_segment: Cell<u32>,
    pub(super) is_checkpoint_wanted: Cell<bool>,
    /// The largest memtables are due, because the page file is short of space.
    is_space_flush_wanted: Cell<bool>,
    /// The last flush ran out of page file space.
    pub(super) is_out_of_space: Cell<bool>,
    is_closed: Cell<bool>,
    owner: RefCell<Option<Waker>>,
}

impl<D: Disk, R: Runtime> Schedule<D, R> {
    pub(crate) fn new(state: Rc<EngineState<D, R>>) -> Rc<Self> {
        Rc::new(Self {
            state,
            with_pending_point: RefCell::default(),
            requested: RefCell::default(),
            rotated: RefCell::default(),
            rewrite_bytes: Cell::default(),
            trims: RefCell::default(),
            replay_segment: Cell::default(),
            is_checkpoint_wanted: Cell::default(),
            is_space_flush_wanted: Cell::default(),
            is_out_of_space: Cell::default(),
            is_closed: Cell::default(),
            owner: RefCell::default(),
        })
    }

    /// Whether the engine is closed, so no more work will arrive.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Whether the page file is too full to flush.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.is_out_of_space.get()
    }

    pub(crate) fn clear_out_of_space(&self) {
        self.is_out_of_space.set(false);
    }

    /// Schedules a WAL trim for after the next checkpoint commit.
    pub(crate) fn add_trim(&self, trim: Trim) {
        self.trims.borrow_mut().push(trim);
    }

    pub(crate) fn want_checkpoint(&self) {
        self.is_checkpoint_wanted.set(true);
    }

    /// Queues a partition whose consistency point needs flushing.
    pub(crate) fn add_pending_point(&self, id: PartitionId) {
        self.with_pending_point.borrow_mut().push_back(id);
    }

    /// Whether a commit would let a start skip more segments.
    pub(super) fn is_bookmark_stale(&self) -> bool {
        let log = self.state.log.borrow();
        let start = match self.replay_segment.get() {
            0 => log.ring.oldest().unwrap_or(0),
            // If it is released, a start reads every file.
            bookmarked => bookmarked,
        };
        log.ring.is_retaining() && log.ring.first_needed() > start
    }

    /// Whether a replay from `segment` would read more than twice the memtable budget.
    pub(super) fn is_replay_long(&self, segment: u32) -> bool {
        let log = self.state.log.borrow();
        let partitions = self.state.partitions.borrow();
        // Without the relocations, flushes could keep each other due on an idle shard.
        let unflushed = partitions.bytes_max().max(partitions.bytes() + partitions.relocation_bytes());
        let allowed = unflushed.saturating_mul(2).saturating_add(log.config().segment_bytes / SLACK_PART);
        log.ring.is_retaining() && log.ring.closed_bytes_from(segment) > allowed
    }

    /// Resolves with the partitions whose flush would relieve memtables, WAL or reads, most effective first. The list
    /// is empty if only a commit is due, or if physical splits ([`split_tree`](crate::TreeWriter::split_tree)), which
    /// take priority, are pending. `None` once the engine is closed.
    pub async fn checkpoints_due(&self) -> Option<Vec<PartitionId>> {
        while !self.is_closed() {
            // Registered first: the choice yields, and an event during it takes the waker.
            self.owner.replace(Some(poll_fn(|context| Poll::Ready(context.waker().clone())).await));
            let due = self.due_flushes().await;
            if !self.is_closed() && (!due.is_empty() || self.is_commit_due()) {
                self.owner.take();
                return Some(due);
            }
            let mut is_woken = self.owner.borrow().is_none();
            poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending })
                .await;
        }
        None
    }

    /// Ends all waits.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.wake_owner();
    }

    /// Makes a checkpoint commit due.
    pub(crate) fn request_checkpoint(&self) {
        self.want_checkpoint();
        self.wake_flusher();
    }

    /// Makes the largest memtables due once.
    pub(crate) fn request_space_flush(&self) {
        self.is_space_flush_wanted.set(true);
        self.wake_owner();
    }

    /// Requests a flush of partitions whose memtable [deletes much](deletes_much).
    pub(crate) fn request_flush_of_deletes(&self, ids: Vec<PartitionId>) {
        self.requested.borrow_mut().extend(ids);
        self.wake_owner();
    }

    /// Records that a read has skipped tombstones, and requests a flush of the partition once that pays off.
    pub(crate) fn count_skips(&self, id: PartitionId, partition: &Partition, count: u64) {
        if count == 0 || partition.content.is_flushing() {
            return;
        }
        let memtable = partition.content.memtable();
        memtable.skips().add(count);
        if memtable.slows_reads()
            && memtable.skips().admit_request(self.state.runtime.now_ns())
            && !self.requested.borrow().contains(&id)
        {
            self.requested.borrow_mut().push(id);
            self.wake_owner();
        }
    }

    fn wake_owner(&self) {
        if let Some(owner) = self.owner.take() {
            owner.wake();
        }
    }

    /// Whether the memtables and the WAL are each so full that flushes are due.
    fn under_pressure(&self) -> (bool, bool) {
        let log = self.state.log.borrow();
        let (bytes, budget) = self.flushable_bytes();
        let offset = self.state.pages.background().phase() * (budget / PHASE_OFFSET_PART);
        (
            bytes > pace::due(budget) - offset,
            log.ring.live_count() > pace::wal_due(log.ring.files_max() as u64) as usize,
        )
    }

    /// The memtables' bytes and their budget, which a full disk lowers.
    fn flushable_bytes(&self) -> (u64, u64) {
        let (bytes, budget) = self.state.partitions.borrow().flushable_bytes();
        (bytes, self.state.margin().limit_budget(budget))
    }

    async fn due_flushes(&self) -> Vec<PartitionId> {
        let now_ns = self.state.runtime.now_ns();
        let (memtables, segments) = self.under_pressure();
        let (mut excess, current, needed, oldest) = {
            let (bytes, budget) = self.flushable_bytes();
            let log = self.state.log.borrow();
            (bytes.saturating_sub(budget / 4), log.ring.current(), log.ring.first_needed(), log.ring.oldest())
        };
        let size =
            |partition: &Partition| Some(partition.content.memtable().bytes()).filter(|bytes| *bytes > 0);
        let for_space = if self.is_space_flush_wanted.take() { SPACE_FLUSH_PARTITIONS } else { 0 };
        let by_size =
            if memtables || for_space > 0 { self.ranked(now_ns, size).await } else { BTreeSet::new() };
        if let Some(&(bytes, _)) = by_size.last() {
            self.state.partitions.borrow_mut().set_largest_memtable(bytes);
        }
        let largest = by_size.into_iter().rev().enumerate().map_while(|(rank, (bytes, id))| {
            let is_needed = memtables && excess > 0 || rank < for_space;
            excess = excess.saturating_sub(bytes);
            is_needed.then_some(id)
        });
        let flush_from = if segments {
            oldest
        } else if self.is_replay_long(needed) {
            Some(needed)
        } else {
            None
        };
        let by_age = match flush_from {
            Some(from) => {
                let middle = from + (current - from) / 2;
                self.ranked(now_ns, |partition| {
                    self.freed_segment(partition).filter(|oldest| *oldest <= middle)
                })
                .await
            }
            None => BTreeSet::new(),
        };
        let is =
            |id, test: &dyn Fn(&Partition) -> bool| self.state.partitions.borrow().get(id).is_some_and(test);
        // Each request is reported once. If the flush does not happen, later reads request it again.
        let requested = self.requested.take().into_iter();
        let is_worthwhile =
            |partition: &Partition| partition.content.memtable().slows_reads() || deletes_much(partition);
        let requested = requested.filter(|&id| is(id, &is_worthwhile));
        self.with_pending_point
            .borrow_mut()
            .retain(|&id| is(id, &|partition| partition.content.has_pending_point()));
        let with_pending_point = self.with_pending_point.borrow().clone();
        let candidates =
            largest.chain(by_age.into_iter().map(|(_, id)| id)).chain(requested).chain(with_pending_point);
        let candidates = candidates.chain(self.rotated.take());
        let slicer = self.state.pages.slicer();
        let mut due = Vec::new();
        let mut listed = BTreeSet::new();
        for (index, id) in candidates.enumerate() {
            let is_held_back = self.state.partitions.borrow().is_flush_held_back(id);
            if !is_held_back && is(id, &|partition| may_flush(partition, now_ns)) {
                let is_new = listed.insert(id);
                if is_new {
                    due.push(id);
                }
            }
            if (index + 1).is_multiple_of(PARTITIONS_PER_STEP) {
                slicer.yield_if_due().await;
            }
        }
        due
    }

    /// The oldest segment that a partition pins, if a flush would unpin it.
    pub(super) fn freed_segment(&self, partition: &Partition) -> Option<u32> {
        let log = self.state.log.borrow();
        let pending = self.state.partitions.borrow().pending_bytes();
        // With more pending, relocations could keep each other due.
        let is_little = pending <= log.config().wal_bytes_max / STALLED_PART;
        let moves = can_move(partition)
            || blocks_wal(&log, partition)
            || (is_little && can_move_stalled(&log, partition));
        let current = log.ring.current();
        let needed = if moves { current } else { partition.tail.segment_after_applied(current) };
        partition.tail.oldest_segment().filter(|oldest| *oldest < needed)
    }

    /// Sorts the flushable partitions that have a `rank` by it, in steps.
    async fn ranked<K: Ord>(
        &self,
        now_ns: u64,
        rank: impl Fn(&Partition) -> Option<K>,
    ) -> BTreeSet<(K, PartitionId)> {
        let slicer = self.state.pages.slicer();
        let mut ranked = BTreeSet::new();
        let mut last = None;
        loop {
            let mut count = 0;
            for (id, partition) in self.state.partitions.borrow().flushable(last).take(PARTITIONS_PER_STEP) {
                if let Some(rank) = rank(partition)
                    && may_flush(partition, now_ns)
                {
                    ranked.insert((rank, id));
                }
                count += 1;
                last = Some(id);
            }
            if count < PARTITIONS_PER_STEP {
                return ranked;
            }
            slicer.yield_if_due().await;
        }
    }

    /// Whether there is work other than flushes.
    fn is_commit_due(&self) -> bool {
        let partitions = self.state.partitions.borrow();
        !partitions.gone.is_empty()
            || !self.trims.borrow().is_empty()
            || self.is_checkpoint_wanted.get()
            || partitions.can_split(|| self.state.runtime.now_ns())
            || self.is_bookmark_stale()
    }

    /// Wakes the task waiting for [checkpoints to be due](Self::checkpoints_due), if any may be.
    pub(crate) fn wake_flusher(&self) {
        let mut owner = self.owner.borrow_mut();
        if owner.is_none() {
            return;
        }
        let ended = {
            let partitions = self.state.partitions.borrow();
            !partitions.gone.is_empty() || partitions.can_split(|| self.state.runtime.now_ns())
        };
        let has_pending_point = !self.with_pending_point.borrow().is_empty();
        let wanted = self.is_checkpoint_wanted.get();
        let is_pressed =
            || self.under_pressure() != (false, false) || self.is_replay_long(self.replay_segment.get());
        if (ended || has_pending_point || wanted || is_pressed())
            && let Some(waker) = owner.take()
        {
            waker.wake();
        }
    }
}

/// Whether a partition's memtable deletes more than a quarter of its tree's items.
pub(crate) fn deletes_much(partition: &Partition) -> bool {
    4 * partition.content.counts().items < 3 * partition.content.tree_counts().items
}

pub(super) fn may_flush(partition: &Partition, now_ns: u64) -> bool {
    !partition.content.is_backed_off(now_ns) && partition.status.part_of().is_none()
}

/// Part of a partition's log that is no longer needed.
#[derive(Clone, Copy)]
pub(crate) struct Trim {
    pub(crate) id: PartitionId,
    pub(crate) incarnation: u64,
    /// The oldest segment that is still needed.
    pub(crate) segment: u32,
    /// The trim is allowed once this frame is durable.
    pub(crate) moved_frame: u64,
    /// Bytes of the log entries that the checkpoint replaces.
    pub(crate) logged_bytes: u64,
}

/// The closed segments to replay may exceed twice the memtable budget by 1/N of a segment. With the current segment and the
/// probes of free files, a start then reads less than two segments beyond that.
pub(crate) const SLACK_PART: u64 = 4;
