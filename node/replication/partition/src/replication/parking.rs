//! Holds messages briefly while the engine has no space for their entries.
//!
//! A follower may receive entries faster than it flushes memtables. Dropping a message would cost all
//! messages in flight behind it, and a retransmission timeout. To consensus a parked message is just a delayed one:
//! nothing in it is acknowledged.

use super::Replication;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_paxos::{MemberId, Message};
use evenkeel_storage::{Engine, Entry, Refused, Source};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Maximum bytes parked by all replicas of a core.
const PARKED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The shortest interval between attempts to append a message whose first entry does not fit. Such an attempt can still
/// advance the commit index, but it verifies all checksums and may write to the WAL.
const ATTEMPT_INTERVAL_NS: u64 = 5_000_000;
/// Parked messages are dropped after this long without success. By then the leader sends them again.
const TIMEOUT: Duration = Duration::from_millis(600);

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
            after.slot.0 += count as u64;
            after.checksum = end;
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
        let row = self.partition.row();
        let applied = self.partition.applied();
        let is_anchored = after.slot <= applied
            || self.engine().position(row.id, after.slot).is_some_and(|here| here.checksum == after.checksum);
        let mut count = rest.entries.len() / 2;
        let admit = |count: usize| self.engine().admits_from(Source::Leader, row.id, &rest.entries[..count]);
        while count > 0 && admit(count).is_err() {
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
        let Err(refused) = self.engine().admits_from(Source::Leader, self.id(), &append.entries) else {
            return;
        };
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
            let this = self.partition.weak();
            let hub = self.hub().clone();
            let parked = ParkedMessages::default();
            hub.parked.stalls.update(|count| count + 1);
            self.park(&parked, refused);
            self.group.borrow_mut().parked = Rc::downgrade(&parked);
            let engine = self.engine().clone();
            self.partition.spawn(async move {
                retry(this, &engine, &hub.runtime, &parked).await;
                hub.parked.discard(&parked);
                engine.wake_waiters();
            });
        }
    }

    /// Whether to try the first parked message now. If not, requests a wake-up, so that no event is missed.
    fn poll_attempt_due(self, first: &Append, attempted_ns: u64) -> bool {
        let due_ns = attempted_ns + ATTEMPT_INTERVAL_NS;
        let is_due = self.hub().runtime.now_ns() >= due_ns
            || self.engine().admits_from(Source::Leader, self.id(), first.entries.first()).is_ok();
        if !is_due {
            self.engine().wake_waiters_at(due_ns);
        }
        is_due
    }

    /// Appends parked messages until the engine refuses one, unless the last attempt was too recent.
    fn append_parked(self, parked: &ParkedMessages, attempted_ns: &mut u64) -> Attempt {
        if parked.borrow().front().is_some_and(|first| !self.poll_attempt_due(first, *attempted_ns)) {
            return Attempt::Refused;
        }
        *attempted_ns = self.hub().runtime.now_ns();
        let mut attempt = Attempt::Refused;
        loop {
            if self.partition.lifecycle.is_stopped()
                || self.partition.is_split()
                || self.group.borrow().is_paused()
            {
                return Attempt::Finished;
            }
            let Some(append) = parked.borrow_mut().pop_front() else { return Attempt::Finished };
            let bytes = append.bytes();
            let rest = self.append_what_fits(append);
            let released_bytes = bytes - rest.as_ref().map_or(0, Append::bytes);
            self.hub().parked.release(released_bytes);
            // Without progress, a wake-up would only start this attempt again.
            if released_bytes > 0 {
                self.engine().wake_waiters();
            }
            if let Some(rest) = rest {
                parked.borrow_mut().push_front(rest);
                return attempt;
            }
            attempt = Attempt::Advanced;
        }
    }
}

/// The result of an attempt to append parked messages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// The first message is still parked, at least in part.
    Refused,
    /// Some messages were appended, and others remain.
    Advanced,
    /// None remains, or the replica takes no more.
    Finished,
}

/// Appends parked messages as the engine admits them, until none is left or one has waited for [`TIMEOUT`].
async fn retry<D: Disk, R: Runtime>(
    partition: Weak<Partition<D, R>>,
    engine: &Engine<D, R>,
    runtime: &R,
    parked: &ParkedMessages,
) {
    let mut attempted_ns = runtime.now_ns();
    loop {
        let mut attempt = Attempt::Refused;
        let has_advanced = || {
            attempt = match partition.upgrade() {
                Some(this) => this.replication().append_parked(parked, &mut attempted_ns),
                None => Attempt::Finished,
            };
            attempt != Attempt::Refused
        };
        runtime.within(TIMEOUT, engine.until_space(has_advanced)).await;
        match attempt {
            Attempt::Refused => break,
            Attempt::Advanced => {}
            Attempt::Finished => return,
        }
    }
    if let Some(this) = partition.upgrade() {
        this.replication().count_dropped(parked.borrow().front());
    }
}
