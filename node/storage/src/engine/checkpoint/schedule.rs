//! Decides which checkpoints are due and notifies the partition layer.

use crate::{
    engine::{
        Engine,
        append::{blocks_wal, can_move, can_move_stalled},
    },
    limits::STALLED_PART,
    pace,
    partition::Partition,
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::{collections::BTreeSet, future::poll_fn, task::Poll};

/// Partitions examined between two chances to yield.
const PARTITIONS_PER_STEP: usize = 64;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Resolves with the partitions whose flush would relieve memtables, WAL or reads, most effective first. The list
    /// is empty if only a commit is due, or if physical splits ([cut](Self::cut)), which take priority, are pending.
    /// `None` once the engine is closed.
    pub async fn checkpoints_due(&self) -> Option<Vec<PartitionId>> {
        let upkeep = &self.inner.upkeep;
        while !upkeep.is_closed() {
            // Registered first: the choice yields, and an event during it takes the waker.
            upkeep.owner.replace(Some(poll_fn(|context| Poll::Ready(context.waker().clone())).await));
            let due = self.due_flushes().await;
            if !upkeep.is_closed() && (!due.is_empty() || self.is_commit_due()) {
                upkeep.owner.take();
                return Some(due);
            }
            let mut is_woken = upkeep.owner.borrow().is_none();
            poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending })
                .await;
        }
        None
    }

    /// Makes a checkpoint commit due.
    pub(in crate::engine) fn request_checkpoint(&self) {
        self.inner.upkeep.want_checkpoint();
        self.wake_upkeep();
    }

    /// Records that a read has skipped tombstones, and requests a flush of the partition once that pays off.
    pub(in crate::engine) fn count_skips(&self, id: PartitionId, partition: &Partition, count: u64) {
        if count == 0 || partition.content.is_merging() {
            return;
        }
        let (memtable, upkeep) = (partition.content.memtable(), &self.inner.upkeep);
        memtable.skips().add(count);
        if memtable.slows_reads()
            && memtable.skips().admit_request(self.inner.runtime.now_ns())
            && !upkeep.requested.borrow().contains(&id)
        {
            upkeep.requested.borrow_mut().push(id);
            if let Some(owner) = upkeep.owner.take() {
                owner.wake();
            }
        }
    }

    /// Whether the memtables and the WAL are each more than half full.
    fn pressed(&self) -> (bool, bool) {
        let partitions = self.inner.partitions.borrow();
        let log = self.inner.log.borrow();
        let (bytes, budget) = partitions.mergeable_bytes();
        (bytes > pace::due(budget), log.ring.live_count() > pace::due(log.ring.files_max() as u64) as usize)
    }

    async fn due_flushes(&self) -> Vec<PartitionId> {
        let (upkeep, now_ns) = (&self.inner.upkeep, self.inner.runtime.now_ns());
        let (memtables, segments) = self.pressed();
        let (mut excess, current, needed, oldest) = {
            let ((bytes, budget), log) =
                (self.inner.partitions.borrow().mergeable_bytes(), self.inner.log.borrow());
            (bytes.saturating_sub(budget / 4), log.ring.current(), log.ring.first_needed(), log.ring.oldest())
        };
        let size =
            |partition: &Partition| Some(partition.content.memtable().bytes()).filter(|bytes| *bytes > 0);
        let by_size = if memtables { self.ranked(now_ns, size).await } else { BTreeSet::new() };
        let largest = by_size.into_iter().rev().map_while(|(bytes, id)| {
            let is_needed = excess > 0;
            excess = excess.saturating_sub(bytes);
            is_needed.then_some(id)
        });
        let by_age = match if segments { oldest } else { self.is_replay_long(needed).then_some(needed) } {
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
            |id, test: &dyn Fn(&Partition) -> bool| self.inner.partitions.borrow().get(id).is_some_and(test);
        // Each request is reported once. If the flush does not happen, later reads request it again.
        let requested = upkeep.requested.take().into_iter();
        let requested =
            requested.filter(|&id| is(id, &|partition| partition.content.memtable().slows_reads()));
        upkeep.marked.borrow_mut().retain(|&id| is(id, &|partition| partition.content.is_marked()));
        let marked = upkeep.marked.borrow().clone();
        let candidates = largest.chain(by_age.into_iter().map(|(_, id)| id)).chain(requested).chain(marked);
        let candidates = candidates.chain(upkeep.rotated.take());
        let (slicer, mut due, mut listed) = (self.inner.pages.slicer(), Vec::new(), BTreeSet::new());
        for (index, id) in candidates.enumerate() {
            if is(id, &|partition| may_flush(partition, now_ns)) && listed.insert(id) {
                due.push(id);
            }
            if (index + 1).is_multiple_of(PARTITIONS_PER_STEP) {
                slicer.yield_if_due().await;
            }
        }
        due
    }

    /// The oldest segment that a partition pins, if a flush would unpin it.
    pub(super) fn freed_segment(&self, partition: &Partition) -> Option<u32> {
        let (log, pending) = (self.inner.log.borrow(), self.inner.partitions.borrow().pending_bytes());
        // With more pending, relocations could keep each other due.
        let is_little = pending <= log.config().wal_bytes_max / STALLED_PART;
        let moves = can_move(partition)
            || blocks_wal(&log, partition)
            || (is_little && can_move_stalled(&log, partition));
        let current = log.ring.current();
        let needed = if moves { current } else { partition.tail.needed_behind_applied(current) };
        partition.tail.oldest_segment().filter(|oldest| *oldest < needed)
    }

    /// Sorts the flushable partitions that have a `rank` by it, in steps.
    async fn ranked<K: Ord>(
        &self,
        now_ns: u64,
        rank: impl Fn(&Partition) -> Option<K>,
    ) -> BTreeSet<(K, PartitionId)> {
        let (slicer, mut ranked, mut last) = (self.inner.pages.slicer(), BTreeSet::new(), None);
        loop {
            let mut count = 0;
            for (id, partition) in self.inner.partitions.borrow().mergeable(last).take(PARTITIONS_PER_STEP) {
                ranked
                    .extend(rank(partition).filter(|_| may_flush(partition, now_ns)).map(|rank| (rank, id)));
                (count, last) = (count + 1, Some(id));
            }
            if count < PARTITIONS_PER_STEP {
                return ranked;
            }
            slicer.yield_if_due().await;
        }
    }

    /// Whether there is work other than flushes.
    fn is_commit_due(&self) -> bool {
        let (upkeep, partitions) = (&self.inner.upkeep, self.inner.partitions.borrow());
        !partitions.gone.is_empty()
            || !upkeep.trims.borrow().is_empty()
            || upkeep.is_checkpoint_wanted.get()
            || partitions.may_cut(|| self.inner.runtime.now_ns())
            || self.is_bookmark_stale()
    }

    /// Wakes the task waiting for [checkpoints to be due](Self::checkpoints_due), if any may be.
    pub(in crate::engine) fn wake_upkeep(&self) {
        let mut owner = self.inner.upkeep.owner.borrow_mut();
        if owner.is_none() {
            return;
        }
        let ended = {
            let partitions = self.inner.partitions.borrow();
            !partitions.gone.is_empty() || partitions.may_cut(|| self.inner.runtime.now_ns())
        };
        let marked = !self.inner.upkeep.marked.borrow().is_empty();
        let wanted = self.inner.upkeep.is_checkpoint_wanted.get();
        let is_pressed = || {
            self.pressed() != (false, false) || self.is_replay_long(self.inner.upkeep.replay_segment.get())
        };
        if (ended || marked || wanted || is_pressed())
            && let Some(waker) = owner.take()
        {
            waker.wake();
        }
    }

    /// Cancels all waits for [checkpoints to be due](Self::checkpoints_due) and for [damage](Self::damaged). Work in
    /// progress continues.
    pub fn stop_checkpoints(&self) {
        self.inner.upkeep.is_closed.set(true);
        self.wake_repairer();
        if let Some(waker) = self.inner.upkeep.owner.take() {
            waker.wake();
        }
    }
}

pub(super) fn may_flush(partition: &Partition, now_ns: u64) -> bool {
    !partition.content.is_held_back(now_ns) && partition.standing.part_of().is_none()
}
