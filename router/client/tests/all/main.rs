//! The client's integration tests, against in-memory clusters with injected failures.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod blocking;
mod catalogue;
mod causes;
mod changes;
mod connections;
mod failover;
mod fake;
mod fan_out;
mod first_request;
#[cfg(unix)]
mod fork;
mod guide;
mod in_memory;
mod item_formats;
mod items;
mod leaders;
mod lifecycle;
mod lookups;
mod observability;
mod partitions;
mod request_tokens;
mod retries;
mod rkyv_format;
mod table_rows;
mod traces;
mod transactions;
mod typed_items;
mod users;
mod vectors;

use evenkeel_client_core::{Client, ClientConfig, Consistency, RangeRequest, testing};
use evenkeel_model::{AttributeValue, Attributes, Number};
use fake::Cluster;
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
    let cluster = Cluster::start(1).with_table("plain", 1);
    let client = cluster.client().await;
    (cluster, client)
}

/// Runs the calling test in a process of its own. Returns true in that process.
fn is_isolated() -> bool {
    const VARIABLE: &str = "EVENKEEL_ISOLATED_TEST";
    if std::env::var_os(VARIABLE).is_some() {
        return true;
    }
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "--nocapture", std::thread::current().name().unwrap()]).env(VARIABLE, "1");
    let output = command.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    false
}

/// Runs a future on another runtime, which then shuts down.
async fn on_temporary_runtime<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future);
    tokio::task::spawn_blocking(run).await.unwrap()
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

async fn client_with(cluster: &testing::Cluster, change: impl FnOnce(&mut ClientConfig)) -> Client {
    let mut config = cluster.config();
    change(&mut config);
    Client::connect(config).await.unwrap()
}

/// Puts the items `key 0`, `key 1` and so on.
async fn fill(client: &Client, table: &str, count: u64) {
    for at in 0..count {
        client.put(table, item(&format!("key {at}"), at)).await.unwrap();
    }
}

fn full_range(items_max: u32) -> RangeRequest {
    let lower = Vec::new();
    let consistency = Consistency::Strong;
    let upper = None;
    let filter = None;
    RangeRequest { lower, upper, consistency, reverse: false, items_max, bytes_max: u32::MAX, filter }
}
