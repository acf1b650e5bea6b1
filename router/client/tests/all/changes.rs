//! The typed stream reader on an in-memory cluster.

use evenkeel_client::testing::Cluster;
use evenkeel_client_core::{
    ChangeKind, ChangeRecord, ChangeStream, Client, Error, FeaturesChange, Items, KeyType, PartitionId,
    StreamChange, StreamStart, StreamView, TableDefinition,
};
use evenkeel_model::catalogue::PlannedSplit;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::timeout;

#[derive(Deserialize)]
struct Ship {
    id: usize,
    voyages: u32,
}

fn definition(name: &str) -> TableDefinition {
    TableDefinition::new(name, ("id", KeyType::N), None)
}

async fn ships(view: StreamView) -> (Cluster, Client, Items) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.ensure_table(definition("ships").stream(view)).await.unwrap();
    let ships = client.items("ships");
    (cluster, client, ships)
}

async fn sail(ships: &Items, id: usize) {
    ships.update(id).add("voyages", 1).await.unwrap();
}

async fn disable(client: &Client) {
    let off = FeaturesChange { stream: Some(StreamChange::Off), ..FeaturesChange::default() };
    client.update_full_table("ships", Default::default(), Default::default(), off).await.unwrap();
}

async fn rest(mut changes: ChangeStream) -> Vec<ChangeRecord> {
    let mut records = Vec::new();
    while let Some(record) = changes.next().await {
        records.push(record.unwrap());
    }
    records
}

#[tokio::test]
async fn records_have_their_kind_their_key_and_the_images_of_the_view() {
    use ChangeKind::{Insert, Modify, Remove};
    let shown = [(false, false), (false, true), (true, false), (true, true)];
    for (view, (has_old, has_new)) in StreamView::ALL.into_iter().zip(shown) {
        let (_cluster, client, ships) = ships(view).await;
        sail(&ships, 7).await;
        sail(&ships, 7).await;
        ships.delete(7).await.unwrap();
        disable(&client).await;
        let records = rest(ships.changes(StreamStart::Oldest).await.unwrap()).await;
        let ship = |is_shown: bool, voyages: u32| is_shown.then(|| json!({ "id": 7, "voyages": voyages }));
        let found = records.iter().map(|one| (one.kind, one.old_item().unwrap(), one.new_item().unwrap()));
        let found: Vec<(_, Option<Value>, Option<Value>)> = found.collect();
        let modified = (Modify, ship(has_old, 1), ship(has_new, 2));
        assert_eq!(found, [(Insert, None, ship(has_new, 1)), modified, (Remove, ship(has_old, 2), None)]);
        assert!(records.iter().all(|record| record.key.to() == Ok(json!({ "id": 7 }))));
    }
}

#[tokio::test]
async fn a_reader_that_resumes_across_splits_gets_each_change_once_and_in_order() {
    const SHIPS: usize = 40;
    let (cluster, client, ships) = ships(StreamView::NewImage).await;
    let mut changes = ships.changes(StreamStart::Latest).await.unwrap();
    let mut last = *cluster.data().partitions.keys().last().unwrap();
    for key in [0xC8, 0xD8, 0xE8] {
        for id in 0..SHIPS {
            sail(&ships, id).await;
        }
        let split =
            PlannedSplit { key: vec![key], left: PartitionId(last.0 + 1), right: PartitionId(last.0 + 2) };
        cluster.change(|data| data.split(last, &split));
        last = split.right;
    }
    disable(&client).await;
    let mut seen = [(0, 0); SHIPS];
    while let Some(record) = changes.next().await {
        let record = record.unwrap();
        let Ship { id, voyages } = record.new_item().unwrap().unwrap();
        assert!(voyages == seen[id].0 + 1 && record.sequence > seen[id].1, "ship {id}, voyage {voyages}");
        seen[id] = (voyages, record.sequence);
        if id % 5 == 0 {
            let stored = serde_json::from_value(json!(changes.checkpoint())).unwrap();
            changes = ships.changes(StreamStart::After(stored)).await.unwrap();
        }
    }
    assert_eq!(seen.map(|(voyages, _)| voyages), [3; SHIPS]);
}

#[tokio::test]
async fn the_start_is_fixed_when_the_stream_is_opened() {
    let (_cluster, client, ships) = ships(StreamView::KeysOnly).await;
    sail(&ships, 1).await;
    let [past, future] =
        [0, 1 << 40].map(|seconds| StreamStart::At(UNIX_EPOCH + Duration::from_secs(seconds)));
    let mut readers = Vec::new();
    for (start, records) in [(StreamStart::Oldest, 2), (StreamStart::Latest, 1), (past, 2), (future, 1)] {
        readers.push((ships.changes(start).await.unwrap(), records));
    }
    sail(&ships, 2).await;
    disable(&client).await;
    for (changes, records) in readers {
        assert_eq!(rest(changes).await.len(), records);
    }
}

#[tokio::test]
async fn cancelled_calls_make_progress_and_do_not_delay_shutdown() {
    let (_cluster, client, ships) = ships(StreamView::KeysOnly).await;
    let mut changes =
        ships.changes(StreamStart::Latest).await.unwrap().poll_interval(Duration::from_millis(20));
    sail(&ships, 1).await;
    while timeout(Duration::ZERO, changes.next()).await.is_err() {}
    assert!(timeout(Duration::ZERO, changes.next()).await.is_err());
    client.finish().await;
    assert_eq!((changes.next().await, changes.next().await), (Some(Err(Error::Closed)), None));
}

#[tokio::test]
async fn a_checkpoint_fails_only_for_another_table_or_if_unread_records_have_expired() {
    let (cluster, client, ships) = ships(StreamView::KeysOnly).await;
    let mut changes = ships.changes(StreamStart::Oldest).await.unwrap();
    let behind = StreamStart::After(changes.checkpoint());
    sail(&ships, 1).await;
    changes.next().await.unwrap().unwrap();
    for partition in cluster.data().partitions.values_mut() {
        partition.expire_records();
    }
    sail(&ships, 1).await;
    for start in [StreamStart::After(changes.checkpoint()), StreamStart::Oldest] {
        assert_eq!(
            ships.changes(start).await.unwrap().next().await.unwrap().unwrap().kind,
            ChangeKind::Modify
        );
    }
    let error = ships.changes(behind.clone()).await.unwrap().next().await.unwrap().unwrap_err();
    assert!(error.to_string().contains("have expired"), "{error}");

    client.ensure_table(definition("boats")).await.unwrap();
    for (start, reason) in [(behind, "does not belong"), (StreamStart::Latest, "has no stream")] {
        let error = client.items("boats").changes(start).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
