//! The load model: measures balance across nodes and whether a move improves it.
//!
//! Load and capacity are both fractions of the cluster total in each dimension. A node's *level* is load divided by
//! capacity, 1 on average. A move is worthwhile only if its nodes are still clearly unbalanced halfway through. Every
//! move thus reduces the sum of squared levels, so moves converge and never cycle.

use evenkeel_model::cold::IndirectSort;

/// The load dimensions: replicas, bytes and requests.
pub(super) const KINDS: usize = 3;

/// Nodes whose levels differ by less than this are balanced.
const UNEVEN: f64 = 0.1;

/// Load per dimension, as fractions of the total.
pub(super) type Shares = [f64; KINDS];

/// The capacity and load of each node.
#[derive(Clone)]
pub(super) struct LoadModel {
    capacity: Vec<Shares>,
    load: Vec<Shares>,
}

impl LoadModel {
    /// Creates unloaded nodes with these capacities, which must be positive.
    pub fn new(capacity: Vec<Shares>) -> LoadModel {
        LoadModel { load: vec![Shares::default(); capacity.len()], capacity }
    }

    /// The same nodes without load.
    pub fn unloaded(&self) -> LoadModel {
        LoadModel::new(self.capacity.clone())
    }

    pub fn add(&mut self, node: usize, what: &Shares) {
        self.load[node].iter_mut().zip(what).for_each(|(load, share)| *load += share);
    }

    pub fn take(&mut self, node: usize, what: &Shares) {
        self.load[node].iter_mut().zip(what).for_each(|(load, share)| *load -= share);
    }

    /// A node's load relative to its capacity in one dimension.
    pub fn level(&self, node: usize, kind: usize) -> f64 {
        self.load[node][kind] / self.capacity[node][kind]
    }

    /// The cost of adding load to a node, which grows with its current load.
    pub fn cost(&self, node: usize, what: &Shares) -> f64 {
        let halfway = |kind: usize| self.level(node, kind) + what[kind] / 2.0 / self.capacity[node][kind];
        (0..KINDS).map(|kind| what[kind] * halfway(kind)).sum()
    }

    /// The benefit of removing load from a node.
    pub fn benefit(&self, node: usize, what: &Shares) -> f64 {
        let halfway = |kind: usize| self.level(node, kind) - what[kind] / 2.0 / self.capacity[node][kind];
        (0..KINDS).map(|kind| what[kind] * halfway(kind)).sum()
    }

    /// The gain from moving load between nodes. `None` if they are balanced enough.
    pub fn gain(&self, from: usize, to: usize, what: &Shares) -> Option<f64> {
        let gain = self.benefit(from, what) - self.cost(to, what);
        (gain > UNEVEN * what.iter().sum::<f64>()).then_some(gain)
    }
}

/// A replica or leadership that could move off a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MoveCandidate {
    pub gain: f64,
    /// The group, by its index in the view.
    pub group: usize,
    /// The member, by its index in the group.
    pub descriptor: usize,
}

/// The best move candidates of each node.
pub(super) struct MoveCandidates {
    of: Vec<Vec<MoveCandidate>>,
    most: Vec<usize>,
}

impl MoveCandidates {
    /// Starts empty, and keeps up to `most` candidates per node.
    pub fn new(most: Vec<usize>) -> MoveCandidates {
        MoveCandidates { of: vec![Vec::new(); most.len()], most }
    }

    /// Adds a candidate if it is among the node's best.
    pub fn add(&mut self, node: usize, offer: MoveCandidate) {
        let best = &mut self.of[node];
        let at = best.partition_point(|other| other.gain >= offer.gain);
        if at < self.most[node] {
            best.insert(at, offer);
            best.truncate(self.most[node]);
        }
    }

    /// Every node's best candidate, then every node's second best, and so on. Each round is sorted by descending gain.
    pub fn interleave(self) -> Vec<MoveCandidate> {
        let turns = self.of.into_iter().flat_map(|best| best.into_iter().enumerate());
        let mut offers: Vec<(usize, MoveCandidate)> = turns.collect();
        offers.sort_indirect_by(|(turn, one), (other_turn, other)| {
            turn.cmp(other_turn).then(other.gain.total_cmp(&one.gain))
        });
        offers.into_iter().map(|(_, offer)| offer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two nodes of equal capacity.
    fn pair() -> LoadModel {
        LoadModel::new(vec![[0.5; KINDS]; 2])
    }

    #[test]
    fn load_moves_from_the_fuller_node_until_both_are_even() {
        let mut scales = pair();
        let copy = [0.05; KINDS];
        for _ in 0..20 {
            scales.add(0, &copy);
        }
        let mut moves = 0;
        while scales.gain(0, 1, &copy).is_some() {
            scales.take(0, &copy);
            scales.add(1, &copy);
            moves += 1;
        }
        assert!((8..=10).contains(&moves), "{moves}");
        assert_eq!(scales.gain(1, 0, &copy), None, "nothing goes back");
    }

    #[test]
    fn the_only_load_stays_where_it_is() {
        let mut scales = pair();
        scales.add(0, &[1.0; KINDS]);
        assert_eq!(scales.gain(0, 1, &[1.0; KINDS]), None);
    }

    #[test]
    fn a_stronger_node_carries_more_at_the_same_cost() {
        let mut scales = LoadModel::new(vec![[0.75; KINDS], [0.25; KINDS]]);
        scales.add(0, &[0.5; KINDS]);
        scales.add(1, &[0.5; KINDS]);
        let copy = [0.01; KINDS];
        assert!(scales.cost(0, &copy) < scales.cost(1, &copy));
        assert!(scales.gain(1, 0, &copy).is_some());
    }

    #[test]
    fn best_candidates_are_interleaved_across_nodes() {
        let offer = |gain, group| MoveCandidate { gain, group, descriptor: 0 };
        let mut offers = MoveCandidates::new(vec![2, 2]);
        for (group, gain) in [1.0, 3.0, 2.0].into_iter().enumerate() {
            offers.add(0, offer(gain, group));
        }
        offers.add(1, offer(1.5, 7));
        let groups: Vec<usize> = offers.interleave().iter().map(|offer| offer.group).collect();
        assert_eq!(groups, [1, 7, 2]);
    }
}
