//! The node registry: registration, disk identity and node replacement.

mod enrollment;
pub(crate) mod lifecycle;
pub(crate) mod rejoin;
pub(crate) mod retirement;

use crate::catalogue::Tenure;
use crate::control::controller;
use crate::error::{ControlError, StepError};
use crate::limits::GROUPS_AT_ONCE;
use crate::nodes::address_of;
use crate::placement::{NodeView, ShardLoad};
use evenkeel_host::Runtime;
use evenkeel_host::join::at_most;
use evenkeel_model::catalogue::{NodeRow, PartitionRow, removed_nodes};
use evenkeel_model::{NodeId, NodeStatus, PartitionId, ShardAddr, ShardId};
use evenkeel_wire::message::{ArchivedRegisterNode, NodeAddress, is_encrypted_store};
use std::collections::HashSet;
use std::rc::Rc;

controller! {
    /// Registers nodes and tracks their states.
    fn registry() -> NodeController {}
}

impl NodeController<'_> {
    /// See [`crate::Control::register_node`].
    pub(crate) async fn register_node(self, request: &ArchivedRegisterNode) -> Result<(), ControlError> {
        let NodeAddress { id, zone, host, port_base, shards } = (&request.node).into();
        // The node archives nothing until a survey has told it the timeline.
        self.control.backups().request_survey();
        let store = u128::from(request.store);
        let replaces = request.replaces.as_ref().map(NodeId::from);
        let lock = self.catalogue.lock().await?;
        let rows = self.catalogue.nodes().await?;
        if let Some(successor) = rows.iter().find(|successor| successor.replaces == Some(id)) {
            return Err(ControlError::Replaced { node: id, successor: successor.id });
        }
        let present = rows.iter().find(|present| present.id == id);
        if present.is_some_and(|present| present.life == NodeStatus::Gone) {
            return Err(ControlError::Removed(id));
        }
        // Shards are never removed, so a disk with fewer is incomplete or stale.
        if present.is_some_and(|present| present.store != store || present.shards > shards) {
            return Err(ControlError::OtherDisk(id));
        }
        if present.is_none() && !is_encrypted_store(store) {
            let members = encryption_of(&rows);
            if !members.is_empty() && members.iter().all(|&(_, is_encrypted)| is_encrypted) {
                return Err(ControlError::PlaintextNode(id));
            }
        }
        // A replacement is permanent, also if the configuration no longer mentions it.
        let replaces =
            replaces.or(present.and_then(|row| row.replaces)).or(self.predecessor(id, &zone).await?);
        let (life, since_ms) = match present {
            Some(present) => (present.life, present.since_ms),
            None if self.reports.has_reported(id, shards) => (NodeStatus::Up, self.control.now_ms()),
            None => (NodeStatus::Joining, self.control.now_ms()),
        };
        let is_ignored = self.runtime.mutant_enabled(crate::mutants::ADDED_SHARDS_IGNORED);
        let shards = present.filter(|_| is_ignored).map_or(shards, |present| present.shards);
        let row = NodeRow { id, zone, host, port_base, shards, store, replaces, life, since_ms };
        if present.is_some_and(|present| present.shards < shards) {
            self.reports.record_new_shards(id, self.runtime.now_ns());
        }
        if present != Some(&row) {
            self.put_node(lock.tenure, row.clone()).await?;
            self.control.nodes.learn(address_of(&row));
            self.take_over_in_background(lock.tenure, row.clone());
            // A heartbeat during that write found no row. The node is about to report ready, so new tables must use it.
            if life == NodeStatus::Joining && self.reports.has_reported(id, shards) {
                self.put_node(lock.tenure, NodeRow { life: NodeStatus::Up, ..row }).await?;
            }
        }
        Ok(())
    }

    /// See [`crate::Control::node_encryption`].
    pub(crate) async fn node_encryption(self) -> Result<Vec<(u32, bool)>, ControlError> {
        Ok(encryption_of(&self.catalogue.nodes().await?))
    }

    /// All nodes as they are now, for the placement of new partitions.
    pub(crate) async fn nodes_to_place_on(self) -> Result<Vec<NodeView>, ControlError> {
        let rows = self.catalogue.nodes().await?;
        let now_ns = self.runtime.now_ns();
        let view = |node: NodeAddress| {
            if let Some(known) = self.reports.node(node.id, now_ns) {
                return self.control.repair().node_view(known);
            }
            // No heartbeat has arrived yet, or the configuration lists an unregistered node.
            let is_replaced = rows.iter().any(|successor| successor.replaces == Some(node.id));
            let row = rows.iter().find(|row| row.id == node.id).filter(|_| !is_replaced);
            let status = row.map_or(NodeStatus::Joining, |row| row.life);
            NodeView {
                id: node.id,
                zone: node.zone,
                shards: vec![ShardLoad::default(); node.shards.into()],
                status: if is_replaced { NodeStatus::Gone } else { status },
                since_ms: 0,
            }
        };
        Ok(self.control.nodes.all().into_iter().map(view).collect())
    }

    /// Swaps a node in for its predecessor in every group.
    pub(crate) fn take_over_in_background(self, tenure: Tenure, node: NodeRow) {
        let Some(old) = node.replaces else { return };
        let node = Rc::new(node);
        self.control.in_background(tenure, format!("node {} replaces node {old}", node.id), move |control| {
            let node = Rc::clone(&node);
            async move { control.with_backoff(control.registry().take_over(tenure, old, &node)).await }
        });
    }

    async fn take_over(self, tenure: Tenure, old: NodeId, node: &NodeRow) -> Result<(), StepError> {
        if self.reports.recorded_state(node.id) == Some(NodeStatus::Gone) {
            // Repair rebuilds the replicas of both nodes.
            return Ok(());
        }
        let orphans: HashSet<PartitionId> =
            self.control.cleanup().orphans().await?.iter().map(|row| row.id).collect();
        // Partitions without a table need no new member: the lost disk has taken theirs with it.
        let mut rows = self.catalogue.partitions_on(old).await?;
        rows.retain(|row| !orphans.contains(&row.id));
        let groups = rows.iter().map(|row| self.replace_predecessor(tenure, row, old, node));
        let mut waits = Ok(());
        for taken in at_most(GROUPS_AT_ONCE, groups).await {
            match taken {
                Err(error @ StepError::Catalogue(_)) => return Err(error),
                // One blocked group delays no other.
                Err(error) => waits = Err(error),
                Ok(()) => {}
            }
        }
        waits
    }

    /// Swaps a node in for its predecessor in one group, if that has a member there.
    async fn replace_predecessor(
        self,
        tenure: Tenure,
        row: &PartitionRow,
        old: NodeId,
        node: &NodeRow,
    ) -> Result<(), StepError> {
        let lost = row.replicas.iter().copied().find(|descriptor| descriptor.place.node == old);
        let Some(lost) = lost else { return Ok(()) };
        self.catalogue.check(tenure)?;
        let to = ShardAddr { node: node.id, shard: ShardId(lost.place.shard.0 % node.shards.max(1)) };
        self.control.groups().replace(tenure, row, lost, to).await
    }
}

/// The nodes that were neither removed nor replaced, and whether each is encrypted.
fn encryption_of(rows: &[NodeRow]) -> Vec<(u32, bool)> {
    let removed = removed_nodes(rows);
    let current = rows.iter().filter(|row| !removed.contains(&row.id));
    current.map(|row| (row.id.0, is_encrypted_store(row.store))).collect()
}
