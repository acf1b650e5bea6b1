//! Log retention while a group has a log replica.
//!
//! ```text
//! leader             computes the slot that is durable on two storage replicas, and announces it
//! log replica        retains the entries after it, in memory and in the WAL, and trims the rest
//! storage replicas   retain their WAL from there until it is half full: their trees have the data too
//! ```
//!
//! That is usually a fraction of a second of writes, but grows while only one storage replica is up. The log replica
//! then reports before it runs out of space, the leader throttles writes, and the group urgently needs another storage
//! replica.
//!
//! A log replica that lacks entries no longer in the leader's memory resets to the last chosen one, since both storage
//! replicas hold them (`Replica::may_skip`). A new log replica always starts there (`replication/log_reset.rs`).

use super::{Group, anchor};
use crate::error::WriteError;
use crate::format::entry_metadata::EntryMetadata;
use crate::format::membership::Membership;
use crate::message::{Body, GroupMessage};
use crate::mutants;
use crate::partition::component;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_paxos::{Anchor, Configuration, MemberId, MemberKind, ReplicaRole, Time};
use std::cell::RefCell;
use std::ops::ControlFlow;
use std::time::Duration;

/// Interval between a log replica's backlog reports.
const REPORT_INTERVAL_NS: u64 = 20_000_000;
/// It reports earlier if the backlog has grown by 1/N of its limit. Large writes can fill it within one interval.
const REPORT_GROWTH_DIVISOR: u64 = 32;
/// Maximum write delay while a log replica has a large backlog.
const WRITE_DELAY_MAX: Duration = Duration::from_millis(50);

pub(crate) struct RetainedLog {
    /// Everything up to here is durable on two storage replicas.
    upto: Slot,
    /// The engine currently retains the log after this slot.
    retain_after: Option<Slot>,
    /// On a log replica: the membership as of the last trimmed entry.
    pub(super) members: Membership,
    /// When this log replica may next report its backlog.
    report_from: Time,
    /// The backlog that it reported last.
    reported_bytes: u64,
    /// The last such report, on the leader.
    report: Option<Report>,
}

/// A log replica's report of a large backlog that only one storage replica has.
#[derive(Clone, Copy)]
struct Report {
    from: MemberId,
    /// It has trimmed up to here.
    behind: Slot,
    bytes: u64,
    bytes_max: u64,
    /// When the report expires.
    until: Time,
}

impl RetainedLog {
    /// The state at startup, with the membership as of the last applied entry.
    pub fn new(members: Membership) -> RetainedLog {
        RetainedLog {
            upto: Slot(0),
            retain_after: None,
            members,
            report_from: Time::default(),
            reported_bytes: 0,
            report: None,
        }
    }

    /// The membership as of a log replica's last trimmed entry.
    pub fn members(&self) -> &Membership {
        &self.members
    }
}

impl Group {
    pub fn is_log_replica(&self) -> bool {
        self.replica.member().kind == MemberKind::Log
    }

    /// Whether a member may be a storage replica.
    pub fn may_have_tree(&self, id: MemberId) -> bool {
        self.replica.configuration().kind(id) != Some(MemberKind::Log)
    }
}

component! {
    /// Retains the log for other replicas while the group has a log replica.
    pub(crate) struct LogRetention { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> LogRetention<'_, D, R> {
    /// If this member leads a group with a log replica, recomputes the slot durable on two storage replicas.
    pub(super) fn update_trim_slot(self, group: &mut Group) {
        let held = group.replica.durable_on_storage_replicas().filter(|&upto| upto > group.retained.upto);
        if let Some(upto) = held {
            group.retained.upto = upto;
            self.keep_back(group);
            self.partition.replication().announce(group);
        }
    }

    /// Repeats the announcement, which a restarted member may have lost.
    pub(super) fn repeat_trim_slot(self) {
        let mut group = self.group.borrow_mut();
        if group.replica.durable_on_storage_replicas().is_some() {
            self.partition.replication().announce(&mut group);
        }
    }

    /// The trim slot announcement for the member on a core, if the group has a log replica.
    pub(crate) fn trim_announcement(self, core: usize) -> Option<GroupMessage> {
        let group = self.group.borrow();
        if group.announcements == 0 || group.replica.durable_on_storage_replicas().is_none() {
            return None;
        }
        let to = group.member_on(core)?;
        Some(self.partition.replication().message(&group, to, Body::Held { upto: group.retained.upto }))
    }

    /// Records that a slot is durable on two storage replicas. That stays true regardless of the sender.
    pub(super) fn set_trim_slot(self, upto: Slot) {
        let mut group = self.group.borrow_mut();
        if upto > group.retained.upto {
            group.retained.upto = upto;
            if group.is_log_replica() {
                self.trim_log(&mut group);
            } else {
                self.keep_back(&mut group);
            }
        }
    }

    /// Trims the entries that no other member needs. Log replicas only.
    pub(super) fn trim_log(self, group: &mut Group) {
        assert!(group.is_log_replica(), "a storage replica applies entries before it releases them");
        let chosen = self.partition.applied();
        let Group { retained, meta, .. } = group;
        let upto =
            if self.mutant_enabled(mutants::LOG_TRIMMED_EARLY) { chosen } else { retained.upto.min(chosen) };
        self.engine().apply(self.id(), upto, |entry| {
            match EntryMetadata::of(entry) {
                Ok(Some(EntryMetadata::Members(members))) => retained.members = members,
                Ok(Some(EntryMetadata::Settings(next))) => meta.settings.renew(next),
                Ok(Some(next)) => drop(meta.features.pass(&next)),
                _ => {}
            }
            ControlFlow::Continue(())
        });
    }

    /// Retains the log for other members while there is a log replica. Storage replicas only.
    pub(super) fn keep_back(self, group: &mut Group) {
        let has_log = group.replica.configuration().members().any(|member| member.kind == MemberKind::Log);
        let behind = has_log.then_some(group.retained.upto);
        if std::mem::replace(&mut group.retained.retain_after, behind) != behind {
            self.engine().retain_after(self.id(), behind);
        }
    }

    /// The chosen entry after which this log can serve others, and the membership as of it.
    pub(super) fn log_start(self, group: &Group) -> (Anchor, Configuration) {
        if group.is_log_replica() {
            (anchor(self.engine().applied(self.id())), group.retained.members.configuration)
        } else {
            (group.replica.chosen(), *group.replica.configuration())
        }
    }

    /// Reports to the leader if this is a log replica with a large backlog.
    pub(super) fn report_backlog(self) {
        let mut group = self.group.borrow_mut();
        let now = self.hub().now();
        if !group.is_log_replica() {
            return;
        }
        let ReplicaRole::Follower(Some(leader)) = group.replica.role() else { return };
        let (bytes, bytes_max) = self.engine().log_replica_bytes(self.id());
        let has_grown = bytes >= group.retained.reported_bytes + bytes_max / REPORT_GROWTH_DIVISOR;
        if bytes > bytes_max / 2 && (has_grown || now >= group.retained.report_from) {
            group.retained.reported_bytes = bytes;
            group.retained.report_from = now.after(REPORT_INTERVAL_NS);
            let behind = self.engine().applied(self.id()).slot;
            self.partition.replication().send_body(
                &group,
                leader,
                Body::Crowded { behind, bytes, bytes_max },
            );
        }
    }

    /// Handles a log replica's backlog report, and responds if it may trim further.
    pub(super) fn handle_backlog_report(self, from: MemberId, behind: Slot, bytes: u64, bytes_max: u64) {
        let mut group = self.group.borrow_mut();
        if group.retained.upto > behind {
            self.partition.replication().send_body(&group, from, Body::Held { upto: group.retained.upto });
        } else if group.replica.leads_log_replica(from) {
            let until = self.hub().now().after(self.hub().config.support.lease_ns);
            group.retained.report = Some(Report { from, behind, bytes, bytes_max, until });
            self.hub().registry.borrow_mut().notify(self.id());
        }
    }

    /// A log replica's backlog report, while it is current.
    fn backlog(self) -> Option<Report> {
        let group = self.group.borrow();
        let is_so = |report: &Report| {
            let is_present = group.replica.leads_log_replica(report.from) && self.hub().now() < report.until;
            is_present && group.retained.upto <= report.behind
        };
        group.retained.report.filter(is_so)
    }

    /// How long to delay each write, if a log replica has a large backlog.
    ///
    /// # Errors
    /// [`WriteError::LacksReplica`] if the log replica is full.
    #[inline]
    pub(crate) fn write_delay(self) -> Result<Option<Duration>, WriteError> {
        let Some(Report { bytes, bytes_max, .. }) = self.backlog() else { return Ok(None) };
        if bytes >= bytes_max {
            return Err(WriteError::LacksReplica { used: bytes, max: bytes_max });
        }
        let free = (bytes_max - bytes) as f64;
        let half = bytes_max as f64 / 2.0;
        Ok(Some(WRITE_DELAY_MAX.mul_f64((1.0 - free / half).clamp(0.0, 1.0))))
    }

    pub(crate) fn is_backlogged(self) -> bool {
        self.backlog().is_some()
    }
}
