//! Runs the real control plane against a simulated cluster of any size, on virtual time.
//!
//! The controllers, the planner and the row encoding are the production code. Nodes, their replication groups and the
//! catalogue's storage are models. A failed check is returned as text.

mod cluster;
pub(crate) mod host;
#[cfg(test)]
mod tests;

use crate::control::Control;
use crate::error::ControlError;
use crate::host::DynRuntime;
use crate::limits::{HEAL_INTERVAL_IDLE, NODE_DOWN_AFTER};
use crate::nodes::Nodes;
use crate::placement::{Copysets, place};
use crate::state::reports::lists;
use cluster::Cluster;
pub use cluster::Shape;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::{
    self, PartitionRow, SettingsAckRow, TableRow, node_key, partition_key, table_key, told_key,
};
use evenkeel_model::{ClusterId, NodeId, NodeStatus, PartitionId, ShardAddr, TableId};
use host::{Clock, Host};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

const SECOND_NS: u64 = 1_000_000_000;
/// A table has one partition per shard, but at least this many.
const TABLE_PARTITIONS_MIN: usize = 60;
/// After a failure, leaders create log replicas this many seconds later.
const LOG_REPLICAS_AFTER_S: u64 = 4;
/// A cluster without a step for this many seconds has settled.
const SETTLED_AFTER_S: u64 = HEAL_INTERVAL_IDLE.as_secs() + 5;
/// A scenario fails if no step completes for this many seconds beyond the grace period.
const STALLED_AFTER_S: u64 = 600;
/// An added node must receive this share of the average in its zone, in percent.
const FILLED_PERCENT: u64 = 75;

/// The cost of one scenario.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Cost {
    /// Simulated seconds from the event until the cluster had healed or was balanced.
    pub done_s: u64,
    /// Simulated seconds in all.
    pub simulated_s: u64,
    /// CPU time of the control plane, including the models' responses to its calls.
    pub cpu: Duration,
    /// Storage replicas rebuilt or moved.
    pub transfers: u64,
    /// Catalogue rows decoded.
    pub rows_decoded: u64,
}

/// A control plane and its cluster.
pub struct Simulation {
    shape: Shape,
    clock: Clock,
    host: Rc<Host>,
    cluster: Rc<RefCell<Cluster>>,
    control: Rc<Control>,
    cpu_time: fn() -> Duration,
    cost: Cost,
    /// Keeps simulated failures out of the log.
    _quiet: DefaultGuard,
}

/// Counts the rows decoded for one membership change, including the plans and censuses that follow it.
pub fn rows_decoded_for_one_change(partitions: u64) -> Result<u64, String> {
    let transfer = Duration::ZERO;
    let replace_after = Duration::ZERO;
    let shape = Shape { nodes: 3, zones: 3, shards: 1, partitions, transfer, replace_after };
    let mut simulation = Simulation::new(shape, Duration::default);
    simulation.start()?;
    simulation.settle()?;
    simulation.control.take_rows_decoded();
    simulation.cluster.borrow_mut().renew_follower(PartitionId(partitions));
    simulation.pass(SETTLED_AFTER_S);
    Ok(simulation.finish()?.rows_decoded)
}

impl Simulation {
    /// Places the partitions and writes the catalogue. `cpu_time` reads the CPU clock of this thread.
    ///
    /// # Panics
    /// With fewer than three zones, a zone without a node, or no shards.
    pub fn new(shape: Shape, cpu_time: fn() -> Duration) -> Simulation {
        assert!(shape.zones >= 3 && shape.nodes >= shape.zones && shape.shards > 0, "{shape:?}");
        let clock = Clock::new();
        let mut cluster = Cluster::new(shape, clock.clone());
        let rows: Vec<_> =
            (0..shape.nodes).map(|at| cluster.add_node(at % shape.zones, NodeStatus::Up)).collect();
        let nodes = cluster.views();
        let copysets = Copysets::new(&nodes);
        let own =
            PartitionRow::catalogue(place(&nodes, &copysets, TableId::CATALOGUE, 0, 1).remove(0).replicas);
        cluster.add_group(&own);
        let host = Rc::new(Host::new(clock.clone(), own));
        for row in &rows {
            host.preload(&node_key(row.id), &row.to_attributes());
        }
        let table_size = TABLE_PARTITIONS_MIN.max(nodes.len() * usize::from(shape.shards));
        for (id, first) in (1..).zip((1..=shape.partitions).step_by(table_size)) {
            let table = TableRow::new(TableId(id), format!("table{id}"), catalogue::schema());
            host.preload(&table_key(&table.name), &table.to_attributes());
            let ack = SettingsAckRow { table: table.id, version: table.version };
            host.preload(&told_key(table.id), &ack.to_attributes());
            let count = table_size.min((shape.partitions - first + 1) as usize);
            for row in place(&cluster.views(), &copysets, table.id, first, count) {
                host.preload(&partition_key(row.id), &row.to_attributes());
                cluster.add_group(&row);
            }
        }
        let cluster = Rc::new(RefCell::new(cluster));
        let control = Control::on(
            DynRuntime::new(clock.clone()),
            (host.clone(), host.clone()),
            cluster.clone(),
            Rc::new(Nodes::new(Vec::new(), Vec::new())),
            // No node has this address, so the control plane survives every failure.
            ShardAddr::default(),
            ClusterId::default(),
            Box::new(move || shape.replace_after),
        );
        Simulation {
            shape,
            clock,
            host,
            cluster,
            control: Rc::new(control),
            cpu_time,
            cost: Cost::default(),
            _quiet: set_default(NoSubscriber::new()),
        }
    }

    /// Starts the control plane, as after an election, and runs it for ten seconds.
    pub fn start(&mut self) -> Result<Cost, String> {
        self.clock.spawn(Rc::clone(&self.control).run());
        self.heal()?;
        self.pass(NODE_DOWN_AFTER.as_secs().saturating_sub(self.cost.simulated_s));
        self.finish()
    }

    /// Stops one node for good, and waits until its replicas are rebuilt.
    pub fn lose_node(&mut self) -> Result<Cost, String> {
        self.fail(&[NodeId(1)])?;
        self.heal()?;
        self.finish()
    }

    /// Stops all nodes of a zone for good, and waits until their replicas are rebuilt. Without a spare zone, as many
    /// empty nodes join after the grace period.
    pub fn lose_zone(&mut self) -> Result<Cost, String> {
        let zone = self.shape.zones - 1;
        let lost = self.cluster.borrow().running_in(zone);
        self.fail(&lost)?;
        if self.shape.zones == 3 {
            self.pass(self.shape.replace_after.as_secs());
            self.check_census()?;
            self.join(lost.iter().map(|_| zone))?;
        }
        self.heal()?;
        self.finish()
    }

    /// Adds empty nodes to the zones in turn, and waits until they have their share and nothing moves any more.
    pub fn add_nodes(&mut self, count: u32) -> Result<Cost, String> {
        let zones = self.shape.zones;
        let added = self.join((0..count).map(|at| at % zones))?;
        self.run_until("the new nodes are not filled", |this| {
            added.iter().all(|&id| this.cluster.borrow().has_share(id, FILLED_PERCENT))
        })?;
        self.settle()?;
        self.finish()
    }

    fn fail(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        self.cluster.borrow_mut().stop(nodes);
        self.pass(LOG_REPLICAS_AFTER_S);
        self.cluster.borrow_mut().add_log_replicas(&self.control.reports.map());
        self.pass(NODE_DOWN_AFTER.as_secs() + 2 - LOG_REPLICAS_AFTER_S);
        let state = |id| self.control.reports.node(id, self.clock.now_ns()).map(|node| node.status);
        match nodes.iter().find(|&&id| state(id) != Some(NodeStatus::Down)) {
            Some(id) => Err(format!("node {id} was not declared down in time")),
            None => Ok(()),
        }
    }

    fn join(&mut self, zones: impl Iterator<Item = u32>) -> Result<Vec<NodeId>, String> {
        let rows: Vec<_> =
            zones.map(|zone| self.cluster.borrow_mut().add_node(zone, NodeStatus::Joining)).collect();
        self.call(async move |control| {
            let lock = control.catalogue.lock().await?;
            for row in &rows {
                control.registry().put_node(lock.tenure, row.clone()).await?;
            }
            Ok(rows.iter().map(|row| row.id).collect())
        })
    }

    /// Runs until every partition has three replicas, in fact and in the census.
    fn heal(&mut self) -> Result<(), String> {
        self.run_until("replicas are missing", |this| {
            this.control.overview().is_some_and(|overview| overview.copies_missing == 0)
                && this.cluster.borrow().census() == [0, 0, 0, this.shape.partitions + 1]
        })?;
        self.cost.done_s = self.cost.simulated_s;
        Ok(())
    }

    fn settle(&mut self) -> Result<(), String> {
        self.run_until("the cluster does not settle", |this| {
            this.idle_s() >= SETTLED_AFTER_S && this.control.changes.steps().is_empty()
        })?;
        self.cost.done_s = self.cost.simulated_s.saturating_sub(self.idle_s());
        Ok(())
    }

    /// Seconds of this scenario since the last completed command.
    fn idle_s(&self) -> u64 {
        ((self.clock.now_ns() - self.cluster.borrow().last_command_ns) / SECOND_NS).min(self.cost.simulated_s)
    }

    fn run_until(&mut self, failure: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        let idle_s_max = STALLED_AFTER_S + (self.shape.replace_after + self.shape.transfer).as_secs();
        while !is_done(self) {
            let commands = self.cluster.borrow().commands;
            // That many would move every replica and every leader twice.
            if self.idle_s() > idle_s_max || commands > 8 * (self.shape.partitions + 1) {
                let seconds = self.cost.simulated_s;
                let waiting = self.control.reports.waiting();
                return Err(format!(
                    "{failure} after {seconds} s and {commands} commands; blocked: {waiting:?}"
                ));
            }
            self.pass(1);
        }
        Ok(())
    }

    /// Lets time pass. The nodes send their heartbeats in turn, spread over each second.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let from_ns = self.clock.now_ns();
            let count = self.cluster.borrow().node_count();
            for id in 1..=count {
                let reports = self.cluster.borrow_mut().reports(NodeId(id));
                let control = Rc::clone(&self.control);
                let cluster = Rc::clone(&self.cluster);
                self.clock.spawn(async move {
                    for message in reports {
                        if let Ok(ack) = control.handle_health_report(&message).await {
                            cluster.borrow_mut().acknowledge(&message.report, &ack.heard);
                        }
                    }
                });
                let before = (self.cpu_time)();
                self.clock.run_until(from_ns + SECOND_NS * u64::from(id) / u64::from(count));
                self.cost.cpu += (self.cpu_time)().saturating_sub(before);
            }
            self.cost.simulated_s += 1;
        }
    }

    /// Runs a request on the control plane.
    fn call<T: 'static>(
        &mut self,
        request: impl AsyncFnOnce(Rc<Control>) -> Result<T, ControlError> + 'static,
    ) -> Result<T, String> {
        let control = Rc::clone(&self.control);
        let result = Rc::new(Cell::new(None));
        let slot = Rc::clone(&result);
        self.clock.spawn(async move { slot.set(Some(request(control).await)) });
        self.clock.run_until(self.clock.now_ns());
        for _ in 0..STALLED_AFTER_S {
            match result.take() {
                Some(result) => return result.map_err(|error| error.to_string()),
                None => self.pass(1),
            }
        }
        Err("the control plane does not respond".to_owned())
    }

    fn check_census(&mut self) -> Result<(), String> {
        let counted = self.call(async |control| control.describe_cluster().await)?.partitions;
        match self.cluster.borrow().census() {
            actual if actual == counted => Ok(()),
            actual => {
                Err(format!("the census has {counted:?} partitions by replica count, the nodes {actual:?}"))
            }
        }
    }

    /// Ends a scenario: checks the census, the zones of each group, and its row unless a step is changing it.
    fn finish(&mut self) -> Result<Cost, String> {
        self.check_census()?;
        let cluster = Rc::clone(&self.cluster);
        let wrong = self.call(async move |control| {
            let view = control.catalogue.view().await?;
            let cluster = cluster.borrow();
            let is_listed = |id, members| view.partition(id).is_some_and(|row| lists(row, members));
            let wrong = cluster
                .groups()
                .find(|&(id, members)| !is_listed(id, members) && !control.changes.is_busy(id));
            Ok(wrong.map(|(id, _)| format!("the row of partition {id} does not list its members")))
        })?;
        let mut cluster = self.cluster.borrow_mut();
        let failing =
            self.host.health.failing_jobs().first().map(|job| format!("a job keeps failing: {}", job.error));
        if let Some(failure) = cluster.violation.take().or(wrong).or(failing) {
            return Err(failure);
        }
        cluster.commands = 0;
        let transfers = std::mem::take(&mut cluster.transfers);
        let rows_decoded = self.control.take_rows_decoded();
        Ok(Cost { transfers, rows_decoded, ..std::mem::take(&mut self.cost) })
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        // The tasks and the control plane refer to each other.
        self.clock.executor.stop();
    }
}
