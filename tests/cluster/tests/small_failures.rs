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
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const TABLE: &str = "ships";

fn address_of(dev: &ChildGuard) -> String {
    dev.until_ready().trim_start_matches("http://").to_owned()
}

/// A further router of the local cluster in this directory, with one key of `[http]` changed.
fn start_router(directory: &Path, key: &str, bytes: i64) -> ChildGuard {
    let file = directory.join("router.toml");
    change_file(&file, |router| {
        router["http"].as_table_mut().unwrap().insert(key.to_owned(), bytes.into());
    });
    ChildGuard::spawn(binary::command(&["router", "--config"]).arg(file))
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
async fn paused_http2_puts_are_refused_beyond_the_budget_and_leave_room_for_others() {
    let directory = data_directory();
    let _dev = Dev::start(directory.path());
    let router = start_router(directory.path(), "memory_bytes", 128 << 20);
    let address = &address_of(&router);
    let uri = format!("http://{address}/");
    let mut senders = Vec::new();
    for _ in 0..20 {
        let stream = TcpStream::connect(address).await.unwrap();
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        senders.push(sender);
    }
    let mut responses = JoinSet::new();
    // Keeps more puts paused than fit, until one is cut off. Unlike a refusal, that response has a body.
    for sender in senders.iter().cycle() {
        let request = post(&uri, address, "PutItem").header("content-length", 200_000);
        let mut sender = sender.clone().ready().await.unwrap();
        let (response, body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        responses.spawn(async move { (response.await.unwrap(), body) });
        if responses.len() > 400 {
            let (response, _) = responses.join_next().await.unwrap().unwrap();
            assert_eq!(response.status(), 503);
            if !response.body().is_end_stream() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    Http::connect_http2(address).await.unwrap().call("ListTables", json!({})).await;
}

#[tokio::test]
async fn an_http2_client_that_reads_no_scan_fills_the_pool_only_until_another_client_scans() {
    let directory = data_directory();
    let _dev = Dev::start(directory.path());
    let router = start_router(directory.path(), "response_bytes_max", 2 << 20);
    let address = &address_of(&router);
    let mut other = Http::connect(address).await.unwrap();
    put_large_items(&mut other, 1).await;
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (sender, connection) = builder.initial_stream_window_size(1024).handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let uri = format!("http://{address}/");
    let scan = json!({"TableName": TABLE});
    let mut unread = Vec::new();
    loop {
        let request = post(&uri, address, "Scan").body(Full::<Bytes>::from(scan.to_string())).unwrap();
        let response = sender.clone().send_request(request).await.unwrap();
        if response.status() != 200 {
            break;
        }
        unread.push(response);
    }
    assert_eq!(unread.len(), (2 << 20) / 300_000, "a lone connection may fill the pool");
    for _ in 0..3 {
        assert_eq!(other.call("Scan", scan.clone()).await["Count"], 1);
    }
    let bodies = all(unread.into_iter().map(|response| response.into_body().collect())).await;
    assert!(bodies.iter().any(Result::is_err), "a stream was reset");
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
