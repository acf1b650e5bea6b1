//! Slows a leader's writers before a follower that its quorum needs runs out of memtable space or bandwidth.
//!
//! A follower that is short of space reports the bytes that it can still take, like a TCP receive window. The leader keeps
//! its shard's pending entries within that. These include the entries of other leaders in the copyset, which go to the
//! same follower.
//!
//! One slow follower is left behind. But two followers of similar speed fill up in turn, and the quorum soon needs the
//! one that it has just left behind. So if both have been full lately, the leader waits for each, as long as it keeps up.
//!
//! Reports only delay new writes. Replication and flushes never wait for them, so leaders cannot deadlock.

use super::{Group, Replication};
use crate::message::Body;
use crate::mutants;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Environment, MemberId, ReplicaRole, Time};
use std::cell::RefCell;
use std::time::Duration;

/// The longest backlog that a table's writers may build up on a link. It absorbs bursts, and delays no other table.
const LINK_BACKLOG_MAX: Duration = Duration::from_millis(500);
/// Bounds on the wait for a backlog to drain. The link's rate is an estimate, and a table's share of it changes.
const DRAIN_WAIT_MIN: Duration = Duration::from_millis(1);
const DRAIN_WAIT_MAX: Duration = Duration::from_millis(10);
/// A report expires, because the one that lifts it may be lost.
const REPORT_TTL_NS: u64 = 600_000_000;
/// An unchanged report is repeated after this long.
const REPEAT_NS: u64 = REPORT_TTL_NS / 3;
/// A follower counts as saturated for at least this long after it had no space.
const SATURATED_NS_MIN: u64 = 5_000_000_000;
/// It also does for as long as a flush of all memtables takes at this low rate. A saturated follower has space for part
/// of each flush cycle. If it were forgotten then, the other would be left to use up its memory, and would pause far
/// longer.
const SLOW_FLUSH_BYTES_PER_SECOND: u64 = 8 << 20;
/// The longest wait for a follower that the quorum can do without.
const GRACE_NS: u64 = 1_000_000_000;
/// A report of no space is lifted no sooner than this. That bounds the rate of reports while space comes and goes, and
/// keeps the two apart on a network with jitter: in the wrong order, they would stop the leader until the first expires.
const HOLD_NS: u64 = 200_000;

/// A member's reports of memtable space.
#[derive(Default)]
pub(super) struct SpaceReports {
    received: RefCell<Vec<Follower>>,
    sent: Option<Report>,
    /// A task waits to report that there is space again.
    is_watched: bool,
}

impl SpaceReports {
    /// The earliest time at which to report that there is space.
    fn held_until(&self) -> Time {
        self.sent.filter(|sent| sent.bytes == 0).map_or(Time(0), |sent| sent.at.after(HOLD_NS))
    }
}

#[derive(Clone, Copy)]
struct Report {
    /// The leader.
    peer: MemberId,
    bytes: u64,
    at: Time,
}

/// What a leader knows from a follower's reports.
struct Follower {
    id: MemberId,
    available_bytes: Option<u64>,
    reported_at: Time,
    /// The leader's chosen slot at that time.
    chosen: Slot,
    saturated_until: Time,
    /// When this entry is dropped.
    expires_at: Time,
    /// When it last had space and was not behind.
    kept_up_at: Time,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether a new write should wait, because this leader has no quorum without a link whose backlog exceeds
    /// `tolerated` or the general limit. If so, waiters are woken when it should have drained.
    #[inline]
    pub(crate) fn awaits_bandwidth(&self, tolerated: Duration) -> bool {
        let limit = tolerated.min(LINK_BACKLOG_MAX);
        if !self.lacks_bandwidth(limit) {
            return false;
        }
        let wait = self.drain_time(limit).clamp(DRAIN_WAIT_MIN, DRAIN_WAIT_MAX);
        self.engine.wake_waiters_at(self.hub.runtime.now_ns() + wait.as_nanos() as u64);
        true
    }

    #[inline]
    fn lacks_bandwidth(&self, limit: Duration) -> bool {
        let group = self.group.borrow();
        let members = group.replica.configuration();
        let environment = self.environment(&group.addresses);
        let is_backlogged = |id| environment.has_backlog(id, limit.as_nanos() as u64);
        // A member that is down or catching up cannot stand in for another.
        let keeps_up = |id| {
            !is_backlogged(id) && group.replica.lags(id, Slot(0), self.hub.now(), &environment).is_some()
        };
        members.ids().iter().any(|&id| is_backlogged(id))
            && (!members.quorum(keeps_up) || self.hub.runtime.mutant_enabled(mutants::PACED_BY_ANY_FOLLOWER))
    }

    /// About how long until the first of the backlogs above `limit` has fallen to it.
    fn drain_time(&self, limit: Duration) -> Duration {
        let group = self.group.borrow();
        let members = group.replica.configuration();
        let addresses = members.ids().iter().filter_map(|&id| group.addresses.address(id));
        let backlogs = addresses.map(|address| self.hub.config.outbox.backlog(address, self.row().table));
        let shortest = backlogs.filter(|&backlog| backlog > limit).min();
        shortest.unwrap_or_default().saturating_sub(limit)
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    fn available_bytes(self) -> Option<u64> {
        self.engine().available_bytes_for_leader(self.id(), self.hub().parked.bytes())
    }

    /// Reports this follower's space to its leader, if it is short or has ceased to be.
    pub(super) fn report_space(self) {
        let available_bytes = self.available_bytes();
        let mut group = self.group.borrow_mut();
        if available_bytes.is_none() && group.space_reports.sent.is_none() || group.is_log_replica() {
            return;
        }
        let ReplicaRole::Follower(Some(peer)) = group.replica.role() else { return };
        let at = self.hub().now();
        let is_held = available_bytes != Some(0) && at < group.space_reports.held_until();
        let is_known = |sent: Report| {
            (sent.peer, Some(sent.bytes)) == (peer, available_bytes) && at < sent.at.after(REPEAT_NS)
        };
        if !is_held && !group.space_reports.sent.is_some_and(is_known) {
            group.space_reports.sent = available_bytes.map(|bytes| Report { peer, bytes, at });
            self.send_body(&group, peer, Body::Space { bytes: available_bytes });
        }
        // A leader that knows of any space sends another entry, and that triggers the next report.
        if (is_held || available_bytes == Some(0)) && !group.space_reports.is_watched {
            group.space_reports.is_watched = true;
            self.report_when_free(at.after(REPEAT_NS));
        }
    }

    /// Reports again once there is space, or at the deadline.
    fn report_when_free(self, deadline: Time) {
        let weak = self.partition.weak();
        let engine = self.engine().clone();
        self.partition.spawn(async move {
            let live = || weak.upgrade().filter(|this| !this.lifecycle.is_stopped() && !this.is_split());
            engine
                .until_space(|| live().is_none_or(|this| this.replication().poll_report_due(deadline)))
                .await;
            if let Some(this) = live() {
                this.group.borrow_mut().space_reports.is_watched = false;
                this.replication().report_space();
            }
        });
    }

    /// Whether the report after one of no space is due. If not, requests a wake-up for when it will be.
    fn poll_report_due(self, deadline: Time) -> bool {
        let due = if self.available_bytes() == Some(0) {
            deadline
        } else {
            self.group.borrow().space_reports.held_until()
        };
        if self.hub().now() >= due {
            return true;
        }
        self.engine().wake_waiters_at(due.0);
        false
    }

    pub(super) fn record_space_report(self, id: MemberId, available_bytes: Option<u64>) {
        let group = self.group.borrow();
        let now = self.hub().now();
        let Some(progress) = group.replica.replication(id) else { return };
        let mut followers = group.space_reports.received.borrow_mut();
        let before = followers.iter().position(|one| one.id == id).map(|at| followers.swap_remove(at));
        let is_full = available_bytes == Some(0);
        // The leader's budget stands for the follower's.
        let cycle = Duration::from_secs(self.engine().memtable_budget() / SLOW_FLUSH_BYTES_PER_SECOND);
        let expires_at = now.after(SATURATED_NS_MIN.max(cycle.as_nanos() as u64));
        let saturated_until = match &before {
            _ if is_full => expires_at,
            Some(before) => before.saturated_until,
            None => now,
        };
        // A report precedes the acknowledgement of its entries, so the previous report's slot is the measure.
        let behind = before.filter(|before| is_full || progress.matched < before.chosen);
        let kept_up_at = behind.map_or(now, |before| before.kept_up_at);
        let chosen = group.replica.chosen().slot;
        followers.push(Follower {
            id,
            available_bytes,
            reported_at: now,
            chosen,
            saturated_until,
            expires_at,
            kept_up_at,
        });
        if !is_full {
            self.engine().wake_waiters();
        }
    }

    /// Wakes the waiting writers when the next report, grace period or saturation ends.
    pub(crate) fn wake_at_report_expiry(self) {
        let group = self.group.borrow();
        let followers = group.space_reports.received.borrow();
        if followers.iter().all(|one| one.available_bytes.is_none()) {
            return;
        }
        let now = self.hub().now();
        let ends = followers.iter().flat_map(|one| {
            [one.reported_at.after(REPORT_TTL_NS), one.kept_up_at.after(GRACE_NS), one.saturated_until]
        });
        if let Some(end) = ends.filter(|&end| now < end).min() {
            self.engine().wake_waiters_at(end.0);
        }
    }

    /// Whether this leader's writers should wait for a follower that lacks space.
    #[inline]
    pub(crate) fn quorum_lacks_space(self) -> bool {
        let group = self.group.borrow();
        let has_reports = !group.space_reports.received.borrow().is_empty();
        has_reports && self.needs_full_follower(&group)
    }

    fn needs_full_follower(self, group: &Group) -> bool {
        let now = self.hub().now();
        let environment = self.partition.environment(&group.addresses);
        let members = group.replica.configuration();
        let mut followers = group.space_reports.received.borrow_mut();
        followers.retain(|one| members.contains(one.id) && now < one.expires_at);
        let disks = self.hub().peers.full_disks.borrow();
        let has_full_disk =
            |id: MemberId| group.addresses.core(id).is_some_and(|core| disks.is_full(Some(core)));
        // A member that is down, is catching up or has a full disk cannot stand in for another.
        let has_quorum_without = |is_excluded: &dyn Fn(&Follower) -> bool| {
            members.quorum(|id| {
                group.replica.lags(id, Slot(0), now, &environment).is_some()
                    && !has_full_disk(id)
                    && !followers.iter().any(|one| one.id == id && is_excluded(one))
            })
        };
        let is_full = |one: &Follower| {
            now < one.reported_at.after(REPORT_TTL_NS)
                && one
                    .available_bytes
                    .is_some_and(|bytes| bytes == 0 || self.engine().has_pending_above(self.id(), bytes))
        };
        let is_saturated = |one: &Follower| is_full(one) || now < one.saturated_until;
        let is_needed = |one: &Follower| {
            !has_quorum_without(&is_full)
                || now < one.kept_up_at.after(GRACE_NS) && !has_quorum_without(&is_saturated)
                || self.mutant_enabled(mutants::PACED_BY_ANY_FOLLOWER)
        };
        group.leads()
            && followers.iter().any(|one| is_full(one) && is_needed(one))
            && !self.mutant_enabled(mutants::FOLLOWER_SPACE_IGNORED)
    }
}
