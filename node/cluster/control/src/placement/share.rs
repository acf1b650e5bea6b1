//! Decides when a joining node holds its share of the replicas.
//!
//! The share is whatever balancing gives it, so a node that can be given nothing is done too. A large cluster always moves
//! some replica, so there it suffices that the node is about as loaded as its peers.

use super::Planner;
use super::accounting::Eligibility;
use super::balance::is_healthy;
use super::view::{Share, Step};
use evenkeel_model::{NodeId, PartitionId};

/// A node with this part of its peers' mean load has its share.
const LEVEL_MIN: f64 = 0.9;
/// The load dimension that counts replicas.
const REPLICA_COUNT: usize = 0;

impl Planner<'_> {
    /// The progress of each joining node. `has_balanced` if this plan has looked for moves.
    pub(super) async fn shares(&self, has_balanced: bool) -> Vec<(NodeId, Share)> {
        if self.view.joining.is_empty() {
            return Vec::new();
        }
        let moves =
            || self.view.in_flight.iter().chain(&self.steps).filter(|step| !step.new_shards().is_empty());
        let blocker = match moves().next() {
            Some(step) => Some(step.partition()),
            None => self.first_unexamined(has_balanced).await,
        };
        let share = |id: NodeId| {
            let is_incoming = |step: &&Step| step.new_shards().iter().any(|shard| shard.node == id);
            if let Some(step) = moves().find(is_incoming) {
                return Share::Awaits(step.partition());
            }
            let node = self.ledger.by_id.get(&id).copied();
            let Some(node) = node.filter(|&node| self.ledger.accounts[node].takes_replicas()) else {
                return Share::Unknown;
            };
            blocker.filter(|_| !self.is_as_loaded_as_peers(node)).map_or(Share::Held, Share::Awaits)
        };
        self.view.joining.iter().map(|&id| (id, share(id))).collect()
    }

    /// A group because of which balancing may have more to do later.
    async fn first_unexamined(&self, has_balanced: bool) -> Option<PartitionId> {
        for (view, &is_stuck) in self.view.groups.iter().zip(&self.is_stuck) {
            self.slices.yield_if_due().await;
            let is_unreported = view.leader.is_none()
                && self.ledger.group(view).is_ok_and(|group| is_healthy(&self.ledger, &group));
            let is_healing = !has_balanced && self.ledger.lacks_replica(view);
            if !is_stuck && !view.is_busy && (is_unreported || is_healing) {
                return Some(view.id);
            }
        }
        None
    }

    /// Its peers are the other nodes of its zone, or all others if it is alone there.
    fn is_as_loaded_as_peers(&self, node: usize) -> bool {
        let accounts = &self.ledger.accounts;
        let others =
            || (0..accounts.len()).filter(|&other| other != node && accounts[other].state == Eligibility::Up);
        let is_in_zone = |other: &usize| accounts[*other].zone == accounts[node].zone;
        let is_alone = !others().any(|other| is_in_zone(&other));
        let level = |node: usize| self.ledger.copies.level(node, REPLICA_COUNT);
        let levels: Vec<f64> = others().filter(|other| is_alone || is_in_zone(other)).map(level).collect();
        level(node) * levels.len() as f64 >= LEVEL_MIN * levels.iter().sum::<f64>()
    }
}
