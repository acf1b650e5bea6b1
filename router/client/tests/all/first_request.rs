//! The first request to a table sends as many look-ups as later ones: one per partition.

use crate::until;
use evenkeel_client::testing::Cluster;
use evenkeel_client::{CreateTable, KeyType, SortCondition};
use evenkeel_wire::message::LookUps;
use evenkeel_wire::{Kind, decode};
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The partitions of a table in memory.
const PARTITIONS: usize = 4;

#[derive(Serialize)]
struct Berth {
    port: &'static str,
    number: usize,
}

/// A cluster with the table `berths`, and how many look-ups have arrived there.
async fn berths() -> (Cluster, Arc<AtomicUsize>) {
    let cluster = Cluster::start().await;
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    cluster.intercept(move |request| {
        if request.kind() == Some(Kind::LookUps) {
            count.fetch_add(decode::<LookUps>(request.frame()).unwrap().asked.len(), Ordering::Relaxed);
        }
        Some(request)
    });
    let table = CreateTable::with_keys("berths", ("port", KeyType::S), Some(("number", KeyType::N)));
    cluster.client().await.create_table_if_missing(table).await.unwrap();
    (cluster, asked)
}

/// Runs a request with a cold cache and checks the number of look-ups.
macro_rules! check {
    ($cluster:ident, $asked:ident: $($look_ups:expr, |$items:ident| $request:expr;)*) => {$({
        let $items = $cluster.client().await.items("berths");
        let before = $asked.load(Ordering::Relaxed);
        $request.await.unwrap();
        assert_eq!($asked.load(Ordering::Relaxed) - before, $look_ups, "{}", stringify!($request));
    })*};
}

#[tokio::test]
async fn a_request_for_an_unknown_table_looks_up_once_for_each_partition() {
    let (cluster, asked) = berths().await;
    check! { cluster, asked:
        1, |berths| berths.put(&Berth { port: "Hull", number: 1 });
        1, |berths| berths.get(("Hull", 1));
        1, |berths| berths.update(("Hull", 1)).set("ship", "Meteor");
        1, |berths| berths.query("Hull");
        1, |berths| berths.query("Hull").sort(SortCondition::at_least(1)).reverse();
        PARTITIONS, |berths| berths.scan();
        1, |berths| berths.scan().segment(1, PARTITIONS as u32);
        1, |berths| berths.delete(("Hull", 1));
    }
}

#[tokio::test]
async fn each_write_of_a_batch_looks_up_for_itself() {
    let (cluster, asked) = berths().await;
    let batch = cluster.client().await.batch();
    let batch = (0..25).fold(batch, |batch, number| batch.put("berths", &Berth { port: "Hull", number }));
    batch.await.unwrap();
    // Cache hits did not wait for their look-ups.
    until(|| asked.load(Ordering::Relaxed) >= 25).await;
    assert_eq!(asked.load(Ordering::Relaxed), 25);
}
