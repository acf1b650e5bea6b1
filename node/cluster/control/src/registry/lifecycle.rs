//! Node states: persisted on each change, driven by heartbeats, timeouts and operators.

use crate::catalogue::Tenure;
use crate::error::ControlError;
use crate::limits::{NODE_CHECK_INTERVAL, NODE_DOWN_AFTER, NODE_SUSPECT_AFTER};
use crate::placement::is_full;
use crate::registry::NodeController;
use crate::state::reports::{KnownNode, lists};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::NodeRow;
use evenkeel_model::{NodeId, NodeStatus};
use evenkeel_partition::ReadError;
use evenkeel_wire::drain::check_drain;
use evenkeel_wire::message::{ClusterMap, NodeChange, ShardHealth, ShardReport, ShardReportAck};
use std::rc::Rc;

impl NodeController<'_> {
    /// See [`crate::Control::on_report`].
    pub(crate) async fn on_report(
        self,
        report: &ShardReport,
        health: &ShardHealth,
    ) -> Result<ShardReportAck, ControlError> {
        let tenure = self.catalogue.tenure()?;
        self.check_ready(tenure)?;
        let id = report.place.node;
        let state = self.reports.recorded_state(id);
        if state == Some(NodeStatus::Gone) {
            return Err(match self.reports.successor(id) {
                Some(successor) => ControlError::Replaced { node: id, successor },
                None => ControlError::Removed(id),
            });
        }
        let mut is_listed = true;
        for group in &report.changed {
            // Child partitions have leaders before they have rows.
            let is_awaited = self.control.splits.is_awaited(group.partition);
            // No row needs updating if the partition is gone or has another generation.
            let listed = match self.catalogue.partition_row(group.partition).await? {
                Some(row) => row.generation != group.generation || lists(&row, &group.descriptors),
                None => !is_awaited,
            };
            self.reports.record_group(group, listed);
            is_listed &= listed;
        }
        self.control.health.insert(report.place, health, self.runtime.now_ns());
        self.reports.on_report(report, self.runtime.now_ns());
        if state == Some(NodeStatus::Joining) {
            self.persist_node_states(tenure, &[id]).await?;
        }
        let map = self.reports.map();
        let is_new = map.version != report.map_version;
        let upto = if is_listed { report.upto } else { 0 };
        Ok(ShardReportAck { upto, map: is_new.then(|| ClusterMap::clone(&map)) })
    }

    /// Checks that this member accepts heartbeats in this tenure.
    ///
    /// # Errors
    /// It leads, but does not know the nodes yet.
    pub(crate) fn check_ready(self, tenure: Tenure) -> Result<(), ControlError> {
        if !self.reports.is_for_tenure(tenure) {
            return Err(ReadError::NotLeader(Box::new(self.catalogue.partition().redirect())).into());
        }
        Ok(())
    }

    /// Starts accepting heartbeats, with the nodes in the catalogue.
    pub(crate) fn begin_reports(self, tenure: Tenure, rows: Vec<NodeRow>) {
        self.reports.begin(tenure, rows, self.runtime.now_ns());
        self.rebuild_map();
        let control = Rc::clone(self.control);
        self.runtime.spawn(async move {
            let _end = control.begin_work();
            control.registry().track_node_states(tenure).await;
        });
    }

    /// Persists node state changes until the tenure ends.
    async fn track_node_states(self, tenure: Tenure) {
        let recording = self.control.retry();
        while !self.control.is_closing() && self.catalogue.check(tenure).is_ok() {
            let nodes: Vec<NodeId> =
                self.reports.nodes(self.runtime.now_ns()).iter().map(|node| node.row.id).collect();
            let recorded = self.persist_node_states(tenure, &nodes).await;
            recording.record(&recorded.map_err(|error| format!("recording node states: {error}")));
            self.rebuild_map();
            let began_ns = self.runtime.now_ns();
            if self.catalogue.sleep_while_leading(NODE_CHECK_INTERVAL).await {
                return;
            }
            let now_ns = self.runtime.now_ns();
            if now_ns - began_ns >= NODE_SUSPECT_AFTER.as_nanos() as u64 {
                self.reports.reset_timeouts(now_ns);
            }
        }
    }

    /// Persists the state changes of these nodes.
    async fn persist_node_states(self, tenure: Tenure, nodes: &[NodeId]) -> Result<(), ControlError> {
        let next = |id: &NodeId| self.reports.next_node_state(*id, self.runtime.now_ns());
        if !nodes.iter().any(|id| next(id).is_some()) {
            return Ok(());
        }
        let lock = self.catalogue.lock().await?;
        self.catalogue.check(tenure)?;
        for id in nodes {
            let known = self.reports.node(*id, self.runtime.now_ns());
            // Another task may have written it meanwhile.
            let Some((life, KnownNode { row, silent_ns, .. })) = next(id).zip(known) else { continue };
            match life {
                NodeStatus::Down => {
                    tracing::warn!("node {id} is down: no heartbeat for {} s", silent_ns / 1_000_000_000);
                }
                _ => tracing::info!("node {id} is {life}"),
            }
            self.put_node(lock.tenure, NodeRow { life, since_ms: self.control.now_ms(), ..row }).await?;
        }
        Ok(())
    }

    /// Writes a node's row and publishes it to the shards.
    pub(crate) async fn put_node(self, tenure: Tenure, row: NodeRow) -> Result<(), ControlError> {
        self.catalogue.put_node(tenure, &row).await?;
        self.reports.record_node(row);
        self.rebuild_map();
        Ok(())
    }

    fn rebuild_map(self) {
        let holders = self.catalogue.partition().redirect().members.addresses;
        self.reports.rebuild_map(holders, self.runtime.now_ns());
    }

    /// See [`crate::Control::change_node`].
    pub(crate) async fn change_node(self, id: NodeId, change: NodeChange) -> Result<(), ControlError> {
        self.check_ready(self.catalogue.tenure()?)?;
        let lock = self.catalogue.lock().await?;
        self.check_ready(lock.tenure)?;
        if change == NodeChange::Remove {
            // The lock prevents a concurrent removal that would make this node necessary.
            self.check_removal(lock.tenure, id).await?;
        }
        let known = self.reports.node(id, self.runtime.now_ns());
        let row = known.ok_or(ControlError::NodeNotFound(id))?.row;
        let life = match change {
            NodeChange::Remove => NodeStatus::Gone,
            _ if row.life == NodeStatus::Gone => return Err(ControlError::Removed(id)),
            NodeChange::Drain => NodeStatus::Draining,
            // If it is not up, heartbeats will soon show that.
            NodeChange::KeepOn if row.life == NodeStatus::Draining => NodeStatus::Up,
            NodeChange::KeepOn => row.life,
        };
        if life == row.life {
            return Ok(());
        }
        tracing::info!("node {id} is {life}");
        self.put_node(lock.tenure, NodeRow { life, since_ms: self.control.now_ms(), ..row }).await
    }

    /// See [`crate::Control::drain_nodes`].
    pub(crate) async fn drain_nodes(self, ids: &[NodeId]) -> Result<(), ControlError> {
        // The lock prevents two drains from each counting on the other's node.
        let lock = self.catalogue.lock().await?;
        let state = self.control.health().describe_cluster().await?;
        self.check_ready(lock.tenure)?;
        let known = self.reports.nodes(self.runtime.now_ns());
        let since_ms = self.control.now_ms();
        let full = known.iter().filter(|node| node.shards.iter().all(is_full)).map(|node| node.row.id);
        check_drain(&state, &Vec::from_iter(full), ids).map_err(ControlError::Invalid)?;
        let rows: Vec<NodeRow> = known
            .into_iter()
            .filter(|node| ids.contains(&node.row.id) && node.row.life != NodeStatus::Draining)
            .map(|node| NodeRow { life: NodeStatus::Draining, since_ms, ..node.row })
            .collect();
        if rows.is_empty() {
            return Ok(());
        }
        self.catalogue.put_nodes(lock.tenure, &rows).await?;
        for row in rows {
            tracing::info!("node {} is {}", row.id, row.life);
            self.reports.record_node(row);
        }
        self.rebuild_map();
        Ok(())
    }

    /// Checks whether a node may be permanently removed.
    async fn check_removal(self, tenure: Tenure, id: NodeId) -> Result<(), ControlError> {
        let known = self.reports.node(id, self.runtime.now_ns());
        let known = known.ok_or(ControlError::NodeNotFound(id))?;
        if known.status == NodeStatus::Gone {
            return Ok(());
        }
        self.control.health().until_reported().await;
        let copies = self.control.health().replicas_on(id).await?;
        self.catalogue.check(tenure)?;
        // A draining node is never marked as down.
        let is_down =
            known.status == NodeStatus::Down || known.silent_ns >= NODE_DOWN_AFTER.as_nanos() as u64;
        let reason = if copies.all > 0 && !is_down {
            format!(
                "it holds {}; run `evenkeel node drain {id}` to move its replicas to other nodes",
                count(copies.all, "replica", "replicas")
            )
        } else if copies.all == 0 && self.control.backups().awaits_archive(&known) {
            format!("it may have writes that the archive lacks; run `evenkeel node drain {id} --wait`")
        } else if copies.last > 0 {
            format!(
                "it holds the last replica of {}; bring the node back, or delete the affected tables",
                count(copies.last, "partition", "partitions")
            )
        } else if copies.deciding > 0 {
            format!(
                "{} would permanently lose quorum; bring the node back, or delete the affected tables",
                count(copies.deciding, "partition", "partitions")
            )
        } else {
            return Ok(());
        };
        Err(ControlError::NodeInUse { node: id, reason })
    }
}

fn count(number: u64, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}
