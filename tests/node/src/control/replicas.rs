//! Replicas that cannot be created on their target, and replicas that return during a rebuild.

use crate::control::cluster::{Cluster, SECOND, place, zone};
use crate::control::healing::{TIMEOUT, any_followers, followers, groups, is_full, with_table_on};
use evenkeel_model::{AttributeValue, Attributes, MemberKind, PartitionId, ShardAddr, encode_item};
use evenkeel_wire::message::NodeChange;

/// Items of this size fill the free space of a node's page file.
const ITEM_BYTES: usize = 300_000;

/// Writes a few megabytes of items with a much longer log, so that new members need a snapshot.
fn fill(cluster: &Cluster, id: PartitionId) {
    let leader = cluster.machine(cluster.leader(id)).serving(id).expect("it leads");
    let value = AttributeValue::B(vec![7; ITEM_BYTES]);
    let item: Attributes = [("id", value)].into_iter().collect();
    for turn in 0..30 {
        let key = [leader.row().lower.as_slice(), &[1 + turn % 10]].concat();
        let written = cluster.run(leader.put(&key, &encode_item(&item)));
        assert!(written.is_ok(), "{written:?}");
    }
}

#[test]
fn a_replica_is_placed_elsewhere_if_a_node_is_full() {
    let cluster = with_table_on(9);
    let (id, [(moved, full), _]) = any_followers(&cluster);
    fill(&cluster, id);
    cluster.disk(full.node.0).set_full(true);
    cluster.replace(id, &moved, full, MemberKind::Storage);
    cluster.until_created(id, full);
    let is_given_up = |cluster: &Cluster| cluster.machine(full.node.0).serving(id).is_none();
    assert!(cluster.until(20 * SECOND, is_given_up).is_some(), "{:?}", groups(&cluster)[&id]);

    let drained = cluster.run(cluster.control().change_node(moved.place.node, NodeChange::Drain));
    assert!(drained.is_ok(), "{drained:?}");
    let is_third =
        |at: u32| zone(place(at).node) == zone(full.node) && ![full, moved.place].contains(&place(at));
    let third = (1..=9).find(|&at| is_third(at)).map(place).expect("a zone has three nodes");
    let has_moved = |cluster: &Cluster| {
        let is_there = |descriptors: &Vec<_>| {
            descriptors.iter().any(|descriptor| is_full(descriptor) && descriptor.place == third)
        };
        groups(cluster).get(&id).is_some_and(is_there)
    };
    assert!(cluster.until(TIMEOUT, has_moved).is_some(), "{:?}", groups(&cluster)[&id]);
    let expected = format!("node {} has no space for more replicas; delete items", full.node);
    let says_so = |cluster: &Cluster| {
        let state = cluster.run(cluster.control().describe_cluster());
        state.is_ok_and(|state| state.waiting.iter().any(|line| line.starts_with(&expected)))
    };
    assert!(cluster.until(10 * SECOND, says_so).is_some());
    let drained = cluster.run(cluster.control().drain_nodes(&[third.node]));
    assert!(drained.is_err(), "only the full node would be left in the zone");
}

#[test]
fn a_returning_replica_does_not_wait_for_another_rebuild() {
    let mut cluster = with_table_on(9);
    // The first three nodes hold the catalogue.
    let is_apart =
        |id: &PartitionId| followers(&cluster, *id).iter().all(|descriptor| descriptor.place.node.0 > 3);
    let id = groups(&cluster).into_keys().find(is_apart).expect("nodes 4 to 9 have groups of their own");
    let [first, second] = followers(&cluster, id)[..] else { panic!("two follow") };
    let counts = |cluster: &Cluster, at: ShardAddr| {
        let is_there = |descriptors: &Vec<_>| {
            descriptors.iter().any(|descriptor| is_full(descriptor) && descriptor.place == at)
        };
        groups(cluster).get(&id).is_some_and(is_there)
    };
    cluster.kill(first.place.node.0);
    let has_stand_in = |cluster: &Cluster| groups(cluster).contains_key(&id) && !counts(cluster, first.place);
    assert!(cluster.until(10 * SECOND, has_stand_in).is_some());
    cluster.kill(second.place.node.0);
    cluster.pass(2 * SECOND);
    assert!(cluster.until(10 * SECOND, |cluster| cluster.led_by(id).is_some()).is_some());

    // The new replica receives nothing, so it never catches up.
    let is_free = |at: &ShardAddr| zone(at.node) == zone(second.place.node) && *at != second.place;
    let to = (4..=9).map(place).find(is_free).expect("a zone has two such nodes");
    cluster.network.uninformed.set(Some(to.node.0));
    cluster.replace(id, &second, to, MemberKind::Storage);
    cluster.until_created(id, to);
    cluster.start(first.place.node.0);
    let is_back = cluster.until(30 * SECOND, |cluster| counts(cluster, first.place));
    assert!(is_back.is_some(), "{:?}", groups(&cluster));
}
