//! A canary detects an outage, calls a webhook, and later reports the outage to the cluster.

use evenkeel_client_core::{
    AvailabilityRecord, CreateTable, EventKind, KeyType, ReporterKind, WindowRow, now_s,
};
use evenkeel_cluster_tests::cluster::read_toml;
use evenkeel_cluster_tests::http::{access_key, admin_page};
use evenkeel_cluster_tests::processes::{ChildGuard, KeptDown};
use evenkeel_cluster_tests::{Dev, HANG_TIMEOUT, binary, data_directory, native, until};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc;
use std::thread;

const DAY_S: u64 = 86_400;

/// `evenkeel canary`, killed on drop.
pub struct Canary {
    pub child: ChildGuard,
    admin: String,
}

impl Canary {
    pub fn start(file: &Path) -> Canary {
        let mut command = binary::command(&["canary", "--attached", "--config"]);
        let child = ChildGuard::spawn(command.arg(file).stdin(Stdio::piped()));
        let line = child.until_logged("admin: http://");
        Canary {
            child,
            admin: line.trim_start_matches("admin: http://").trim_end_matches("/metrics").to_owned(),
        }
    }

    pub fn get(&self, path: &str) -> (u16, String) {
        admin_page(&self.admin, path, None).expect("it answers")
    }

    fn count(&self, outcome: &str) -> u64 {
        let (metrics, outcome) = (self.get("/metrics").1, format!("outcome=\"{outcome}\""));
        let series = metrics.lines().filter(|line| line.starts_with("evenkeel_canary_requests_total{"));
        let counts = series.filter(|line| line.contains(&outcome)).filter_map(|line| line.rsplit(' ').next());
        counts.map(|count| count.parse::<u64>().expect("a number")).sum()
    }

    fn stop(mut self) -> ExitStatus {
        self.child.close_input();
        self.child.until_exit()
    }
}

/// Answers every request with this text, on 127.0.0.1; returns where, and the bodies of the requests.
pub fn serve(text: &'static str) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there are free ports");
    let address = listener.local_addr().expect("it listens");
    let (heard, bodies) = mpsc::channel();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let mut reader = BufReader::new(stream);
            let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let length =
                head.filter_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.last().unwrap_or(0)];
            reader.read_exact(&mut body).expect("a whole request");
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len());
            reader.into_inner().write_all(answer.as_bytes()).expect("the receiver is alive");
            // The test may have heard enough.
            let _ = heard.send(String::from_utf8(body).expect("text"));
        }
    });
    (address, bodies)
}

/// The file of a canary for this cluster that watches one endpoint and calls another.
pub fn configure(dev: &Dev, watched: SocketAddr, webhook: SocketAddr) -> String {
    let client = read_toml(&dev.client_file());
    format!(
        "canary = {{ name = \"desk\", endpoints = [\"http://{}\"], per_second = 20 }}\n\
         alarms = {{ watch = [\"{watched}\"], webhook = \"http://{webhook}/hook\" }}\n\
         admin = {{ listen = \"127.0.0.1:0\" }}\n\
         cluster = {{ seeds = {}, zone = \"a\" }}\n\
         authentication = {{ key_file = {} }}\n\
         tls = {}\n",
        dev.address(),
        client["seeds"],
        client["key_file"],
        client["tls"]
    )
}

#[tokio::test]
async fn an_outage_is_detected_and_recorded() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--processes", "--authentication", "enforce"]);
    let (watched, _) = serve("evenkeel_disk_full{node=\"9\"} 1\n");
    let (webhook, messages) = serve("");
    let file = directory.path().join("canary.toml");
    std::fs::write(&file, configure(&dev, watched, webhook)).expect("dev wrote beside it");
    let canary = Canary::start(&file);
    until!(response = canary.get("/readyz"), response.0 == 200);

    let message = messages.recv_timeout(HANG_TIMEOUT).expect("the disk is full");
    let message: Value = serde_json::from_str(&message).expect("JSON");
    let alert = &message["alerts"][0];
    assert_eq!(alert["labels"]["alertname"], "EvenkeelDiskFull", "{message}");
    assert_eq!(alert["annotations"]["seen_from"], "desk, zone a", "{message}");

    let (lost, away) =
        (canary.count("lost"), KeptDown::new(directory.path(), &["node-1", "node-2", "node-3"]));
    until!(count = canary.count("lost"), count > lost);
    drop(away);
    let done = canary.count("done");
    until!(count = canary.count("done"), count > done);

    let client = native::connect(&dev.client_file()).await;
    let today = now_s() / DAY_S;
    until!(error = client.told_of(today, drop).await.err(), error.is_none());
    assert!(canary.stop().success());
    let is_resolution =
        |message: &String| message.contains("EvenkeelDiskFull") && message.contains("\"resolved\"");
    assert_eq!(messages.try_iter().find(is_resolution), None, "the disk is still full");
    let (mut lost, mut events) = (0, Vec::new());
    for day in [today - 1, today] {
        let take = |record| match record {
            AvailabilityRecord::Window(row) if row.teller.kind == ReporterKind::Canary => {
                assert_eq!((&*row.teller.name, row.teller.zone.as_deref()), ("desk", Some("a")));
                lost += row.tables["evenkeel-canary"].iter().map(|tally| tally.lost).sum::<u64>();
            }
            AvailabilityRecord::Event(event) if event.kind == EventKind::Alarm => events.push(event.text),
            _ => {}
        };
        client.told_of(day, take).await.expect("the canary has made the table");
    }
    assert!(lost > 0);
    assert!(
        events.contains(&"EvenkeelDiskFull: The disk of node 9 is full (seen from desk)".to_owned()),
        "{events:?}"
    );
    dev.stop();
}

#[tokio::test]
async fn probes_that_another_region_serves_count_as_globally_available() {
    let (home, other) = (Dev::temporary(&[]), Dev::temporary(&["--authentication", "enforce"]));
    let (client, remote) =
        (native::connect(&home.client_file()).await, native::connect(&other.client_file()).await);
    let table = CreateTable::with_keys("evenkeel-canary", ("place", KeyType::S), Some(("name", KeyType::S)));
    remote.create_table_if_missing(table).await.expect("the region is up");
    client.keep_availability().await.expect("the region is up");
    let permissions = "read:evenkeel-canary,write:evenkeel-canary";
    let key = access_key(&other.json_of(&["user", "create", "visitor", "--allow", permissions]));
    let file = home.client_file().with_file_name("failover.toml");
    std::fs::write(file.with_file_name("eu.key"), format!("{}:{}\n", key.id, *key.secret))
        .expect("it is writable");
    // It stands for the routers of the home region and of the first alternative, and completes no request.
    let (broken, _) = serve(r#"{"UnprocessedKeys":{"any":{}}}"#);
    let config = format!(
        "{}regions = [{{ name = 'ap', endpoints = ['http://{broken}'] }}, \
         {{ name = 'eu', endpoints = ['http://{}'], access_key_file = 'eu.key' }}]\n",
        configure(&home, broken, broken)
            .replace(&format!("http://{}", home.address()), &format!("http://{broken}")),
        other.address()
    );
    std::fs::write(&file, config.replace("per_second = 20", "per_second = 5")).expect("it is writable");
    let canary = Canary::start(&file);
    until!(count = canary.count("lost"), count >= 15);
    assert!(canary.stop().success());

    // The command shows only windows that have ended, so the reports are copied to an hour ago.
    let mut rows = Vec::new();
    for day in [now_s() / DAY_S - 1, now_s() / DAY_S] {
        client.told_of(day, |record| rows.push(record)).await.expect("the table exists");
    }
    for record in rows {
        let AvailabilityRecord::Window(row) = record else { continue };
        let began_s = row.began_s - 3600;
        let at = format!("w{began_s:012} {}", row.teller.name);
        let row = WindowRow { day: began_s / DAY_S, at, began_s, ..*row };
        client.items("evenkeel-availability").put(&row).await.expect("the table exists");
    }
    let report = home.json_of(&["availability", "--since", "2h"]);
    let shares = |kind: &str| {
        let line = report["lines"].as_array()?.iter().find(|line| line["who"]["kind"] == kind)?;
        line["reads"]["share"].as_f64().zip(line["writes"]["share"].as_f64())
    };
    assert_eq!((shares("canaries"), shares("global")), (Some((0.0, 0.0)), Some((1.0, 1.0))), "{report}");
    assert!(!remote.items("evenkeel-canary").scan().await.expect("the region is up").is_empty());
    home.stop();
    other.stop();
}
