//! Drops the groups of deleted tables. A majority of each group is dropped before the table disappears, and the rest
//! when their nodes return.
//!
//! No other task creates or changes members meanwhile: creation and repair of the group stop first.
//!
//! Without a majority the group has no leader, so its remaining replicas serve nothing. Its row stays in the catalogue,
//! without a table, until the last replica is dropped, so unreachable replicas are not leaked. Replicas on a lost node
//! are not awaited: if the node does return, it drops them itself ([`orphans`](crate::agent::orphans)).
//!
//! The children of a splitting partition are dropped too. They have no rows yet, but the parent's row lists them.

use crate::catalogue::Tenure;
use crate::control::{Control, controller};
use crate::error::{ControlError, StepError, waiting};
use crate::groups::reconfiguration::GroupGuard;
use crate::groups::{is_newer, members_of};
use crate::limits::GROUPS_AT_ONCE;
use crate::placement::NodeView;
use crate::state::background_task::BackgroundTask;
use evenkeel_host::join::all;
use evenkeel_model::catalogue::{
    PartitionRow, TableRow, partition_key, recovery_key, removed_nodes, security_key, table_key,
    table_security_name, told_key,
};
use evenkeel_model::{MemberId, NodeId, PartitionId};
use std::collections::HashSet;
use std::rc::Rc;

/// Progress of dropping groups.
#[derive(Default)]
struct DropProgress {
    /// The fully dropped groups.
    whole: Vec<PartitionId>,
    /// Why some other group is not fully dropped.
    left: Option<StepError>,
    /// Whether a group has not lost its majority yet.
    is_alive: bool,
}

controller! {
    /// Drops the replicas of deleted tables.
    fn cleanup() -> CleanupController { sweeping: BackgroundTask }
}

impl CleanupController<'_> {
    /// Drops the groups of a table, and then the table. Fails as long as a group has not lost its majority.
    pub(super) async fn remove_table(self, tenure: Tenure, table: &TableRow) -> Result<(), StepError> {
        self.control.replicas().forget(tenure, table).await?;
        if self.control.streams().keep_remnant(tenure, table).await? {
            return Ok(());
        }
        // Reread the rows: a node may have been replaced since the deletion began.
        let rows = self.catalogue.partitions_of(table).await?;
        let (rows, _holds) = self.lock_groups(tenure, rows).await?;
        let dropped = self.drop_groups(tenure, rows).await?;
        let is_left = dropped.left.is_some();
        if let Some(error) = dropped.left.filter(|_| dropped.is_alive) {
            return Err(error);
        }
        // First, because a policy would apply to the next table of this name.
        for setting in self.catalogue.security_rows(&table_security_name(table.id, "")).await? {
            self.catalogue.delete(tenure, security_key(&setting.name)).await?;
        }
        let partitions = dropped.whole.iter().map(|&id| partition_key(id));
        let recovery = self.catalogue.recovery(table.id).await?.map(|_| recovery_key(table.id));
        let keys = [table_key(&table.name), told_key(table.id)].into_iter().chain(recovery).chain(partitions);
        let mut removed = all(keys.map(|key| self.catalogue.delete(tenure, key))).await.into_iter();
        // Once the table's row is gone, its name may be given to another table. So the groups' rows must not make this
        // step fail and run again.
        removed.next().expect("the table's row has a result")?;
        if is_left || removed.any(|removed| removed.is_err()) {
            self.sweep_in_background(tenure);
        }
        Ok(())
    }

    /// Drops what is left of groups without a table, until nothing is left.
    pub(crate) fn sweep_in_background(self, tenure: Tenure) {
        let work = move |control: Rc<Control>| async move {
            control.with_backoff(control.cleanup().sweep(tenure)).await
        };
        self.control.background_task(
            tenure,
            |control| control.cleanup().sweeping,
            "dropping replicas of deleted tables",
            work,
        );
    }

    async fn sweep(self, tenure: Tenure) -> Result<(), StepError> {
        let mut orphans = self.orphans().await?;
        let mut last = Ok(());
        while !orphans.is_empty() {
            let rest = orphans.split_off(GROUPS_AT_ONCE.min(orphans.len()));
            let (rows, _holds) = match self.lock_groups(tenure, std::mem::replace(&mut orphans, rest)).await {
                Ok(seized) => seized,
                Err(error @ StepError::Catalogue(_)) => return Err(error),
                Err(error) => {
                    last = Err(error);
                    continue;
                }
            };
            let dropped = self.drop_groups(tenure, rows).await?;
            let keys = dropped.whole.into_iter().map(partition_key);
            let removed = all(keys.map(|key| self.catalogue.delete(tenure, key))).await;
            removed.into_iter().collect::<Result<(), _>>()?;
            last = dropped.left.map_or(last, Err);
        }
        last
    }

    /// The partitions whose tables are gone. Takes the catalogue lock, because a table being created has partition rows
    /// before its own row.
    pub(crate) async fn orphans(self) -> Result<Vec<PartitionRow>, ControlError> {
        let _lock = self.catalogue.lock().await?;
        self.catalogue.partitions_without_table().await
    }

    /// Nodes that are permanently gone, with all their data.
    pub(super) async fn gone(self) -> Result<HashSet<NodeId>, ControlError> {
        Ok(removed_nodes(&self.catalogue.nodes().await?).into_iter().collect())
    }

    /// Locks groups against membership changes until the returned guards are dropped. The returned rows list the latest
    /// known members.
    async fn lock_groups(
        self,
        tenure: Tenure,
        mut rows: Vec<PartitionRow>,
    ) -> Result<(Vec<PartitionRow>, Vec<GroupGuard>), StepError> {
        let mut holds = Vec::with_capacity(rows.len());
        // All at once: each may take a moment to end.
        for row in &rows {
            self.control.changes.stop(row.id);
        }
        for row in &mut rows {
            let Some(hold) = self.control.groups().hold(row.id, None) else {
                return Err(waiting(row, "its membership is changing"));
            };
            holds.push(hold);
            // A replica dropped now must not be recreated.
            let unmade = std::mem::take(&mut row.unmade);
            if !unmade.is_empty() {
                self.control.groups().mark_created(tenure, row.id, &unmade).await?;
            }
            let known = self.reports.group(row.id).filter(|known| known.generation == row.generation);
            if let Some(known) = known.filter(|known| is_newer(&known.descriptors, &row.replicas)) {
                self.control.groups().follow(tenure, row, known.descriptors.clone()).await?;
                row.replicas = known.descriptors;
            }
        }
        Ok((rows, holds))
    }

    /// Whether a node's replicas are rebuilt elsewhere, because it is permanently gone or has been down too long.
    pub(crate) fn is_abandoned(self, node: &NodeView) -> bool {
        node.is_abandoned(self.control.now_ms(), (self.control.replace_after)().as_millis() as u64)
    }

    /// All nodes treated as lost.
    pub(crate) fn abandoned(self) -> HashSet<NodeId> {
        self.control
            .repair()
            .node_views()
            .iter()
            .filter(|node| self.is_abandoned(node))
            .map(|node| node.id)
            .collect()
    }

    /// Drops the members of groups, all at the same time.
    async fn drop_groups(
        self,
        tenure: Tenure,
        rows: Vec<PartitionRow>,
    ) -> Result<DropProgress, ControlError> {
        let gone = self.gone().await?;
        let rows: Vec<Rc<PartitionRow>> = rows.into_iter().map(Rc::new).collect();
        let present =
            rows.iter().flat_map(members_of).filter(|(_, descriptor)| !gone.contains(&descriptor.place.node));
        let drop = move |control: Rc<Control>, row: Rc<PartitionRow>, descriptor| async move {
            control.groups().drop_member(tenure, &row, &descriptor).await
        };
        let mut left = self.control.groups().for_members(present, drop).await;
        let abandoned = self.abandoned();
        let mut dropped = DropProgress::default();
        for row in rows {
            let mut left = left.remove(&row.id).unwrap_or_default();
            // Members that the row did not list are not dropped yet.
            let has_others = left.iter().any(|(_, error)| matches!(error, StepError::Waiting(_)));
            let is_alive = has_others || left.len() * 2 >= row.replicas.len();
            // A majority could return and resume, so wait for it even on lost nodes.
            let is_awaited = |member: MemberId| {
                let mut descriptors = row.replicas.iter();
                is_alive
                    || !descriptors.any(|descriptor| {
                        descriptor.member == member && abandoned.contains(&descriptor.place.node)
                    })
            };
            left.retain(|(member, _)| is_awaited(*member));
            dropped.is_alive |= is_alive;
            match left.pop() {
                None => dropped.whole.push(row.id),
                Some((_, error)) => dropped.left = Some(error),
            }
        }
        Ok(dropped)
    }
}
