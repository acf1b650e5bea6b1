//! Tests of fan-out to all partitions of a table.

use crate::fake::{Cluster, table_row};
use crate::fill;
use evenkeel_client::{Client, TableRow};
use evenkeel_client_core::limits::PARTITIONS_COUNTED_MAX;
use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::PlannedSplit;
use evenkeel_model::catalogue::features::{Stream, StreamView};
use evenkeel_wire::Kind;
use std::time::Duration;

/// A table of seven partitions with a stream.
async fn spread() -> (Cluster, Client, TableRow) {
    let cluster = Cluster::start(2);
    let mut row = table_row(5, "spread", None);
    row.features.stream = Some(Stream { view: StreamView::KeysOnly, since: 1, made_ms: 7, is_on: true });
    cluster.add_table(&row, 7);
    let client = cluster.client().await;
    (cluster, client, row)
}

/// Runs a fan-out and checks that it reaches the middle partition, then two, then four, concurrently within each round.
async fn check_concurrent<T>(cluster: &Cluster, kind: Kind, question: impl Future<Output = T>) -> T {
    let mut held = cluster.hold(kind, 7);
    let answer = async {
        for at_once in [1, 2, 4] {
            let mut requests = Vec::new();
            while requests.len() < at_once {
                requests.push(held.recv().await.unwrap());
            }
            for request in requests {
                request.answer().await;
            }
        }
    };
    let both = async { tokio::join!(question, answer).0 };
    tokio::time::timeout(Duration::from_secs(30), both).await.expect("partitions are requested concurrently")
}

#[tokio::test]
async fn stream_shards_are_listed_concurrently_in_order() {
    let (cluster, client, row) = spread().await;
    let shards = check_concurrent(&cluster, Kind::ListStreamShards, client.feed_shards(&row)).await.unwrap();
    let partitions: Vec<u64> = shards.iter().map(|shard| shard.partition.0).collect();
    assert_eq!(partitions, (500..507).collect::<Vec<_>>());
    assert_eq!(cluster.seen(Kind::ListStreamShards), 7);
}

#[tokio::test]
async fn shard_requests_use_the_known_location_even_after_a_split() {
    let (cluster, client, row) = spread().await;
    // Without a cache, no request uses a stale route.
    client.cache_routes(0);
    let find = async |partition: u64| {
        let before = cluster.seen(Kind::ListStreamShards);
        let found = client.feed_shard(&row, PartitionId(partition)).await.unwrap();
        let found = found.map(|shard| (shard.partition.0, shard.ends.is_some()));
        (found, cluster.seen(Kind::ListStreamShards) - before)
    };
    assert_eq!(find(503).await, (Some((503, false)), 7 + 1));
    for partition in 500..507 {
        assert_eq!(find(partition).await, (Some((partition, false)), 1));
    }
    // The one in the middle.
    let split = PlannedSplit { key: vec![0x80], left: PartitionId(550), right: PartitionId(551) };
    cluster.change(|data| data.split(PartitionId(503), &split));
    assert_eq!(find(503).await, (Some((503, true)), 1));
    assert_eq!(find(551).await, (Some((551, false)), 8 + 1), "it is unknown");
    assert_eq!(find(550).await, (Some((550, false)), 1));
    assert_eq!(find(577).await, (None, 8));
}

#[tokio::test]
async fn partitions_are_counted_concurrently() {
    let (cluster, client, row) = spread().await;
    fill(&client, "spread", 40).await;
    let counted = check_concurrent(&cluster, Kind::PartitionStatistics, client.table_counts(&row)).await;
    assert_eq!(counted.unwrap().0, 40);
    assert_eq!(cluster.seen(Kind::PartitionStatistics), 7);
}

#[tokio::test]
async fn item_counts_of_tables_with_many_partitions_are_cached() {
    let cluster = Cluster::start(1);
    let client = cluster.client().await;
    for (id, partitions, asked) in [(5, PARTITIONS_COUNTED_MAX, 3 * PARTITIONS_COUNTED_MAX), (6, 70, 70)] {
        let row = table_row(id, &format!("table {id}"), None);
        cluster.add_table(&row, partitions);
        let before = cluster.seen(Kind::PartitionStatistics);
        for _ in 0..3 {
            assert_eq!(client.table_counts(&row).await, Ok((0, 0)));
        }
        assert_eq!(cluster.seen(Kind::PartitionStatistics) - before, asked, "{partitions} partitions");
    }
}
