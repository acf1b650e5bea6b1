//! Reads the WAL for members that lag beyond the entries in memory.
//!
//! A core serves one such member at a time, because a returning node lags in every group. Members that need a snapshot
//! instead do not queue. A log replica is served from the WAL only during a membership change, because a few entries
//! may require a long read.

use super::{Group, Replication, anchor, kind_of};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Input, MemberId, Output, Vote};
use evenkeel_storage::{Entry, Position, ReadBack};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A FIFO queue that admits one reader at a time.
#[derive(Default)]
pub(crate) struct ReadQueue {
    is_taken: Cell<bool>,
    waiting: RefCell<VecDeque<Waker>>,
}

/// A read permit, released on drop.
struct ReadPermit<'a>(&'a ReadQueue);

impl ReadQueue {
    async fn wait(&self) -> ReadPermit<'_> {
        poll_fn(|context| {
            if self.is_taken.replace(true) {
                self.waiting.borrow_mut().push_back(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
        ReadPermit(self)
    }
}

impl Drop for ReadPermit<'_> {
    fn drop(&mut self) {
        self.0.is_taken.set(false);
        self.0.waiting.borrow_mut().pop_front().into_iter().for_each(Waker::wake);
    }
}

/// A group's WAL reads in progress.
#[derive(Default)]
pub(super) struct LogReadState {
    /// The members being served.
    members: Vec<MemberId>,
    /// The consecutive entries being passed to consensus.
    entries: Vec<(Entry, u128)>,
}

impl LogReadState {
    /// Registers a read for a member. Returns false if one is already in progress.
    pub(crate) fn start(&mut self, to: MemberId) -> bool {
        let is_new = !self.members.contains(&to);
        self.members.extend(is_new.then_some(to));
        is_new
    }

    /// One of those entries, with its chained checksum.
    pub(crate) fn entry(&self, slot: Slot) -> Option<(Entry, u128)> {
        let (first, _) = self.entries.first()?;
        let at = usize::try_from(slot.0.checked_sub(first.slot.0)?).ok()?;
        self.entries.get(at).cloned()
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Whether the entries after a slot are served from the WAL. If not, the member needs a snapshot.
    pub(super) fn may_read_back(self, group: &Group, to: MemberId, after: Slot) -> bool {
        self.engine().may_read_back(self.id(), after, self.always_read_bytes(group, to))
    }

    /// This much WAL is read for a member even if a snapshot would be smaller.
    fn always_read_bytes(self, group: &Group, to: MemberId) -> u64 {
        // If either side is a log replica, a snapshot is not an option.
        let is_without = group.is_log_replica() || group.replica.leads_log_replica(to);
        if is_without { u64::MAX } else { self.hub().config.read_back_bytes }
    }

    /// Starts reading the WAL after a slot for a member, unless a read is in progress.
    pub(super) fn read_back(self, group: &mut Group, to: MemberId, after: Slot) {
        if !group.reading.start(to) {
            return;
        }
        let always_bytes = self.always_read_bytes(group, to);
        let (this, hub) = (self.partition.weak(), self.hub().clone());
        let (engine, id) = (self.engine().clone(), self.id());
        self.partition.spawn(async move {
            let turn = hub.turns.wait().await;
            // A task that still waits when its core ends is never dropped, and keeps the shard's files open and locked.
            if this.upgrade().is_none_or(|this| this.life.is_over()) {
                return;
            }
            let read = engine.read_back(id, after, always_bytes).await;
            drop(turn);
            if let Some(this) = this.upgrade() {
                this.replication().hand_on(to, after, read);
            }
        });
    }

    /// Passes the entries read after slot `asked` to consensus. Without any, the member needs a snapshot.
    pub(super) fn hand_on(self, to: MemberId, asked: Slot, read: Option<ReadBack>) {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        group.reading.members.retain(|member| *member != to);
        if group.paused || self.partition.life.is_over() {
            return;
        }
        let mut out = std::mem::take(&mut group.out);
        match read {
            Some(ReadBack { after, entries }) => {
                let votes: Vec<Vote> =
                    entries.iter().map_while(|(entry, checksum)| vote_for(entry, *checksum)).collect();
                group.reading.entries = entries;
                self.loaded(group, to, after, &votes, &mut out);
            }
            None => self.trimmed(group, to, asked, &mut out),
        }
        group.out = out;
        self.perform(group);
        group.reading.entries = Vec::new();
    }

    /// Hands consensus entries of the log, which it will send.
    pub(super) fn loaded(
        self,
        group: &mut Group,
        to: MemberId,
        after: Position,
        entries: &[Vote],
        out: &mut Output,
    ) {
        let now = self.partition.now(&group.replica);
        let facts = self.partition.environment(&group.places);
        group.replica.step(now, Input::Loaded { to, after: anchor(after), entries }, &facts, out);
    }

    /// Reports to consensus that a member needs a snapshot, or a log reset if it is a log replica.
    pub(crate) fn trimmed(self, group: &mut Group, to: MemberId, after: Slot, out: &mut Output) {
        let now = self.partition.now(&group.replica);
        let facts = self.partition.environment(&group.places);
        let (base, configuration) = self
            .partition
            .catch_up()
            .transfer_base(to, after)
            .unwrap_or_else(|| self.partition.retention().beginning(group));
        group.replica.step(now, Input::Trimmed { to, after, base, configuration }, &facts, out);
    }
}

/// An entry's consensus vote; `None` if no replica can have produced it.
pub(super) fn vote_for(entry: &Entry, checksum: u128) -> Option<Vote> {
    Some(Vote { ballot: entry.ballot, checksum, kind: kind_of(entry)? })
}
