//! Notices that other members reach a leader that this one does not. Requests should then try them instead of waiting,
//! and reads should not stay on data that has stopped changing.
//!
//! The evidence comes from the replies to election probes, so it costs no message. Only a few groups of a core probe at a
//! time, so a report about a leader's core counts for all groups that have a member there.

use super::Replication;
use crate::error::Redirect;
use crate::partition::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Ballot;
use evenkeel_paxos::{Environment, MemberId, MemberKind, Time};

/// Fewer reports are normal while a failed leader's leases run out.
const REPORTS_MIN: u8 = 3;
/// Longer than the pause between probes, even with a failed campaign in between.
const REPORT_LIFETIME_NS: u64 = 2_000_000_000;

/// The recent responses to a group's probes.
#[derive(Default)]
pub(crate) struct LeaderReports {
    /// How many have named a live leader, and until when they count.
    count: u8,
    until: Time,
    /// Until this time, the last one says that its sender has no leader either.
    denied_until: Time,
}

impl LeaderReports {
    fn record(&mut self, now: Time) {
        self.count = if now < self.until { self.count.saturating_add(1) } else { 1 };
        self.until = now.after(REPORT_LIFETIME_NS);
        self.denied_until = Time::default();
    }

    pub fn is_led_elsewhere(&self, now: Time) -> bool {
        self.count >= REPORTS_MIN && now < self.until
    }

    /// When the last report expires, unless a reply has contradicted it since.
    pub fn valid_until(&self) -> Option<Time> {
        (self.count > 0 && self.denied_until == Time::default()).then_some(self.until)
    }
}

impl<D: Disk, R: Runtime> Replication<'_, D, R> {
    /// Records the leader that a reply to a probe names; the lowest ballot for none.
    pub(super) fn record_probe_reply(self, leader: Ballot) {
        let mut group = self.group.borrow_mut();
        let now = self.hub().now();
        if leader.round == 0 {
            group.leader_reports.denied_until = now.after(REPORT_LIFETIME_NS);
            return;
        }
        group.leader_reports.record(now);
        if let Some(core) = group.addresses.core(MemberId(leader.replica)) {
            self.hub().peers.record_leader_report(core);
        }
        if group.leader_reports.is_led_elsewhere(now) {
            self.partition.lifecycle.wake_readers();
        }
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Where to send reads if this stale follower is cut from its leader, and another member is not. The redirect names
    /// that member. Clients up to release 0.3.0 need it, because they ignore the flag on a stale response.
    #[inline]
    pub fn fresher_member(&self) -> Option<Redirect> {
        if self.hub.peers.may_be_cut() { self.find_fresher_member() } else { None }
    }

    #[cold]
    fn find_fresher_member(&self) -> Option<Redirect> {
        let group = self.group.borrow();
        let now = self.hub.now();
        let members = group.replica.configuration();
        let environment = self.environment(&group.addresses);
        let is_cut =
            |id: &MemberId| group.addresses.core(*id).is_some_and(|core| self.hub.peers.is_cut(core));
        if !members.ids().iter().any(is_cut)
            || now < group.leader_reports.denied_until
            || !self.is_stale(now.0)
        {
            return None;
        }
        let redirect =
            Some(self.redirect()).filter(|redirect| redirect.leader.is_none() && !self.is_split())?;
        let reachable = members.ids().iter().copied().filter(|id| environment.given(*id).live(now));
        // A log replica has no items, but passes reads on to the leader.
        let fresher = reachable.min_by_key(|id| members.kind(*id) != Some(MemberKind::Storage))?;
        Some(Redirect { leader: Some(fresher), ..redirect })
    }
}
