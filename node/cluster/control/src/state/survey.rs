//! What the repair loop remembers between plans.

mod flapping;
mod joining;
mod leader_zones;
mod window;

use crate::limits::{HEAL_INTERVAL_IDLE, RETURN_TIMEOUT};
use crate::placement::{Copysets, GroupView, NodeView, Share, Step, Topology};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{
    MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, Slot,
};
use flapping::FlappingNodes;
use joining::JoiningNodes;
use leader_zones::ReturnDelays;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::sync::Notify;
use window::Window;

/// State kept between planning rounds.
#[derive(Default)]
pub(crate) struct Survey {
    pub flapping: RefCell<FlappingNodes>,
    /// The replicas that log replicas have replaced.
    formers: RefCell<SortedMap<PartitionId, FormerReplica>>,
    /// Members with a failed leadership transfer, and its time in milliseconds since the Unix epoch.
    pub unready: RefCell<SortedMap<PartitionId, (MemberId, u64)>>,
    pub joining: RefCell<JoiningNodes>,
    pub returns: RefCell<ReturnDelays>,
    pub copysets: RefCell<Option<CachedCopysets>>,
    pub window: Cell<Window>,
    /// The groups that partial views must still pass over before the loop may rest.
    pub unexamined: Cell<usize>,
    /// The versions of the cluster map and of the leader zones in the last view.
    pub examined_with: Cell<(u64, u64)>,
    /// Signalled when a step has completed, or a node joins.
    pub step_completed: Notify,
    rest: RefCell<Option<IdleSurvey>>,
}

/// The result of the last survey that found nothing to do.
struct IdleSurvey {
    basis: InputVersion,
    /// When the next survey is due regardless.
    until_ns: u64,
    /// Groups whose leaders had not reported. Each shard reports a few per second, so that may take minutes.
    unreported: Vec<PartitionId>,
}

/// A replica that a log replica has replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FormerReplica {
    /// Its address, which a new catalogue leader does not know.
    pub place: Option<ShardAddr>,
    /// When its loss was detected, in milliseconds since the Unix epoch.
    pub lost_ms: u64,
}

/// The catalogue's applied slot and the cluster map version.
pub(crate) type InputVersion = (Slot, u64);

/// Copysets, with what they were derived from.
pub(crate) struct CachedCopysets {
    pub copysets: Rc<Copysets>,
    pub topology: Topology,
    /// The groups that lacked a replica. Their rows did not show to which cores those may return.
    pub short: usize,
}

impl Survey {
    /// Starts a new tenure. Replicas lost long ago may have returned and been lost again under other leaders.
    pub(crate) fn begin(&self, now_ms: u64) {
        let expected_ms = RETURN_TIMEOUT.as_millis() as u64;
        let is_recent = |former: &FormerReplica| now_ms.saturating_sub(former.lost_ms) < expected_ms;
        self.formers.borrow_mut().retain(|_, former| is_recent(former));
        self.returns.take();
        self.joining.take();
        self.copysets.take();
        self.examined_with.take();
    }

    /// Whether a node that started empty holds its share. Its first request has the next plan made soon.
    pub(crate) fn share_of(&self, node: NodeId, now_ns: u64) -> Share {
        self.joining.borrow_mut().ask(node, now_ns).unwrap_or_else(|| {
            self.rest.take();
            self.step_completed.notify_one();
            Share::Unknown
        })
    }

    /// Forgets a partition that has no row.
    pub(crate) fn forget(&self, id: PartitionId) {
        self.formers.borrow_mut().remove(&id);
    }

    /// Records the new membership of a group whose row is outdated.
    pub(crate) fn record_members(
        &self,
        row: &PartitionRow,
        descriptors: &[ReplicaDescriptor],
        node: impl Fn(NodeId) -> Option<NodeView>,
        now_ms: u64,
    ) {
        let mut formers = self.formers.borrow_mut();
        let Some(log) = descriptors.iter().find(|descriptor| descriptor.kind == MemberKind::Log) else {
            formers.remove(&row.id);
            return;
        };
        // The row may have missed a move too. The lost member is the one whose zone has no storage replica now.
        let zone = |descriptor: &ReplicaDescriptor| node(descriptor.place.node).map(|node| node.zone);
        let is_lost = |old: &&ReplicaDescriptor| {
            !descriptors.contains(old) && descriptors.iter().all(|new| new == log || zone(new) != zone(old))
        };
        let is_up =
            |old: &ReplicaDescriptor| node(old.place.node).is_some_and(|node| node.status == NodeStatus::Up);
        let lost = row.replicas.iter().filter(is_lost).min_by_key(|old| (zone(old) != zone(log), is_up(old)));
        if let Some(lost) = lost.filter(|lost| lost.kind == MemberKind::Storage) {
            formers.insert(row.id, FormerReplica { place: Some(lost.place), lost_ms: now_ms });
            match node(lost.place.node).map(|node| node.status) {
                Some(NodeStatus::Up) => self.flapping.borrow_mut().record(lost.place.node, now_ms),
                Some(NodeStatus::Suspect) => self.flapping.borrow_mut().record_stop(lost.place.node, now_ms),
                _ => {}
            }
        }
    }

    /// Records a failed placement step.
    pub fn record_failure(&self, step: &Step, now_ms: u64) {
        if let Step::Lead { partition, member } | Step::MoveLeader { partition, interim: member, .. } = *step
        {
            self.unready.borrow_mut().insert(partition, (member, now_ms));
        }
    }

    /// The replica that this group's log replica has replaced, if any.
    pub fn former(&self, row: &PartitionRow, now_ms: u64) -> Option<FormerReplica> {
        let has_log = row.replicas.iter().any(|descriptor| descriptor.kind == MemberKind::Log);
        let unknown = FormerReplica { place: None, lost_ms: now_ms };
        has_log.then(|| *self.formers.borrow_mut().entry(row.id).or_insert(unknown))
    }

    /// Whether nothing has changed since the cluster was last healthy. The last outstanding leader report counts as a
    /// change.
    pub fn is_quiescent(
        &self,
        basis: InputVersion,
        now_ns: u64,
        has_reported: impl Fn(PartitionId) -> bool,
    ) -> bool {
        let mut rest = self.rest.borrow_mut();
        let continues = rest.as_mut().is_some_and(|rest| {
            let waited = !rest.unreported.is_empty();
            while rest.unreported.pop_if(|id| has_reported(*id)).is_some() {}
            rest.basis == basis && now_ns < rest.until_ns && !(waited && rest.unreported.is_empty())
        });
        if !continues {
            *rest = None;
        }
        continues
    }

    /// Records that the cluster is healthy, as far as these groups show.
    pub fn rest(&self, basis: InputVersion, now_ns: u64, groups: &[GroupView]) {
        let unreported = groups.iter().filter(|group| group.leader.is_none()).map(|group| group.id).collect();
        let until_ns = now_ns + HEAL_INTERVAL_IDLE.as_nanos() as u64;
        self.rest.replace(Some(IdleSurvey { basis, until_ns, unreported }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::ShardId;
    use std::time::Duration;

    fn descriptor(member: u32, node: u32, kind: MemberKind) -> ReplicaDescriptor {
        let place = ShardAddr { node: NodeId(node), shard: ShardId(0) };
        ReplicaDescriptor { member: MemberId(member), kind, place }
    }

    fn row(descriptors: Vec<ReplicaDescriptor>) -> PartitionRow {
        PartitionRow { id: PartitionId(7), ..PartitionRow::catalogue(descriptors) }
    }

    fn up(id: NodeId, zone: u32) -> Option<NodeView> {
        Some(NodeView { id, zone: zone.to_string(), shards: Vec::new(), status: NodeStatus::Up, since_ms: 0 })
    }

    #[test]
    fn a_moved_replica_is_not_mistaken_for_the_lost_one() {
        let survey = Survey::default();
        let copies = [1, 2, 3].map(|id| descriptor(id, id, MemberKind::Storage));
        let moved = descriptor(4, 4, MemberKind::Storage);
        let log = descriptor(5, 5, MemberKind::Log);
        survey.record_members(&row(copies.to_vec()), &[moved, log, copies[2]], |id| up(id, id.0 % 3), 1000);
        let former = survey.former(&row(vec![moved, log, copies[2]]), 2000);
        assert_eq!(former, Some(FormerReplica { place: Some(copies[1].place), lost_ms: 1000 }));
    }

    #[test]
    fn the_address_of_a_lost_replica_is_kept_until_it_is_replaced() {
        let survey = Survey::default();
        let former = || {
            let former = survey.formers.borrow().get(&PartitionId(7)).copied();
            former.map(|former| (former.place.map(|place| place.node.0), former.lost_ms))
        };
        let copies = [1, 2, 3].map(|id| descriptor(id, id, MemberKind::Storage));
        let with = |third| vec![copies[0], copies[1], third];
        let log = descriptor(4, 4, MemberKind::Log);
        let moved = descriptor(5, 5, MemberKind::Log);
        let up = |id: NodeId| up(id, id.0.min(3));
        survey.record_members(&row(copies.to_vec()), &with(log), up, 1000);
        assert_eq!(former(), Some((Some(3), 1000)));
        survey.record_members(&row(with(log)), &with(moved), up, 2000);
        assert_eq!(former(), Some((Some(3), 1000)), "a log replica that moves on is no copy");
        let since_ms = |node| {
            let mut flapping = survey.flapping.borrow_mut();
            flapping.node_status(NodeId(node), 0, 3000, Duration::ZERO).1
        };
        assert_eq!((since_ms(3), since_ms(4)), (1000, 0), "one has lost a copy although it was up");
        survey.record_members(&row(with(moved)), &with(descriptor(6, 6, MemberKind::Storage)), up, 3000);
        assert_eq!(former(), None);

        let successor = Survey::default();
        let unknown = Some(FormerReplica { place: None, lost_ms: 4000 });
        let found = [4000, 5000].map(|now_ms| successor.former(&row(with(log)), now_ms));
        assert_eq!(found, [unknown; 2], "the next leader of the catalogue has to find out");
        assert_eq!(successor.former(&row(copies.to_vec()), 5000), None);
        let later_ms = 4000 + RETURN_TIMEOUT.as_millis() as u64;
        for (begins_ms, lost_ms) in [(later_ms - 1, 4000), (later_ms, later_ms)] {
            successor.begin(begins_ms);
            let found = successor.former(&row(with(log)), begins_ms);
            assert_eq!(
                found,
                Some(FormerReplica { place: None, lost_ms }),
                "another term begins at {begins_ms}"
            );
        }
    }

    #[test]
    fn quiescence_ends_on_a_change_a_timeout_or_the_last_leader_report() {
        let survey = Survey::default();
        let basis = (Slot(9), 1);
        let group = |id, leader| GroupView { id: PartitionId(id), leader, ..GroupView::default() };
        let groups = [group(1, Some(MemberId(1))), group(2, None), group(3, None)];
        let is_quiescent = |reported: &[u64]| survey.is_quiescent(basis, 0, |id| reported.contains(&id.0));
        survey.rest(basis, 0, &groups);
        assert!(is_quiescent(&[1]) && is_quiescent(&[1, 3]));
        assert!(!is_quiescent(&[1, 2, 3]));
        assert!(!is_quiescent(&[1, 2, 3]), "until a look has found nothing to do");

        let until_ns = HEAL_INTERVAL_IDLE.as_nanos() as u64;
        for (then, now_ns, continues) in
            [(basis, until_ns - 1, true), (basis, until_ns, false), ((Slot(10), 1), 0, false)]
        {
            survey.rest(basis, 0, &groups[..1]);
            assert_eq!(survey.is_quiescent(then, now_ns, |_| true), continues, "{then:?} at {now_ns}");
        }
    }
}
