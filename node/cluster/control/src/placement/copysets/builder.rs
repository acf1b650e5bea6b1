//! Builds copysets: keeps the triples in use that fit the quotas, then pairs of the others, and fills the gaps.

use super::quotas::Quotas;
use crate::limits::REPLICAS;
use crate::placement::topology::{Copyset, Topology, scatter};
use crate::slices::Slices;
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{NodeId, ShardAddr};
use std::collections::HashMap;

/// Alternatives considered for one position.
const CHOICES: usize = 32;
/// Two nodes share about 1/N of their copysets at most, given enough nodes.
const SHARED_PART: usize = 8;

struct Builder {
    quotas: Quotas,
    /// The most used come first. Some may still lack members.
    sets: Vec<Vec<ShardAddr>>,
    /// The number of copysets that two nodes share.
    shared: HashMap<(NodeId, NodeId), usize>,
}

/// `used` lists the triples in use, the most used first.
pub(super) async fn build(
    topology: &Topology,
    used: impl Iterator<Item = &Copyset> + Clone,
    slices: Slices<'_>,
) -> Vec<Copyset> {
    let mut builder = Builder { quotas: Quotas::new(topology), sets: Vec::new(), shared: HashMap::new() };
    let mut others = Vec::new();
    slices.for_each(used.clone(), |set| others.extend((!builder.keep(set, REPLICAS)).then_some(set))).await;
    // A pair from a triple that was kept lets a new core take over groups by moving only one replica each.
    slices.for_each(others.into_iter().chain(used), |set| _ = builder.keep(set, REPLICAS - 1)).await;
    let kept = builder.sets.len();
    let count = builder.quotas.copysets;
    builder.sets.resize(count, Vec::new());
    let mut free = Vec::new();
    slices.for_each(0..builder.quotas.zones.len(), |zone| free.push(builder.take_free(zone))).await;
    slices.for_each(0..count, |set| builder.fill(set, &mut free)).await;
    let mut left = free.into_iter().flatten();
    slices.for_each(0..count, |set| builder.fill_by_exchange(set, &mut left)).await;
    slices.for_each(kept..count, |set| builder.spread(set)).await;
    for set in &mut builder.sets {
        set.sort_indirect();
    }
    builder.sets.into_iter().filter_map(|set| set.try_into().ok()).collect()
}

fn node_pair(one: ShardAddr, other: ShardAddr) -> (NodeId, NodeId) {
    (one.node.min(other.node), one.node.max(other.node))
}

impl Builder {
    /// Starts a copyset with the free cores of a triple, if exactly `count` are free.
    fn keep(&mut self, triple: &Copyset, count: usize) -> bool {
        let mut cores: Vec<ShardAddr> =
            triple.iter().copied().filter(|&core| self.quotas.is_free(core)).collect();
        cores.sort_indirect_by_key(|&core| self.quotas.zone(core));
        cores.dedup_by_key(|core| self.quotas.zone(*core));
        if cores.len() != count || self.sets.len() == self.quotas.copysets {
            return false;
        }
        self.sets.push(Vec::new());
        for core in cores {
            self.quotas.take(core);
            self.insert(self.sets.len() - 1, core);
        }
        true
    }

    /// Takes the remaining positions of a zone, and returns their cores in a scattered order.
    fn take_free(&mut self, zone: usize) -> Vec<ShardAddr> {
        let mut free = Vec::new();
        for core in std::mem::take(&mut self.quotas.zones[zone].cores) {
            while self.quotas.is_free(core) {
                self.quotas.take(core);
                free.push(core);
            }
        }
        for at in 0..free.len() {
            free.swap(at, scatter((zone << 32 | at) as u64) % (at + 1));
        }
        free
    }

    /// Adds cores from the zones with the most free positions, on the nodes that share least with its members.
    fn fill(&mut self, set: usize, free: &mut [Vec<ShardAddr>]) {
        while self.sets[set].len() < REPLICAS {
            let zones = (0..free.len()).filter(|&zone| self.member_in(set, zone).is_none());
            let Some(zone) = zones.max_by_key(|&zone| (free[zone].len(), scatter((zone << 32 | set) as u64)))
            else {
                return;
            };
            let shared = |at: &usize| -> usize {
                self.sets[set].iter().map(|&member| self.shared_by(member, free[zone][*at])).sum()
            };
            let Some(best) = (0..free[zone].len()).rev().take(CHOICES).min_by_key(shared) else { return };
            self.insert(set, free[zone].swap_remove(best));
        }
    }

    /// Completes a copyset that already has the zones of all cores that are left. Such a core goes to another copyset,
    /// which gives up a member. One exists, because no zone has more positions than there are copysets.
    fn fill_by_exchange(&mut self, set: usize, left: &mut impl Iterator<Item = ShardAddr>) {
        for core in left.take(REPLICAS - self.sets[set].len()) {
            let fits = |set: usize, core: ShardAddr| self.member_in(set, self.quotas.zone(core)).is_none();
            let mut donors = (0..self.sets.len()).rev().filter(|&donor| fits(donor, core));
            let exchange =
                |donor: usize| Some((donor, *self.sets[donor].iter().find(|&&one| fits(set, one))?));
            if let Some((donor, member)) = donors.find_map(exchange) {
                self.replace(donor, member, core);
                self.insert(set, member);
            }
        }
    }

    /// Swaps members of a new copyset with others while their nodes share too many. Nodes that join together would
    /// otherwise have only each other to heal from. The first copyset is the catalogue's, and stays.
    fn spread(&mut self, set: usize) {
        for core in self.sets[set].clone() {
            if !self.is_crowded(set, core, 0) {
                continue;
            }
            let partner = |choice: usize| {
                let other = 1 + scatter((set * CHOICES + choice) as u64) % (self.sets.len() - 1);
                let member = self.member_in(other, self.quotas.zone(core))?;
                (!self.is_crowded(set, member, 1) && !self.is_crowded(other, core, 1))
                    .then_some((other, member))
            };
            if let Some((other, member)) = (0..CHOICES).find_map(partner) {
                self.replace(set, core, member);
                self.replace(other, member, core);
            }
        }
    }

    /// Whether, with `more` copysets, a core's node shares too many with that of a member in another zone.
    fn is_crowded(&self, set: usize, core: ShardAddr, more: usize) -> bool {
        let mut others =
            self.sets[set].iter().filter(|&&member| self.quotas.zone(member) != self.quotas.zone(core));
        others.any(|&member| {
            let [one, other] = [core, member].map(|core| self.quotas.share(core.node));
            let even = (one * other).div_ceil(self.quotas.copysets);
            self.shared_by(core, member) + more > 1 + even.max(one.min(other) / SHARED_PART)
        })
    }

    fn shared_by(&self, one: ShardAddr, other: ShardAddr) -> usize {
        self.shared.get(&node_pair(one, other)).copied().unwrap_or(0)
    }

    fn member_in(&self, set: usize, zone: usize) -> Option<ShardAddr> {
        self.sets[set].iter().copied().find(|&member| self.quotas.zone(member) == zone)
    }

    fn insert(&mut self, set: usize, core: ShardAddr) {
        for &member in &self.sets[set] {
            *self.shared.entry(node_pair(member, core)).or_default() += 1;
        }
        self.sets[set].push(core);
    }

    fn replace(&mut self, set: usize, old: ShardAddr, new: ShardAddr) {
        self.sets[set].retain(|&member| member != old);
        for &member in &self.sets[set] {
            *self.shared.entry(node_pair(member, old)).or_default() -= 1;
        }
        self.insert(set, new);
    }
}
