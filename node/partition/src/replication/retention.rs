//! What stays of the log for the others while the group has a log replica.
//!
//! ```text
//! leader        counts up to where two members with trees hold the log durably, and tells all with its announcements
//! log replica   holds what is behind that, in memory and in the log, and lets go of the rest
//! others        keep their own log from there on, until it is half full: their trees hold it too
//! ```
//!
//! Usually that is a fraction of a second of writes. It is more while only one member with a tree is up. Then the log
//! replica says so before its room runs out, the leader holds up writes, and the group needs another copy soon.
//!
//! A log replica that lacks entries which are no longer in its leader's memory begins anew behind the last chosen one:
//! both members with trees hold them (`Replica::may_leap`). A new one begins there at once, whatever its leader has in
//! memory (`replication/log_reset.rs`).

use super::{Group, anchor};
use crate::error::WriteError;
use crate::format::membership::Membership;
use crate::format::note::Note;
use crate::message::{Body, GroupMessage};
use crate::mistakes;
use crate::partition::component;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, Slot};
use evenkeel_paxos::{Anchor, Configuration, MemberId, MemberKind, Standing, Time};
use std::cell::RefCell;
use std::ops::ControlFlow;
use std::time::Duration;

/// Least time between two reports of a log replica that holds much.
const REPORTED_AGAIN_AFTER_NS: u64 = 20_000_000;
/// How long a write waits at most while a log replica holds much.
const HELD_UP_MAX: Duration = Duration::from_millis(50);

/// What a member knows of the part of the log that others need.
pub(crate) struct Retained {
    /// Two members with trees hold everything up to here durably.
    upto: Slot,
    /// The slot behind which the engine was last told to keep the log.
    kept_behind: Option<Slot>,
    /// Of a log replica: the members as of the last entry that it has let go of.
    members: Membership,
    /// When this log replica may report again that it holds much.
    report_from: Time,
    /// The last such report, on the leader.
    report: Option<Report>,
}

/// A log replica holds much of what only one member with a tree has.
#[derive(Clone, Copy)]
struct Report {
    from: MemberId,
    /// It has let go of everything up to here.
    behind: Slot,
    bytes: u64,
    bytes_max: u64,
    /// After this time it would have reported again.
    until: Time,
}

impl Retained {
    /// What is known at a start, with the members as of the last applied entry.
    pub fn new(members: Membership) -> Retained {
        let (upto, report_from) = (Slot(0), Time::default());
        Retained { upto, kept_behind: None, members, report_from, report: None }
    }

    /// The log begins anew, with these members.
    pub fn begin(&mut self, members: Membership) {
        self.members = members;
    }

    /// The members as of the last entry that a log replica has let go of.
    pub fn members(&self) -> &Membership {
        &self.members
    }
}

impl Group {
    /// Whether this member keeps only the log.
    pub fn is_log_replica(&self) -> bool {
        self.replica.member().kind == MemberKind::Log
    }

    /// Whether a member has content to give, as far as is known here.
    pub fn may_have_tree(&self, id: MemberId) -> bool {
        self.replica.configuration().kind(id) != Some(MemberKind::Log)
    }
}

component! {
    /// Retains the log for other replicas while the group has a log replica.
    pub(crate) struct LogRetention { group: RefCell<Group> }
}

impl<D: Disk, R: Runtime> LogRetention<'_, D, R> {
    /// If this member leads a group with a log replica, counts what two members with trees hold by now.
    pub(super) fn count_held(self, group: &mut Group) {
        let held = group.replica.held_by_trees().filter(|&upto| upto > group.retained.upto);
        if let Some(upto) = held {
            group.retained.upto = upto;
            self.keep_back(group);
            self.partition.replication().announce(group);
        }
    }

    /// A member may have started anew, and forgotten what it was told.
    pub(super) fn repeat_held(self) {
        let mut group = self.group.borrow_mut();
        if group.replica.held_by_trees().is_some() {
            self.partition.replication().announce(&mut group);
        }
    }

    /// Tells the member on a core what two members with trees hold, if the group has a log replica.
    pub(crate) fn held_announcement(self, core: usize) -> Option<GroupMessage> {
        let group = self.group.borrow();
        group.replica.held_by_trees().filter(|_| group.announcements > 0)?;
        let to = group.member_on(core)?;
        Some(self.partition.replication().message(&group, to, Body::Held { upto: group.retained.upto }))
    }

    /// Two members with trees hold everything up to this slot. That stays true, whoever says it.
    pub(super) fn hear_of_held(self, upto: Slot) {
        let mut group = self.group.borrow_mut();
        if upto > group.retained.upto {
            group.retained.upto = upto;
            match group.is_log_replica() {
                true => self.let_go(&mut group),
                false => self.keep_back(&mut group),
            }
        }
    }

    /// Lets go of the entries that no other member needs. Only for log replicas.
    pub(super) fn let_go(self, group: &mut Group) {
        assert!(group.is_log_replica(), "a storage replica applies entries before it releases them");
        let (chosen, Group { retained, meta, .. }) = (self.partition.applied(), group);
        let upto = if self.errs(mistakes::LOG_LET_GO_EARLY) { chosen } else { retained.upto.min(chosen) };
        self.engine().apply(self.id(), upto, |entry| {
            match Note::of(entry) {
                Ok(Some(Note::Members(members))) => retained.members = members,
                Ok(Some(Note::Settings(next))) => meta.settings.renew(next),
                Ok(Some(next)) => drop(meta.kept.pass(&next)),
                _ => {}
            }
            ControlFlow::Continue(())
        });
    }

    /// Keeps the log here for the others while there is a log replica. Only for members with trees.
    pub(super) fn keep_back(self, group: &mut Group) {
        let has_log = group.replica.configuration().members().any(|member| member.kind == MemberKind::Log);
        let behind = has_log.then_some(group.retained.upto);
        if std::mem::replace(&mut group.retained.kept_behind, behind) != behind {
            self.engine().hold_behind(self.id(), behind);
        }
    }

    /// The chosen entry behind which the log here begins for others, and the members as of it.
    pub(super) fn beginning(self, group: &Group) -> (Anchor, Configuration) {
        match group.is_log_replica() {
            true => (anchor(self.engine().applied(self.id())), group.retained.members.configuration),
            false => (group.replica.chosen(), *group.replica.configuration()),
        }
    }

    /// If this is a log replica that holds much, reports it to the leader.
    pub(super) fn report_held(self) {
        let (mut group, now) = (self.group.borrow_mut(), self.hub().now());
        if !group.is_log_replica() || now < group.retained.report_from {
            return;
        }
        let Standing::Follower(Some(leader)) = group.replica.standing() else { return };
        let (bytes, bytes_max) = self.engine().waiting(self.id());
        if bytes > bytes_max / 2 {
            group.retained.report_from = now.after(REPORTED_AGAIN_AFTER_NS);
            let behind = self.engine().applied(self.id()).slot;
            self.partition.replication().send_body(
                &group,
                leader,
                Body::Crowded { behind, bytes, bytes_max },
            );
        }
    }

    /// A log replica holds much. If it does not know yet that it may let go of some of it, it is told.
    pub(super) fn hear_of_crowd(self, from: MemberId, behind: Slot, bytes: u64, bytes_max: u64) {
        let mut group = self.group.borrow_mut();
        if group.retained.upto > behind {
            self.partition.replication().send_body(&group, from, Body::Held { upto: group.retained.upto });
        } else if group.replica.leads_log_replica(from) {
            let until = self.hub().now().after(self.hub().config.support.lease_ns);
            group.retained.report = Some(Report { from, behind, bytes, bytes_max, until });
            self.hub().roster.borrow_mut().tell(self.id());
        }
    }

    /// The report of a log replica that holds much, while that is so.
    fn crowd(self) -> Option<Report> {
        let group = self.group.borrow();
        let is_so = |report: &Report| {
            let is_present = group.replica.leads_log_replica(report.from) && self.hub().now() < report.until;
            is_present && group.retained.upto <= report.behind
        };
        group.retained.report.filter(is_so)
    }

    /// Applies backpressure to a new write, for replicas that are catching up and for log replicas.
    ///
    /// # Errors
    /// [`WriteError::CatchingUp`] or [`WriteError::LacksCopy`]; nothing was done.
    pub(crate) async fn spare_room(self) -> Result<(), WriteError> {
        self.partition.catch_up().throttle_write().await?;
        self.wait_for_log_replica().await
    }

    /// Holds a write up while a log replica holds much, the longer the more it holds. The catalogue's writes go on: no
    /// group gets another copy without them.
    ///
    /// # Errors
    /// [`WriteError::LacksCopy`]: it has no room left.
    pub(crate) async fn wait_for_log_replica(self) -> Result<(), WriteError> {
        let crowd = self.crowd().filter(|_| self.id() != PartitionId::CATALOGUE);
        let Some(Report { bytes, bytes_max, .. }) = crowd else { return Ok(()) };
        if bytes >= bytes_max {
            return Err(WriteError::LacksCopy { used: bytes, max: bytes_max });
        }
        let (free, half) = ((bytes_max - bytes) as f64, bytes_max as f64 / 2.0);
        self.hub().runtime.sleep(HELD_UP_MAX.mul_f64((1.0 - free / half).clamp(0.0, 1.0))).await;
        Ok(())
    }

    pub(crate) fn is_crowded(self) -> bool {
        self.crowd().is_some()
    }
}
