//! The repair loop, which converges the cluster to the desired placement.
//!
//! It runs on the catalogue leader about once per second, and sooner when a step has completed:
//!
//! 1. Rows are synced with the group leaders' reports ([`row_sync`](crate::groups::row_sync)).
//! 2. Rows and reports are combined into a cluster view ([`survey`](crate::repair::survey)).
//! 3. [`plan_in_slices`] computes the next steps, groups most at risk first.
//! 4. Each step is a task that resends a command to the group's leader until it completes.
//!
//! Unfinished steps are part of the next view, so successive plans are consistent. Nothing here is durable: the next
//! catalogue leader starts from the cluster's current state.

mod copysets;
pub(crate) mod survey;

use crate::background::timed;
use crate::catalogue::Tenure;
use crate::commands::Command;
use crate::control::controller;
use crate::error::{ControlError, StepError};
use crate::groups::reconfiguration::GroupGuard;
use crate::limits::{
    GROUPS_PLANNED_MAX, HEAL_INTERVAL, HEARTBEAT_INTERVAL, PART_TO_PLAN, PART_TO_REFILL, REFILL_AFTER,
    SHARDS_PER_STEP, STEPS_AT_ONCE,
};
use crate::placement::{GroupView, NodeView, PlacementLimits, Share, Step, View, plan_in_slices};
use crate::slices::Slices;
use crate::state::survey::Survey;
use evenkeel_host::Runtime;
use evenkeel_host::join::unless;
use evenkeel_model::{MemberKind, NodeId, NodeStatus, ReplicaDescriptor};
use evenkeel_partition::Job;
use evenkeel_paxos::MEMBERS_MAX;
use evenkeel_wire::message::{GrowGroup, PassLead, ReplaceMember};
use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

controller! {
    /// Plans and runs repairs and rebalancing.
    fn repair() -> RepairController { survey: Survey }
}

impl RepairController<'_> {
    /// Runs the repair loop until the tenure ends.
    pub(crate) fn heal_in_background(self, tenure: Tenure) {
        let control = Rc::clone(self.control);
        self.runtime.spawn(async move {
            control.runtime.set_task_name("planning");
            let _end = control.begin_work();
            let retry = control.retry();
            while !control.is_closing() && control.catalogue.check(tenure).is_ok() {
                let took =
                    control.repair().heal(tenure).await.map_err(|error| format!("planning repairs: {error}"));
                retry.record(&took);
                if control.repair().pause(took.unwrap_or_default()).await {
                    return;
                }
            }
        });
    }

    /// Whether a node that started empty holds its share of the replicas.
    pub(crate) fn share_of(self, node: NodeId) -> Share {
        self.survey.share_of(node, self.runtime.now_ns())
    }

    /// Waits for the next round, after one that used this much CPU time. Returns true if leadership was lost.
    async fn pause(self, took: Duration) -> bool {
        // A partial view takes its loads from heartbeats, which must first show the completed steps.
        let is_partial = self.catalogue.partition_count() > GROUPS_PLANNED_MAX;
        let least = (took * PART_TO_REFILL).max(if is_partial { HEARTBEAT_INTERVAL } else { REFILL_AFTER });
        let rest = HEAL_INTERVAL.max(took * PART_TO_PLAN).saturating_sub(least);
        self.catalogue.sleep_while_leading(least).await
            || unless(self.survey.step_completed.notified(), self.catalogue.sleep_while_leading(rest)).await
                == Some(true)
    }

    /// Plans one round and starts its steps. Returns the CPU time spent planning.
    async fn heal(self, tenure: Tenure) -> Result<Duration, ControlError> {
        self.control.groups().follow_reports(tenure).await?;
        let basis = (self.catalogue.partition().applied(), self.reports.map().version);
        let began_ns = self.runtime.now_ns();
        if self.survey.is_quiescent(basis, began_ns, |id| self.reports.group(id).is_some()) {
            return Ok(Duration::ZERO);
        }
        let slices = Slices::new(self.runtime);
        let planning = async {
            let view = self.view().await?;
            let replace_after_ms = (self.control.replace_after)().as_millis() as u64;
            let limits = PlacementLimits { replace_after_ms, ..PlacementLimits::default() };
            let plan = plan_in_slices(&view, &limits, slices).await;
            let is_quiescent =
                plan.steps.is_empty() && plan.waiting.is_empty() && is_healthy(&view, slices).await;
            self.catalogue.check(tenure)?;
            Ok::<_, ControlError>((view, plan, is_quiescent))
        };
        let (planned, took) = timed(self.runtime, planning).await;
        let (view, plan, is_quiescent) = planned?;
        self.survey.joining.borrow_mut().record(&plan.shares);
        if !is_quiescent {
            self.survey.unexamined.set(self.catalogue.partition_count());
        } else if self.survey.unexamined.get() == 0
            && self.survey.joining.borrow_mut().waiting(self.runtime.now_ns()).is_empty()
        {
            self.survey.rest(basis, began_ns, &view.groups);
        }
        self.reports.explain(plan.waiting.iter().map(ToString::to_string).collect());
        let most = STEPS_AT_ONCE
            .max(self.reports.shards_up() / SHARDS_PER_STEP)
            .saturating_sub(view.in_flight.len());
        for step in plan.steps.into_iter().take(most) {
            let Some(hold) = self.control.groups().hold(step.partition(), Some(step)) else { continue };
            let control = Rc::clone(self.control);
            self.runtime.spawn(async move {
                let _end = control.begin_work();
                let taken = control.repair().take_step(tenure, step, &hold).await;
                // A leadership transfer is optional, and may be rejected while the partition is busy.
                if !matches!(step, Step::Lead { .. } | Step::MoveLeader { .. } | Step::Relocate { .. }) {
                    control.shard.health().record(Job::Membership, step.partition(), &taken);
                }
                if let Err(error) = taken {
                    // The next plan retries or drops the step.
                    control.survey.record_failure(&step, control.now_ms());
                    tracing::debug!(?step, %error, "a repair step failed");
                } else {
                    control.survey.step_completed.notify_one();
                }
            });
        }
        slices.for_each(view.groups, drop).await;
        Ok(took)
    }

    async fn take_step(self, tenure: Tenure, step: Step, hold: &GroupGuard) -> Result<(), StepError> {
        let Some(row) = self.catalogue.partition_row(step.partition()).await? else { return Ok(()) };
        let partition = row.id;
        let generation = row.generation;
        let command = match step {
            Step::Replace { lost, to, kind, .. } => {
                // Let operators distinguish repairs from moves.
                let is_log = |descriptor: &ReplicaDescriptor| {
                    descriptor.member == lost && descriptor.kind == MemberKind::Log
                };
                let was = if row.replicas.iter().any(is_log) { "log replica" } else { "storage replica" };
                tracing::debug!(
                    "partition {partition} gets a new replica on {to}, replacing member {lost} ({was})"
                );
                Command::Replace(ReplaceMember { partition, generation, lost, to, kind })
            }
            Step::MoveLeader { lost, to, interim, .. } => {
                tracing::debug!("partition {partition} moves its leader's replica to {to}");
                let hand_over = Command::Lead(PassLead { partition, generation, to: interim });
                self.control.groups().execute(tenure, &row, &hand_over, hold).await?;
                Command::Replace(ReplaceMember { partition, generation, lost, to, kind: MemberKind::Storage })
            }
            Step::Relocate { relocation, .. } => {
                return self.relocate(tenure, partition, relocation, hold).await;
            }
            Step::Grow { to, .. } => {
                tracing::debug!(
                    "partition {partition} grows to three replicas, adding {} and {}",
                    to[0],
                    to[1]
                );
                Command::Grow(GrowGroup { partition, generation, to })
            }
            Step::Lead { member, .. } => Command::Lead(PassLead { partition, generation, to: member }),
        };
        self.control.groups().execute(tenure, &row, &command, hold).await
    }
}

/// Whether no step is in progress and none will become due through time alone. Nodes without replicas are ignored,
/// because removed nodes stay registered forever.
async fn is_healthy(view: &View, slices: Slices<'_>) -> bool {
    let is_up = |node: &&NodeView| node.status == NodeStatus::Up;
    let up: HashSet<NodeId> = view.nodes.iter().filter(is_up).map(|node| node.id).collect();
    let is_settled = |group: &GroupView| {
        let mut descriptors = group.descriptors.iter();
        !group.is_return_delayed
            // A smaller group may have to grow as soon as its leader reports.
            && (group.leader.is_some() || group.descriptors.len() == MEMBERS_MAX)
            && descriptors.all(|one| one.kind == MemberKind::Storage && up.contains(&one.place.node))
    };
    view.in_flight.is_empty() && slices.all(&view.groups, is_settled).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{MemberId, ShardAddr, ShardId};

    fn is_healthy(view: &View) -> bool {
        Slices::unsliced(|slices| super::is_healthy(view, slices))
    }

    fn node(id: u32, status: NodeStatus) -> NodeView {
        NodeView { id: NodeId(id), zone: "a".to_owned(), shards: Vec::new(), status, since_ms: 0 }
    }

    fn descriptor(id: u32) -> ReplicaDescriptor {
        let place = ShardAddr { node: NodeId(id), shard: ShardId(0) };
        ReplicaDescriptor { member: MemberId(id), kind: MemberKind::Storage, place }
    }

    #[test]
    fn empty_nodes_do_not_affect_quiescence() {
        let group =
            GroupView { descriptors: vec![descriptor(1)], leader: Some(MemberId(1)), ..GroupView::default() };
        let is_healthy = |own, other| {
            let nodes = vec![node(1, own), node(2, other)];
            is_healthy(&View { nodes, groups: vec![group.clone()], ..View::default() })
        };
        for status in NodeStatus::ALL {
            assert!(is_healthy(NodeStatus::Up, status), "{status}");
            assert_eq!(is_healthy(status, NodeStatus::Up), status == NodeStatus::Up, "{status}");
        }
    }

    #[test]
    fn only_a_group_that_may_have_to_grow_is_waited_for() {
        let is_healthy = |members| {
            let groups = vec![GroupView {
                descriptors: (1..=members).map(descriptor).collect(),
                ..GroupView::default()
            }];
            let nodes = (1..=members).map(|id| node(id, NodeStatus::Up)).collect();
            is_healthy(&View { nodes, groups, ..View::default() })
        };
        assert_eq!((is_healthy(1), is_healthy(3)), (false, true));
    }
}
