//! Rare states in which repairs could wait for each other, or forever. Each test has the mutant that makes them wait.

use crate::control::cluster::{Cluster, REPLACE_AFTER, SECOND, place, zone};
use crate::control::healing::{TIMEOUT, any_followers, followers, groups, with_table_on};
use crate::control::splits::send_splits;
use crate::harness::{GENERATION, descriptor, holds_unless, item};
use evenkeel_control::{ReconfigureError, mutants};
use evenkeel_host::Mutant;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{MemberId, MemberKind, PartitionId, ReplicaDescriptor, ShardAddr, encode_item};
use evenkeel_wire::message::{SplitReason, SplitRequest, TakeBack};

fn with_table(nodes: u32, mutants: &'static [Mutant]) -> Cluster {
    let cluster = with_table_on(nodes);
    cluster.runtime.set_mutants(mutants);
    cluster
}

/// Six nodes without a table, some of which reject new replicas.
fn with_rejecting(nodes: &[u32], mutants: &'static [Mutant]) -> Cluster {
    let cluster = Cluster::new(6, 3);
    cluster.runtime.set_mutants(mutants);
    cluster.pass(3 * SECOND);
    cluster.topic.rejecting.replace(nodes.to_vec());
    cluster
}

/// Reports that a node has lost WAL records. Returns whether all its replicas are repaired.
fn rejoin(cluster: &Cluster, node: u32) -> bool {
    cluster.run(cluster.control().rejoin(place(node), 1)).unwrap()
}

/// Drops a replica without telling its group.
fn lose(cluster: &Cluster, id: PartitionId, at: ShardAddr) {
    cluster.run(cluster.machine(at.node.0).shard.drop_partition(id, GENERATION, None)).unwrap();
}

fn write(cluster: &Cluster, id: PartitionId) {
    let leader = cluster.machine(cluster.leader(id)).serving(id).unwrap();
    cluster.run(leader.put(&[leader.row().lower.as_slice(), &[1]].concat(), &item("some"))).unwrap();
}

fn member_at(cluster: &Cluster, id: PartitionId, at: ShardAddr) -> Option<ReplicaDescriptor> {
    groups(cluster).remove(&id)?.into_iter().find(|member| member.place == at)
}

/// Replaces a member with a log replica, and returns that.
fn add_log_replica(
    cluster: &Cluster,
    id: PartitionId,
    lost: &ReplicaDescriptor,
    at: ShardAddr,
) -> ReplicaDescriptor {
    cluster.replace(id, lost, at, MemberKind::Log);
    cluster.until(10 * SECOND, |cluster| member_at(cluster, id, at).is_some() && cluster.is_idle()).unwrap();
    member_at(cluster, id, at).unwrap()
}

/// Polls a group's leader as an orphan does.
fn poll(
    cluster: &Cluster,
    partition: PartitionId,
    orphan: ReplicaDescriptor,
) -> Result<(), ReconfigureError> {
    let ReplicaDescriptor { member, kind, place: at } = orphan;
    let request = TakeBack { partition, generation: GENERATION, member, kind, at };
    cluster.machine(cluster.leader(partition)).reconfigurator.take_back(&request)
}

/// Creates a group on nodes 1 to 3 that has no row, like one of a deleted table.
fn create_unlisted(cluster: &Cluster) -> PartitionId {
    let founders: Vec<_> = (0..3).map(descriptor).collect();
    let other = cluster.row(any_followers(cluster).0).unwrap();
    let row = PartitionRow { id: PartitionId(99), replicas: founders.clone(), founders, ..other };
    let stored = encode_item(&row.to_attributes());
    for &member in &row.founders {
        let machine = cluster.machine(member.place.node.0);
        cluster.run(machine.shard.create_member(row.id, &stored, &row.founders, member.into())).unwrap();
    }
    cluster.until(10 * SECOND, |cluster| cluster.led_by(row.id).is_some()).unwrap();
    cluster.pass(SECOND / 2);
    row.id
}

#[test]
fn a_follower_whose_leader_and_row_are_gone_is_dropped() {
    holds_unless(&[mutants::DESERTED_REPLICA_KEPT], |mutants| {
        let cluster = with_table(3, mutants);
        let id = create_unlisted(&cluster);
        let left = followers(&cluster, id)[0].place.node.0;
        cluster.network.uninformed.set(Some(left));
        (1..=3).filter(|node| *node != left).for_each(|node| lose(&cluster, id, place(node)));
        cluster.pass(SECOND);
        cluster.network.uninformed.set(None);
        cluster.until(TIMEOUT, |cluster| cluster.machine(left).serving(id).is_none()).is_some()
    });
}

#[test]
fn an_orphan_whose_group_is_mostly_gone_does_not_wait_for_an_unreachable_peer() {
    holds_unless(&[mutants::ORPHAN_AWAITS_ALL_PEERS], |mutants| {
        let mut cluster = with_table(6, mutants);
        let id = create_unlisted(&cluster);
        let moved = followers(&cluster, id)[0];
        let node = moved.place.node.0 + 3;
        cluster.replace(id, &moved, place(node), MemberKind::Storage);
        let member = cluster.until_created(id, place(node));
        let orphan = cluster.machine(node).serving(id).unwrap();
        // It accepts its own admission but never learns the result, so it has three peers.
        assert!((0..50_000).any(|_| {
            cluster.pass(SECOND / 10_000);
            orphan.may_vote(member)
        }));
        cluster.network.uninformed.set(Some(node));
        (1..=3).for_each(|node| lose(&cluster, id, place(node)));
        cluster.kill(moved.place.node.0);
        cluster.pass(SECOND);
        cluster.network.uninformed.set(None);
        cluster.until(TIMEOUT, |cluster| cluster.machine(node).serving(id).is_none()).is_some()
    });
}

#[test]
fn two_shards_that_reject_the_initial_members_of_a_new_table_rejoin() {
    holds_unless(&[mutants::REJECTED_LAYOUT_KEPT], |mutants| {
        let cluster = with_rejecting(&[5, 6], mutants);
        cluster.create_table_within(SECOND, "orders");
        cluster
            .until(REPLACE_AFTER, |cluster| [5, 6].map(|node| rejoin(cluster, node)) == [true; 2])
            .is_some()
    });
}

#[test]
fn a_shard_that_rejects_an_initial_member_rejoins_while_the_node_of_another_is_down() {
    holds_unless(&[mutants::LAYOUT_AWAITS_ABSENT_NODE], |mutants| {
        let mut cluster = with_rejecting(&[5], mutants);
        cluster.kill(6);
        cluster.create_table_within(SECOND, "orders");
        cluster.until(REPLACE_AFTER * 3 / 4, |cluster| rejoin(cluster, 5)).is_some()
    });
}

#[test]
fn a_replacement_in_a_leaderless_group_does_not_delay_its_missing_initial_member() {
    holds_unless(&[mutants::LEADERLESS_GROUP_LOCKED], |mutants| {
        let cluster = with_rejecting(&[6], mutants);
        cluster.create_table("orders");
        cluster.pass(3 * SECOND);
        let id =
            groups(&cluster).into_keys().find(|id| member_at(&cluster, *id, place(6)).is_some()).unwrap();
        let leader = cluster.leader(id);
        lose(&cluster, id, place(leader));
        rejoin(&cluster, leader);
        cluster.pass(SECOND / 2);
        cluster.topic.rejecting.take();
        cluster.until(6 * SECOND, |cluster| cluster.machine(6).serving(id).is_some()).is_some()
    });
}

#[test]
fn a_replacement_in_a_split_group_does_not_delay_the_rows_of_its_children() {
    holds_unless(&[mutants::SPLIT_GROUP_LOCKED], |mutants| {
        let cluster = with_table(6, mutants);
        let control = place(cluster.leader(PartitionId::CATALOGUE));
        let id = groups(&cluster).into_keys().find(|id| member_at(&cluster, *id, control).is_none()).unwrap();
        let (leader, key) = (cluster.leader(id), [cluster.row(id).unwrap().lower, vec![5]].concat());
        cluster.topic.are_split_responses_lost.set(true);
        send_splits(
            &cluster,
            vec![SplitRequest { partition: id, generation: GENERATION, key, reason: SplitReason::Traffic }],
        );
        cluster.until(10 * SECOND, |cluster| !cluster.children(id).is_empty()).unwrap();
        cluster.pass(SECOND);
        rejoin(&cluster, leader);
        cluster.pass(SECOND / 2);
        cluster.topic.are_split_responses_lost.set(false);
        cluster.until(4 * SECOND, |cluster| !cluster.has_row(id)).is_some()
    });
}

#[test]
fn a_log_replica_that_is_never_admitted_does_not_block_other_repairs() {
    holds_unless(&[mutants::LOG_REPLICA_JOIN_UNBOUNDED], |mutants| {
        let cluster = with_table(6, mutants);
        let (id, [(missing, _), (other, beside)]) = any_followers(&cluster);
        lose(&cluster, id, missing.place);
        write(&cluster, id);
        // The log replica is created, but never catches up.
        cluster.network.uninformed.set(Some(beside.node.0));
        cluster.replace(id, &other, beside, MemberKind::Log);
        cluster
            .until(TIMEOUT, |cluster| cluster.machine(missing.place.node.0).serving(id).is_some())
            .is_some()
    });
}

#[test]
fn an_orphan_without_data_may_go_while_a_member_is_unreachable() {
    holds_unless(&[mutants::EMPTY_ORPHAN_KEPT], |mutants| {
        let mut cluster = with_table(3, mutants);
        let (id, [(lost, beside), _]) = any_followers(&cluster);
        cluster.kill(lost.place.node.0);
        cluster.pass(5 * SECOND);
        let orphan = |kind| ReplicaDescriptor { member: MemberId(9), kind, place: beside };
        assert!(poll(&cluster, id, orphan(MemberKind::Storage)).is_err(), "its data may be needed");
        poll(&cluster, id, orphan(MemberKind::Log)).is_ok()
    });
}

#[test]
fn a_replica_that_has_found_space_after_all_is_readmitted() {
    holds_unless(&[mutants::FREED_SPACE_IGNORED], |mutants| {
        let cluster = with_table(9, mutants);
        let (id, [(lost, full), _]) = any_followers(&cluster);
        cluster.topic.are_leaders_busy.set(true);
        cluster.network.uninformed.set(Some(full.node.0));
        cluster.replace(id, &lost, full, MemberKind::Storage);
        let member = cluster.until_created(id, full);
        let orphan = |kind| ReplicaDescriptor { member, kind, place: full };
        cluster.pass(SECOND / 10);
        // A replica that is out of space polls as a log replica.
        poll(&cluster, id, orphan(MemberKind::Log)).unwrap_err();
        cluster.until(10 * SECOND, Cluster::is_idle).unwrap();
        cluster.network.uninformed.set(None);
        cluster.pass(10 * SECOND);
        let is_free = |at: &ShardAddr| zone(at.node) == zone(full.node) && ![lost.place, full].contains(at);
        add_log_replica(&cluster, id, &lost, (1..=9).map(place).find(is_free).unwrap());
        poll(&cluster, id, orphan(MemberKind::Storage)).unwrap_err();
        cluster.until(5 * SECOND, |cluster| member_at(cluster, id, full).is_some()).is_some()
    });
}

#[test]
fn a_log_replica_that_is_missing_from_its_shard_is_replaced() {
    holds_unless(&[mutants::MISSING_LOG_REPLICA_IGNORED], |mutants| {
        let cluster = with_table(6, mutants);
        let (id, [(lost, beside), _]) = any_followers(&cluster);
        // Without a catalogue or a readmission, only the group's leader can repair it.
        (1..=3).for_each(|node| lose(&cluster, PartitionId::CATALOGUE, place(node)));
        cluster.topic.are_leaders_busy.set(true);
        let log = add_log_replica(&cluster, id, &lost, beside);
        lose(&cluster, id, beside);
        write(&cluster, id);
        cluster
            .until(TIMEOUT, |cluster| member_at(cluster, id, beside).is_some_and(|new| new != log))
            .is_some()
    });
}
