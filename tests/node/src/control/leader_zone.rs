//! Leaders follow their table's leader zone through failures, splits and new nodes.

use crate::control::cluster::{Cluster, SECOND};
use crate::control::features::{TABLE, table_command};
use crate::control::healing::{TIMEOUT, with_table_on};
use crate::control::splits::send_splits;
use crate::harness::received;
use evenkeel_model::catalogue::LEADER_ZONE_TAG;
use evenkeel_model::{Generation, PartitionId};
use evenkeel_wire::message::{SplitReason, SplitRequest, UpdateTable};

/// The nodes that lead the table's partitions, sorted.
fn leaders(cluster: &Cluster) -> Vec<u32> {
    let partitions = cluster.groups().into_keys().filter(|&id| id != PartitionId::CATALOGUE);
    let mut leaders: Vec<u32> = partitions.map(|id| cluster.leader(id)).collect();
    leaders.sort_unstable();
    leaders
}

/// Waits for these leaders, which must then stay.
#[track_caller]
fn settles_on(cluster: &Cluster, nodes: &[u32]) {
    assert!(cluster.until(TIMEOUT, |cluster| leaders(cluster) == nodes).is_some(), "{:?}", leaders(cluster));
    assert_eq!(cluster.until(45 * SECOND, |cluster| leaders(cluster) != nodes), None);
}

/// Three nodes. Node 1 leads the catalogue, and is alone in the table's leader zone.
fn led_by_node_1() -> Cluster {
    let cluster = with_table_on(3);
    let tags_set = vec![(LEADER_ZONE_TAG.to_owned(), "zone 1".to_owned())];
    let update = received(&UpdateTable { name: TABLE.to_owned(), tags_set, ..UpdateTable::default() });
    let update = &table_command(&update);
    cluster.run(cluster.control().run_table_command(update, TIMEOUT)).unwrap();
    settles_on(&cluster, &[1; 3]);
    cluster
}

#[test]
fn leaders_fail_over_and_return_under_a_new_control_plane() {
    let mut cluster = led_by_node_1();
    assert_eq!(cluster.leader(PartitionId::CATALOGUE), 1);
    cluster.kill(1);
    assert!(cluster.until(3 * SECOND, |cluster| leaders(cluster).len() == 3).is_some());
    cluster.pass(15 * SECOND);
    cluster.start(1);
    settles_on(&cluster, &[1; 3]);
}

#[test]
fn a_node_that_hands_over_does_not_get_its_leaders_straight_back() {
    let cluster = led_by_node_1();
    cluster.machine(1).shard.hand_over();
    cluster.pass(SECOND);
    assert_eq!(cluster.until(8 * SECOND, |cluster| leaders(cluster).contains(&1)), None);
    settles_on(&cluster, &[1; 3]);
}

#[test]
fn children_of_a_split_stay_in_the_zone_and_a_new_node_there_gets_its_share() {
    let mut cluster = led_by_node_1();
    let partition = *cluster.groups().keys().nth(2).unwrap();
    let key = [cluster.row(partition).unwrap().lower, vec![5]].concat();
    send_splits(
        &cluster,
        vec![SplitRequest { partition, generation: Generation(1), key, reason: SplitReason::Traffic }],
    );
    settles_on(&cluster, &[1; 4]);
    cluster.start(4);
    cluster.join(4);
    settles_on(&cluster, &[1, 1, 4, 4]);
}
