//! A write that may have been applied is never reported as rejected, with or without an invocation ID.

use super::create_table;
use super::write_retries::send_attempt;
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::{AttemptHint, Cause, Client};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_wire::message::Put;
use evenkeel_wire::{Kind, Refusal, decode};
use serde_json::{Value, json};

/// A put whose key is one of these fails for that cause. Other puts succeed.
const FAILURES: [(&str, Cause); 3] =
    [("unknown", Cause::OutcomeUnknown), ("busy", Cause::Overloaded), ("invalid", Cause::Invalid)];

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start().await;
    let mut config = cluster.config();
    config.retry.attempts_max = 1;
    let client = Client::connect(config).await.unwrap();
    create_table(&client, "ships", "pk").await;
    cluster.intercept(|request| {
        let cause = match request.kind() {
            Some(Kind::Put) => {
                let key = String::from_utf8_lossy(&decode::<Put>(request.frame()).unwrap().key).into_owned();
                FAILURES.into_iter().find(|(name, _)| key.contains(name)).map(|(_, cause)| cause)
            }
            // The writes then arrive one by one.
            Some(Kind::WriteBatch) => Some(Cause::UnknownRequest),
            _ => None,
        };
        let Some(cause) = cause else { return Some(request) };
        request.send(request.reply(&Refusal::new(cause, "failed")));
        None
    });
    (cluster, client)
}

fn put(key: &str) -> Value {
    json!({ "PutRequest": { "Item": { "pk": { "S": key } } } })
}

fn parsed(result: Result<String, ApiError>) -> Result<Value, ErrorKind> {
    result.map(|body| serde_json::from_str(&body).unwrap()).map_err(|error| error.kind)
}

#[tokio::test]
async fn one_unknown_outcome_fails_a_batch_with_500() {
    let (_cluster, client) = start().await;
    for attempt in [None, Some(AttemptHint::First)] {
        let send = async |keys: &[&str]| {
            let puts = Vec::from_iter(keys.iter().copied().map(put));
            let body = json!({ "RequestItems": { "ships": puts } });
            parsed(send_attempt(&client, Operation::BatchWriteItem, &body, attempt).await)
        };
        for keys in [&["unknown"][..], &["a", "unknown"], &["busy", "unknown"], &["invalid", "unknown"]] {
            assert_eq!(send(keys).await, Err(ErrorKind::InternalServerError), "{attempt:?} {keys:?}");
        }
        assert_eq!(send(&["busy"]).await, Err(ErrorKind::ServiceUnavailable));
        assert_eq!(
            send(&["a", "busy"]).await.unwrap()["UnprocessedItems"],
            json!({ "ships": [put("busy")] })
        );
    }
}

#[tokio::test]
async fn statements_fail_with_500_unless_a_retry_would_repeat_the_successful_ones() {
    let (_cluster, client) = start().await;
    let send = async |keys: [&str; 2], attempt| {
        let inserts =
            keys.map(|key| json!({ "Statement": format!("INSERT INTO ships VALUE {{'pk': '{key}'}}") }));
        let body = json!({ "Statements": inserts });
        parsed(send_attempt(&client, Operation::BatchExecuteStatement, &body, attempt).await)
    };
    assert_eq!(send(["busy", "unknown"], None).await, Err(ErrorKind::InternalServerError));
    assert_eq!(send(["a", "unknown"], Some(AttemptHint::First)).await, Err(ErrorKind::InternalServerError));
    let responses = &send(["b", "unknown"], None).await.unwrap()["Responses"];
    assert!(responses[0]["Error"].is_null(), "{responses}");
    assert_eq!(responses[1]["Error"]["Code"], "InternalServerError");
    assert!(send(["busy", "invalid"], Some(AttemptHint::First)).await.is_ok());
}
