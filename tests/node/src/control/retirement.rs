//! A dead node is removed after its grace period, unless anything may still need it.

use crate::control::cluster::{Cluster, SECOND};
use crate::control::healing::{TIMEOUT, followers, with_table_on};
use crate::harness::received;
use evenkeel_audit::{Event, Trail};
use evenkeel_control::ControlError;
use evenkeel_model::{NodeId, NodeStatus, PartitionId};
use evenkeel_wire::decode;
use evenkeel_wire::message::{NamedNode, NodeAddress, NodeState, PassLead, RegisterNode, WaitCause};
use std::time::Duration;

const GRACE: Duration = Duration::from_secs(40);

fn node(cluster: &Cluster, id: u32) -> NodeState {
    let state = cluster.run(cluster.control().describe_cluster()).unwrap();
    state.nodes.into_iter().find(|node| node.address.id == NodeId(id)).unwrap()
}

fn status_after(cluster: &Cluster, time: Duration, id: u32) -> NodeStatus {
    cluster.pass(time);
    node(cluster, id).life
}

/// Node 6 has all replicas of node 3, which is dead. Removal has just been enabled.
fn with_replaced_node() -> Cluster {
    let mut cluster = with_table_on(3);
    cluster.kill(3);
    cluster.start(6);
    cluster.join(6);
    assert_eq!(status_after(&cluster, TIMEOUT, 3), NodeStatus::Down, "it stays by default");
    assert_eq!(node(&cluster, 3).copies, 0);
    cluster.topic.remove_after.set(Some(GRACE));
    cluster
}

#[test]
fn a_replaced_node_is_removed_after_the_grace_period_and_cannot_return() {
    let cluster = with_replaced_node();
    assert_eq!(status_after(&cluster, GRACE - SECOND, 3), NodeStatus::Down);
    assert_eq!(status_after(&cluster, 5 * SECOND, 3), NodeStatus::Gone);
    let page = cluster.run(cluster.control().audit_events(Trail::Management, 0)).unwrap();
    let event = Event::decode(&page.text).unwrap();
    assert_eq!((&*event.event_name, &*event.resources[0].name), ("RemoveNode", "3"));
    assert_eq!(event.request_parameters["removeAfterSeconds"], GRACE.as_secs());
    let request = RegisterNode { node: node(&cluster, 3).address, store: 3, replaces: None };
    let frame = received(&request);
    let result = cluster.run(cluster.control().register_node(decode::<RegisterNode>(&frame).unwrap()));
    assert!(matches!(result, Err(ControlError::Removed(NodeId(3)))), "{result:?}");
}

#[test]
fn a_brief_return_restarts_the_grace_period() {
    let mut cluster = with_replaced_node();
    cluster.pass(GRACE - 10 * SECOND);
    cluster.start(3);
    assert_eq!(status_after(&cluster, 8 * SECOND, 3), NodeStatus::Up);
    cluster.kill(3);
    assert_eq!(status_after(&cluster, GRACE, 3), NodeStatus::Down);
    assert_eq!(status_after(&cluster, TIMEOUT, 3), NodeStatus::Gone);
}

#[test]
fn a_new_leader_restarts_the_grace_period() {
    let (cluster, partition) = (with_replaced_node(), PartitionId::CATALOGUE);
    cluster.pass(GRACE - 10 * SECOND);
    let (leader, to) = (cluster.leader(partition), followers(&cluster, partition)[0].member);
    let order = PassLead { partition, generation: cluster.row(partition).unwrap().generation, to };
    let _in_progress = cluster.machine(leader).reconfigurator.pass_lead(&order);
    assert_eq!(status_after(&cluster, GRACE, 3), NodeStatus::Down);
    assert_eq!(status_after(&cluster, TIMEOUT, 3), NodeStatus::Gone);
}

#[test]
fn a_node_without_replicas_stays_while_any_partition_lacks_one() {
    let mut cluster = with_replaced_node();
    // The second node is only suspect when the grace period ends.
    cluster.pass(GRACE - 4 * SECOND);
    let follower = if cluster.leader(PartitionId::CATALOGUE) == 1 { 2 } else { 1 };
    cluster.kill(follower);
    assert_eq!(status_after(&cluster, TIMEOUT, 3), NodeStatus::Down);
    cluster.start(follower);
    assert_eq!(status_after(&cluster, TIMEOUT, 3), NodeStatus::Gone);
}

#[test]
fn a_node_with_the_last_replica_stays() {
    let mut cluster = Cluster::with_zones(2, 1, 1);
    cluster.topic.remove_after.set(Some(GRACE));
    cluster.pass(3 * SECOND);
    cluster.create_table("orders");
    assert!(node(&cluster, 2).copies > 0);
    cluster.kill(2);
    assert_eq!(status_after(&cluster, TIMEOUT, 2), NodeStatus::Down);
    cluster.start(2);
    assert_eq!(status_after(&cluster, 10 * SECOND, 2), NodeStatus::Up);
}

#[test]
fn an_unreachable_zone_keeps_its_nodes_and_they_get_the_full_grace_period_when_it_returns() {
    let mut cluster = Cluster::with_zones(8, 3, 4);
    cluster.topic.remove_after.set(Some(GRACE));
    cluster.pass(3 * SECOND);
    cluster.network.cut_off.set(Some(4));
    cluster.kill(8);
    cluster.pass(TIMEOUT);
    assert_eq!(
        [4, 8].map(|id| node(&cluster, id)).map(|node| (node.life, node.copies)),
        [(NodeStatus::Down, 0); 2]
    );
    cluster.network.cut_off.set(None);
    assert_eq!(status_after(&cluster, GRACE - SECOND, 8), NodeStatus::Down);
    assert_eq!(status_after(&cluster, TIMEOUT, 8), NodeStatus::Gone);
    assert_eq!(node(&cluster, 4).life, NodeStatus::Up);
}

#[test]
fn the_status_lists_an_empty_node_that_cannot_replace_its_namesake() {
    let cluster = with_table_on(3);
    let address = node(&cluster, 3).address;
    for id in [3, 0].map(NodeId) {
        let named =
            NamedNode { name: "db3".to_owned(), nonce: 7, address: NodeAddress { id, ..address.clone() } };
        cluster.run(cluster.control().enroll(&named)).unwrap();
    }
    let waiting = cluster.run(cluster.control().describe_cluster()).unwrap().waiting.concat();
    assert!(waiting.starts_with("empty node db3 ") && waiting.contains("may still be running"), "{waiting}");
    let waits = cluster.run(cluster.control().describe_waits()).unwrap();
    assert_eq!(waits.lines, [(WaitCause::EmptyNode as u16, waiting)]);
}

#[test]
fn only_one_of_two_concurrent_drains_of_a_zone_starts() {
    let (cluster, zone) = (with_table_on(6), [NodeId(3), NodeId(6)]);
    let control = cluster.control();
    let results = cluster.run(evenkeel_host::join::all(zone.chunks(1).map(|one| control.drain_nodes(one))));
    assert!(matches!(results[..], [Ok(()), Err(ControlError::Invalid(_))]), "{results:?}");
    assert!(cluster.run(control.drain_nodes(&[4, 6].map(NodeId))).is_err());
    assert_eq!([4, 6].map(|id| node(&cluster, id).life), [NodeStatus::Up; 2]);
    cluster.run(control.drain_nodes(&[3, 4, 5].map(NodeId))).unwrap();
    cluster.pass(TIMEOUT);
    assert_eq!([3, 4, 5].map(|id| node(&cluster, id).copies), [0; 3]);
}
