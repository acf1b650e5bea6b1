//! Replica placement: plans the next steps for groups from a view of the cluster.
//!
//! Invariants:
//! - No two members of a group share a zone, including log replicas. A group goes without its third member while no
//!   node is eligible.
//! - A group has at most one step at a time, and a node sends or receives only a few snapshots at a time.
//! - The groups most at risk come first. Rebalancing runs only while no group lacks a replica that can be rebuilt or
//!   may return.
//! - A large cluster keeps its groups on [`Copysets`], but a repair goes elsewhere if no copyset can take it.
//! - A down node gets a grace period before its replicas are rebuilt, and a returned node before it receives more. A
//!   flapping node therefore moves no data.
//!
//! A plan is a pure function of its view. Planning converges if only its steps change the cluster. New tables
//! ([`place`]) and log replicas ([`pick_shard()`]) follow the same rules.

mod accounting;
mod balance;
mod copysets;
mod initial;
mod leader_zone;
mod leaders;
mod load_model;
mod log_replica;
mod needs;
mod node_view;
mod partition_count;
mod relocation;
mod repair;
mod share;
#[cfg(test)]
mod tests;
mod topology;
mod view;

pub(crate) use accounting::is_full;
pub use copysets::Copysets;
pub(crate) use copysets::Usage;
pub use initial::{place, place_content, shard_count};
pub use log_replica::pick_shard;
pub use node_view::NodeView;
pub(crate) use partition_count::{initial_partitions, partitions_for_throughput, subdivide};
pub(crate) use topology::Topology;
pub use view::{
    BlockedPartitions, GroupView, PlacementLimits, Plan, Relocation, ShardLoad, Share, Step, View,
};

use crate::slices::Slices;
use accounting::Accounting;
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use needs::Reason;
use view::ActiveSteps;

/// A plan under construction.
struct Planner<'a> {
    view: &'a View,
    limits: &'a PlacementLimits,
    slices: Slices<'a>,
    ledger: Accounting<'a>,
    /// The groups that have a step already, in the order of the view.
    is_taken: Vec<bool>,
    /// The groups that are blocked, in the same order.
    is_stuck: Vec<bool>,
    steps: Vec<Step>,
    /// The number of blocked partitions per reason, with an example.
    waiting: SortedMap<Reason, (u64, PartitionId)>,
}

pub fn plan(view: &View, limits: &PlacementLimits) -> Plan {
    Slices::unsliced(|slices| plan_in_slices(view, limits, slices))
}

/// Like [`plan`], for a core that also serves requests.
pub(crate) async fn plan_in_slices(view: &View, limits: &PlacementLimits, slices: Slices<'_>) -> Plan {
    let in_flight: ActiveSteps<'_> = view.in_flight.iter().map(|step| (step.partition(), step)).collect();
    let mut is_taken = Vec::with_capacity(view.groups.len());
    slices
        .for_each(&view.groups, |group| is_taken.push(group.is_busy || in_flight.contains_key(&group.id)))
        .await;
    let mut planner = Planner {
        view,
        limits,
        ledger: Accounting::new(view, limits, &in_flight, slices).await,
        slices,
        is_taken,
        is_stuck: vec![false; view.groups.len()],
        steps: Vec::new(),
        waiting: SortedMap::new(),
    };
    planner.repair().await;
    planner.shed_leaders().await;
    let may_balance = !planner.is_healing().await;
    if may_balance {
        if view.copysets.all().is_empty() {
            planner.place_preferred_replicas().await;
            planner.rebalance().await;
        } else {
            planner.relocate().await;
        }
    }
    planner.return_leads().await;
    planner.spread_leads().await;
    let waiting = |(reason, (partitions, example)): (Reason, (u64, PartitionId))| BlockedPartitions {
        reason: reason.describe(&planner.ledger.zones),
        partitions,
        example,
    };
    let shares = planner.shares(may_balance).await;
    Plan { shares, steps: planner.steps, waiting: planner.waiting.into_iter().map(waiting).collect() }
}

impl Planner<'_> {
    /// Plans a step for the group with this index.
    fn take(&mut self, group: usize, step: Step) {
        self.is_taken[group] = true;
        self.steps.push(step);
    }

    /// Marks the group with this index as blocked.
    fn wait(&mut self, group: usize, reason: Reason) {
        self.is_stuck[group] = true;
        let id = self.view.groups[group].id;
        self.waiting.entry(reason).or_insert((0, id)).0 += 1;
    }
}
