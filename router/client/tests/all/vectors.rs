//! Vector search: its fan-out, and the typed API.

use crate::fake::{Action, Cluster};
use evenkeel_client::KeyType::{N, S};
use evenkeel_client::{
    Client, Distance, Error, Projection, SearchItems, TableDefinition, VectorIndex, attribute,
};
use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::PlannedSplit;
use evenkeel_wire::{Kind, RefusalCode};
use serde_json::{Value, json};

fn notes(index: VectorIndex) -> TableDefinition {
    TableDefinition::new("notes", ("id", N), None).vector_index(index)
}

/// A hundred items on a line, each at its id.
async fn filled(index: VectorIndex) -> (Cluster, Client) {
    let cluster = Cluster::start(2);
    let client = cluster.client().await;
    client.ensure_table(notes(index)).await.unwrap();
    for id in 0..100 {
        let item = json!({ "id": id, "v": [id, 0.5], "owner": id % 2, "text": "tea" });
        client.items("notes").put(&item).await.unwrap();
    }
    (cluster, client)
}

async fn ids(search: SearchItems) -> Vec<u64> {
    let found = search.await.unwrap();
    found.iter().map(|one| one.item.to::<Value>().unwrap()["id"].as_u64().unwrap()).collect()
}

/// Responds once exactly this many requests are in flight, and `meanwhile` has run.
fn hold(cluster: &Cluster, count: usize, meanwhile: impl FnOnce()) -> impl Future<Output = ()> {
    let before = cluster.seen(Kind::SearchVectors);
    let mut held = cluster.hold(Kind::SearchVectors, count);
    async move {
        let mut requests = Vec::new();
        while requests.len() < count {
            requests.push(held.recv().await.unwrap());
        }
        assert_eq!(cluster.seen(Kind::SearchVectors) - before, count);
        meanwhile();
        for request in requests {
            request.answer().await;
        }
    }
}

#[tokio::test]
async fn each_key_is_searched_once_despite_stale_routes_and_one_failure_fails_the_search() {
    let (cluster, client) = filled(VectorIndex::new("near", "v", 2, Distance::Euclidean)).await;
    let search = || client.items("notes").index("near").search([0.0, 0.0], 100);
    let hidden = client.table("notes:near").await.unwrap().id;
    // This makes more partitions than a search requests at once.
    let split_meanwhile = hold(&cluster, 4, || {
        cluster.change(|data| {
            for byte in (1..=255u8).step_by(3) {
                let rows = data.partitions.values().map(|partition| &partition.row);
                let below = rows.filter(|row| row.table == hidden && row.lower[..] < [byte][..]);
                let owner = below.max_by_key(|row| &row.lower).unwrap().id;
                // The higher id is the newer route.
                let [left, right] = [900_000, 900_001].map(|id| PartitionId(id + u64::from(byte)));
                data.split(owner, &PlannedSplit { key: vec![byte], left, right });
            }
        });
    });
    let all = Vec::from_iter(0..100);
    assert_eq!(tokio::join!(ids(search()), split_meanwhile).0, all);
    for routes in [1000, 0] {
        client.cache_routes(routes);
        let before = cluster.seen(Kind::SearchVectors);
        assert_eq!(ids(search()).await, all);
        assert_eq!(cluster.seen(Kind::SearchVectors) - before, 4 + 85);
    }
    // Only the first round fails when it is throttled.
    let throttle = || cluster.next(Kind::SearchVectors, Action::Refuse(RefusalCode::TableThroughput));
    let first_round = hold(&cluster, 64, throttle);
    assert_eq!(tokio::join!(ids(search()), first_round).0, all);
    throttle();
    assert!(matches!(search().await, Err(Error::Throttled { .. })));
}

#[tokio::test]
async fn only_winners_are_fetched_and_those_that_change_meanwhile_are_replaced() {
    let cluster = Cluster::start(2);
    let client = cluster.client().await;
    let index =
        VectorIndex::new("near", "v", 1, Distance::Euclidean).with_hash("owner", N).with_filter("open", N);
    client.ensure_table(notes(index)).await.unwrap();
    let items = client.items("notes");
    // Two items fit into a response.
    let text = "x".repeat(200_000);
    let put = async |id: u64, at: u64, open: u64| {
        items.put(&json!({ "id": id, "owner": 1, "v": [at], "open": open, "text": text })).await.unwrap();
    };
    for id in 0..12 {
        put(id, id, 1).await;
    }
    let search = |top_k| items.index("near").search([0.0], top_k).hash(1).filter(attribute("open").equals(1));
    for (top_k, requests) in [(2, 1), (6, 1 + 4)] {
        let before = cluster.seen(Kind::SearchVectors);
        assert_eq!(ids(search(top_k)).await, Vec::from_iter(0..u64::from(top_k)));
        assert_eq!(cluster.seen(Kind::SearchVectors) - before, requests);
    }

    let before = cluster.seen(Kind::SearchVectors);
    let mut held = cluster.hold(Kind::SearchVectors, 1 + 4);
    let change_meanwhile = async {
        held.recv().await.unwrap().answer().await;
        let mut fetches = Vec::new();
        while fetches.len() < 4 {
            fetches.push(held.recv().await.unwrap());
        }
        put(2, 100, 1).await;
        put(3, 3, 0).await;
        items.delete(4).await.unwrap();
        for fetch in fetches {
            fetch.answer().await;
        }
    };
    assert_eq!(tokio::join!(ids(search(6)), change_meanwhile).0, [0, 1, 5, 6, 7, 8]);
    assert_eq!(cluster.seen(Kind::SearchVectors) - before, (1 + 4) + (1 + 3), "item 5 is fetched once");

    let hidden = client.table("notes:near").await.unwrap().id;
    let mut held = cluster.hold(Kind::SearchVectors, 2);
    let split_meanwhile = async {
        held.recv().await.unwrap().answer().await;
        let fetch = held.recv().await.unwrap();
        cluster.change(|data| {
            let mut partitions = data.partitions.values();
            let owner = partitions.find(|one| one.row.table == hidden && !one.items.is_empty()).unwrap();
            let id = owner.row.id;
            let key = owner.items.keys().nth(6).unwrap().clone();
            data.split(id, &PlannedSplit { key, left: PartitionId(900_000), right: PartitionId(900_001) });
        });
        fetch.answer().await;
    };
    assert_eq!(tokio::join!(ids(search(8)), split_meanwhile).0, [0, 1, 5, 6, 7, 8, 9, 10]);
}

#[tokio::test]
async fn searches_are_scoped_filtered_and_validated_against_the_current_definition() {
    let index =
        VectorIndex::new("near", "v", 2, Distance::DotProduct).with_hash("owner", N).with_filter("id", N);
    let (_cluster, client) = filled(index.with_projection(Projection::KeysOnly)).await;
    let near = client.items("notes").index("near");
    let search = || near.search([2.0, 0.0], 3).hash(1);
    assert_eq!(ids(search().filter(attribute("id").less_than(50))).await, [49, 47, 45]);
    let best = &search().await.unwrap()[0];
    assert_eq!((best.score, best.item.to()), (198.0, Ok(json!({ "id": 99, "owner": 1 }))));
    assert_eq!(search().select(["v"]).await.unwrap()[0].item.to(), Ok(json!({ "v": [99, 0.5] })));
    for (case, result) in [
        ("no HASH", near.search([2.0, 0.0], 3).await.map(drop)),
        ("HASH type", search().hash("one").await.map(drop)),
        ("dimensions", near.search([2.0], 3).hash(1).await.map(drop)),
        ("NaN", near.search([2.0, f32::NAN], 3).hash(1).await.map(drop)),
        ("top K", near.search([2.0, 0.0], 101).hash(1).await.map(drop)),
        ("filter", search().filter(attribute("text").exists()).await.map(drop)),
        ("selection", search().select(["text"]).await.map(drop)),
        ("scan", near.scan().await.map(drop)),
    ] {
        assert!(matches!(result, Err(Error::Invalid { .. })), "{case}: {result:?}");
    }
    assert!(client.items("notes").put(&json!({ "id": 0, "v": [1] })).await.is_err());

    let other = VectorIndex::new("near", "v", 2, Distance::Cosine).with_hash("text", S);
    assert!(matches!(client.ensure_table(notes(other.clone())).await, Err(Error::TableExists { .. })));
    client.delete_vector_index("notes", "near").await.unwrap();
    client.ensure_table(notes(other)).await.unwrap();
    assert_eq!(ids(near.search([0.0, 1.0], 2).hash("tea")).await, [0, 1]);
}
