//! The client's integration tests, against in-memory clusters with injected failures.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod blocking;
mod catalogue;
mod connections;
mod fake;
mod fan_out;
mod first_request;
mod in_memory;
mod items;
mod leaders;
mod lifecycle;
mod lookups;
mod partitions;
mod released_api;
mod request_tokens;
mod retries;
mod traces;
mod transactions;
mod typed_items;
mod users;

use evenkeel_client::Client;
use evenkeel_model::{AttributeValue, Attributes, Number};
use fake::{Cluster, table_row};
use std::time::Duration;

fn text(value: &str) -> AttributeValue {
    AttributeValue::S(value.to_owned())
}

fn number(value: u64) -> AttributeValue {
    AttributeValue::N(Number::from(value))
}

fn key(pk: &str) -> Attributes {
    Attributes::from_iter([("pk", text(pk))])
}

fn item(pk: &str, value: u64) -> Attributes {
    Attributes::from_iter([("pk", text(pk)), ("v", number(value))])
}

/// One node, one client, one table `plain` in one partition.
async fn plain() -> (Cluster, Client) {
    let cluster = Cluster::start(1);
    cluster.add_table(&table_row(5, "plain", None), 1);
    let client = cluster.client().await;
    (cluster, client)
}

/// Lets other tasks run until a condition holds.
async fn until(is_so: impl Fn() -> bool) {
    let reached = async {
        while !is_so() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), reached).await.expect("it becomes so");
}
