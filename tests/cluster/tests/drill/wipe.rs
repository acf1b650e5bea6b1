//! A cluster suffers faults under load and is destroyed. Every backup that it made, and samples of every recovery window that
//! it advertised, are then restored from the store alone and compared with the clients' history.
//!
//! `EVENKEEL_FAKETIME` is the path of libfaketime. Each fault occurs once, then random ones until `EVENKEEL_MINUTES` are over.

mod history;
mod source;

use super::{CUT_WITHIN, archive, text};
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::cluster::cluster_id;
use evenkeel_cluster_tests::{Cluster, Random, binary, data_directory};
use evenkeel_model::time::time_text;
use history::{Content, History, now_ms};
use serde_json::{Value, json};
use source::{Advertised, Fault, Source};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const MINUTES: u64 = 3;
const FAULTS: [Fault; 5] =
    [Fault::EmptyStore, Fault::DeleteTable, Fault::KillNode, Fault::ClockJump(-3600), Fault::ClockJump(3600)];

struct Target<'a> {
    cluster: Cluster,
    /// The flags that name the destroyed cluster's archive.
    archive: [&'a str; 4],
    history: History,
    failures: Vec<String>,
}

impl Target<'_> {
    /// Runs `evenkeel restore`, then reads and deletes all tables.
    async fn restore(&self, arguments: &[&str]) -> Result<Content, String> {
        let command =
            [&["restore"], arguments, &self.archive, &["--cluster", text(&self.cluster.data)]].concat();
        let output = timeout(CUT_WITHIN, run(&command)).await.unwrap_or_else(|_| panic!("{command:?} hangs"));
        let (mut http, mut content) = (self.cluster.http().await, Content::new());
        let listed = http.call("ListTables", json!({})).await;
        for table in listed["TableNames"].as_array().expect("it is a list").iter().filter_map(Value::as_str) {
            if output.status.success() {
                let (items, _) =
                    http.pages("Scan", json!({ "TableName": table, "ConsistentRead": true })).await;
                let key = |item: &Value| item["id"]["S"].as_str().expect("it is the key").to_owned();
                content.insert(table.to_owned(), items.iter().map(key).collect());
            }
            // The next restore must not find a system backup of this one.
            let (client, off) =
                (self.cluster.client.within(CUT_WITHIN), evenkeel_client_core::RecoveryChange::Off);
            client.admin().recovery(table, Some(off)).await.expect("the target is healthy");
            client.delete_table(table).await.expect("the target is healthy");
        }
        let began = Instant::now();
        while http.call("ListTables", json!({})).await["TableNames"] != json!([]) {
            assert!(began.elapsed() < CUT_WITHIN, "the tables are not deleted");
            sleep(Duration::from_millis(50)).await;
        }
        output
            .status
            .success()
            .then_some(content)
            .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn record(&mut self, what: String, result: Result<(), String>) {
        println!("{what}: {}", result.as_ref().err().map_or("ok", String::as_str));
        self.failures.extend(result.is_err().then_some(what));
    }

    /// Includes the backups whose request failed after they were stored.
    async fn check_backups(&mut self, advertised: &Advertised) {
        let listed = printed(&[&["archive", "backups", "-o", "json"][..], &self.archive].concat()).await;
        let stored: Vec<Value> = serde_json::from_str(&listed).expect("it is a JSON array");
        for (name, request) in &advertised.backups {
            if request.is_acknowledged && !stored.iter().any(|backup| backup["name"] == *name) {
                self.record(name.clone(), Err("it is not in the store".to_owned()));
            }
        }
        for backup in &stored {
            let [id, name, table] =
                ["id", "name", "table"].map(|key| backup[key].as_str().expect("it is text"));
            let result = self.restore(&["backup", id, table]).await.and_then(|content| {
                assert!(content.contains_key(table), "{name} restores no table");
                self.history.check(&content, advertised.backups[name].during.clone(), &[])
            });
            self.record(name.to_owned(), result);
        }
    }

    async fn check_times(&mut self, advertised: &Advertised, last_sample_ms: u64) {
        for (&at_ms, tables) in &advertised.times {
            let result =
                self.restore(&["cluster", "--at", &time_text(at_ms)]).await.and_then(|content| match tables
                    .iter()
                    .find(|table| !content.contains_key(*table))
                {
                    Some(table) => Err(format!("table {table} is missing")),
                    None => self.history.check(&content, at_ms..at_ms, &advertised.clock_jumps),
                });
            self.record(format!("time {at_ms}"), result);
        }
        let result = self.restore(&["cluster"]).await.and_then(|content| {
            assert!(
                self.history.tables.iter().all(|table| content.contains_key(table)),
                "{:?}",
                content.keys()
            );
            self.history.check(&content, last_sample_ms..u64::MAX, &[])
        });
        self.record("the default time".to_owned(), result);
    }
}

#[tokio::test]
async fn everything_advertised_restores_after_the_cluster_is_destroyed() {
    let faketime =
        std::env::var("EVENKEEL_FAKETIME").expect("`cargo xtask long archive` sets EVENKEEL_FAKETIME");
    let minutes = std::env::var("EVENKEEL_MINUTES").map_or(MINUTES, |text| text.parse().expect("a number"));
    let (mut random, store, old, new) =
        (Random::from_environment(), data_directory(), data_directory(), data_directory());
    let mut source =
        Source::start(old.path(), store.path(), &faketime, Random::from_seed(random.draw())).await;
    let began = Instant::now();
    for fault in FAULTS {
        source.inject(fault).await;
    }
    while began.elapsed().as_secs() < 60 * minutes {
        source.inject(FAULTS[random.below(FAULTS.len() as u64) as usize]).await;
    }
    let (last_sample_ms, id) = (now_ms(), cluster_id(old.path()));
    let (history, advertised) = source.destroy().await;
    old.close().unwrap();
    println!("destroyed after {} acknowledged writes", history.acknowledged());

    let url = format!("file://{}", store.path().display());
    let configure = |node: &mut toml::Table| archive(node, &format!("url = \"{url}\"\n"));
    let cluster = Cluster::start(binary::evenkeel(), new.path(), configure).await;
    let mut target =
        Target { cluster, archive: ["--url", &url, "--from", &id], history, failures: Vec::new() };
    target.check_backups(&advertised).await;
    target.check_times(&advertised, last_sample_ms).await;
    assert!(target.failures.is_empty(), "not restored correctly: {:?}", target.failures);
}
