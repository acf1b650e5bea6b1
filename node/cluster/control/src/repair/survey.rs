//! Builds the planner's cluster view from catalogue rows and shard reports.

use super::RepairController;
use super::copysets::CachedCopysets;
use crate::ControlError;
use crate::catalogue::view::{CatalogueView, Subset};
use crate::limits::{
    GROUPS_IN_WINDOW, GROUPS_PLANNED_MAX, HEAL_INTERVAL_IDLE, RETURN_TIMEOUT, TRANSFER_BACKOFF,
};
use crate::placement::{GroupView, NodeView, Step, View};
use crate::registry::reports::KnownNode;
use crate::repair::flapping::FlappingNodes;
use crate::repair::leader_zones::ReturnDelays;
use crate::repair::window::Window;
use crate::slices::Slices;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::{
    Generation, MemberId, MemberKind, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, ShardAddr, Slot,
};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;

/// State kept between planning rounds.
#[derive(Default)]
pub(crate) struct Survey {
    flapping: RefCell<FlappingNodes>,
    /// The replicas that log replicas have replaced.
    formers: RefCell<HashMap<PartitionId, FormerReplica>>,
    /// Members with a failed leadership transfer, and its time in milliseconds since the Unix epoch.
    unready: RefCell<HashMap<PartitionId, (MemberId, u64)>>,
    returns: RefCell<ReturnDelays>,
    pub(super) copysets: RefCell<Option<CachedCopysets>>,
    window: Cell<Window>,
    /// The groups that partial views must still pass over before the loop may rest.
    pub(super) unexamined: Cell<usize>,
    /// The versions of the cluster map and of the leader zones in the last view.
    examined_with: Cell<(u64, u64)>,
    /// Signalled when a step has completed.
    pub(super) step_completed: Notify,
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
struct FormerReplica {
    /// Its address, which a new catalogue leader does not know.
    place: Option<ShardAddr>,
    /// When its loss was detected, in milliseconds since the Unix epoch.
    lost_ms: u64,
}

/// The catalogue's applied slot and the cluster map version.
type InputVersion = (Slot, u64);

impl Survey {
    /// Starts a new term. Replicas lost long ago may have returned and been lost again under other leaders.
    pub(crate) fn begin(&self, now_ms: u64) {
        let expected_ms = RETURN_TIMEOUT.as_millis() as u64;
        let is_recent = |former: &FormerReplica| now_ms.saturating_sub(former.lost_ms) < expected_ms;
        self.formers.borrow_mut().retain(|_, former| is_recent(former));
        self.returns.take();
        self.copysets.take();
        self.examined_with.take();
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
    pub(super) fn record_failure(&self, step: &Step, now_ms: u64) {
        if let Step::Lead { partition, member } | Step::MoveLeader { partition, interim: member, .. } = *step
        {
            self.unready.borrow_mut().insert(partition, (member, now_ms));
        }
    }

    /// The replica that this group's log replica has replaced, if any.
    fn former(&self, row: &PartitionRow, now_ms: u64) -> Option<FormerReplica> {
        let has_log = row.replicas.iter().any(|descriptor| descriptor.kind == MemberKind::Log);
        let unknown = FormerReplica { place: None, lost_ms: now_ms };
        has_log.then(|| *self.formers.borrow_mut().entry(row.id).or_insert(unknown))
    }

    /// Whether nothing has changed since the cluster was last healthy. The last outstanding leader report counts as a
    /// change.
    pub(super) fn is_quiescent(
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
    pub(super) fn rest(&self, basis: InputVersion, now_ns: u64, groups: &[GroupView]) {
        let unreported = groups.iter().filter(|group| group.leader.is_none()).map(|group| group.id).collect();
        let until_ns = now_ns + HEAL_INTERVAL_IDLE.as_nanos() as u64;
        self.rest.replace(Some(IdleSurvey { basis, until_ns, unreported }));
    }
}

impl RepairController<'_> {
    /// The current views of all registered nodes.
    pub(crate) fn node_views(self) -> Vec<NodeView> {
        let nodes = self.reports.nodes(self.runtime.now_ns());
        nodes.into_iter().map(|known| self.node_view(known)).collect()
    }

    /// The planner's view of a node, downgraded if it is flapping.
    pub(crate) fn node_view(self, known: KnownNode) -> NodeView {
        let mut view = NodeView::from(known);
        if view.status == NodeStatus::Up {
            let mut flapping = self.survey.flapping.borrow_mut();
            (view.status, view.since_ms) = flapping.node_status(
                view.id,
                view.since_ms,
                self.control.now_ms(),
                (self.control.replace_after)(),
            );
        }
        view
    }

    /// The current cluster view. Omits groups without a table, which are being created or removed.
    pub(crate) async fn view(self) -> Result<View, ControlError> {
        // In this order, a step that ends meanwhile is in the list, in the rows, or in both.
        let in_flight = self.control.changes.steps();
        let (catalogue, slices) = (self.catalogue.view().await?, Slices::new(self.runtime));
        let (nodes, mut zones) = (self.node_views(), HashMap::new());
        let selected = self.select(&catalogue, &nodes, &in_flight).await;
        let (now_ms, survey) = (self.control.now_ms(), self.survey);
        let overdue_after = (self.control.replace_after)().saturating_add(RETURN_TIMEOUT);
        let steps: HashSet<PartitionId> = in_flight.iter().map(|step| step.partition()).collect();
        let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < TRANSFER_BACKOFF.as_millis() as u64;
        survey.unready.borrow_mut().retain(|_, (_, at_ms)| is_recent(*at_ms));
        // A new replica of these might crash its node too.
        let quarantined = self.control.quarantined();
        let is_up = |zone: &str| nodes.iter().any(|node| node.zone == zone && node.status == NodeStatus::Up);
        let mut group = |row: &PartitionRow| {
            let status = catalogue.status(row.table)?;
            let zone = zones
                .entry(row.table)
                .or_insert_with(|| catalogue.leader_zone(row.table, is_up).map(Rc::from));
            let known = self.reports.group(row.id).filter(|known| known.generation == row.generation);
            let is_held = self.control.changes.is_busy(row.id) && !steps.contains(&row.id);
            // A restored partition gets its other members before it serves requests.
            let grows = status == TableStatus::Creating && row.generation == Generation::WITH_CONTENT;
            let is_open = status == TableStatus::Active || grows;
            let former = survey.former(row, now_ms);
            let lost_for = former.map(|former| Duration::from_millis(now_ms.saturating_sub(former.lost_ms)));
            Some(GroupView {
                id: row.id,
                bytes: known.as_ref().map_or(0, |known| known.bytes),
                leader: known.as_ref().map(|known| known.leader),
                leader_zone: zone.clone().or_else(|| catalogue.ledger_zone(row).map(Rc::from)),
                is_return_delayed: false,
                needs_replica: known.as_ref().is_some_and(|known| known.needs_replica),
                traffic: known.map_or(0, |known| known.traffic),
                is_busy: !is_open || is_held || quarantined.contains(&row.id),
                unready: survey.unready.borrow().get(&row.id).map(|&(member, _)| member),
                former: former.and_then(|former| former.place),
                is_recent_loss: lost_for.is_some_and(|lost_for| lost_for < RETURN_TIMEOUT),
                is_overdue: lost_for.is_some_and(|lost_for| lost_for >= overdue_after)
                    || former.is_some_and(|former| self.is_wiped(row, former)),
                descriptors: row.replicas.clone(),
            })
        };
        let ids = selected.as_ref().unwrap_or(catalogue.ids(Subset::All));
        let mut groups: Vec<GroupView> = Vec::with_capacity(ids.len());
        slices.for_each(ids, |&id| groups.extend(catalogue.partition(id).and_then(&mut group))).await;
        drop(catalogue);
        let mut returns = survey.returns.take();
        returns.apply(&mut groups, &nodes, Duration::from_nanos(self.runtime.now_ns()), slices).await;
        survey.returns.replace(returns);
        let copysets = self.copysets(&nodes).await?;
        Ok(View { nodes, copysets, groups, is_partial: selected.is_some(), in_flight, now_ms })
    }

    /// Whether the shard of a replaced replica has returned without its data, so that waiting for it is pointless.
    fn is_wiped(self, row: &PartitionRow, former: FormerReplica) -> bool {
        // The row may list the log replica only after the shard is back.
        const ROW_DELAY_MS_MAX: u64 = 10_000;
        let has_replica =
            |node| row.replicas.iter().any(|one| one.kind == MemberKind::Storage && one.place.node == node);
        let held_it = |at: ShardAddr| former.place.map_or_else(|| !has_replica(at.node), |place| place == at);
        self.control.rejoins().has_lost_since(held_it, former.lost_ms.saturating_sub(ROW_DELAY_MS_MAX))
    }

    /// The groups for the next plan, or `None` if it can take all.
    async fn select(
        self,
        catalogue: &CatalogueView,
        nodes: &[NodeView],
        in_flight: &[Step],
    ) -> Option<BTreeSet<PartitionId>> {
        let (survey, slices) = (self.survey, Slices::new(self.runtime));
        let count = catalogue.ids(Subset::All).len();
        if count <= GROUPS_PLANNED_MAX {
            survey.unexamined.set(0);
            return None;
        }
        let versions = (self.reports.map().version, catalogue.leader_zone_changes);
        if survey.examined_with.replace(versions) != versions {
            survey.unexamined.set(count);
        }
        survey.unexamined.update(|left| left.saturating_sub(GROUPS_IN_WINDOW));
        let mut selected: BTreeSet<_> = in_flight.iter().map(Step::partition).collect();
        let returning: Vec<_> = survey.returns.borrow().waiting().take(GROUPS_IN_WINDOW).collect();
        let urgent = self.control.health().urgent();
        slices.for_each(returning.into_iter().chain(urgent), |id| selected.extend([id])).await;
        let not_up = nodes.iter().filter(|node| node.status != NodeStatus::Up);
        let may_lack: Vec<_> = not_up.map(|node| Subset::Node(node.id)).chain([Subset::Short]).collect();
        let mut window = survey.window.take();
        for subsets in [&may_lack[..], &[Subset::All]] {
            window.advance(catalogue, subsets, GROUPS_IN_WINDOW, &mut selected, slices).await;
        }
        survey.window.set(window);
        Some(selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::ShardId;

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
        let (moved, log) = (descriptor(4, 4, MemberKind::Storage), descriptor(5, 5, MemberKind::Log));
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
        let (log, moved) = (descriptor(4, 4, MemberKind::Log), descriptor(5, 5, MemberKind::Log));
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
        let (survey, basis) = (Survey::default(), (Slot(9), 1));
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
