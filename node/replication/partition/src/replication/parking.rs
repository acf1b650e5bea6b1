//! Holds messages briefly while the engine has no space for their entries.
//!
//! A follower may receive entries faster than it flushes memtables. Dropping a message would cost all
//! messages in flight behind it, and a retransmission timeout. To consensus a parked message is just a delayed one:
//! nothing in it is acknowledged.

use super::Replication;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_paxos::{MemberId, Message};
use evenkeel_storage::{Entry, Refused};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Maximum bytes parked by all replicas of a core.
const PARKED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Interval between attempts to append parked entries.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// Attempts without success before parked messages are dropped. By then the leader sends them again.
const RETRIES_MAX: u32 = 120;

/// A message with entries.
pub(crate) struct Append {
    pub from: MemberId,
    pub message: Message,
    pub entries: Vec<Entry>,
    /// The chained checksum of the last entry.
    pub end: u128,
}

/// The parked messages of one replica, in log order. A retry task runs while there are any.
pub(crate) type ParkedMessages = Rc<RefCell<VecDeque<Append>>>;

/// The size of the messages that all replicas of a core have parked.
#[derive(Default)]
pub(crate) struct ParkedBytes {
    bytes: Cell<usize>,
    /// How often a replica has begun to park messages.
    pub stalls: Cell<u64>,
}

impl ParkedBytes {
    pub fn bytes(&self) -> u64 {
        self.bytes.get() as u64
    }

    fn release(&self, bytes: usize) {
        assert!(bytes <= self.bytes.get(), "every parked message is counted");
        self.bytes.update(|total| total - bytes);
    }

    fn discard(&self, parked: &ParkedMessages) {
        self.release(parked.take().iter().map(Append::bytes).sum());
    }
}

impl Append {
    fn bytes(&self) -> usize {
        self.entries.iter().map(super::payload_bytes).sum()
    }

    /// Splits an accept after `count` entries, whose last has this checksum. Returns the first part.
    fn split_to(&mut self, count: usize, end: u128) -> Append {
        let first = Append { entries: self.entries.drain(..count).collect(), end, ..*self };
        if let Message::Accept { after, .. } = &mut self.message {
            (after.slot.0, after.checksum) = (after.slot.0 + count as u64, end);
        }
        first
    }

    fn follows(&self, other: &Append) -> bool {
        matches!(self.message, Message::Accept { after, .. } if after.checksum == other.end)
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Appends as much of a message as the engine admits, and returns the rest.
    ///
    /// A batch may be larger than the space that flushes keep free. And only the commit index that it carries may allow
    /// a flush at all.
    fn append_what_fits(self, append: Append) -> Option<Append> {
        if self.partition.space_wait().is_held_back() {
            return Some(append);
        }
        let mut rest = self.receive_entries(append)?;
        let Message::Accept { after, chosen, .. } = rest.message else { return Some(rest) };
        let (row, applied) = (self.partition.row(), self.partition.applied());
        let is_anchored = after.slot <= applied
            || self.engine().position(row.id, after.slot).is_some_and(|here| here.checksum == after.checksum);
        let mut count = rest.entries.len() / 2;
        while count > 0 && self.engine().admits_replicated(row.id, &rest.entries[..count]).is_err() {
            count /= 2;
        }
        if is_anchored && (count > 0 || applied < chosen.min(after.slot)) {
            let chain = |checksum, entry: &Entry| entry.checksum(row.id, row.generation, checksum);
            let end = rest.entries[..count].iter().fold(after.checksum, chain);
            // Only an empty part can be refused.
            self.receive_entries(rest.split_to(count, end));
        }
        Some(rest)
    }

    fn park(self, parked: &ParkedMessages, append: Append) {
        let total = &self.hub().parked.bytes;
        let bytes = total.get() + append.bytes();
        if bytes > PARKED_BYTES_MAX {
            return self.count_dropped(Some(&append));
        }
        total.set(bytes);
        parked.borrow_mut().push_back(append);
    }

    /// Counts a message that is dropped for lack of space as a rejection. On a full disk, only a snapshot may help.
    fn count_dropped(self, append: Option<&Append>) {
        let Some(append) = append else { return };
        let Err(refused) = self.engine().admits_replicated(self.id(), &append.entries) else { return };
        if self.engine().count_refusal(refused) == Refused::DiskFull
            && let Message::Accept { chosen, .. } = append.message
        {
            self.partition.receiver().skip_rejected(append.from, chosen);
        }
    }

    /// Appends the entries of a message, or parks it.
    pub(super) fn append_or_park(self, append: Append) {
        let parked = self.group.borrow().parked.upgrade();
        if let Some(parked) = parked {
            if parked.borrow().back().is_some_and(|last| append.follows(last)) {
                return self.park(&parked, append);
            }
            // The leader has started again from an earlier slot.
            self.count_dropped(parked.borrow().front());
            self.hub().parked.discard(&parked);
            // Parked bytes count against the room that followers report.
            self.engine().wake_waiters();
        }
        if let Some(refused) = self.append_what_fits(append) {
            let (this, hub, parked) = (self.partition.weak(), self.hub().clone(), ParkedMessages::default());
            hub.parked.stalls.update(|count| count + 1);
            self.park(&parked, refused);
            self.group.borrow_mut().parked = Rc::downgrade(&parked);
            let engine = self.engine().clone();
            self.partition.spawn(async move {
                retry(this, &hub.runtime, &parked).await;
                hub.parked.discard(&parked);
                engine.wake_waiters();
            });
        }
    }
}

/// Appends parked messages as the engine admits them, until none is left or the attempts are used up.
async fn retry<D: Disk, R: Runtime>(
    partition: Weak<Partition<D, R>>,
    runtime: &R,
    parked: &ParkedMessages,
) -> Option<()> {
    let mut attempts = 0;
    while attempts < RETRIES_MAX {
        runtime.sleep(RETRY_INTERVAL).await;
        attempts += 1;
        let this = partition.upgrade()?;
        loop {
            if this.lifecycle.is_over() || this.is_split() || this.group.borrow().is_paused() {
                return None;
            }
            let append = parked.borrow_mut().pop_front()?;
            let bytes = append.bytes();
            if let Some(refused) = this.replication().append_what_fits(append) {
                this.hub.parked.release(bytes - refused.bytes());
                parked.borrow_mut().push_front(refused);
                break;
            }
            this.hub.parked.release(bytes);
            attempts = 0;
        }
    }
    partition.upgrade()?.replication().count_dropped(parked.borrow().front());
    None
}
