//! A node that starts empty waits while a partition that has a quorum lacks a replica, and until it holds its share.

use crate::control::cluster::{Cluster, REPLACE_AFTER, SECOND};
use crate::control::healing::{TIMEOUT, groups, is_full, with_table_on};
use evenkeel_host::Runtime;
use evenkeel_model::{NodeId, PartitionId, ReplicaDescriptor};
use evenkeel_wire::message::{AskRebuild, NodeChange};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

struct EmptyNode {
    id: NodeId,
    started_ns: u64,
    seen: RefCell<BTreeSet<NodeId>>,
}

impl EmptyNode {
    fn start(cluster: &mut Cluster, id: u32, replaces: Option<u32>) -> EmptyNode {
        let started_ns = cluster.runtime.now_ns();
        cluster.start(id);
        cluster.join_for(id, replaces.map(NodeId));
        EmptyNode { id: NodeId(id), started_ns, seen: RefCell::default() }
    }

    fn is_ready(&self, cluster: &Cluster) -> bool {
        let control = cluster.control();
        let uptime_ms = (cluster.runtime.now_ns() - self.started_ns) / 1_000_000;
        let seen = Some(self.seen.borrow().iter().copied().collect());
        let state = cluster.run(control.rebuild_state(&AskRebuild { node: self.id, uptime_ms, seen }));
        state.is_ok_and(|state| {
            self.seen.borrow_mut().extend(state.running);
            state.awaited.is_none()
        })
    }

    fn until_ready(&self, cluster: &Cluster, max_wait: Duration) -> Option<Duration> {
        cluster.until(max_wait, |cluster| self.is_ready(cluster))
    }

    fn has_all_partitions(&self, cluster: &Cluster) -> bool {
        let is_own = |member: &ReplicaDescriptor| member.place.node == self.id && is_full(member);
        groups(cluster).values().all(|members| members.iter().any(is_own))
    }

    #[track_caller]
    fn assert_has_all_partitions(&self, cluster: &Cluster) {
        assert!(self.has_all_partitions(cluster) && cluster.unsettled() == 0, "{:?}", groups(cluster));
    }
}

/// A node that does not lead the catalogue, so that its loss is noticed only by its missing heartbeats.
fn catalogue_follower(cluster: &Cluster) -> u32 {
    cluster.leader(PartitionId::CATALOGUE) % 3 + 1
}

#[test]
fn a_new_cluster_waits_for_no_replica() {
    let mut cluster = Cluster::new(3, 3);
    let first = EmptyNode { id: NodeId(1), started_ns: cluster.runtime.now_ns(), seen: RefCell::default() };
    assert!(first.is_ready(&cluster));
    cluster.pass(3 * SECOND);
    let added = EmptyNode::start(&mut cluster, 4, None);
    assert!(added.until_ready(&cluster, 3 * SECOND).is_some(), "there is nothing to share");
}

#[test]
fn nodes_that_join_a_healthy_cluster_are_ready_with_their_share_and_without_a_grace_period() {
    for ids in [&[4][..], &[4, 5, 6], &[4, 7]] {
        let mut cluster = with_table_on(3);
        for number in 0..3 {
            cluster.create_table(&format!("more-{number}"));
        }
        cluster.pass(3 * SECOND);
        let partitions = groups(&cluster).len();
        let added: Vec<_> = ids.iter().map(|&id| EmptyNode::start(&mut cluster, id, None)).collect();
        let ready = RefCell::new(BTreeSet::new());
        let waited = cluster.until(TIMEOUT, |cluster| {
            for node in &added {
                if !ready.borrow().contains(&node.id) && node.is_ready(cluster) {
                    let is_own =
                        |member: &&ReplicaDescriptor| member.place.node == node.id && is_full(member);
                    let held = groups(cluster).values().flatten().filter(is_own).count();
                    assert!(
                        held * 5 >= partitions,
                        "node {} of {ids:?} is ready with {held} of {partitions}",
                        node.id
                    );
                    ready.borrow_mut().insert(node.id);
                }
            }
            ready.borrow().len() == added.len()
        });
        assert!(waited.is_some_and(|waited| waited < REPLACE_AFTER), "{ids:?}: {waited:?}");
    }
}

#[test]
fn single_replicas_wait_only_for_the_zone_that_lets_them_grow() {
    let mut cluster = Cluster::new(1, 1);
    cluster.pass(3 * SECOND);
    cluster.create_table("orders");
    assert!(EmptyNode::start(&mut cluster, 2, None).is_ready(&cluster));
    cluster.pass(3 * SECOND);
    let third = EmptyNode::start(&mut cluster, 3, None);
    assert!(third.until_ready(&cluster, TIMEOUT).is_some());
    third.assert_has_all_partitions(&cluster);
}

#[test]
fn a_replacement_waits_for_all_replicas_and_skips_the_grace_period_only_if_it_names_its_predecessor() {
    for is_named in [false, true] {
        let mut cluster = with_table_on(3);
        let lost = catalogue_follower(&cluster);
        cluster.kill(lost);
        let node = EmptyNode::start(&mut cluster, lost + 3, is_named.then_some(lost));
        let waited = node.until_ready(&cluster, TIMEOUT).expect("its replicas are rebuilt");
        node.assert_has_all_partitions(&cluster);
        assert_eq!(waited < REPLACE_AFTER, is_named, "{waited:?}");
    }
}

#[test]
fn a_node_waits_for_replicas_that_nobody_can_rebuild_unless_it_is_drained() {
    let mut cluster = with_table_on(3);
    cluster.kill(3);
    cluster.pass(5 * SECOND);
    let node = EmptyNode::start(&mut cluster, 4, None);
    assert_eq!(node.until_ready(&cluster, 2 * REPLACE_AFTER), None);
    cluster.run(cluster.control().change_node(node.id, NodeChange::Drain)).unwrap();
    assert!(node.is_ready(&cluster));
}

#[test]
fn a_node_that_starts_before_its_predecessor_stops_waits_for_the_rebuild_in_the_previous_zone() {
    let mut cluster = with_table_on(3);
    let lost = catalogue_follower(&cluster);
    let first = EmptyNode::start(&mut cluster, lost + 3, None);
    assert!(first.until_ready(&cluster, TIMEOUT).is_some());
    cluster.kill(lost);
    let second = EmptyNode::start(&mut cluster, lost % 3 + 4, None);
    assert!(second.until_ready(&cluster, TIMEOUT).is_some());
    // The groups of other nodes may be unsettled still, for which the node itself adds a delay.
    assert!(first.has_all_partitions(&cluster), "{:?}", groups(&cluster));
}

#[test]
fn the_nodes_of_a_new_cluster_do_not_wait_for_one_that_has_yet_to_start() {
    let cluster = Cluster::new(2, 3);
    let second = EmptyNode { id: NodeId(2), started_ns: cluster.runtime.now_ns(), seen: RefCell::default() };
    assert!(second.is_ready(&cluster));
}

#[test]
fn a_node_that_returns_within_the_grace_period_ends_the_wait() {
    let mut cluster = with_table_on(3);
    cluster.kill(3);
    let node = EmptyNode::start(&mut cluster, 6, None);
    assert_eq!(node.until_ready(&cluster, 12 * SECOND), None);
    cluster.start(3);
    assert!(node.until_ready(&cluster, TIMEOUT).is_some());
    assert!(groups(&cluster).values().flatten().all(is_full));
}

/// Six nodes, and two of them that share a partition. The first has no replica of the catalogue.
fn with_shared_partition() -> (Cluster, [u32; 2]) {
    let cluster = with_table_on(6);
    let highest = |group: Vec<ReplicaDescriptor>| {
        let mut nodes = Vec::from_iter(group.iter().map(|one| one.place.node.0));
        nodes.sort_unstable();
        [nodes[2], nodes[1]]
    };
    let pair = groups(&cluster).into_values().map(highest).max().expect("there are partitions");
    assert!(pair[0] > 3, "{pair:?}");
    (cluster, pair)
}

#[test]
fn a_node_does_not_wait_for_partitions_that_had_no_quorum_when_it_started() {
    let (mut cluster, [lost, other]) = with_shared_partition();
    cluster.kill(lost);
    cluster.kill(other);
    cluster.pass(5 * SECOND);
    let node = EmptyNode::start(&mut cluster, lost + 3, None);
    assert!(node.until_ready(&cluster, TIMEOUT).is_some());
}

#[test]
fn a_second_fault_during_a_rebuild_keeps_the_node_waiting_for_a_limited_time() {
    let (mut cluster, [lost, other]) = with_shared_partition();
    // Both faults come at once, so that no log replica saves the quorum.
    cluster.kill(lost);
    cluster.kill(other);
    cluster.pass(5 * SECOND);
    let node = EmptyNode::start(&mut cluster, lost + 3, None);
    node.seen.borrow_mut().insert(NodeId(other));
    cluster.pass(TIMEOUT);
    assert!(!node.is_ready(&cluster));
    assert!(node.until_ready(&cluster, 2 * TIMEOUT).is_some());
}
