//! A cluster repairs, grows and shrinks by itself. No group ever has two members in one zone.

use crate::control::cluster::{Cluster, REPLACE_AFTER, SECOND, place, zone};
use evenkeel_control::ReconfigureError;
use evenkeel_host::join::all as all_of;
use evenkeel_model::{
    AttributeValue, Attributes, Generation, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor,
    ShardAddr, encode_item,
};
use evenkeel_wire::message::{NodeChange, PassLead, TakeBack};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The total timeout for snapshot transfers and planning intervals.
pub const TIMEOUT: Duration = Duration::from_secs(120);

pub type Groups = BTreeMap<PartitionId, Vec<ReplicaDescriptor>>;

/// The groups, none of which may have two members in one zone.
pub fn groups(cluster: &Cluster) -> Groups {
    let groups = cluster.groups();
    for (id, descriptors) in &groups {
        let zones: BTreeSet<u32> = descriptors.iter().map(|descriptor| zone(descriptor.place.node)).collect();
        assert_eq!(zones.len(), descriptors.len(), "partition {id}: {descriptors:?}");
    }
    groups
}

/// Whether `count` groups have a leader and three members that satisfy `holds`.
fn all(cluster: &Cluster, count: usize, holds: impl Fn(&ReplicaDescriptor) -> bool) -> bool {
    let groups = groups(cluster);
    groups.len() == count
        && groups.values().all(|descriptors| descriptors.len() == 3 && descriptors.iter().all(&holds))
}

fn has_member(cluster: &Cluster, id: PartitionId, holds: impl Fn(&ReplicaDescriptor) -> bool) -> bool {
    groups(cluster).get(&id).is_some_and(|descriptors| descriptors.iter().any(holds))
}

fn member_count(cluster: &Cluster, holds: impl Fn(&ReplicaDescriptor) -> bool) -> usize {
    groups(cluster).into_values().flatten().filter(holds).count()
}

pub fn is_full(descriptor: &ReplicaDescriptor) -> bool {
    descriptor.kind == MemberKind::Storage
}

/// Where the members of all groups live.
fn places(cluster: &Cluster) -> BTreeMap<PartitionId, BTreeSet<ShardAddr>> {
    let places =
        |descriptors: Vec<ReplicaDescriptor>| descriptors.iter().map(|descriptor| descriptor.place).collect();
    groups(cluster).into_iter().map(|(id, descriptors)| (id, places(descriptors))).collect()
}

/// Six nodes, two in each zone, with the catalogue and a table of six partitions.
fn with_table() -> Cluster {
    with_table_on(6)
}

/// A cluster of `nodes` nodes, with the catalogue and a table of as many partitions.
pub fn with_table_on(nodes: u32) -> Cluster {
    let cluster = Cluster::new(nodes, 3);
    cluster.pass(3 * SECOND);
    cluster.create_table("orders");
    assert!(cluster.until(TIMEOUT, |cluster| all(cluster, nodes as usize + 1, is_full)).is_some());
    cluster
}

/// The members of a group that do not lead.
pub fn followers(cluster: &Cluster, id: PartitionId) -> Vec<ReplicaDescriptor> {
    let mut descriptors = groups(cluster).remove(&id).expect("it is led");
    let leader = NodeId(cluster.leader(id));
    descriptors.retain(|descriptor| descriptor.place.node != leader);
    descriptors
}

/// A group of the table, and its members that do not lead, each with another node in its zone.
pub fn any_followers(cluster: &Cluster) -> (PartitionId, [(ReplicaDescriptor, ShardAddr); 2]) {
    let (&id, _) = groups(cluster).last_key_value().expect("there is a table");
    let descriptors = followers(cluster, id);
    let beside = |descriptor: ReplicaDescriptor| match descriptor.place.node.0 {
        node @ 1..=3 => (descriptor, place(node + 3)),
        node => (descriptor, place(node - 3)),
    };
    (id, [descriptors[0], descriptors[1]].map(beside))
}

#[test]
fn a_change_of_members_does_not_undo_one_that_has_overtaken_it() {
    let cluster = with_table();
    let (id, [(moved, to), (lost, beside)]) = any_followers(&cluster);
    cluster.topic.slow.set(Some(to.node.0));
    cluster.replace(id, &moved, to, MemberKind::Storage);
    cluster.pass(SECOND / 50);
    cluster.replace(id, &lost, beside, MemberKind::Log);
    let stand_in = cluster.until_created(id, beside);
    // The log replica receives nothing until the storage replica is created too.
    cluster.network.cut_off.set(Some(beside.node.0));
    cluster.pass(SECOND / 2);
    cluster.network.cut_off.set(None);
    let is_in = |cluster: &Cluster| has_member(cluster, id, |descriptor| descriptor.member >= stand_in);
    assert!(cluster.until(10 * SECOND, is_in).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_log_replica_moves_only_while_both_copies_are_there_and_a_lost_one_is_replaced_first() {
    let mut cluster = with_table_on(9);
    let (id, [(lost, _), _]) = any_followers(&cluster);
    cluster.kill(lost.place.node.0);
    let is_elsewhere = |descriptor: &ReplicaDescriptor| descriptor.place.node != lost.place.node;
    assert!(cluster.until(TIMEOUT, |cluster| all(cluster, 10, is_elsewhere)).is_some());

    let others = followers(&cluster, id);
    let other = |has_tree| others.iter().copied().find(|descriptor| is_full(descriptor) == has_tree);
    let (log, copy) = (other(false).expect("it stands in"), other(true).expect("it follows"));
    cluster.kill(copy.place.node.0);
    cluster.pass(2 * SECOND);
    let is_free = |at: &ShardAddr| ![log, lost].iter().any(|descriptor| descriptor.place == *at);
    let mut beside = (1..=9).map(place).filter(|at| zone(at.node) == zone(log.place.node));
    cluster.replace(id, &log, beside.find(is_free).expect("a third one"), MemberKind::Log);
    let is_left =
        |descriptor: &ReplicaDescriptor| ![lost, copy].iter().any(|gone| gone.place == descriptor.place);
    let is_whole = |cluster: &Cluster| {
        groups(cluster)
            .get(&id)
            .is_some_and(|descriptors| descriptors.len() == 3 && descriptors.iter().all(is_left))
    };
    assert!(cluster.until(REPLACE_AFTER + TIMEOUT, is_whole).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_new_member_that_its_shard_has_lost_is_not_waited_for() {
    let cluster = with_table();
    let (id, [(moved, to), _]) = any_followers(&cluster);
    cluster.replace(id, &moved, to, MemberKind::Storage);
    cluster.until_created(id, to);
    let shard = cluster.machine(to.node.0).shard.clone();
    cluster.run(shard.drop_partition(id, Generation(1), None)).unwrap();
    assert!(cluster.until(10 * SECOND, Cluster::is_idle).is_some());
}

#[test]
fn a_new_member_is_kept_while_its_admission_may_be_chosen() {
    let cluster = with_table();
    let (id, [(moved, to), _]) = any_followers(&cluster);
    let leader = cluster.machine(cluster.leader(id));
    let group = leader.serving(id).unwrap();
    let member = cluster.run(group.membership().reserve_number()).unwrap();
    let new = ReplicaDescriptor { member, kind: MemberKind::Storage, place: to };
    let (row, shard) = (group.row(), cluster.machine(to.node.0).shard.clone());
    let stored = encode_item(&row.to_attributes());
    cluster.run(shard.create_member(id, &stored, &row.founders, new.into())).unwrap();
    group.membership().swap(moved.member, new).unwrap();
    let is_proposed = (0..50_000).any(|_| {
        cluster.pass(Duration::from_micros(100));
        group.may_vote(member)
    });
    assert!(is_proposed && !group.redirect().members.configuration.contains(member), "it is too late");
    let request = TakeBack { partition: id, generation: Generation(1), member, kind: new.kind, at: to };
    let answer = leader.reconfigurator.take_back(&request);
    assert!(matches!(answer, Err(ReconfigureError::InProgress(_))), "{answer:?}");
}

#[test]
fn a_change_of_members_ends_if_the_partition_is_dropped() {
    let cluster = with_table();
    let (id, [(moved, to), _]) = any_followers(&cluster);
    cluster.replace(id, &moved, to, MemberKind::Storage);
    cluster.until_created(id, to);
    let leader = cluster.machine(cluster.leader(id));
    cluster.run(leader.shard.drop_partition(id, Generation(1), None)).unwrap();
    assert!(cluster.until(10 * SECOND, Cluster::is_idle).is_some());
}

#[test]
fn a_new_control_plane_does_not_recreate_an_admitted_member() {
    let mut cluster = Cluster::new(6, 3);
    cluster.pass(3 * SECOND);
    // One group needs one of these nodes to start. The others use log replicas.
    [5, 6].into_iter().for_each(|node| cluster.kill(node));
    cluster.create_table("orders");
    let has_log = |cluster: &Cluster, node| {
        groups(cluster)
            .values()
            .flatten()
            .any(|descriptor| !is_full(descriptor) && descriptor.place == place(node))
    };
    let have_logs = |cluster: &Cluster| has_log(cluster, 2) && has_log(cluster, 3);
    assert!(cluster.until(TIMEOUT, have_logs).is_some(), "{:?}", groups(&cluster));
    // By then the catalogue lists them.
    cluster.pass(3 * SECOND);
    assert_eq!(groups(&cluster).len(), 6, "one group has not begun, so the table is still being created");

    let (partition, generation) = (PartitionId::CATALOGUE, Generation(1));
    let order = PassLead { partition, generation, to: followers(&cluster, partition)[0].member };
    let is_passed = |cluster: &Cluster| {
        cluster.machine(cluster.leader(partition)).reconfigurator.pass_lead(&order).is_ok()
    };
    assert!(cluster.until(10 * SECOND, is_passed).is_some());
    cluster.pass(5 * SECOND);
    let mut later = cluster.topic.ordered.take();
    later.retain(|(_, member)| member.0 > 3);
    let once: BTreeSet<_> = later.iter().collect();
    assert!(!later.is_empty() && once.len() == later.len(), "{later:?}");
}

#[test]
fn a_member_created_late_is_dropped_with_its_table() {
    let cluster = Cluster::new(3, 3);
    cluster.pass(3 * SECOND);
    let late = followers(&cluster, PartitionId::CATALOGUE)[0].place.node.0;
    cluster.network.cut_off.set(Some(late));
    cluster.create_table("orders");
    assert!(cluster.until(TIMEOUT, |cluster| groups(cluster).len() == 4).is_some());
    assert_eq!(cluster.held(late), 1, "it has a member of the catalogue only");

    cluster.topic.ordered.take();
    cluster.topic.slow.set(Some(late));
    cluster.network.cut_off.set(None);
    let are_being_made = |cluster: &Cluster| !cluster.topic.ordered.borrow().is_empty();
    assert!(cluster.until(10 * SECOND, are_being_made).is_some());
    cluster.run(cluster.control().delete_table("orders", 10 * SECOND)).unwrap();
    cluster.pass(SECOND);
    let held = [1, 2, 3].map(|node| cluster.held(node));
    assert_eq!(held, [1; 3], "members of the catalogue only");
}

/// Transfers catalogue leadership to a node. Its member ids equal the node ids.
fn pass_catalogue(cluster: &Cluster, to: u32) {
    let (partition, generation) = (PartitionId::CATALOGUE, Generation(1));
    let order = PassLead { partition, generation, to: MemberId(to) };
    let leads = |cluster: &Cluster| {
        let leader = cluster.led_by(partition);
        let is_told =
            leader.is_some_and(|node| cluster.machine(node).reconfigurator.pass_lead(&order).is_ok());
        is_told && leader == Some(to)
    };
    assert!(cluster.until(10 * SECOND, leads).is_some());
}

#[test]
fn a_reelected_catalogue_leader_does_not_recreate_dropped_members() {
    let cluster = Cluster::new(3, 3);
    cluster.pass(3 * SECOND);
    let first = cluster.leader(PartitionId::CATALOGUE);
    let (second, deaf) = (first % 3 + 1, (first + 1) % 3 + 1);
    // The first leader waits for that node's responses, then continues with the table.
    cluster.network.cut_off.set(Some(deaf));
    cluster.create_table_within(Duration::ZERO, "orders");
    cluster.pass(SECOND / 100);
    cluster.network.cut_off.set(None);

    pass_catalogue(&cluster, second);
    let is_deleted =
        |cluster: &Cluster| cluster.run(cluster.control().delete_table("orders", SECOND)).is_ok();
    assert!(cluster.until(SECOND, is_deleted).is_some());
    cluster.topic.ordered.take();
    pass_catalogue(&cluster, first);
    cluster.pass(3 * SECOND);
    let later = cluster.topic.ordered.take();
    assert!(later.is_empty(), "{later:?}");
}

/// A table placed on nodes 5 and 6 too, before their failure is detected.
fn with_table_on_lost_nodes() -> Cluster {
    let mut cluster = Cluster::new(6, 3);
    cluster.pass(3 * SECOND);
    cluster.kill(5);
    cluster.kill(6);
    cluster.create_table("orders");
    assert!(groups(&cluster).len() < 7, "some group has members on both");
    cluster
}

fn is_placed_elsewhere(cluster: &Cluster) -> bool {
    all(cluster, 7, |descriptor| is_full(descriptor) && ![5, 6].contains(&descriptor.place.node.0))
}

#[test]
fn a_table_that_loses_nodes_during_creation_is_placed_again() {
    let mut cluster = with_table_on_lost_nodes();
    for (successor, old) in [(8, 5), (9, 6)] {
        cluster.start(successor);
        cluster.join_for(successor, Some(NodeId(old)));
    }
    let is_made = |cluster: &Cluster| is_placed_elsewhere(cluster) && !cluster.has_row(PartitionId(2));
    assert!(cluster.until(TIMEOUT, is_made).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_new_table_waits_no_longer_for_lost_nodes_than_an_old_one() {
    let cluster = with_table_on_lost_nodes();
    assert!(cluster.until(REPLACE_AFTER + TIMEOUT, is_placed_elsewhere).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn an_idle_group_soon_needs_no_replaced_member() {
    let mut cluster = with_table();
    cluster.kill(6);
    let is_elsewhere = |descriptor: &ReplicaDescriptor| descriptor.place.node != NodeId(6);
    assert!(cluster.until(TIMEOUT, |cluster| all(cluster, 7, is_elsewhere)).is_some());
    assert!(cluster.until(5 * SECOND, |cluster| cluster.unsettled() == 0).is_some());
}

#[test]
fn a_lost_node_costs_no_group_its_third_voter_for_long_and_is_replaced_later() {
    let mut cluster = with_table();
    // It may lead the catalogue.
    let lost = NodeId(1);
    cluster.kill(lost.0);
    let is_elsewhere = |descriptor: &ReplicaDescriptor| descriptor.place.node != lost;
    let took = cluster.until(TIMEOUT, |cluster| all(cluster, 7, is_elsewhere));
    assert!(took.is_some_and(|took| took <= 3 * SECOND), "three voters after {took:?}");
    assert!(
        groups(&cluster).values().flatten().any(|descriptor| !is_full(descriptor)),
        "log replicas stand in"
    );

    let whole =
        |cluster: &Cluster| all(cluster, 7, |descriptor| is_full(descriptor) && is_elsewhere(descriptor));
    let took = cluster.until(REPLACE_AFTER + TIMEOUT, whole);
    assert!(took.is_some_and(|took| took >= REPLACE_AFTER / 2), "it is waited for: {took:?}");

    cluster.start(lost.0);
    let counted = |cluster: &Cluster| member_count(cluster, |descriptor| descriptor.place.node == lost);
    let is_tidy = |cluster: &Cluster| cluster.held(lost.0) == counted(cluster);
    assert!(cluster.until(TIMEOUT, is_tidy).is_some(), "unneeded replicas are dropped");
}

#[test]
fn a_node_that_returns_in_time_regains_its_replicas() {
    let mut cluster = with_table();
    let before = places(&cluster);
    for _ in 0..2 {
        cluster.kill(5);
        cluster.pass(6 * SECOND);
        assert_ne!(places(&cluster), before, "log replicas stand in");
        cluster.start(5);
        let is_as_before = |cluster: &Cluster| all(cluster, 7, is_full) && places(cluster) == before;
        assert!(cluster.until(TIMEOUT, is_as_before).is_some(), "{:?}", groups(&cluster));
    }
}

/// Six nodes with a table, of which each partition has some items.
fn with_items() -> Cluster {
    let cluster = with_table();
    let item = encode_item(&Attributes::from_iter([("id", AttributeValue::S("some".to_owned()))]));
    for id in groups(&cluster).into_keys().filter(|id| *id != PartitionId::CATALOGUE) {
        let leader = cluster.machine(cluster.leader(id)).serving(id).expect("it leads");
        for end in 1..=3 {
            let written = cluster.run(leader.put(&[leader.row().lower.as_slice(), &[end]].concat(), &item));
            assert!(written.is_ok(), "{written:?}");
        }
    }
    cluster
}

/// Node 5 is back but has flapped too often for its replicas of these partitions to be readmitted yet. Log replicas on
/// node 2, in the same zone, replace them.
fn with_waiting_replicas(mut cluster: Cluster) -> (Cluster, Vec<PartitionId>) {
    for _ in 0..2 {
        cluster.network.cut_off.set(Some(5));
        cluster.pass(SECOND * 13 / 10);
        cluster.network.cut_off.set(None);
        cluster.pass(3 * SECOND);
    }
    let mut lost = places(&cluster);
    lost.retain(|_, places| places.contains(&place(5)));
    let lost: Vec<PartitionId> = lost.into_keys().collect();
    cluster.kill(5);
    let do_without = |cluster: &Cluster| all(cluster, 7, |descriptor| descriptor.place != place(5));
    assert!(cluster.until(TIMEOUT, do_without).is_some());
    cluster.start(5);
    let have_heard = |cluster: &Cluster| {
        let back = cluster.machine(5);
        lost.iter().all(|id| back.serving(*id).is_some_and(|copy| copy.is_removed()))
    };
    assert!(cluster.until(10 * SECOND, have_heard).is_some(), "they were replaced");
    // By then each has requested readmission.
    cluster.pass(SECOND * 3 / 2);
    assert!(!lost.is_empty() && do_without(&cluster), "{:?}", groups(&cluster));
    (cluster, lost)
}

/// How many of these partitions have a voting storage replica on node 5.
fn readmitted(cluster: &Cluster, waiting: &[PartitionId]) -> usize {
    let groups = groups(cluster);
    let is_back = |descriptor: &ReplicaDescriptor| is_full(descriptor) && descriptor.place == place(5);
    let are_back =
        |id: &&PartitionId| groups.get(*id).is_some_and(|descriptors| descriptors.iter().any(is_back));
    waiting.iter().filter(are_back).count()
}

#[test]
fn a_waiting_replica_is_readmitted_early_if_its_log_replica_fails() {
    let (mut cluster, waiting) = with_waiting_replicas(with_items());
    cluster.kill(2);
    let are_back = |cluster: &Cluster| readmitted(cluster, &waiting) == waiting.len();
    assert!(cluster.until(5 * SECOND, are_back).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_waiting_replica_survives_a_long_disconnection() {
    let (mut cluster, waiting) = with_waiting_replicas(with_items());
    cluster.topic.are_leaders_busy.set(true);
    cluster.pass(6 * SECOND);
    assert_eq!(readmitted(&cluster, &waiting), 0);
    cluster.kill(2);
    let are_lost = |cluster: &Cluster| {
        let is_log = |descriptor: &ReplicaDescriptor| !is_full(descriptor) && descriptor.place == place(5);
        groups(cluster).iter().any(|(id, descriptors)| waiting.contains(id) && descriptors.iter().any(is_log))
    };
    let is_over = |cluster: &Cluster| are_lost(cluster) || readmitted(cluster, &waiting) == waiting.len();
    let is_over = cluster.until(10 * SECOND, is_over).is_some();
    assert!(is_over && !are_lost(&cluster), "{:?}", groups(&cluster));
}

#[test]
fn a_replica_evicted_for_a_log_replica_is_soon_rebuilt() {
    let (cluster, waiting) = with_waiting_replicas(with_table());
    let id = waiting[0];
    let log =
        followers(&cluster, id).into_iter().find(|descriptor| !is_full(descriptor)).expect("it stands in");
    cluster.replace(id, &log, place(5), MemberKind::Log);
    let is_moved = |descriptor: &ReplicaDescriptor| !is_full(descriptor) && descriptor.place == place(5);
    assert!(cluster.until(5 * SECOND, |cluster| has_member(cluster, id, is_moved)).is_some());
    // All nodes are up, and nothing is left that could come back.
    let is_anew = |descriptor: &ReplicaDescriptor| is_full(descriptor) && descriptor.place == place(2);
    assert!(
        cluster.until(TIMEOUT, |cluster| has_member(cluster, id, is_anew)).is_some(),
        "{:?}",
        groups(&cluster)
    );
}

#[test]
fn only_an_existing_replica_replaces_a_log_replica() {
    let mut cluster = with_table_on(9);
    let (id, [(lost, _), _]) = any_followers(&cluster);
    cluster.kill(lost.place.node.0);
    let is_elsewhere = |descriptor: &ReplicaDescriptor| descriptor.place != lost.place;
    assert!(cluster.until(TIMEOUT, |cluster| all(cluster, 10, is_elsewhere)).is_some());
    assert!(cluster.until(5 * SECOND, |cluster| cluster.unsettled() == 0).is_some());
    let log =
        followers(&cluster, id).into_iter().find(|descriptor| !is_full(descriptor)).expect("it stands in");
    let is_free =
        |at: &ShardAddr| zone(at.node) == zone(log.place.node) && ![log.place, lost.place].contains(at);
    let beside = (1..=9).map(place).find(is_free).expect("a third one");
    // A stale request from a replica whose shard now has the log replica, and one from another log replica, which has
    // no data.
    for (kind, at) in [(MemberKind::Storage, log.place), (MemberKind::Log, beside)] {
        let request = TakeBack { partition: id, generation: Generation(1), member: lost.member, kind, at };
        let answer = cluster.machine(cluster.leader(id)).reconfigurator.take_back(&request);
        assert_eq!(answer.is_ok(), kind == MemberKind::Log, "{answer:?}");
        cluster.pass(5 * SECOND);
        assert!(followers(&cluster, id).contains(&log), "{:?}", groups(&cluster));
    }
}

#[test]
fn a_flapping_node_sheds_its_work_and_moves_no_data() {
    let cluster = with_table();
    let before = places(&cluster);
    let is_degraded = |descriptor: &ReplicaDescriptor| descriptor.place.node == NodeId(6);
    let count = |cluster: &Cluster| member_count(cluster, is_degraded);
    let (all_members, mut rounds) = (count(&cluster), 0);
    assert!(all_members > 0);
    while count(&cluster) > 0 {
        cluster.network.cut_off.set(Some(6));
        cluster.pass(SECOND * 3 / 2);
        cluster.network.cut_off.set(None);
        cluster.pass(4 * SECOND);
        rounds += 1;
        assert!(rounds < 20, "{:?}", groups(&cluster));
    }
    let is_same = |cluster: &Cluster| all(cluster, 7, is_full) && places(cluster) == before;
    assert!(cluster.until(10 * TIMEOUT, is_same).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_single_node_cluster_replicates_when_a_third_zone_joins() {
    let mut cluster = Cluster::new(1, 1);
    cluster.pass(3 * SECOND);
    cluster.create_table("orders");
    assert!(groups(&cluster).values().all(|descriptors| descriptors.len() == 1));
    for node in [2, 3] {
        cluster.start(node);
        cluster.join(node);
    }
    let grown = cluster.until(REPLACE_AFTER + TIMEOUT, |cluster| all(cluster, 2, is_full));
    assert!(grown.is_some(), "{:?}", groups(&cluster));
    cluster.kill(1);
    let goes_on = cluster.until(10 * SECOND, |cluster| groups(cluster).len() == 2);
    assert!(goes_on.is_some(), "without the node that it began on");
}

#[test]
fn a_seventh_node_takes_its_share_once_it_has_been_up_for_a_while() {
    let mut cluster = with_table();
    cluster.start(7);
    cluster.join(7);
    cluster.pass(REPLACE_AFTER / 2);
    assert_eq!(cluster.held(7), 0, "it may be gone again in a moment");
    // It is the third node of a zone with seven replicas, of which the catalogue's stays.
    let has_share = |cluster: &Cluster| all(cluster, 7, is_full) && cluster.held(7) >= 2;
    assert!(cluster.until(REPLACE_AFTER + TIMEOUT, has_share).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_seventh_node_takes_nothing_while_groups_of_another_zone_lack_copies() {
    let mut cluster = with_table();
    cluster.start(7);
    cluster.join(7);
    cluster.kill(5);
    // By now the new node has been up for long enough, and the lost one is still waited for.
    cluster.pass(REPLACE_AFTER + 4 * SECOND);
    assert_eq!(cluster.held(7), 0, "{:?}", groups(&cluster));
    cluster.start(5);
    let has_share = |cluster: &Cluster| all(cluster, 7, is_full) && cluster.held(7) >= 2;
    assert!(cluster.until(TIMEOUT, has_share).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_drained_node_can_be_switched_off() {
    let mut cluster = with_table();
    let drained = cluster.run(cluster.control().change_node(NodeId(4), NodeChange::Drain));
    assert!(drained.is_ok(), "{drained:?}");
    let is_empty = |cluster: &Cluster| all(cluster, 7, is_full) && cluster.held(4) == 0;
    assert!(cluster.until(10 * TIMEOUT, is_empty).is_some(), "{:?}", groups(&cluster));
    cluster.kill(4);
    cluster.pass(5 * SECOND);
    assert!(all(&cluster, 7, is_full), "it goes unnoticed");
}

#[test]
fn replica_creation_falls_back_to_another_node() {
    let cluster = with_table_on(9);
    let drained = cluster.run(cluster.control().change_node(NodeId(4), NodeChange::Drain));
    assert!(drained.is_ok(), "{drained:?}");
    // The plan that empties it does not know yet that one of the two other nodes of its zone is lost.
    cluster.network.cut_off.set(Some(7));
    let is_elsewhere =
        |descriptor: &ReplicaDescriptor| is_full(descriptor) && ![4, 7].contains(&descriptor.place.node.0);
    let took = cluster.until(10 * TIMEOUT, |cluster| all(cluster, 10, is_elsewhere));
    assert!(took.is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_leadership_transfer_without_a_candidate_is_rejected_at_once() {
    let cluster = with_table();
    let (partition, [(successor, _), _]) = any_followers(&cluster);
    cluster.network.cut_off.set(Some(successor.place.node.0));
    cluster.pass(3 * SECOND);
    let order = PassLead { partition, generation: Generation(1), to: successor.member };
    let refused = cluster.machine(cluster.leader(partition)).reconfigurator.pass_lead(&order);
    assert!(matches!(refused, Err(ReconfigureError::Failed(_))), "{refused:?}");
}

#[test]
fn a_shard_that_stops_does_not_wait_until_a_log_replica_may_go() {
    let mut cluster = with_table();
    let (id, [(lost, beside), (other, _)]) = any_followers(&cluster);
    cluster.kill(lost.place.node.0);
    let is_elsewhere = |descriptor: &ReplicaDescriptor| descriptor.place != lost.place;
    assert!(cluster.until(TIMEOUT, |cluster| all(cluster, 7, is_elsewhere)).is_some());
    assert!(cluster.until(5 * SECOND, |cluster| cluster.unsettled() == 0).is_some());
    // A log replica occupies the zone's last shard. It must stay while another member is unreachable.
    cluster.network.cut_off.set(Some(other.place.node.0));
    let log = followers(&cluster, id).into_iter().find(|descriptor| descriptor.place == beside);
    cluster.replace(id, &log.expect("it stands in"), beside, MemberKind::Storage);
    cluster.pass(SECOND / 2);
    let leader = cluster.machine(cluster.leader(id));
    leader.reconfigurator.close();
    cluster.pass(SECOND);
    assert!(leader.reconfigurator.is_idle());
}

#[test]
fn a_log_replica_that_was_replaced_while_it_was_cut_off_is_dropped() {
    let mut cluster = with_table_on(9);
    cluster.kill(6);
    let do_without = |cluster: &Cluster, nodes: &[u32]| {
        all(cluster, 10, |descriptor| !nodes.contains(&descriptor.place.node.0))
    };
    assert!(cluster.until(TIMEOUT, |cluster| do_without(cluster, &[6])).is_some());
    let log = groups(&cluster).into_values().flatten().find(|descriptor| !is_full(descriptor));
    let node = log.expect("log replicas stand in").place.node.0;
    cluster.network.cut_off.set(Some(node));
    assert!(cluster.until(TIMEOUT, |cluster| do_without(cluster, &[6, node])).is_some());
    cluster.network.cut_off.set(None);
    let counted = |cluster: &Cluster| member_count(cluster, |descriptor| descriptor.place.node.0 == node);
    let is_tidy = cluster.until(TIMEOUT, |cluster| cluster.held(node) == counted(cluster)).is_some();
    assert!(is_tidy, "node {node} holds {} members, and {} count", cluster.held(node), counted(&cluster));
}

/// Moves a replica to the other node of its zone. The old replica misses that entry and keeps following its leader.
/// Returns the partition and both addresses.
fn moved_unreported(cluster: &Cluster) -> (PartitionId, ShardAddr, ShardAddr) {
    let (id, [(moved, to), _]) = any_followers(cluster);
    cluster.network.uninformed.set(Some(moved.place.node.0));
    cluster.replace(id, &moved, to, MemberKind::Storage);
    let has_moved = |cluster: &Cluster| has_member(cluster, id, |descriptor| descriptor.place == to);
    assert!(cluster.until(10 * SECOND, has_moved).is_some(), "{:?}", groups(cluster));
    cluster.network.uninformed.set(None);
    (id, moved.place, to)
}

#[test]
fn an_orphan_is_dropped_when_its_shard_is_needed() {
    let mut cluster = with_table();
    let (id, before, lost) = moved_unreported(&cluster);
    // Only its previous node can replace it.
    cluster.kill(lost.node.0);
    let is_back = |cluster: &Cluster| has_member(cluster, id, |descriptor| descriptor.place == before);
    assert!(cluster.until(10 * SECOND, is_back).is_some(), "{:?}", groups(&cluster));
}

#[test]
fn a_replica_that_missed_its_replacement_is_dropped_even_if_its_shard_is_not_needed() {
    let cluster = with_table();
    let (_, before, _) = moved_unreported(&cluster);
    let counted = |cluster: &Cluster| member_count(cluster, |descriptor| descriptor.place == before);
    let is_tidy = |cluster: &Cluster| cluster.held(before.node.0) == counted(cluster);
    assert!(cluster.until(TIMEOUT, is_tidy).is_some(), "{:?}", groups(&cluster));
}

/// Whether these nodes hold the members of the catalogue and nothing else.
fn hold_only_the_catalogue(cluster: &Cluster, mut nodes: RangeInclusive<u32>) -> bool {
    let descriptors = groups(cluster).remove(&PartitionId::CATALOGUE).unwrap_or_default();
    let holders: BTreeSet<u32> = descriptors.iter().map(|descriptor| descriptor.place.node.0).collect();
    nodes.all(|node| cluster.held(node) == usize::from(holders.contains(&node)))
}

#[test]
fn nothing_is_left_of_a_table_that_was_deleted_while_a_node_was_away() {
    let mut cluster = with_table();
    cluster.kill(5);
    // Log replicas exist by now, some perhaps unknown to the catalogue.
    cluster.pass(SECOND * 5 / 2);
    cluster.run(cluster.control().delete_table("orders", 10 * SECOND)).unwrap();
    assert!(cluster.until(TIMEOUT, |cluster| groups(cluster).len() == 1).is_some());
    cluster.start(5);
    let held = |cluster: &Cluster| (1..=6).map(|node| cluster.held(node)).collect::<Vec<usize>>();
    let at_first = held(&cluster);
    let is_tidy = cluster.until(TIMEOUT, |cluster| hold_only_the_catalogue(cluster, 1..=6)).is_some();
    assert!(is_tidy, "at first {at_first:?}, now {:?}", held(&cluster));
}

#[test]
fn deleting_a_table_drops_unlisted_members() {
    let cluster = with_table();
    let (id, [(lost, beside), _]) = any_followers(&cluster);
    cluster.replace(id, &lost, beside, MemberKind::Log);
    let is_in = |cluster: &Cluster| has_member(cluster, id, |descriptor| descriptor.place == beside);
    assert!(cluster.until(10 * SECOND, is_in).is_some(), "{:?}", groups(&cluster));
    cluster.run(cluster.control().delete_table("orders", 10 * SECOND)).unwrap();
    assert!(cluster.machine(beside.node.0).serving(id).is_none(), "the new member is left");
}

#[test]
fn a_deleted_table_does_not_wait_for_a_node_that_is_given_up() {
    let mut cluster = with_table();
    let before = groups(&cluster);
    let has_member = |descriptors: &[ReplicaDescriptor], node| {
        descriptors.iter().any(|descriptor| descriptor.place.node == NodeId(node))
    };
    assert!(before.values().any(|descriptors| has_member(descriptors, 5) && has_member(descriptors, 6)));
    let rows = |cluster: &Cluster| before.keys().filter(|id| cluster.has_row(**id)).count();
    cluster.kill(5);
    cluster.run(cluster.control().delete_table("orders", 10 * SECOND)).unwrap();
    assert!(rows(&cluster) > 1, "it may come back soon");
    let is_forgotten = cluster.until(REPLACE_AFTER + TIMEOUT, |cluster| rows(cluster) == 1);
    assert!(is_forgotten.is_some(), "{} rows", rows(&cluster));

    // It returns anyway. One of the nodes that its replicas query is gone by now.
    cluster.kill(6);
    cluster.run(cluster.control().change_node(NodeId(6), NodeChange::Remove)).unwrap();
    cluster.start(5);
    let is_tidy = cluster.until(TIMEOUT, |cluster| hold_only_the_catalogue(cluster, 1..=5)).is_some();
    assert!(is_tidy, "node 5 holds {} members", cluster.held(5));
}

#[test]
fn of_two_nodes_that_are_down_only_one_is_removed_if_a_group_has_members_on_both() {
    let mut cluster = with_table();
    let is_on = |descriptors: &[ReplicaDescriptor], node| {
        descriptors.iter().any(|descriptor| descriptor.place == place(node))
    };
    assert!(groups(&cluster).values().any(|descriptors| is_on(descriptors, 5) && is_on(descriptors, 6)));
    [5, 6].into_iter().for_each(|node| cluster.kill(node));
    cluster.pass(15 * SECOND);
    let control = cluster.control();
    let removals = [5, 6].map(|node| control.change_node(NodeId(node), NodeChange::Remove));
    let removed = cluster.run(all_of(removals)).into_iter();
    let refused: Vec<String> = removed.filter_map(Result::err).map(|error| error.to_string()).collect();
    assert!(refused.len() == 1 && refused[0].contains("would permanently lose quorum"), "{refused:?}");
}

#[test]
fn the_move_of_a_member_that_is_not_there_is_proven_at_once() {
    let cluster = with_table();
    let (id, [(moved, to), (successor, _)]) = any_followers(&cluster);
    let machine = cluster.machine(moved.place.node.0);
    assert!(cluster.run(machine.shard.drop_partition(id, Generation(1), None)).is_ok());
    // The next leader never learns of it.
    let order = PassLead { partition: id, generation: Generation(1), to: successor.member };
    assert!(cluster.machine(cluster.leader(id)).reconfigurator.pass_lead(&order).is_ok());
    assert!(cluster.until(SECOND, |cluster| cluster.led_by(id) == Some(successor.place.node.0)).is_some());

    cluster.replace(id, &moved, to, MemberKind::Storage);
    let is_moved = |cluster: &Cluster| followers(cluster, id).iter().any(|descriptor| descriptor.place == to);
    assert!(cluster.until(TIMEOUT, is_moved).is_some(), "{:?}", groups(&cluster));
    assert!(cluster.until(SECOND / 10, |cluster| cluster.unsettled() == 0).is_some());
}

#[test]
fn a_member_that_is_gone_from_a_shard_that_is_up_is_replaced_there() {
    let cluster = with_items();
    let (id, [(lost, _), _]) = any_followers(&cluster);
    let leader = cluster.machine(cluster.leader(id)).serving(id).expect("it leads");
    let machine = cluster.machine(lost.place.node.0);
    assert!(cluster.run(machine.shard.drop_partition(id, leader.row().generation, None)).is_ok());
    assert!(cluster.run(leader.delete(&[leader.row().lower.as_slice(), &[1]].concat())).is_ok());

    let is_new = |descriptor: &ReplicaDescriptor| {
        descriptor.place == lost.place && descriptor.member > lost.member && is_full(descriptor)
    };
    let is_whole = |cluster: &Cluster| has_member(cluster, id, is_new);
    assert!(cluster.until(TIMEOUT, is_whole).is_some(), "{:?}", groups(&cluster));
    cluster.pass(SECOND);
    assert_eq!(machine.serving(id).map(|copy| copy.counts().items), Some(2));
}

#[test]
fn a_shard_that_returns_without_its_replicas_is_not_waited_for() {
    let mut cluster = with_table();
    let lost = cluster.machine(5).shard.partitions().iter().map(|one| one.row().clone()).collect::<Vec<_>>();
    cluster.kill(5);
    cluster.pass(6 * SECOND);
    cluster.start(5);
    for row in lost {
        cluster.run(cluster.machine(5).shard.drop_partition(row.id, row.generation, None)).unwrap();
    }
    assert!(!all(&cluster, 7, is_full), "log replicas stand in");
    cluster.run(cluster.control().rejoin(place(5), 1)).unwrap();
    assert!(
        cluster.until(20 * SECOND, |cluster| all(cluster, 7, is_full)).is_some(),
        "{:?}",
        groups(&cluster)
    );
}
