//! Places *preferred replicas*: those in the zone that their table prefers for its leaders.
//!
//! A group has one replica per zone, so balancing leaders within a zone means moving replicas. Preferred replicas are
//! balanced across nodes by their own load alone, and [the others](super::balance) then even out the total. The first
//! does not depend on the second, so both converge.

use super::Planner;
use super::accounting::Group;
use super::balance::is_healthy;
use super::load_model::LoadModel;
use super::view::Step;
use evenkeel_model::{MemberKind, ShardAddr};
use std::collections::HashMap;

impl<'a> Planner<'a> {
    /// Gives each group a replica in its leader zone, and balances those across the zone's nodes and shards.
    pub(super) async fn place_preferred_replicas(&mut self) {
        let groups = self.groups_with_leader_zone().await;
        if groups.is_empty() {
            return;
        }
        let mut loads = self.preferred_loads(&groups).await;
        let mut lightest = self.lightest(&loads);
        for (at, group) in &groups {
            self.slices.yield_if_due().await;
            if !self.is_taken[*at]
                && is_healthy(&self.ledger, group)
                && let Some(zone) = group.leader_zone
                && let Some(step) = self.move_preferred(group, &lightest[zone], &mut loads)
            {
                self.take(*at, step);
                lightest = self.lightest(&loads);
            }
        }
    }

    /// The groups that have a leader zone, with their indexes.
    pub(super) async fn groups_with_leader_zone(&self) -> Vec<(usize, Group<'a>)> {
        let mut groups = Vec::new();
        for (at, view) in self.view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if view.leader_zone.is_some() {
                groups.extend(self.ledger.group(view).map(|group| (at, group)));
            }
        }
        groups
    }

    /// Each node's load of preferred replicas once all steps complete. A partial view knows only the total load.
    pub(super) async fn preferred_loads(&self, groups: &[(usize, Group<'_>)]) -> LoadModel {
        let ledger = &self.ledger;
        if self.view.is_partial {
            return ledger.copies.clone();
        }
        let steps = self.view.in_flight.iter().chain(&self.steps);
        let targets: HashMap<_, _> = steps.map(|step| (step.partition(), step.new_shards())).collect();
        let mut loads = ledger.copies.unloaded();
        for (_, group) in groups {
            self.slices.yield_if_due().await;
            let targets = targets.get(&group.view.id).copied().unwrap_or_default();
            let mut nodes = targets.iter().filter_map(|to| ledger.by_id.get(&to.node)).chain(&group.nodes);
            if let Some(&node) = nodes.find(|&&node| Some(ledger.accounts[node].zone) == group.leader_zone) {
                loads.add(node, &ledger.weight(group.view).shares);
            }
        }
        loads
    }

    /// Moves a group's preferred replica if that improves the balance. If it has none, a follower moves into the zone.
    fn move_preferred(
        &mut self,
        group: &Group<'_>,
        candidates: &[usize],
        loads: &mut LoadModel,
    ) -> Option<Step> {
        let leader = group.leader(&self.ledger)?;
        let preferred = group.preferred(&self.ledger);
        let weight = self.ledger.weight(group.view);
        let cost = |at: &usize| self.ledger.copies.cost(group.nodes[*at], &weight.shares);
        let followers = (0..group.nodes.len()).filter(|&at| at != leader);
        let moved = preferred.or_else(|| followers.max_by(|one, other| cost(one).total_cmp(&cost(other))))?;
        if self.ledger.accounts[group.nodes[moved]].is_busy(self.limits.moves_at_once) {
            return None;
        }
        let (node, to) = self.preferred_target(group, candidates, loads)?;
        let partition = group.view.id;
        let lost = group.view.descriptors[moved].member;
        let step = if moved == leader {
            Step::MoveLeader { partition, lost, to, interim: self.interim_leader(group, leader)? }
        } else {
            Step::Replace { partition, lost, to, kind: MemberKind::Storage }
        };
        self.ledger.release(group.view.descriptors[moved].place, &weight);
        self.ledger.charge(to, &weight);
        if preferred.is_some() {
            loads.take(group.nodes[moved], &weight.shares);
        }
        loads.add(node, &weight.shares);
        Some(step)
    }

    /// A better node and shard for a group's preferred replica: one of the candidate nodes, or else its own.
    fn preferred_target(
        &self,
        group: &Group<'_>,
        candidates: &[usize],
        loads: &LoadModel,
    ) -> Option<(usize, ShardAddr)> {
        let preferred = group.preferred(&self.ledger);
        let weight = self.ledger.weight(group.view);
        let is_better = |&to: &usize| {
            preferred.is_none_or(|at| loads.gain(group.nodes[at], to, &weight.shares).is_some())
        };
        let with_shard =
            |to: usize| Some((to, self.ledger.accounts[to].shard_with_headroom(&weight, &|_| true)?));
        let cost = |&(to, _): &(usize, ShardAddr)| loads.cost(to, &weight.shares);
        let targets = candidates.iter().copied().filter(is_better).filter_map(with_shard);
        targets.min_by(|one, other| cost(one).total_cmp(&cost(other))).or_else(|| {
            let at = preferred?;
            let account = &self.ledger.accounts[group.nodes[at]];
            let (_, to) = account.better_shard(group.view.descriptors[at].place, &weight)?;
            account.is_settled.then_some((group.nodes[at], to))
        })
    }
}
