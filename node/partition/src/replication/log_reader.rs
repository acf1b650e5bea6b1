//! Reads the log back from the disk for members that lack more of it than memory holds.
//!
//! A core serves one such member at a time, because a node that comes back lacks something of every group. Those that
//! copy the content instead do not wait for that. A log replica is read the log only while members change, because much
//! of it may have to be read for a few entries.

use super::{Group, Replication, anchor, kind_of};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Input, MemberId, Output, Vote};
use evenkeel_storage::{Entry, Position, ReadBack};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Lets tasks read one after the other, in the order in which they came.
#[derive(Default)]
pub(crate) struct Turns {
    is_taken: Cell<bool>,
    waiting: RefCell<VecDeque<Waker>>,
}

/// The turn of one task, until it is dropped.
struct Turn<'a>(&'a Turns);

impl Turns {
    async fn wait(&self) -> Turn<'_> {
        poll_fn(|context| {
            if self.is_taken.replace(true) {
                self.waiting.borrow_mut().push_back(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
        Turn(self)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.is_taken.set(false);
        self.0.waiting.borrow_mut().pop_front().into_iter().for_each(Waker::wake);
    }
}

/// What a group reads back from the log.
#[derive(Default)]
pub(super) struct Reading {
    /// For whom.
    members: Vec<MemberId>,
    /// What is being handed on now, without holes.
    entries: Vec<(Entry, u128)>,
}

impl Reading {
    /// Registers a read for a member. Returns false if one is already in progress.
    pub(crate) fn start(&mut self, to: MemberId) -> bool {
        let is_new = !self.members.contains(&to);
        self.members.extend(is_new.then_some(to));
        is_new
    }

    /// An entry that is being handed on, and its chained checksum.
    pub(crate) fn entry(&self, slot: Slot) -> Option<(Entry, u128)> {
        let (first, _) = self.entries.first()?;
        let at = usize::try_from(slot.0.checked_sub(first.slot.0)?).ok()?;
        self.entries.get(at).cloned()
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Whether the log is read for a member that lacks what is behind a slot. If not, it has to copy the content.
    pub(super) fn may_read_back(self, group: &Group, to: MemberId, after: Slot) -> bool {
        self.engine().may_read_back(self.id(), after, self.always_read_bytes(group, to))
    }

    /// So much of the log is read for a member, however short the content is.
    fn always_read_bytes(self, group: &Group, to: MemberId) -> u64 {
        // Where one of the two has no content, there is no other way.
        let is_without = group.is_log_replica() || group.replica.leads_log_replica(to);
        if is_without { u64::MAX } else { self.hub().config.read_back_bytes }
    }

    /// Starts reading the log after a slot for a member that lacks it, unless that is under way.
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

    /// Hands consensus what was read behind the slot `asked`. If there is nothing, the member has to copy the content.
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
        let facts = self.partition.surroundings(&group.places);
        group.replica.step(now, Input::Loaded { to, after: anchor(after), entries }, &facts, out);
    }

    /// Tells consensus that a member has to copy the content, or to begin anew if it has none.
    pub(crate) fn trimmed(self, group: &mut Group, to: MemberId, after: Slot, out: &mut Output) {
        let now = self.partition.now(&group.replica);
        let facts = self.partition.surroundings(&group.places);
        let (base, configuration) = self
            .partition
            .catch_up()
            .transfer_base(to, after)
            .unwrap_or_else(|| self.partition.retention().beginning(group));
        group.replica.step(now, Input::Trimmed { to, after, base, configuration }, &facts, out);
    }
}

/// What consensus keeps of an entry; nothing if no replica can have made it.
pub(super) fn vote_for(entry: &Entry, checksum: u128) -> Option<Vote> {
    Some(Vote { ballot: entry.ballot, checksum, kind: kind_of(entry)? })
}
