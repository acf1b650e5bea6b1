//! Tests of moved partitions, and of leaders that differ from the catalogue.

use crate::fake::{Action, Cluster, table_row};
use crate::{client_with, item, key};
use evenkeel_client_core::{Consistency, HedgePolicy, TakeShares};
use evenkeel_model::catalogue::Rates;
use evenkeel_model::key::encode_key;
use evenkeel_model::units::Usage;
use evenkeel_model::{KeyValue, NodeId, PartitionId, TableId, Units};
use evenkeel_wire::message::TableUse;
use evenkeel_wire::{Kind, RefusalCode};
use std::net::{Ipv4Addr, UdpSocket};

#[tokio::test]
async fn a_partition_that_has_moved_is_found_again() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    let client = cluster.client().await;
    client.put("plain", item("a", 1)).await.unwrap();
    cluster.move_partition(PartitionId(500), NodeId(2));
    client.put("plain", item("a", 2)).await.unwrap();
    assert_eq!(client.get("plain", key("a")).await, Ok(Some(item("a", 2))));
    assert!(client.statistics().retries <= 1, "{:?}", client.statistics());
}

#[tokio::test]
async fn leader_hints_are_followed_for_items_and_for_the_catalogue() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    let client = cluster.client().await;
    cluster.lead(PartitionId(500), NodeId(2));
    cluster.lead(PartitionId::CATALOGUE, NodeId(2));
    client.put("plain", item("a", 1)).await.unwrap();
    assert_eq!(cluster.seen(Kind::Put), 2, "the second one went to the leader");
    cluster.add_table(&table_row(7, "later", None), 1);
    client.put("later", item("a", 2)).await.unwrap();
    assert_eq!(client.get("plain", key("a")).await, Ok(Some(item("a", 1))));
    assert_eq!(
        (cluster.seen(Kind::Get), client.statistics().routes_mended),
        (1, 1),
        "it knows the leader now"
    );
}

#[tokio::test]
async fn a_moved_leader_is_reached_at_the_redirects_address() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    cluster.copy_partition(PartitionId(500), NodeId(2));
    // An unresponsive address, like that of a node that has moved.
    let former = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    cluster.list_node_at(NodeId(2), former.local_addr().unwrap().port());
    let client = cluster.client().await;
    client.table("plain").await.unwrap();
    cluster.lead(PartitionId(500), NodeId(2));
    client.put("plain", item("a", 1)).await.unwrap();
    assert_eq!(client.statistics().routes_mended, 1, "{:?}", client.statistics());
}

#[tokio::test]
async fn throughput_quotas_come_from_the_current_catalogue_leader() {
    let cluster = Cluster::start(2);
    let client = cluster.client().await;
    let limit = Rates { read_units: None, write_units: Some(100) };
    let used = Usage { reads: Units::ZERO, writes: Units::whole(30) };
    let refused = Usage::default();
    let share = used;
    let usage = TableUse { table: TableId(5), version: 1, limit, used, refused, share };
    let request = TakeShares { asker: 1, tables: vec![usage] };
    for leader in [1, 2, 1] {
        cluster.lead(PartitionId::CATALOGUE, NodeId(leader));
        let shares = client.take_shares(&request).await.unwrap();
        assert_eq!(shares.tables[0].share.writes, Units::whole(70), "node {leader}");
    }
    cluster.next(Kind::TakeShares, Action::Refuse(RefusalCode::Unsupported));
    assert!(client.take_shares(&request).await.is_err());
}

#[tokio::test]
async fn a_slow_get_is_hedged_to_a_second_replica() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    cluster.copy_partition(PartitionId(500), NodeId(2));
    let client = client_with(&cluster, |config| config.hedge = Some(HedgePolicy::default())).await;
    client.put("plain", item("a", 1)).await.unwrap();
    let table = client.table("plain").await.unwrap();
    let encoded = encode_key(&KeyValue::S("a".to_owned()), None);
    for _ in 0..1000 {
        client.get_encoded(&table, &encoded, Consistency::Eventual).await.unwrap();
    }
    let before = client.statistics();
    assert_eq!(before.hedges, 0, "the usual latency is still unknown");

    let _held = cluster.hold(Kind::Get, 1);
    let found = client.get_encoded(&table, &encoded, Consistency::Eventual).await.unwrap().unwrap();
    assert_eq!(found.view().unwrap().to_attributes(), item("a", 1));
    let after = client.statistics();
    assert_eq!((after.hedges, after.hedges_won, after.requests - before.requests), (1, 1, 1));
    client.put("plain", item("a", 2)).await.unwrap();
    assert_eq!(
        client.statistics().retries,
        before.retries,
        "the second replica is not mistaken for the leader"
    );
}
