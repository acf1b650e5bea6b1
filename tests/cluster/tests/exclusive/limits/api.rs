//! Calls of the HTTP API with the retries of an SDK, and waiting for background work.

use bytes::Bytes;
use evenkeel_cluster_tests::{Answer, Cluster, Wait};
use serde_json::Value;

/// Errors with status 400 that tell the caller to try again.
const RETRYABLE: [&str; 3] = ["Throttling", "ProvisionedThroughputExceeded", "TransactionInProgress"];

/// Polls until `check` succeeds; fails the test with its last error.
pub async fn eventually<T>(what: &str, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
    let mut wait = Wait::new(what);
    loop {
        match check().await {
            Ok(value) => return value,
            Err(error) => wait.pause(&error).await,
        }
    }
}

/// The first response that an SDK would not retry. A dropped connection fails the test: that is how a router's panic
/// looks.
pub async fn send(cluster: &Cluster, operation: &str, body: String) -> Answer {
    let body = Bytes::from(body);
    eventually(operation, async || {
        let answer = cluster.http().await.send(operation, body.clone()).await;
        let answer = answer.unwrap_or_else(|error| panic!("{operation}: {error}"));
        let is_retryable = answer.status.is_server_error()
            || answer.status.is_client_error()
                && RETRYABLE.iter().any(|name| answer.error().0.contains(name));
        if is_retryable { Err(answer.text()) } else { Ok(answer) }
    })
    .await
}

pub async fn call(cluster: &Cluster, operation: &str, body: Value) -> Value {
    let answer = send(cluster, operation, body.to_string()).await;
    assert!(answer.status.is_success(), "{operation}: {:.1000}", answer.text());
    answer.json()
}
