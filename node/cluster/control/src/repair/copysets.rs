//! Keeps the cluster's copysets current, and moves groups between them.

use super::RepairController;
use crate::catalogue::Tenure;
use crate::catalogue::view::Subset;
use crate::commands::Command;
use crate::error::{ControlError, StepError, waiting};
use crate::groups::reconfiguration::GroupGuard;
use crate::placement::{Copysets, NodeView, Relocation, Topology, Usage};
use crate::slices::Slices;
use crate::state::survey::CachedCopysets;
use evenkeel_host::Runtime;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor};
use evenkeel_wire::message::{PassLead, ReplaceMember};
use std::rc::Rc;

/// Copysets are derived again when only 1/N of the groups that lacked a replica still do.
const SHORT_PART: usize = 8;

impl RepairController<'_> {
    /// The copysets of these nodes.
    pub(crate) async fn copysets(self, nodes: &[NodeView]) -> Result<Rc<Copysets>, ControlError> {
        let replace_after_ms = (self.control.replace_after)().as_millis() as u64;
        let topology = Topology::new(nodes, self.control.now_ms(), replace_after_ms);
        if !topology.needs_copysets() {
            self.survey.copysets.take();
            return Ok(Rc::default());
        }
        // Its lock also keeps concurrent callers from deriving different copysets.
        let catalogue = self.catalogue.view().await?;
        let short = catalogue.ids(Subset::Short).len();
        if let Some(cached) = &*self.survey.copysets.borrow()
            && cached.topology == topology
            && short * SHORT_PART >= cached.short
        {
            return Ok(Rc::clone(&cached.copysets));
        }
        let mut usage = Usage::default();
        let slices = Slices::new(self.runtime);
        // The catalogue may have no row of its own.
        let members = self.catalogue.partition().redirect().members;
        usage.add(PartitionId::CATALOGUE, &Vec::from_iter(members.descriptors()));
        slices.for_each(catalogue.rows(Subset::All), |row| usage.add(row.id, &row.replicas)).await;
        let copysets = Rc::new(Copysets::derive(&topology, usage, slices).await);
        self.survey.copysets.replace(Some(CachedCopysets {
            copysets: Rc::clone(&copysets),
            topology,
            short,
        }));
        Ok(copysets)
    }

    /// Replaces members one after another. Stops if the group loses a replica, so that its repair goes first.
    pub(super) async fn relocate(
        self,
        tenure: Tenure,
        partition: PartitionId,
        relocation: Relocation,
        hold: &GroupGuard,
    ) -> Result<(), StepError> {
        let groups = self.control.groups();
        let kind = MemberKind::Storage;
        for (lost, to) in relocation.moves() {
            let Some(row) = self.catalogue.partition_row(partition).await? else { return Ok(()) };
            let generation = row.generation;
            let (leader, members) = groups.leader_of(&row).await?;
            let is_healthy = |member: ReplicaDescriptor| {
                member.kind == kind && !self.control.is_offline(member.place.node)
            };
            if !members.configuration.contains(lost) || !members.descriptors().all(is_healthy) {
                return Err(waiting(&row, "it has lost a replica while moving"));
            }
            tracing::debug!("partition {partition} moves member {lost} to {to}");
            let followers: Vec<_> = members.descriptors().filter(|member| member.place != leader).collect();
            if followers.iter().all(|follower| follower.member != lost) {
                let successor = followers[self.runtime.random() as usize % followers.len()].member;
                let hand_over = Command::Lead(PassLead { partition, generation, to: successor });
                groups.execute(tenure, &row, &hand_over, hold).await?;
            }
            let replace = Command::Replace(ReplaceMember { partition, generation, lost, to, kind });
            groups.execute(tenure, &row, &replace, hold).await?;
        }
        Ok(())
    }
}
