//! Every write that finds a full disk reports a definite rejection with the node's advice, also in an SDK's retry.

use super::create_table;
use super::write_retries::send_attempt;
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::{AttemptHint, Cause, Client};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_wire::message::ConditionFailed;
use evenkeel_wire::{Kind, Refusal};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

const ADVICE: &str = "the disk is full: free some space";

/// A cluster that rejects all writes but deletes.
struct FullCluster {
    _cluster: Cluster,
    client: Client,
    cancellations: Arc<AtomicUsize>,
}

impl FullCluster {
    async fn start(cause: Cause) -> FullCluster {
        let cluster = Cluster::start().await;
        let mut config = cluster.config();
        config.retry.attempts_max = 1;
        let client = Client::connect(config).await.unwrap();
        create_table(&client, "ships", "pk").await;
        let cancellations = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&cancellations);
        cluster.intercept(move |request| {
            match request.kind() {
                Some(Kind::Put | Kind::Update | Kind::Prepare) => {
                    request.send(request.reply(&Refusal::new(cause, ADVICE)));
                }
                Some(Kind::CancelWrite) => {
                    counted.fetch_add(1, Ordering::Relaxed);
                    request.send(request.reply(&ConditionFailed { old: None }));
                }
                _ => return Some(request),
            }
            None
        });
        FullCluster { _cluster: cluster, client, cancellations }
    }

    async fn send(&self, operation: Operation, body: &Value, is_retry: bool) -> Result<String, ApiError> {
        send_attempt(&self.client, operation, body, is_retry.then_some(AttemptHint::Retry)).await
    }
}

fn key(name: &str) -> Value {
    json!({ "pk": { "S": name } })
}

#[tokio::test]
async fn each_cause_reaches_each_kind_of_write_with_its_advice() {
    let put = json!({ "TableName": "ships", "Item": key("a") });
    let puts = ["a", "b"].map(|name| json!({ "PutRequest": { "Item": key(name) } }));
    let insert = json!({ "Statement": "INSERT INTO ships VALUE {'pk': 'a'}" });
    let writes = [
        (Operation::PutItem, put.clone()),
        (Operation::UpdateItem, json!({ "TableName": "ships", "Key": key("a") })),
        (Operation::BatchWriteItem, json!({ "RequestItems": { "ships": puts } })),
        (Operation::TransactWriteItems, json!({ "TransactItems": [{ "Put": put }] })),
        (Operation::ExecuteStatement, insert.clone()),
        (Operation::ExecuteTransaction, json!({ "TransactStatements": [insert] })),
    ];
    let statements = json!({ "Statements": [insert] });
    for cause in [Cause::DiskFull, Cause::QuorumFull, Cause::IndexFull, Cause::StreamFull] {
        let cluster = FullCluster::start(cause).await;
        for is_retry in [false, true] {
            for (operation, body) in &writes {
                let result = cluster.send(*operation, body, is_retry).await;
                let is_advised = result.as_ref().is_err_and(|error| {
                    error.kind == ErrorKind::ServiceUnavailable
                        && error.message.contains(ADVICE)
                        && !error.message.contains("overloaded")
                });
                assert!(is_advised, "{cause:?}, {operation:?}, retry {is_retry}: {result:?}");
            }
            assert_eq!(cluster.cancellations.load(Ordering::Relaxed), 0);
            let result = cluster.send(Operation::BatchExecuteStatement, &statements, is_retry).await;
            assert!(result.as_ref().is_ok_and(|body| body.contains(ADVICE)), "{cause:?}: {result:?}");
        }
    }
}

#[tokio::test]
async fn a_partly_applied_retry_cancels_the_items_that_found_a_full_disk() {
    let cluster = FullCluster::start(Cause::QuorumFull).await;
    let put = json!({ "PutRequest": { "Item": key("a") } });
    let batch = json!({ "RequestItems": { "ships": [{ "DeleteRequest": { "Key": key("b") } }, put] } });
    let response = cluster.send(Operation::BatchWriteItem, &batch, true).await.unwrap();
    let response: Value = serde_json::from_str(&response).unwrap();
    assert_eq!(response["UnprocessedItems"], json!({ "ships": [put] }));
    assert_eq!(cluster.cancellations.load(Ordering::Relaxed), 1);
}
