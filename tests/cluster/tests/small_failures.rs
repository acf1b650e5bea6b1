//! Faults of a server's surroundings, and of its clients, stay as small as their cause.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use bytes::Bytes;
use evenkeel_cluster_tests::cluster::change_file;
use evenkeel_cluster_tests::http::post;
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::{Cluster, Dev, Http, binary, data_directory, until};
use evenkeel_host::join::all;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use std::io::Write;
use std::process::{Command, Stdio};
use tokio::net::TcpStream;

const TABLE: &str = "ships";

fn address_of(dev: &ChildGuard) -> String {
    dev.until_ready().trim_start_matches("http://").to_owned()
}

async fn put_large_items(http: &mut Http, count: u64) {
    http.create_table(TABLE, &[("k", "N")]).await;
    for key in 0..count {
        http.put(TABLE, &json!({"k": {"N": key.to_string()}, "v": {"S": "x".repeat(300_000)}})).await;
    }
}

#[tokio::test]
async fn a_full_pipe_for_the_log_stops_neither_requests_nor_the_exit() {
    let directory = data_directory();
    let (_unread, writer) = std::io::pipe().unwrap();
    let mut filler = writer.try_clone().unwrap();
    std::thread::spawn(move || while filler.write_all(&[b'\n'; 4096]).is_ok() {});
    let mut command = binary::command(&["dev", "--port", "0", "--data"]);
    let mut dev =
        ChildGuard::spawn(command.arg(directory.path()).env("EVENKEEL_LOG", "debug").stderr(writer));
    let mut http = Http::connect(&address_of(&dev)).await.unwrap();
    put_large_items(&mut http, 3).await;
    assert_eq!(http.count(TABLE).await, 3);
    signal("TERM", dev.id());
    assert!(dev.until_exit().success());
}

#[tokio::test]
async fn idle_connections_leave_storage_its_descriptors() {
    evenkeel_driver::raise_limits();
    let directory = data_directory();
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 1024 && exec \"$@\"", "sh"]).arg(binary::evenkeel());
    command.args(["dev", "--port", "0", "--data"]).arg(directory.path());
    let mut dev =
        ChildGuard::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()));
    let address = address_of(&dev);
    let mut http = Http::connect(&address).await.unwrap();
    http.call("ListTables", json!({})).await;
    let mut idle = Vec::new();
    for _ in 0..1100 {
        idle.push(TcpStream::connect(&address).await.unwrap());
    }
    // Each node needs further segments for these.
    put_large_items(&mut http, 100).await;
    assert_eq!(http.count(TABLE).await, 100);
    drop((idle, http));
    signal("TERM", dev.id());
    assert!(dev.until_exit().success() && !dev.logged().contains("full"), "{}", dev.logged());
    assert_eq!(dev.logged().matches("`ulimit -n`").count(), 1, "{}", dev.logged());
}

#[tokio::test]
async fn without_a_quorum_a_router_without_a_zone_serves_default_reads_and_delays_retries() {
    let directory = data_directory();
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), |_| ()).await;
    let mut http = Http::connect(&cluster.address).await.unwrap();
    let item = json!({"k": {"S": "a"}});
    let get = json!({"TableName": TABLE, "Key": item});
    http.create_table(TABLE, &[("k", "S")]).await;
    http.put(TABLE, &item).await;
    evenkeel_cluster_tests::cluster::until_lag_at_most(&cluster.client, 0).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let consistent = json!({"TableName": TABLE, "Key": item, "ConsistentRead": true});
    until!(http.try_call("GetItem", &consistent).await.unwrap().status == 503);
    let rejected = http.try_call("GetItem", &consistent).await.unwrap();
    assert!(matches!(rejected.header("x-amz-retry-after").parse(), Ok(500..1000)), "{rejected:?}");
    assert_eq!(http.call("GetItem", get).await["Item"], item);
    assert_eq!(http.call("Scan", json!({"TableName": TABLE})).await["Items"], json!([item]));
}

#[tokio::test]
async fn bodies_that_wait_for_memory_do_not_stop_their_http2_connection() {
    let directory = data_directory();
    assert!(Dev::start(directory.path()).stop().status.success());
    change_file(&directory.path().join("router.toml"), |router| {
        router["http"].as_table_mut().unwrap().insert("memory_bytes".to_owned(), (128 << 20).into());
    });
    let dev = Dev::start(directory.path());
    let stream = TokioIo::new(TcpStream::connect(dev.address()).await.unwrap());
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let uri = format!("http://{}/", dev.address());
    let send = async |body: &Bytes| {
        let request = post(&uri, dev.address(), "ListTables").body(Full::new(body.clone())).unwrap();
        let response = sender.clone().send_request(request).await.unwrap();
        (response.status(), response.into_body().collect().await.unwrap().to_bytes())
    };
    // Together the large ones are several times the memory for bodies.
    let [small, large] = [0, 1 << 20].map(|padding| Bytes::from(format!("{{}}{}", " ".repeat(padding))));
    for (status, body) in all([&large, &large, &small].repeat(32).into_iter().map(send)).await {
        assert!(status == 200, "{body:?}");
    }
}

#[tokio::test]
async fn a_router_takes_no_huge_pages_which_would_make_it_grow_while_idle() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let mut command = binary::command(&["router", "--config"]);
    let router = ChildGuard::spawn(command.arg(directory.path().join("router.toml")));
    router.until_ready();
    let status = std::fs::read_to_string(format!("/proc/{}/status", router.id())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
    drop(dev);
}
