//! Brings the receiver of a snapshot up to date from its [backlog](crate::replication::backlog), and throttles writes for it.
//!
//! Only a receiver that makes progress, and is not on a slow shard, delays writes. For any other the backlog grows until
//! it overflows or times out. The receiver then catches up from the WAL if it can, or starts over.

use super::Group;
use crate::mutants;
use crate::partition::{Partition, component};
use crate::replication::backlog::{Backlog, ChunkLocation, Phase};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Anchor, Configuration, Environment, MemberId};
use evenkeel_storage::{Position, ReadBack, Spilled};
use std::cell::RefCell;
use std::rc::Weak;
use std::time::Duration;

/// The delay of a write when a backlog is at its limit.
const WRITE_DELAY_MAX: Duration = Duration::from_millis(500);
/// A receiver without progress for this long is stalled, and no longer slows writes.
const STALLED_NS: u64 = 3_000_000_000;
/// Its backlog is dropped after this long. A receiver that is installing delays writes up to this long.
const BACKLOG_TIMEOUT_NS: u64 = 30_000_000_000;
/// The timeout for a reachable receiver that is installing, which includes freeing its old tree.
const INSTALL_TIMEOUT_NS: u64 = 600_000_000_000;
/// Interval between checks whether a backlog is still needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A receiver has caught up after this many consecutive checks without significant lag.
const CAUGHT_UP_CHECKS: u32 = 2;

type DiskBacklog<D, R> = Backlog<Spilled<D, R>>;

/// The backlogs of one replica: at most one per receiver, and usually none.
pub(crate) type Backlogs<D, R> = RefCell<Vec<DiskBacklog<D, R>>>;

component! {
    /// Replays the log to the receivers of snapshots.
    pub(crate) struct CatchUp { backlogs: Backlogs<D, R> }
}

impl<D: Disk, R: Runtime> CatchUp<'_, D, R> {
    /// Calls `visit` with the backlog of a receiver, if it has one.
    pub(crate) fn with_backlog<T>(
        self,
        to: MemberId,
        visit: impl FnOnce(&mut DiskBacklog<D, R>) -> T,
    ) -> Option<T> {
        self.backlogs.borrow_mut().iter_mut().find(|backlog| backlog.to == to).map(visit)
    }

    /// Keeps all entries from now on for a receiver whose snapshot has just been pinned.
    pub(crate) fn start_backlog(self, group: &Group, to: MemberId) {
        let mut backlogs = self.backlogs.borrow_mut();
        let now_ns = self.hub().runtime.now_ns();
        backlogs.retain(|backlog| backlog.to != to || !backlog.has_progressed);
        if let Some(backlog) = backlogs.iter_mut().find(|backlog| backlog.to == to) {
            // The request was a retry, and the first answer may still arrive. This backlog serves both snapshots.
            backlog.phase = Phase::Sending;
        } else if !self.mutant_enabled(mutants::BACKLOG_NOT_KEPT) {
            let base = (group.replica.chosen(), *group.replica.configuration());
            let count = self.hub().transfers.backlogs.clone();
            backlogs.push(Backlog::new(to, base, self.hub().config.catch_up_bytes_max, count, now_ns));
            let this = self.partition.weak();
            let runtime = self.hub().runtime.clone();
            self.hub().runtime.spawn(expire_backlog(this, runtime, to, now_ns));
        }
    }

    /// Adds the entries up to a chosen slot to all backlogs. Call this before they are applied.
    pub(super) fn extend_backlogs(self, upto: Slot) {
        self.backlogs.borrow_mut().retain_mut(|backlog| {
            while backlog.end() < upto {
                // There is a gap if this replica has installed a snapshot itself.
                let next = self.engine().entry(self.id(), backlog.end().next());
                let Some((entry, checksum)) = next else { return false };
                backlog.push(entry, checksum);
            }
            self.spill(backlog);
            !backlog.has_overflowed()
        });
    }

    /// Moves chunks to disk, one at a time, while too much of a backlog is in memory.
    fn spill(self, backlog: &mut DiskBacklog<D, R>) {
        if backlog.is_spilling {
            return;
        }
        let Some(entries) = backlog.next_spill() else { return };
        let entries = entries.to_vec();
        let id = (backlog.to, backlog.created_ns);
        backlog.is_spilling = true;
        let this = self.partition.weak();
        let engine = self.engine().clone();
        self.partition.spawn(async move {
            let spilled = engine.trees().spill(&entries).await;
            let Some(this) = this.upgrade() else { return };
            let mut backlogs = this.catch_up().backlogs.borrow_mut();
            let Some(at) = backlogs.iter().position(|one| (one.to, one.created_ns) == id) else { return };
            let (Ok(spilled), Some((last, _)), false) =
                (spilled, entries.last(), this.lifecycle.is_stopped())
            else {
                // Memtable flushes need the disk space more urgently.
                backlogs.remove(at);
                return;
            };
            backlogs[at].is_spilling = false;
            backlogs[at].set_spilled(last.slot, spilled);
            this.catch_up().spill(&mut backlogs[at]);
        });
    }

    /// Serves a load from the member's backlog, now or when its window opens. Returns false if no backlog has the entries.
    pub(super) fn load_from_backlog(self, group: &mut Group, to: MemberId, after: Slot) -> bool {
        let mut backlogs = self.backlogs.borrow_mut();
        let Some(backlog) = backlogs.iter_mut().find(|backlog| backlog.to == to) else { return false };
        let Some((start, stored)) = backlog.chunk_after(after) else { return false };
        let is_open =
            group.replica.replication(to).is_none_or(|peer| backlog.is_window_open(peer.resend_after, after));
        backlog.deferred = (!is_open).then_some(after);
        if is_open && group.reading.start(to) {
            let this = self.partition.weak();
            self.partition.spawn(async move {
                let read = read_chunk(start, stored, after).await;
                let Some(this) = this.upgrade() else { return };
                if read.is_none() {
                    this.catch_up().backlogs.borrow_mut().retain(|backlog| backlog.to != to);
                }
                this.replication().deliver(to, after, read);
            });
        }
        true
    }

    /// Releases what receivers have acknowledged, and queues the loads whose window has opened.
    pub(super) fn advance_backlogs(self, group: &mut Group) {
        for backlog in self.backlogs.borrow_mut().iter_mut() {
            let Some(peer) = group.replica.replication(backlog.to) else { continue };
            backlog.acknowledge_entries(peer.matched, || self.hub().runtime.now_ns());
            if backlog.deferred.is_some() && backlog.is_window_open(peer.resend_after, peer.sent) {
                backlog.deferred = None;
                group.loads.push_back((backlog.to, peer.sent, group.replica.chosen().slot));
            }
        }
    }

    /// The base of the snapshot that a member is receiving, if its log ends before that. A `Begin` with a later base would
    /// start a second transfer if it arrived just after the install.
    pub(super) fn transfer_base(self, to: MemberId, after: Slot) -> Option<(Anchor, Configuration)> {
        let base = self.with_backlog(to, |backlog| backlog.base)?;
        (after < base.0.slot && !self.mutant_enabled(mutants::BEGIN_PAST_SNAPSHOT)).then_some(base)
    }

    /// Whether a transfer is making progress that another leader could not complete, because it lacks the backlog.
    pub(crate) fn is_transferring(self) -> bool {
        let needs_backlog = |backlog: &DiskBacklog<D, R>| {
            let peer = self.partition.group.borrow().replica.replication(backlog.to);
            peer.is_some_and(|peer| self.engine().position(self.id(), peer.resend_after).is_none())
        };
        self.backlog_pressure(BACKLOG_TIMEOUT_NS).is_some()
            && self.backlogs.borrow().iter().any(needs_backlog)
    }

    /// The highest pressure of a backlog whose receiver makes progress, or has been installing for less than `install_ns`.
    fn backlog_pressure(self, install_ns: u64) -> Option<f64> {
        let is_active = |backlog: &&DiskBacklog<D, R>| {
            let timeout_ns = if backlog.phase == Phase::Installing { install_ns } else { STALLED_NS };
            let is_stalled = self.hub().runtime.now_ns() >= backlog.progress_ns + timeout_ns;
            let is_slow = self.hub().peers.is_slow(self.partition.group.borrow().addresses.core(backlog.to));
            !is_stalled && !is_slow && self.leads_reachable(backlog.to)
                || self.mutant_enabled(mutants::STALLED_RECEIVER_THROTTLES)
        };
        self.backlogs.borrow().iter().filter(is_active).map(Backlog::pressure).reduce(f64::max)
    }

    pub(super) fn leads_reachable(self, id: MemberId) -> bool {
        let group = self.partition.group.borrow();
        let is_reachable = self.partition.environment(&group.addresses).given(id).live(self.hub().now());
        is_reachable && group.replica.replication(id).is_some()
    }

    /// How long to delay each write, if a backlog is near its limit.
    #[inline]
    pub(crate) fn write_delay(self) -> Option<Duration> {
        let pressure = self.backlog_pressure(BACKLOG_TIMEOUT_NS).filter(|&pressure| pressure > 0.0)?;
        let delay = WRITE_DELAY_MAX.mul_f64(pressure * pressure);
        (!self.mutant_enabled(mutants::WRITES_NOT_THROTTLED)).then_some(delay)
    }

    /// Whether a backlog is at its limit, although its receiver makes progress.
    pub(crate) fn is_at_limit(self) -> bool {
        self.backlog_pressure(STALLED_NS) >= Some(1.0)
    }
}

/// Reads the entries after a slot from a chunk that follows `start`.
async fn read_chunk<D: Disk, R: Runtime>(
    start: Position,
    stored: ChunkLocation<Spilled<D, R>>,
    after: Slot,
) -> Option<ReadBack> {
    let mut skipped = match stored {
        ChunkLocation::Memory(entries) => entries,
        ChunkLocation::Disk(spilled) => spilled.read().await?,
    };
    let entries = skipped.split_off(skipped.partition_point(|(entry, _)| entry.slot <= after));
    let checksum = skipped.last().map_or(start.checksum, |(_, checksum)| *checksum);
    Some(ReadBack { after: Position { slot: after, checksum }, entries })
}

/// Drops a backlog when its receiver has caught up or timed out, or when the disk is full.
async fn expire_backlog<D: Disk, R: Runtime>(
    partition: Weak<Partition<D, R>>,
    runtime: R,
    to: MemberId,
    created_ns: u64,
) {
    let mut previous_end = Slot(u64::MAX);
    let mut good_checks = 0;
    loop {
        runtime.sleep(CHECK_INTERVAL).await;
        let Some(this) = partition.upgrade() else { return };
        let mut backlogs = this.catch_up().backlogs.borrow_mut();
        let Some(at) = backlogs.iter().position(|one| (one.to, one.created_ns) == (to, created_ns)) else {
            return;
        };
        let backlog = &backlogs[at];
        let is_sending = backlog.phase == Phase::Sending && this.sender().is_pinned_for(to);
        let keeps_up = this.group.borrow().replica.replication(to).is_some_and(|peer| {
            let is_in_memory = this.engine.position(this.row.id, peer.resend_after).is_some();
            let is_close = is_in_memory && backlog.phase == Phase::Replaying;
            is_close || peer.resend_after >= previous_end && backlog.deferred.is_none()
        });
        previous_end = backlog.end();
        good_checks = if keeps_up && !is_sending { good_checks + 1 } else { 0 };
        let is_installing = backlog.phase == Phase::Installing && this.catch_up().leads_reachable(to);
        let timeout_ns = if is_installing { INSTALL_TIMEOUT_NS } else { BACKLOG_TIMEOUT_NS };
        let has_timed_out = runtime.now_ns() >= backlog.progress_ns + timeout_ns;
        if good_checks >= CAUGHT_UP_CHECKS || has_timed_out || this.engine.is_disk_full() {
            backlogs.remove(at);
            return;
        }
    }
}
