//! The writes of a batch share messages, and still succeed or fail one by one.

use super::{add_table, answer};
use evenkeel_client_core::Client;
use evenkeel_client_core::testing::{Cluster, Failure, RefusalCode, Request};
use evenkeel_dynamodb::Operation;
use evenkeel_wire::{Cause, Kind, Refusal};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Puts 25 items of about this size. Returns how many are unprocessed, and how many the table has afterwards.
async fn put_all(client: &Client, bytes: usize) -> (usize, u64) {
    let item = |number: usize| json!({"pk": {"S": number.to_string()}, "text": {"S": "x".repeat(bytes)}});
    let puts = Vec::from_iter((0..25).map(|number| json!({"PutRequest": {"Item": item(number)}})));
    let send = async |operation, body: Value| {
        let (status, response) = answer(client, operation, &body.to_string()).await;
        assert_eq!(status, 200, "{response}");
        serde_json::from_str::<Value>(&response).unwrap()
    };
    let response = send(Operation::BatchWriteItem, json!({"RequestItems": {"ships": puts}})).await;
    let unprocessed = response["UnprocessedItems"]["ships"].as_array().cloned().unwrap_or_default();
    assert!(unprocessed.iter().all(|put| puts.contains(put)));
    let counted = send(Operation::Scan, json!({"TableName": "ships", "Select": "COUNT"})).await;
    (unprocessed.len(), counted["Count"].as_u64().unwrap())
}

/// A cluster whose table has one partition, and a counter of its batches. It rejects them for a cause, if there is one.
async fn start(rejection: Option<Cause>) -> (Cluster, Client, Arc<AtomicUsize>) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    add_table(&cluster, &client, "ships", 1).await;
    let batches = Arc::<AtomicUsize>::default();
    let counter = batches.clone();
    cluster.intercept(move |request| {
        let is_batch = request.kind() == Some(Kind::WriteBatch);
        counter.fetch_add(is_batch.into(), Ordering::Relaxed);
        let Some(cause) = rejection.filter(|_| is_batch) else { return Some(request) };
        request.send(request.reply(&Refusal::new(cause, "rejected")));
        None
    });
    (cluster, client, batches)
}

#[tokio::test]
async fn one_failed_write_leaves_the_others_alone() {
    for (failure, expected) in [
        (Failure::Overloaded, (0, 25)),
        (Failure::LoseAnswer, (0, 25)),
        (Failure::Refused(RefusalCode::TableThroughput), (1, 24)),
    ] {
        let (cluster, client, batches) = start(None).await;
        cluster.fail_next(Request::Put, failure);
        assert_eq!(put_all(&client, 10).await, expected, "{failure:?}");
        assert_eq!(batches.load(Ordering::Relaxed), 1);
    }
}

#[tokio::test]
async fn writes_go_alone_if_a_node_takes_no_batch() {
    for rejection in [Cause::UnknownRequest, Cause::TooManyRequests] {
        let (_cluster, client, batches) = start(Some(rejection)).await;
        assert_eq!(put_all(&client, 10).await, (0, 25), "{rejection:?}");
        assert_eq!(batches.load(Ordering::Relaxed), 1);
    }
}

#[tokio::test]
async fn large_items_take_several_messages() {
    let (_cluster, client, batches) = start(None).await;
    assert_eq!(put_all(&client, 30_000).await, (0, 25));
    assert_eq!(batches.load(Ordering::Relaxed), 3);
}
