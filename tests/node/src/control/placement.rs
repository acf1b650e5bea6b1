//! Copysets and spare zones, with real groups.

use crate::control::cluster::{Cluster, REPLACE_AFTER, SECOND};
use crate::control::healing::{TIMEOUT, groups, is_full, with_table_on};
use evenkeel_model::{NodeId, ReplicaDescriptor};
use std::collections::BTreeSet;

#[test]
fn a_log_replica_goes_to_a_spare_zone_until_the_replica_returns() {
    let mut cluster = Cluster::with_zones(6, 3, 6);
    cluster.pass(3 * SECOND);
    cluster.create_table("orders");
    let members = |cluster: &Cluster| cluster.groups().into_values().flatten().collect::<Vec<_>>();
    let is_whole = |cluster: &Cluster| members(cluster).iter().filter(|member| is_full(member)).count() == 21;
    assert!(cluster.until(TIMEOUT, is_whole).is_some());
    let on_lost =
        |cluster: &Cluster| members(cluster).iter().filter(|member| member.place.node == NodeId(1)).count();
    let lost = on_lost(&cluster);
    cluster.kill(1);
    let has_voters =
        |cluster: &Cluster| members(cluster).iter().filter(|member| !is_full(member)).count() == lost;
    assert!(cluster.until(5 * SECOND, has_voters).is_some(), "{:?}", cluster.groups());
    cluster.pass(REPLACE_AFTER / 2);
    assert!(has_voters(&cluster), "nothing is rebuilt during the grace period");
    cluster.start(1);
    cluster.join(1);
    assert!(cluster.until(TIMEOUT, is_whole).is_some());
    assert_eq!(on_lost(&cluster), lost);
}

#[test]
fn a_cluster_that_outgrows_free_placement_moves_its_groups_onto_copysets() {
    let mut cluster = with_table_on(6);
    ["items", "users"].into_iter().for_each(|name| cluster.create_table(name));
    for node in 7..=15 {
        cluster.start(node);
        cluster.join(node);
    }
    let has_converged = |cluster: &Cluster| {
        let nodes =
            |members: Vec<ReplicaDescriptor>| members.iter().map(|member| member.place.node.0).collect();
        let groups = groups(cluster);
        let is_whole = groups.len() == 19;
        let sets: BTreeSet<BTreeSet<u32>> = groups.into_values().map(nodes).collect();
        is_whole
            && (1..=15).all(|node| (1..=2).contains(&sets.iter().filter(|set| set.contains(&node)).count()))
    };
    assert!(cluster.until(REPLACE_AFTER + TIMEOUT, has_converged).is_some(), "{:?}", cluster.groups());
}
