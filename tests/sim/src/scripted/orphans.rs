//! Scenes in which replicas miss both their own removal and a split of their partition.

use super::{KEYS, ScriptedCluster};
use crate::cluster::{Command, Core, REPLICAS};
use crate::convergence;
use evenkeel_host::Mutant;
use evenkeel_wire::message::NodeChange;
use std::time::Duration;

/// Three nodes per zone, so that every lost replica can be replaced.
const NODES: usize = 3 * REPLICAS;
/// Longer than any scene.
const FOREVER: Duration = Duration::from_secs(3600);
/// Time within which returning replicas must be dropped.
const DROP_TIMEOUT: Duration = Duration::from_secs(120);

/// A partition whose followers share no node with the catalogue, so that both can be down.
struct Subject {
    scene: ScriptedCluster,
    /// A key in its middle.
    key: usize,
    partition: usize,
    followers: [usize; 2],
}

/// Two replicas return after a split, each with the other in its member list. Returns whether both are dropped.
pub fn drops_replicas_that_list_each_other(mutants: &'static [Mutant]) -> bool {
    let mut subject = Subject::new(mutants);
    let Subject { ref mut scene, key, followers: [first, second], .. } = subject;
    scene.crash(first, FOREVER);
    // The second follower votes for the removal of the first, and crashes before it learns the result.
    scene.step_until(|scene| !scene.is_member(key, first));
    scene.crash(second, FOREVER);
    scene.until("that both are replaced", |scene| scene.is_replaced(key, second));
    scene.split(key);
    scene.keep_children_off(first);
    scene.keep_children_off(second);
    subject.drops_orphans(2)
}

/// A replica returns with the split entry in its log, after both child partitions have replaced it. Returns whether it is
/// dropped.
pub fn drops_a_replica_with_an_unapplied_split(mutants: &'static [Mutant]) -> bool {
    let mut subject = Subject::new(mutants);
    let Subject { ref mut scene, key, partition, followers } = subject;
    scene.world.order(Command::Split { partition, generation: scene.partition(key).1.generation, key });
    scene.step_until(|scene| scene.holders(partition) < REPLICAS);
    // The split is chosen, so the follower that has acknowledged most has the entry.
    let voters =
        scene.replicas_of(partition).into_iter().filter(|(place, _)| followers.contains(&place.node));
    let voter = voters.max_by_key(|(_, copy)| scene.world.watch.promise(partition, copy.member).upto);
    let node = voter.expect("the followers have not split yet").0.node;
    scene.crash(node, FOREVER);
    scene.until("that it is replaced", |scene| {
        scene.is_replaced(key, node) && scene.is_replaced(key - 1, node)
    });
    scene.keep_children_off(node);
    subject.drops_orphans(1)
}

impl Subject {
    fn new(mutants: &'static [Mutant]) -> Subject {
        let mut scene = ScriptedCluster::with_nodes(NODES, false, mutants);
        scene.write_all(0);
        let subject = (0..NODES).map(|index| index * KEYS + KEYS / 2).find_map(|key| {
            let copies = scene.copies(key);
            let followers = [copies[1].0.node, copies[2].0.node];
            followers.iter().all(|node| *node >= REPLICAS).then_some((key, followers))
        });
        let (key, followers) = subject.expect("the catalogue is on only three of the nodes");
        Subject { partition: scene.partition(key).0, scene, key, followers }
    }

    /// Restarts all nodes. Returns whether the `count` replicas of the split partition go, and leave nothing behind.
    fn drops_orphans(&mut self, count: usize) -> bool {
        let Subject { ref mut scene, partition, .. } = *self;
        scene.world.heal();
        scene.until("that the orphans are back", |scene| scene.holders(partition) == count);
        if !scene.reaches(DROP_TIMEOUT, |scene| scene.holders(partition) == 0) {
            return false;
        }
        scene.until("that no orphan is left", |scene| convergence::is_clean(&scene.world, &scene.operator));
        for (key, value) in (0..NODES * KEYS).zip(0..) {
            assert_eq!(scene.read(key), value);
        }
        true
    }
}

impl ScriptedCluster {
    /// Drains a node. Otherwise load balancing might move a child back to it, and so tell it of the split.
    fn keep_children_off(&mut self, node: usize) {
        self.operator.empty(node);
        self.world.order(Command::ChangeNode { node, incarnation: 0, change: NodeChange::Drain });
        self.pass(Duration::from_secs(5));
    }

    /// Runs event by event, and stops at the first moment at which a condition holds.
    fn step_until(&mut self, holds: impl Fn(&ScriptedCluster) -> bool) {
        let deadline_ns = self.world.now_ns() + DROP_TIMEOUT.as_nanos() as u64;
        while !holds(self) {
            assert!(self.world.now_ns() < deadline_ns, "the condition never holds");
            self.pass(Duration::from_nanos(1));
        }
    }

    /// Whether all running replicas of a key's partition list a member on a node.
    fn is_member(&self, key: usize, node: usize) -> bool {
        self.copies(key)
            .iter()
            .all(|(_, copy)| copy.members.iter().any(|descriptor| descriptor.place.node == node))
    }

    /// Whether the catalogue lists three full replicas for a key, none of them on a node.
    fn is_replaced(&self, key: usize, node: usize) -> bool {
        let members = &self.operator.catalogue().partitions[&self.partition(key).0].members;
        members.iter().all(|descriptor| !descriptor.is_log && descriptor.place.node != node)
    }

    /// The number of running cores with a replica of a partition.
    fn holders(&self, partition: usize) -> usize {
        let hosted = self.world.cores().flat_map(|(_, core)| core.hosted().unwrap_or_default());
        hosted.filter(|resident| resident.partition == partition).count()
    }
}
