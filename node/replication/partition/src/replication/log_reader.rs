//! Sends old entries to lagging members, from memory or from the WAL.
//!
//! A returning node lags in every group. If all sent at once, their messages would queue for longer than consensus waits
//! before it resends them. The groups of a core therefore share a window per peer, and take turns to read.
//! Retries have a second window, so that members that never respond, as after the loss of a drive, delay no others.
//!
//! A log replica is served from the WAL only during a membership change.

use super::{Group, Replication, anchor, kind_of};
use crate::hub::Hub;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime, Semaphore};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{ShardAddr, Slot};
use evenkeel_paxos::{Environment, Input, MemberId, Output, Vote};
use evenkeel_storage::{Entry, Operation, Position, ReadBack};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Unacknowledged catch-up messages per peer core.
const WINDOW_MESSAGES: usize = 4;
/// A peer in another region gets one more window for each of these in the round trip, up to [`WINDOWS_MAX`].
const PATH_STEP_NS: u64 = 10_000_000;
const WINDOWS_MAX: u64 = 8;
/// Smaller messages take no place in the window.
const WINDOWED_BYTES_MIN: usize = 4 * 1024;
/// Entries in memory that are younger than this are ordinary replication.
const CATCH_UP_AGE_NS: u64 = 1_000_000_000;
/// A message in the window counts as lost after this long per byte. Links are reliable, so it is usually just slow.
const ACK_TIMEOUT_NS_PER_BYTE: u64 = 100_000;
/// The longest such timeout.
const ACK_TIMEOUT_NS_MAX: u64 = 3_000_000_000;
/// The remaining timeout once the member reports a gap. The report may be older than the message.
const GAP_TIMEOUT_NS: u64 = 250_000_000;
/// Interval between checks for an acknowledgement.
const ACK_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// What the groups of a core share.
pub(crate) struct LogReads {
    reader: Semaphore,
    /// By peer, whether the window is for retries, and its number.
    windows: RefCell<SortedMap<(ShardAddr, bool, u64), Semaphore>>,
}

impl Default for LogReads {
    fn default() -> LogReads {
        LogReads { reader: Semaphore::new(1), windows: RefCell::default() }
    }
}

impl LogReads {
    fn window(&self, peer: ShardAddr, is_retry: bool, round_trip_ns: u64) -> Semaphore {
        let mut windows = self.windows.borrow_mut();
        windows.retain(|_, window| window.users() > 0);
        let keys =
            (0..WINDOWS_MAX.min(1 + round_trip_ns / PATH_STEP_NS)).map(|number| (peer, is_retry, number));
        let emptiest =
            keys.min_by_key(|key| windows.get(key).map(Semaphore::users)).expect("there is a window");
        windows.entry(emptiest).or_insert_with(|| Semaphore::new(WINDOW_MESSAGES)).clone()
    }
}

/// A group's WAL reads in progress.
#[derive(Default)]
pub(super) struct LogReadState {
    /// The members being served.
    members: Vec<MemberId>,
    /// The deadline of each message in the window, by receiver and last slot.
    in_flight: SortedMap<(MemberId, Slot), u64>,
    /// The member whose last such message timed out.
    timed_out: Option<MemberId>,
    /// The consecutive entries being passed to consensus.
    entries: Vec<(Entry, u128)>,
}

impl LogReadState {
    pub(super) fn is_queued(&self, to: MemberId) -> bool {
        self.members.contains(&to)
    }

    /// Shortens the timeouts of a member that could not append a message.
    pub(super) fn record_gap(&mut self, member: MemberId, now_ns: u64) {
        for (_, deadline_ns) in self.in_flight.iter_mut().filter(|((to, _), _)| *to == member) {
            *deadline_ns = (now_ns + GAP_TIMEOUT_NS).min(*deadline_ns);
        }
    }

    /// Registers a read for a member. Returns false if one is already in progress.
    pub(crate) fn start(&mut self, to: MemberId) -> bool {
        let is_new = !self.is_queued(to);
        if is_new {
            self.members.push(to);
        }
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
        self.engine().wal().may_read_back(self.id(), after, self.always_read_bytes(group, to))
    }

    /// This much WAL is read for a member even if a snapshot would be smaller.
    fn always_read_bytes(self, group: &Group, to: MemberId) -> u64 {
        // If either side is a log replica, a snapshot is not an option.
        let is_without = group.is_log_replica() || group.replica.leads_log_replica(to);
        if is_without { u64::MAX } else { self.hub().config.read_back_bytes }
    }

    /// Whether a message with this much of the in-memory entries after a slot must wait for the window.
    pub(super) fn needs_window(self, group: &Group, after: Slot, bytes: usize) -> bool {
        let is_old =
            |(entry, _): (Entry, _)| self.hub().wall_ns().saturating_sub(entry.timestamp.0) > CATCH_UP_AGE_NS;
        bytes >= WINDOWED_BYTES_MIN
            && group.leads()
            && self.engine().entry(self.id(), after.next()).is_some_and(is_old)
    }

    /// Queues a message with the entries after a slot for a member, unless one is queued.
    pub(super) fn read_back(self, group: &mut Group, to: MemberId, after: Slot) {
        if group.reading.start(to) {
            let partition = self.partition.weak();
            let hub = self.hub().clone();
            let peer = if group.leads() { group.addresses.address(to) } else { None };
            let load = QueuedLoad { partition, hub, to, after, peer };
            self.partition.spawn(async move {
                load.run().await;
            });
        }
    }

    /// One message's worth of the chosen entries after a slot, if they are in memory.
    fn read_memory(self, after: Slot) -> Option<ReadBack> {
        let start = self.engine().position(self.id(), after)?;
        let most = Slot(after.0 + self.hub().config.settings.entries_per_message_max as u64);
        let (votes, _) = self.votes_after(after, most.min(self.group.borrow().replica.chosen().slot));
        let entries =
            (1..=votes.len() as u64).map_while(|at| self.engine().entry(self.id(), Slot(after.0 + at)));
        Some(ReadBack { after: start, entries: entries.collect() })
    }

    /// Passes the entries read after slot `requested` to consensus. Without any, the member needs a snapshot.
    pub(super) fn deliver(self, to: MemberId, requested: Slot, read: Option<ReadBack>) {
        let mut group = self.group.borrow_mut();
        let group = &mut *group;
        group.reading.members.retain(|member| *member != to);
        if group.paused || self.partition.lifecycle.is_stopped() {
            return;
        }
        let mut out = std::mem::take(&mut group.out);
        match read {
            Some(ReadBack { after, entries }) => {
                let votes: Vec<Vote> =
                    entries.iter().map_while(|(entry, checksum)| vote_for(entry, *checksum)).collect();
                self.hub().transfers.count(|counts| counts.log_bytes += message_bytes(&entries) as u64);
                group.reading.entries = entries;
                self.loaded(group, to, after, &votes, &mut out);
            }
            None => self.trimmed(group, to, requested, &mut out),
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
        let environment = self.partition.environment(&group.addresses);
        group.replica.step(now, Input::Loaded { to, after: anchor(after), entries }, &environment, out);
    }

    /// Reports to consensus that a member needs a snapshot, or a log reset if it is a log replica.
    pub(crate) fn trimmed(self, group: &mut Group, to: MemberId, after: Slot, out: &mut Output) {
        let now = self.partition.now(&group.replica);
        let environment = self.partition.environment(&group.addresses);
        let (base, configuration) = self
            .partition
            .catch_up()
            .transfer_base(to, after)
            .unwrap_or_else(|| self.partition.retention().log_start(group));
        group.replica.step(now, Input::Trimmed { to, after, base, configuration }, &environment, out);
    }
}

/// A request of consensus for the entries after a slot.
struct QueuedLoad<D: Disk, R: Runtime> {
    partition: Weak<Partition<D, R>>,
    hub: Rc<Hub<R>>,
    to: MemberId,
    after: Slot,
    /// The follower's core; `None` for a candidate, which needs no window because it fetches one message at a time.
    peer: Option<ShardAddr>,
}

impl<D: Disk, R: Runtime> QueuedLoad<D, R> {
    /// Do not hold the result while waiting. A task that waits when its core ends would keep the shard's files locked.
    fn partition(&self) -> Option<Rc<Partition<D, R>>> {
        self.partition.upgrade().filter(|partition| !partition.lifecycle.is_stopped())
    }

    async fn run(self) -> Option<()> {
        let Some(peer) = self.peer else { return self.send().await.map(drop) };
        let is_duplicate = |&(to, last): &(MemberId, Slot)| to == self.to && last > self.after;
        while self.partition()?.group.borrow().reading.in_flight.keys().any(is_duplicate) {
            self.hub.runtime.sleep(ACK_POLL_INTERVAL).await;
        }
        let is_retry = self.partition()?.group.borrow().reading.timed_out == Some(self.to);
        let round_trip_ns = self.hub.peers.round_trip_ns();
        let _permit = self.hub.log_reads.window(peer, is_retry, round_trip_ns).acquire(1).await;
        let progress = self.partition()?.group.borrow().replica.replication(self.to);
        if progress.is_some_and(|progress| progress.sent != self.after) {
            // Consensus sees that the member's position has moved, and requests the entries from there.
            self.partition()?.replication().deliver(self.to, self.after, None);
            return None;
        }
        let (last, bytes) = self.send().await?;
        let timeout_ns = (bytes as u64 * ACK_TIMEOUT_NS_PER_BYTE).min(ACK_TIMEOUT_NS_MAX);
        let deadline_ns = self.hub.runtime.now_ns() + timeout_ns + 2 * round_trip_ns;
        self.partition()?.group.borrow_mut().reading.in_flight.insert((self.to, last), deadline_ns);
        self.await_response(last).await;
        self.partition()?.group.borrow_mut().reading.in_flight.remove(&(self.to, last));
        Some(())
    }

    /// Reads and sends the entries. Returns their last slot and size if the message takes a place in the window.
    async fn send(&self) -> Option<(Slot, usize)> {
        let read = self.read().await;
        let entries = read.as_ref().map_or(&[][..], |read| &read.entries);
        let last = Slot(self.after.0 + entries.len() as u64);
        let bytes = message_bytes(entries);
        let this = self.partition()?;
        let is_current =
            this.group.borrow().replica.replication(self.to).is_some_and(|peer| peer.sent == self.after);
        this.replication().deliver(self.to, self.after, read);
        (is_current && bytes >= WINDOWED_BYTES_MIN).then_some((last, bytes))
    }

    async fn read(&self) -> Option<ReadBack> {
        if let Some(read) = self.partition()?.replication().read_memory(self.after) {
            return Some(read);
        }
        let _turn = self.hub.log_reads.reader.acquire(1).await;
        let this = self.partition()?;
        let always_bytes = this.replication().always_read_bytes(&this.group.borrow(), self.to);
        let engine = this.engine.clone();
        let id = this.row.id;
        drop(this);
        engine.wal().read_back(id, self.after, always_bytes).await
    }

    /// Waits until the member acknowledges or rejects a message, becomes unreachable, or times out.
    async fn await_response(&self, last: Slot) -> Option<()> {
        // A new leader guesses the member's position, and a rejection lowers it.
        let unanswered = self.resend_after()?..last;
        while unanswered.contains(&self.resend_after()?) {
            let deadline_ns = *self.partition()?.group.borrow().reading.in_flight.get(&(self.to, last))?;
            if self.hub.runtime.now_ns() >= deadline_ns && !self.awaits_link(last)? {
                self.partition()?.group.borrow_mut().reading.timed_out = Some(self.to);
                return None;
            }
            self.hub.runtime.sleep(ACK_POLL_INTERVAL).await;
        }
        self.partition()?.group.borrow_mut().reading.timed_out.take_if(|member| *member == self.to);
        Some(())
    }

    /// Whether a message is still queued on the link, or has only just left.
    fn awaits_link(&self, last: Slot) -> Option<bool> {
        let this = self.partition()?;
        let within_ns = self.hub.config.settings.resend_ns + 2 * self.hub.peers.round_trip_ns();
        Some(this.environment(&this.group.borrow().addresses).is_delayed(self.to, last, within_ns))
    }

    /// The member's position, while this replica leads it and it is reachable.
    fn resend_after(&self) -> Option<Slot> {
        let this = self.partition()?;
        let resend_after = this.group.borrow().replica.replication(self.to)?.resend_after;
        this.catch_up().leads_reachable(self.to).then_some(resend_after)
    }
}

fn message_bytes(entries: &[(Entry, u128)]) -> usize {
    entries.iter().map(|(entry, _)| payload_bytes(entry)).sum()
}

/// An entry's consensus vote; `None` if no replica can have produced it.
pub(super) fn vote_for(entry: &Entry, checksum: u128) -> Option<Vote> {
    Some(Vote { ballot: entry.ballot, checksum, kind: kind_of(entry)? })
}

pub(crate) fn payload_bytes(entry: &Entry) -> usize {
    let each = |operation: &Operation| match operation {
        Operation::Put { key, image } => key.len() + image.len(),
        Operation::Delete { key } => key.len(),
    };
    64 + entry.metadata.len() + entry.operations.iter().map(each).sum::<usize>()
}
