//! Balancing with [copysets](super::copysets): a group moves from one copyset to another.
//!
//! A *stray* group, which is on no copyset or on none with its leader zone, moves to the nearest one. Any other move
//! lowers the sum of squared levels over nodes and cores, so balancing converges.

use super::Planner;
use super::accounting::{Eligibility, Group, ReplicaLoad};
use super::balance::is_healthy;
use super::load_model::{KINDS, LoadModel, MoveCandidate, MoveCandidates};
use super::topology::scatter;
use super::view::{Relocation, Step};
use crate::limits::REPLICAS;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{PartitionId, ShardAddr};

/// A move must gain this much per replica, as the sum of the differences in node level and in core level.
const GAIN_MIN: f64 = 0.15;

/// A core, with the index of its node.
type Core = (usize, ShardAddr);

/// The copysets as targets of moves.
struct Targets {
    /// The cores of each copyset, if all are up.
    cores: Vec<Option<[Core; REPLICAS]>>,
    /// Those that can take a group now, least loaded first: all of them, and those that include each zone.
    lightest: SortedMap<Option<usize>, Vec<usize>>,
    /// Each node's load of replicas in their leader zone.
    preferred: LoadModel,
}

impl Planner<'_> {
    /// Moves stray groups onto copysets, and others from heavily to lightly loaded ones. The catalogue stays.
    pub(super) async fn relocate(&mut self) {
        let mut targets = self.targets().await;
        let mut offers = MoveCandidates::new(self.ledger.limits(self.limits.moves_at_once));
        for (at, view) in self.view.groups.iter().enumerate() {
            self.slices.yield_if_due().await;
            if !self.is_taken[at]
                && view.id != PartitionId::CATALOGUE
                && let Ok(group) = self.ledger.group(view)
                && group.leader(&self.ledger).is_some()
                && is_healthy(&self.ledger, &group)
                && let Some((gain, to)) = self.best_target(&group, &targets)
                && let Some((node, _)) = without(&cores_of(&group), &to).next()
            {
                offers.add(node, MoveCandidate { gain, group: at, descriptor: 0 });
            }
        }
        for offer in offers.interleave() {
            self.slices.yield_if_due().await;
            if let Ok(group) = self.ledger.group(&self.view.groups[offer.group])
                && let Some((_, to)) = self.best_target(&group, &targets)
            {
                let step = self.move_group(&group, &to, &mut targets.preferred);
                self.take(offer.group, step);
            }
        }
    }

    async fn targets(&self) -> Targets {
        let ledger = &self.ledger;
        let preferred = self.preferred_loads(&self.groups_with_leader_zone().await).await;
        let mut cores = Vec::new();
        let mut open = Vec::new();
        for (index, set) in self.view.copysets.all().iter().enumerate() {
            self.slices.yield_if_due().await;
            let core = |at: usize| {
                let node = *ledger.by_id.get(&set[at].node)?;
                (ledger.accounts[node].state == Eligibility::Up).then_some((node, set[at]))
            };
            let set =
                core(0).zip(core(1)).zip(core(2)).map(|((first, second), third)| [first, second, third]);
            cores.push(set);
            if let Some(set) = set.filter(|set| set.iter().all(|&core| self.can_receive(core))) {
                let level = |&(node, place): &Core| {
                    let shard = |kind| ledger.accounts[node].cores.level(place.shard.0.into(), kind);
                    (0..KINDS).map(|kind| ledger.copies.level(node, kind) + shard(kind)).sum::<f64>()
                };
                open.push((set.iter().map(level).sum::<f64>(), index));
            }
        }
        open.sort_indirect_by(|one, other| one.0.total_cmp(&other.0));
        let mut lightest: SortedMap<_, Vec<usize>> = SortedMap::new();
        for (_, index) in open {
            self.slices.yield_if_due().await;
            let zones = cores[index].iter().flatten().map(|&(node, _)| Some(ledger.accounts[node].zone));
            zones.chain([None]).for_each(|zone| lightest.entry(zone).or_default().push(index));
        }
        Targets { cores, lightest, preferred }
    }

    /// The copyset that a group should move to now, and the gain per replica moved.
    fn best_target(&self, group: &Group<'_>, targets: &Targets) -> Option<(f64, [Core; REPLICAS])> {
        let from = cores_of(group);
        let load = self.ledger.weight(group.view);
        let zone = group.leader_zone.filter(|&zone| !self.ledger.zones[zone].eligible.is_empty());
        let near = from.map(|(_, place)| self.view.copysets.indexes_of(place)).into_iter().flatten();
        // A sample that favours the least loaded: the first, one of the first four, one of the first sixteen, and so on.
        let lightest = targets.lightest.get(&zone).map_or(&[][..], Vec::as_slice);
        let spans = (0..).map(|power| 1 << (2 * power)).take_while(|span| span / 4 < lightest.len());
        let far = spans.map(|span: usize| &lightest[scatter(group.view.id.0) % span.min(lightest.len())]);
        let fits = |to: &[Core; REPLICAS]| {
            (zone.is_none() || self.node_in(to, zone).is_some())
                && without(to, &from)
                    .all(|(node, place)| self.ledger.accounts[node].has_headroom(place, &load))
        };
        let candidates = near.chain(far).filter_map(|&index| targets.cores[index]);
        let distance = |to: &[Core; REPLICAS]| without(to, &from).count();
        let is_stray = !candidates.clone().any(|to| distance(&to) == 0 && fits(&to));
        let nearest =
            is_stray.then(|| candidates.clone().filter(fits).map(|to| distance(&to)).min()).flatten();
        let threshold = GAIN_MIN * load.shares.iter().sum::<f64>();
        let offer = |to: [Core; REPLICAS]| {
            let moved = Some(distance(&to)).filter(|&moved| moved > 0)?;
            let gain =
                (self.gain(&from, &to, &load) + self.preferred_gain(group, &to, targets)) / moved as f64;
            let is_wanted = if is_stray { Some(moved) == nearest } else { gain > threshold };
            let can_start = || {
                without(&to, &from).all(|core| self.can_receive(core))
                    && without(&from, &to).all(|core| self.can_move(core))
            };
            (is_wanted && fits(&to) && can_start()).then_some((gain, to))
        };
        candidates.filter_map(offer).max_by(|one, other| one.0.total_cmp(&other.0))
    }

    /// The improvement in the balance of nodes and cores.
    fn gain(&self, from: &[Core; REPLICAS], to: &[Core; REPLICAS], load: &ReplicaLoad) -> f64 {
        let total = |these, others: &[Core; REPLICAS], value: fn(&LoadModel, usize, &_) -> f64| {
            let of_core = |(node, place): Core| {
                let account = &self.ledger.accounts[node];
                let core =
                    account.index(place).map_or(0.0, |shard| value(&account.cores, shard, &load.shares));
                let stays = others.iter().any(|other| other.0 == node);
                core + if stays { 0.0 } else { value(&self.ledger.copies, node, &load.shares) }
            };
            without(these, others).map(of_core).sum::<f64>()
        };
        total(from, to, LoadModel::benefit) - total(to, from, LoadModel::cost)
    }

    /// The improvement in the balance of leaders within the group's leader zone. A partial view cannot tell.
    fn preferred_gain(&self, group: &Group<'_>, to: &[Core; REPLICAS], targets: &Targets) -> f64 {
        let Some(from) = group.preferred(&self.ledger).filter(|_| !self.view.is_partial) else { return 0.0 };
        let from = group.nodes[from];
        let shares = self.ledger.weight(group.view).shares;
        let to = self.node_in(to, group.leader_zone).filter(|&to| to != from);
        to.map_or(0.0, |to| targets.preferred.benefit(from, &shares) - targets.preferred.cost(to, &shares))
    }

    fn move_group(&mut self, group: &Group<'_>, to: &[Core; REPLICAS], preferred: &mut LoadModel) -> Step {
        let from = cores_of(group);
        let load = self.ledger.weight(group.view);
        if let Some(node) = self.node_in(&from, group.leader_zone) {
            preferred.take(node, &load.shares);
        }
        if let Some(node) = self.node_in(to, group.leader_zone) {
            preferred.add(node, &load.shares);
        }
        // A replica stays in its zone if the copyset has it, so no two members share a zone in between.
        let zone = |core: &Core| Some(self.ledger.accounts[core.0].zone);
        let mut in_new_zones = to.iter().filter(|core| self.node_in(&from, zone(core)).is_none());
        let mut moves = Vec::new();
        for (member, core) in group.view.descriptors.iter().zip(&from).filter(|(_, core)| !to.contains(core))
        {
            let target = to.iter().find(|other| zone(other) == zone(core)).or_else(|| in_new_zones.next());
            moves.extend(target.map(|&(_, place)| (*member, place)));
        }
        moves.sort_indirect_by_key(|(lost, _)| Some(lost.member) == group.view.leader);
        let mut relocation = Relocation::default();
        for (lost, to) in moves {
            self.ledger.release(lost.place, &load);
            self.ledger.charge(to, &load);
            relocation.push(lost.member, to);
        }
        Step::Relocate { partition: group.view.id, relocation }
    }

    fn node_in(&self, cores: &[Core; REPLICAS], zone: Option<usize>) -> Option<usize> {
        cores.iter().map(|&(node, _)| node).find(|&node| Some(self.ledger.accounts[node].zone) == zone)
    }

    fn can_move(&self, (node, place): Core) -> bool {
        !self.ledger.accounts[node].is_shard_busy(place, self.limits.moves_at_once)
    }

    fn can_receive(&self, core: Core) -> bool {
        self.ledger.accounts[core.0].takes_replicas() && self.can_move(core)
    }
}

/// The cores of a group with three members.
fn cores_of(group: &Group<'_>) -> [Core; REPLICAS] {
    std::array::from_fn(|at| (group.nodes[at], group.view.descriptors[at].place))
}

fn without(these: &[Core; REPLICAS], others: &[Core; REPLICAS]) -> impl Iterator<Item = Core> {
    these.iter().copied().filter(|core| !others.contains(core))
}
