//! Out-of-sync replicas are not counted, and background jobs that keep failing are reported.

use crate::control::cluster::{Cluster, SECOND};
use crate::control::healing::{followers, groups, with_table_on};
use evenkeel_model::{AttributeValue, Attributes, Generation, NodeId, PartitionId, encode_item};
use evenkeel_partition::Job;
use evenkeel_wire::message::{ClusterHealth, NodeChange, PassLead, ReplicaCondition};
use evenkeel_wire::{decode, encode, frame};

/// The health of the cluster as a client receives it, retrying during an election.
fn health(cluster: &Cluster) -> ClusterHealth {
    let attempt =
        |_| cluster.run(cluster.control().describe_health()).inspect_err(|_| cluster.pass(SECOND / 100)).ok();
    let health = (0..10).find_map(attempt).expect("the catalogue has a leader");
    let frame = frame::open(encode(&health, 1, 0)).expect("it is intact");
    decode::<ClusterHealth>(&frame).expect("it is valid").into()
}

fn is_healthy(cluster: &Cluster) -> bool {
    health(cluster).state.partitions == [0, 0, 0, 4]
}

/// The nodes whose replicas of a partition do not count.
fn out_of_sync(cluster: &Cluster, id: PartitionId) -> Vec<u32> {
    let replicas = health(cluster).problems.replicas.into_iter();
    replicas.filter(|replica| replica.partition == id).map(|replica| replica.place.node.0).collect()
}

/// Three nodes, and a partition of their table.
fn start() -> (Cluster, PartitionId) {
    let cluster = with_table_on(3);
    let id = groups(&cluster).into_keys().last().expect("there is a table");
    (cluster, id)
}

/// Writes an item, then lets a tenth of a second pass.
fn write(cluster: &Cluster, id: PartitionId) {
    assert!(cluster.until(10 * SECOND, |cluster| cluster.led_by(id).is_some()).is_some());
    let leader = cluster.machine(cluster.leader(id)).serving(id).expect("it leads");
    let item: Attributes = [("id", AttributeValue::B(vec![7]))].into_iter().collect();
    let key = [leader.row().lower.as_slice(), &[1]].concat();
    cluster.run(leader.put(&key, &encode_item(&item))).expect("a majority runs");
    cluster.pass(SECOND / 10);
}

/// Moves the leadership of a partition to the follower on node 1 or 2.
fn move_leader(cluster: &Cluster, partition: PartitionId) {
    let to = followers(cluster, partition)
        .into_iter()
        .find(|descriptor| descriptor.place.node.0 < 3)
        .expect("one follows");
    let order = PassLead { partition, generation: Generation(1), to: to.member };
    let begun = cluster.machine(cluster.leader(partition)).reconfigurator.pass_lead(&order);
    let has_moved = |cluster: &Cluster| cluster.led_by(partition) == Some(to.place.node.0);
    assert!(cluster.until(5 * SECOND, has_moved).is_some(), "{begun:?}");
}

/// Writes for 15 seconds while both leaders change, and checks after each write.
fn write_and_move_leaders(cluster: &Cluster, id: PartitionId, holds: impl Fn(&Cluster) -> bool) {
    for round in 0..150 {
        match round {
            50 => move_leader(cluster, id),
            110 => move_leader(cluster, PartitionId::CATALOGUE),
            _ => write(cluster, id),
        }
        assert!(holds(cluster), "round {round}: {:?}", health(cluster));
    }
}

#[test]
fn healthy_replicas_count_throughout_writes_and_changes_of_leader() {
    let (cluster, id) = start();
    write_and_move_leaders(&cluster, id, is_healthy);
}

#[test]
fn a_returning_node_neither_counts_nor_is_ready_until_it_has_caught_up() {
    // The shorter absence ends before the node is declared down.
    for writes in [20, 150] {
        let (mut cluster, id) = start();
        cluster.kill(3);
        (0..writes).for_each(|_| write(&cluster, id));
        cluster.network.uninformed.set(Some(3));
        cluster.start(3);
        let is_ready = |cluster: &Cluster| !cluster.machine(3).health().is_catching_up;
        write_and_move_leaders(&cluster, id, |cluster| {
            let endangered = health(cluster).state.endangered;
            endangered.iter().any(|one| (one.partition, one.copies) == (id, 2)) && !is_ready(cluster)
        });
        assert_eq!(out_of_sync(&cluster, id), [3]);
        cluster.network.uninformed.set(None);
        assert!(cluster.until(10 * SECOND, |cluster| is_healthy(cluster) && is_ready(cluster)).is_some());
    }
}

#[test]
fn quarantined_replicas_are_named_and_do_not_permit_removing_the_last_copy() {
    let (mut cluster, id) = start();
    let quarantine = |cluster: &Cluster, reason| {
        (1..=2).for_each(|node| cluster.machine(node).shard.health().set_quarantined(id, reason));
        cluster.pass(2 * SECOND);
    };
    quarantine(&cluster, Some("flush\npanicked"));
    let ClusterHealth { state, problems, .. } = health(&cluster);
    assert_eq!(
        (state.partitions, state.without_quorum(), problems.table(id)),
        ([0, 1, 0, 3], 1, Some("orders"))
    );
    let named: Vec<_> =
        problems.replicas.iter().map(|replica| (replica.condition, &*replica.reason)).collect();
    assert_eq!(named, [(ReplicaCondition::Quarantined, "flush panicked"); 2]);
    assert_eq!(cluster.control().quarantined(), [id].into());
    cluster.kill(3);
    cluster.pass(15 * SECOND);
    let remove = || cluster.run(cluster.control().change_node(NodeId(3), NodeChange::Remove));
    let refusal = remove().unwrap_err().to_string();
    assert!(refusal.contains("last replica of 1 partition"), "{refusal}");
    quarantine(&cluster, None);
    remove().unwrap();
}

#[test]
fn no_partition_gets_settings_while_a_node_holds_them_back() {
    let (cluster, id) = start();
    let earlier = groups(&cluster);
    let report_for = |seconds| {
        for _ in 0..seconds {
            cluster.machine(3).shard.health().record(Job::HeldSettings, id, &Err::<(), _>("held back"));
            cluster.pass(SECOND);
        }
    };
    report_for(3);
    cluster.create_table("later");
    report_for(10);
    let new: Vec<_> = groups(&cluster).into_keys().filter(|id| !earlier.contains_key(id)).collect();
    let has_settings = |cluster: &Cluster, id| {
        cluster.machine(cluster.leader(id)).serving(id).unwrap().settings().version > 0
    };
    assert!(!new.is_empty() && !new.iter().any(|&id| has_settings(&cluster, id)));
    assert!(cluster.until(60 * SECOND, |cluster| new.iter().all(|&id| has_settings(cluster, id))).is_some());
}

#[test]
fn persistent_failures_are_reported_within_bounds_until_their_jobs_end() {
    let (cluster, id) = start();
    let record = cluster.machine(2).shard.health().clone();
    let mut loops: Vec<_> = (0..100).map(|_| record.retry(Job::Ttl, id)).collect();
    let count_after = |seconds: u32| {
        cluster.pass(seconds * SECOND);
        health(&cluster).problems.job_count
    };
    let counts = [(); 3].map(|()| {
        loops.iter().for_each(|retry| retry.failed("é".repeat(10_000)));
        record.record(Job::Membership, id, &Err::<(), _>("refused"));
        count_after(6)
    });
    assert_eq!(counts, [0, 0, 101], "transient failures are not reported");
    let jobs = health(&cluster).problems.jobs;
    assert_eq!((jobs.len(), &*jobs[0].kind, jobs[0].attempts, jobs[0].error.len()), (8, "ttl", 3, 400));
    loops.truncate(2);
    loops[0].succeeded();
    assert_eq!((count_after(2), count_after(60)), (2, 1), "a job that is no longer attempted expires");
}

#[test]
fn a_control_plane_job_that_waits_for_a_node_is_reported() {
    let (mut cluster, _) = start();
    cluster.kill(3);
    cluster.pass(5 * SECOND);
    cluster.create_table("late");
    let is_reported =
        |cluster: &Cluster| health(cluster).problems.jobs.iter().any(|job| job.kind == "control");
    assert!(cluster.until(30 * SECOND, is_reported).is_some());
    cluster.start(3);
    assert!(cluster.until(30 * SECOND, |cluster| health(cluster).problems.job_count == 0).is_some());
}
