//! Balances a cluster without copysets: across nodes, then across each node's shards, with few moves.
//!
//! A move requires a clear imbalance between its two nodes or shards. Only stable and new nodes receive replicas, so a flapping
//! node causes no moves. Nothing moves while groups are under-replicated, because the cluster then has less spare
//! capacity.

use super::Planner;
use super::accounting::{Accounting, Eligibility, Group};
use super::load_model::{KINDS, LoadModel, MoveCandidate, MoveCandidates};
use super::view::Step;
use crate::limits::REPLICAS;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor};

impl Planner<'_> {
    /// Moves replicas from heavily to lightly loaded nodes. Leaders stay, as does the catalogue, through which nodes
    /// discover each other. Replicas in their leader zone have [their own rules](super::leader_zone).
    pub(super) async fn rebalance(&mut self) {
        let lightest = self.lightest(&self.ledger.copies);
        let new_offers = || MoveCandidates::new(self.ledger.limits(self.limits.moves_at_once));
        let mut offers = new_offers();
        let mut local_offers = new_offers();
        for (at, view) in self.view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if self.is_taken[at] || view.id == PartitionId::CATALOGUE {
                continue;
            }
            let Ok(group) = self.ledger.group(view) else { continue };
            let Some(leader) = group.leader(&self.ledger).filter(|_| is_healthy(&self.ledger, &group)) else {
                continue;
            };
            let weight = self.ledger.weight(view);
            let preferred = group.preferred(&self.ledger);
            let may_move =
                |&(descriptor, _): &(usize, _)| descriptor != leader && Some(descriptor) != preferred;
            for (descriptor, &from) in group.nodes.iter().enumerate().filter(may_move) {
                let near = self.ledger.free_zones(&group, descriptor).flat_map(|zone| &lightest[zone]);
                let gains = near.filter_map(|&to| {
                    let gain = self.ledger.copies.gain(from, to, &weight.shares)?;
                    self.ledger.accounts[to].shard_with_headroom(&weight, &|_| true).map(|_| gain)
                });
                if let Some(gain) = gains.max_by(f64::total_cmp) {
                    offers.add(from, MoveCandidate { gain, group: at, descriptor });
                }
                let aside =
                    self.ledger.accounts[from].better_shard(view.descriptors[descriptor].place, &weight);
                if let Some((gain, _)) = aside {
                    local_offers.add(from, MoveCandidate { gain, group: at, descriptor });
                }
            }
        }
        for offer in offers.interleave() {
            self.slices.yield_if_due().await;
            if !self.is_taken[offer.group]
                && let Some(step) = self.move_replica(&offer)
            {
                self.take(offer.group, step);
            }
        }
        for offer in local_offers.interleave() {
            self.slices.yield_if_due().await;
            if !self.is_taken[offer.group]
                && let Some(step) = self.move_in_node(&offer)
            {
                self.take(offer.group, step);
            }
        }
    }

    /// Whether a group lacks a replica that can be rebuilt or may return. Counting unrepairable groups would block
    /// moves forever.
    pub(super) async fn is_healing(&self) -> bool {
        let groups = self.view.groups.iter().zip(&self.is_stuck);
        !self
            .slices
            .all(groups, |(group, &is_stuck)| is_stuck || group.is_busy || !self.ledger.lacks_replica(group))
            .await
    }

    /// Per zone, the eligible nodes that are least loaded in some dimension.
    pub(super) fn lightest(&self, loads: &LoadModel) -> Vec<Vec<usize>> {
        let may_take = |node: &usize| {
            let account = &self.ledger.accounts[*node];
            account.takes_replicas() && !account.is_busy(self.limits.moves_at_once)
        };
        let of_zone = |eligible: &[usize]| {
            let least = |kind: usize| {
                let level = |node: &usize| loads.level(*node, kind);
                let eligible = eligible.iter().copied().filter(may_take);
                eligible.min_by(|one, other| level(one).total_cmp(&level(other)))
            };
            (0..KINDS).filter_map(least).collect()
        };
        self.ledger.zones.iter().map(|zone| of_zone(&zone.eligible)).collect()
    }

    /// Moves a replica to its best target, if that still improves the balance.
    fn move_replica(&mut self, offer: &MoveCandidate) -> Option<Step> {
        let view = &self.view.groups[offer.group];
        let group = self.ledger.group(view).ok()?;
        let from = group.nodes[offer.descriptor];
        let busy_max = self.limits.moves_at_once;
        if self.ledger.accounts[from].is_busy(busy_max) {
            return None;
        }
        let weight = self.ledger.weight(view);
        let site = self.ledger.site(&group, offer.descriptor, &weight, busy_max, &|_| true).ok()?;
        if !site.is_settled {
            return None;
        }
        self.ledger.copies.gain(from, site.node, &weight.shares)?;
        let lost = view.descriptors[offer.descriptor];
        self.ledger.release(lost.place, &weight);
        self.ledger.charge(site.place, &weight);
        let partition = view.id;
        let lost = lost.member;
        Some(Step::Replace { partition, lost, to: site.place, kind: MemberKind::Storage })
    }

    /// Moves a replica to another shard of its node, if that still improves the balance. Child partitions start on the
    /// same shards, and node-level balancing alone would never separate them.
    fn move_in_node(&mut self, offer: &MoveCandidate) -> Option<Step> {
        let view = &self.view.groups[offer.group];
        let lost = view.descriptors[offer.descriptor];
        let weight = self.ledger.weight(view);
        let node = self.ledger.group(view).ok()?.nodes[offer.descriptor];
        let account = &self.ledger.accounts[node];
        if !account.is_settled || account.is_busy(self.limits.moves_at_once) {
            return None;
        }
        let (_, to) = account.better_shard(lost.place, &weight)?;
        self.ledger.release(lost.place, &weight);
        self.ledger.charge(to, &weight);
        Some(Step::Replace { partition: view.id, lost: lost.member, to, kind: MemberKind::Storage })
    }
}

/// Whether a group has three storage replicas on nodes that are up.
pub(super) fn is_healthy(ledger: &Accounting<'_>, group: &Group<'_>) -> bool {
    let is_good = |(descriptor, &node): (&ReplicaDescriptor, &usize)| {
        descriptor.kind == MemberKind::Storage && ledger.accounts[node].state == Eligibility::Up
    };
    group.nodes.len() == REPLICAS && group.view.descriptors.iter().zip(&group.nodes).all(is_good)
}
