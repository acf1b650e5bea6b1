//! Metadata servers and route caches: each request makes one look-up, cached or not, and tables in use survive a
//! metadata outage.

use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::processes::{KeptDown, until_synced};
use evenkeel_cluster_tests::{Dev, Http, Router, Wait, data_directory, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const TABLE: &str = "berths";
/// Enough for each partition to have some.
const KEYS: u64 = 40;
/// Connections to a router that has just started.
const CONNECTIONS: u64 = 32;
/// Cores publish metrics once per second.
const COPIED_WITHIN: Duration = Duration::from_secs(3);
/// Surplus connections must not last longer.
const CLOSED_WITHIN: Duration = Duration::from_secs(60);

fn item(key: u64) -> Value {
    json!({ "k": { "S": format!("key {key}") } })
}

async fn fill(http: &mut Http, table: &str) {
    for key in 0..KEYS {
        http.put(table, &item(key)).await;
    }
}

async fn get(http: &mut Http, key: u64) {
    assert_eq!(http.get(TABLE, item(key)).await, item(key));
}

/// Look-ups served, once the count is stable and at least `least`.
async fn lookup_count(dev: &Dev, least: u64) -> u64 {
    let served = async || -> u64 {
        let shown = dev.admin("/metrics").await.text();
        let lines = shown.lines().filter(|line| line.starts_with("evenkeel_metadata_lookups_total"));
        let count = |line: &str| line.rsplit(' ').next().and_then(|count| count.parse::<u64>().ok());
        lines.map(|line| count(line).unwrap_or_else(|| panic!("{line}"))).sum()
    };
    until!(
        sum = served().await,
        sum >= least && {
            sleep(COPIED_WITHIN).await;
            served().await == sum
        }
    )
}

#[tokio::test]
async fn each_request_makes_one_lookup_even_if_its_route_is_cached() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    dev.http().await.create_table(TABLE, &[("k", "S")]).await;
    until_synced(&dev).await;
    let cases: [&[(&str, &str)]; 2] = [&[], &[("EVENKEEL__CLUSTER__CACHED_ROUTES", "0")]];
    for variables in cases {
        let router = Router::start_with(directory.path(), variables);
        let mut http = router.http().await;
        let before = lookup_count(&dev, 0).await;
        for key in 0..KEYS {
            http.put(TABLE, &item(key)).await;
            get(&mut http, key).await;
        }
        let keys: Vec<Value> = (0..KEYS).map(item).collect();
        let found = http.call("BatchGetItem", json!({ "RequestItems": { TABLE: { "Keys": keys } } })).await;
        assert_eq!(found["Responses"][TABLE].as_array().map(Vec::len), Some(keys.len()));
        let expected = before + 3 * KEYS;
        assert_eq!(lookup_count(&dev, expected).await, expected, "{variables:?}");
    }
    dev.stop();
}

/// The value of a metric on each core that exports it, by labels.
fn per_core(metrics: &str, name: &str) -> BTreeMap<String, u64> {
    let samples =
        metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split_once("} "));
    samples.map(|(labels, value)| (labels.to_owned(), value.parse().expect("a count"))).collect()
}

#[tokio::test]
async fn lookups_spread_over_all_nodes_and_connections_do_not_grow_with_cores() {
    const NODES: u64 = 5;
    const REQUESTS: u64 = 1000;
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--nodes", "5", "--cores-per-node", "3"]);
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("k", "S")]).await;
    http.put(TABLE, &item(0)).await;
    let served = async || per_core(&dev.admin("/metrics").await.text(), "evenkeel_metadata_lookups_total");
    let mut wait = Wait::new("every node has served a lookup");
    while served().await.values().filter(|&&count| count > 0).count() < NODES as usize {
        for _ in 0..KEYS {
            get(&mut http, 0).await;
        }
        wait.pause(&served().await).await;
    }
    let (expected, before) = (lookup_count(&dev, 0).await + REQUESTS, served().await);
    for _ in 0..REQUESTS {
        get(&mut http, 0).await;
    }
    assert!(lookup_count(&dev, expected).await >= expected);
    for (core, count) in served().await {
        let count = count - before.get(&core).unwrap_or(&0);
        assert!(count <= 2 * REQUESTS / NODES, "{core} served {count} lookups of one key");
    }

    let began = Instant::now();
    loop {
        let metrics = dev.admin("/metrics").await.text();
        let [all, links, clients] =
            ["evenkeel_node_connections", "evenkeel_links", "evenkeel_quic_client_connections"]
                .map(|name| per_core(&metrics, name));
        let fullest = all.iter().map(|(core, count)| count.saturating_sub(links[core] + clients[core])).max();
        if fullest.is_some_and(|count| count <= 2 * NODES) {
            break;
        }
        // On a busy machine, a connection that bypassed a stalled core may still be open.
        assert!(began.elapsed() < CLOSED_WITHIN, "{all:?}, {links:?}, {clients:?}");
        sleep(COPIED_WITHIN).await;
    }
    dev.stop();
}

#[tokio::test]
async fn a_router_starts_into_load() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("k", "S")]).await;
    fill(&mut http, TABLE).await;
    let router = Router::start(directory.path());
    let ask = |_| {
        let address = router.address().to_owned();
        tokio::spawn(async move {
            let mut http = Http::connect(&address).await.expect("the endpoint takes connections");
            for key in 0..KEYS {
                get(&mut http, key).await;
            }
        })
    };
    let asking: Vec<_> = (0..CONNECTIONS).map(ask).collect();
    for asked in asking {
        asked.await.expect("each request is answered");
    }
    dev.stop();
}

#[tokio::test]
async fn tables_in_use_need_no_metadata_server_and_new_ones_wait_for_one() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--processes", "--metadata-servers", "2"]);
    // One worker of the router answers a connection, and remembers the routes.
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("k", "S")]).await;
    until_synced(&dev).await;
    fill(&mut http, TABLE).await;
    let one = KeptDown::new(data, &["metadata-1"]);
    http.create_table("second", &[("k", "S")]).await;
    fill(&mut http, "second").await;
    drop(one);

    let all = KeptDown::new(data, &["metadata-1", "metadata-2"]);
    for key in 0..KEYS {
        get(&mut http, key).await;
    }
    http.call("CreateTable", create_table("third", &[("k", "S")])).await;
    let first = json!({ "TableName": "third", "Item": item(0) });
    let answer = http.try_call("PutItem", &first).await.expect("an answer");
    assert!(answer.status.is_server_error(), "its location is unknown: {}", answer.text());
    drop(all);
    until!(http.try_call("PutItem", &first).await.is_ok_and(|answer| answer.status.is_success()));
    assert_eq!(dev.stop().status.code(), Some(0));
}
