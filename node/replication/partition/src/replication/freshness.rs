//! Decides whether a replica can show that it has applied all that was chosen five seconds ago.
//!
//! A leader shows that by its lease. A follower needs no message of its own. The leader's heartbeats name the chosen slot
//! of each group that has advanced, and so does every accept that it repeats to a lagging member. A heartbeat that is
//! silent about a group therefore vouches for the highest slot heard so far.
//!
//! Nothing here asks why a replica is behind. The state is updated by consensus steps and by reads, so an idle group
//! costs nothing.

use super::{Group, Replication};
use crate::message::Body;
use crate::mutants;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Message, ReplicaRole, Time};
use std::cell::Cell;

/// A replica is stale unless it has applied all that was chosen this long ago.
pub const STALE_AFTER_NS: u64 = 5_000_000_000;
/// A busy group updates its state at this interval.
const UPDATE_INTERVAL_NS: u64 = 100_000_000;

/// What a replica can show about its age. It starts as stale.
#[derive(Default)]
pub(crate) struct Freshness {
    /// The replica is stale from this time on.
    until: Cell<Time>,
    /// The highest chosen slot that another member has named.
    chosen: Cell<Slot>,
    /// A slot that is not applied yet, and a time at which no later one was chosen.
    awaited: Cell<Option<(Slot, Time)>>,
    update_due: Cell<Time>,
}

impl Freshness {
    /// `vouched` is a time by which every chosen slot had been named.
    fn update(&self, applied: Slot, vouched: Option<Time>) {
        if let Some((slot, at)) = self.awaited.get()
            && applied >= slot
        {
            self.awaited.set(None);
            self.record_current(at);
        }
        let Some(at) = vouched else { return };
        if applied >= self.chosen.get() {
            self.record_current(at);
        } else if self.awaited.get().is_none() {
            // A follower of a busy group may never have applied the latest slot. It is measured against this one.
            self.awaited.set(Some((self.chosen.get(), at)));
        }
    }

    fn record_current(&self, at: Time) {
        self.until.set(self.until.get().max(at.after(STALE_AFTER_NS)));
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Records the chosen slot that a message names, even if this replica will drop the message.
    pub(crate) fn record_chosen(self, body: &Body) {
        let Body::Consensus { message, .. } = body else { return };
        let chosen = match *message {
            Message::Accept { chosen, .. } => chosen,
            Message::Commit { chosen } | Message::Begin { base: chosen, .. } => chosen.slot,
            _ => return,
        };
        if chosen > self.partition.freshness.chosen.get() {
            self.track_freshness(&self.group.borrow(), self.hub().now());
            self.partition.freshness.chosen.set(chosen);
        }
    }

    /// Keeps the evidence that the next input may destroy. Otherwise an idle group would be stale during each election.
    #[inline]
    pub(super) fn track_freshness(self, group: &Group, now: Time) {
        if now >= self.partition.freshness.update_due.get() {
            self.update_freshness(group, now);
        }
    }

    #[cold]
    fn update_freshness(self, group: &Group, now: Time) {
        let freshness = &self.partition.freshness;
        freshness.update_due.set(now.after(UPDATE_INTERVAL_NS));
        let environment = self.partition.environment(&group.addresses);
        let applied = self.partition.applied();
        if group.replica.is_sole() || group.replica.may_read(now, &environment) {
            freshness.chosen.set(group.replica.chosen().slot);
            freshness.update(applied, Some(now));
            return;
        }
        // Support is timed from the request that the leader's last heartbeat has answered.
        let lease_ns = self.hub().config.support.lease_ns;
        let vouched = group.replica.bound_until(&environment).and_then(|until| until.0.checked_sub(lease_ns));
        let vouched = vouched.and_then(|at| {
            let ReplicaRole::Follower(Some(leader)) = group.replica.role() else { return None };
            Some(self.hub().peers.limit_to_heartbeats(group.addresses.core(leader)?, Time(at)))
        });
        freshness.update(applied, vouched);
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Whether this replica cannot show that it has applied all that was chosen [`STALE_AFTER_NS`] before `now_ns`.
    #[inline]
    pub fn is_stale(&self, now_ns: u64) -> bool {
        now_ns >= self.freshness.until.get().0 && now_ns >= self.fresh_until_ns()
    }

    /// The time from which this replica is stale, unless it gets new evidence.
    pub fn fresh_until_ns(&self) -> u64 {
        if self.mutant_enabled(mutants::STALENESS_NOT_REPORTED) {
            return u64::MAX;
        }
        self.replication().update_freshness(&self.group.borrow(), self.hub.now());
        self.freshness.until.get().0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// The first second in which a follower is stale, if its leader chooses one slot per second.
    fn first_stale_second(applied_at: impl Fn(u64) -> u64) -> Option<u64> {
        let freshness = Freshness::default();
        (0..60).find(|&second| {
            let now = Time(second * SECOND);
            freshness.chosen.set(Slot(second));
            freshness.update(Slot(applied_at(second)), Some(now));
            now >= freshness.until.get()
        })
    }

    #[test]
    fn a_follower_is_stale_if_it_stops_or_falls_behind_but_not_if_it_trails() {
        assert_eq!(first_stale_second(|second| second), None);
        assert_eq!(first_stale_second(|second| second.saturating_sub(2)), None);
        assert_eq!(first_stale_second(|second| second.min(10)), Some(15));
        assert!(first_stale_second(|second| second / 2).is_some_and(|second| second <= 10));
    }

    #[test]
    fn applying_proves_nothing_without_a_heartbeat() {
        let freshness = Freshness::default();
        freshness.update(Slot(9), None);
        assert_eq!(freshness.until.get(), Time(0));
    }
}
