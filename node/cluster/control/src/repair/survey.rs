//! Builds the planner's cluster view from catalogue rows and shard reports.

use crate::catalogue::view::{CatalogueView, Subset};
use crate::error::ControlError;
use crate::limits::{GROUPS_IN_WINDOW, GROUPS_PLANNED_MAX, RETURN_TIMEOUT, TRANSFER_BACKOFF};
use crate::placement::{GroupView, NodeView, Step, View};
use crate::repair::RepairController;
use crate::slices::Slices;
use crate::state::reports::KnownNode;
use crate::state::survey::FormerReplica;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{PartitionRow, TableStatus};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::{Generation, MemberKind, NodeStatus, PartitionId, ShardAddr};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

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
        let catalogue = self.catalogue.view().await?;
        let slices = Slices::new(self.runtime);
        let nodes = self.node_views();
        let mut zones = HashMap::new();
        let selected = self.select(&catalogue, &nodes, &in_flight).await;
        let now_ms = self.control.now_ms();
        let survey = self.survey;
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
        let joining = survey.joining.borrow_mut().waiting(self.runtime.now_ns());
        Ok(View { nodes, copysets, groups, is_partial: selected.is_some(), in_flight, joining, now_ms })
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
        let survey = self.survey;
        let slices = Slices::new(self.runtime);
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
        let mut selected: BTreeSet<_> = in_flight.iter().map(Step::partition).collect_by_insert();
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
