//! A workload that leaves every [stored form](super::forms) on disk, and the record of what it has written.
//!
//! Node 3 stops early, the archive is flushed later, and nodes 1 and 2 stop last. All stop amid transactions.

use evenkeel_client_core::PartitionDescription;
use evenkeel_cluster_tests::binary;
use evenkeel_cluster_tests::cluster::{change_file, node_file, until_lag_at_most};
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::{Cluster, HANG_TIMEOUT, Http, Random, until};
use evenkeel_host::join;
use evenkeel_model::KeyValue;
use evenkeel_model::key::encode_key;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

/// The first has blind runs, and the second, which has a local index, exact ones.
pub const TABLES: [&str; 2] = ["blind", "exact"];
pub const SHARDS: u32 = 2;
/// Begins the ids that a transaction puts into both tables.
pub const PAIR: &str = "pair";
pub const SUFFIX: char = '+';
const ITEMS: u64 = 400;
const WRITERS: u32 = 8;

/// The version of each item, by its id.
pub type Items = BTreeMap<String, u64>;

/// What was acknowledged at some moment.
#[derive(Clone, Default)]
pub struct State {
    /// Both tables have these.
    pub items: Items,
    pub pairs: BTreeSet<String>,
}

pub struct Model {
    /// What node 3 has. Only transactions ran from then until it stopped.
    pub lagging: State,
    pub archived: State,
    pub last: State,
    partitions: Vec<PartitionDescription>,
}

struct Workload<'a> {
    cluster: Cluster,
    http: Http,
    random: &'a mut Random,
    /// The writers wait while this is not read.
    acknowledged: mpsc::Receiver<String>,
    state: State,
    partitions: Vec<PartitionDescription>,
}

pub fn shard(data: &Path, node: u32, shard: u32) -> PathBuf {
    data.join(format!("node-{node}/data/shard-{shard:04}"))
}

/// A pair's id has a suffix in the second table, so that all combinations of partitions occur.
pub fn stored_id(table: &str, id: &str) -> String {
    if table == TABLES[1] && id.starts_with(PAIR) { format!("{id}{SUFFIX}") } else { id.to_owned() }
}

pub fn encoded_key(table: &str, id: &str) -> Vec<u8> {
    encode_key(&KeyValue::S(stored_id(table, id)), Some(&KeyValue::N(0.into())))
}

fn key(id: &str) -> Value {
    json!({ "id": { "S": id }, "sort": { "N": "0" } })
}

pub fn item(id: &str, version: u64) -> Value {
    let mut item = key(id);
    item["version"] = json!({ "N": version.to_string() });
    item["until"] = json!({ "N": "4000000000" });
    // About half of it is compressible.
    let mut random =
        Random::from_seed(id.bytes().fold(version, |seed, byte| seed.rotate_left(7) ^ u64::from(byte)));
    let noise: String = (0..12).map(|_| format!("{:x}", random.draw())).collect();
    item["text"] = json!({ "S": noise + &"x".repeat(200) });
    item
}

async fn write_pairs(mut http: Http, writer: u32, acknowledged: mpsc::Sender<String>) {
    for id in (0..u32::MAX).map(|number| format!("{PAIR}-{writer}-{number}")) {
        let puts = TABLES
            .map(|table| json!({ "Put": { "TableName": table, "Item": item(&stored_id(table, &id), 0) } }));
        let request = json!({ "TransactItems": puts, "ClientRequestToken": id });
        let Ok(answer) = http.try_call("TransactWriteItems", &request).await else { return };
        if answer.status.is_success() && acknowledged.send(id).await.is_err() {
            return;
        }
    }
}

impl Model {
    /// Runs the workload on a new, encrypted cluster with an archive.
    pub async fn write(data: &Path, random: &mut Random) -> Model {
        let program = binary::evenkeel();
        Cluster::form(program, data, &["--encrypt", "--cores-per-node", &SHARDS.to_string()]).await;
        for node in 1..=3 {
            // By default, all tables are archived.
            change_file(&node_file(data, node), |config| {
                config["archive"].as_table_mut().expect("a section").remove("when");
            });
            for index in 0..SHARDS {
                std::fs::write(shard(data, node, index).join("inject-blind-runs"), "1")
                    .expect("it is formed");
            }
        }
        let cluster = Cluster::launch(program, data, &[("EVENKEEL_FAULT_INJECTION", "1")]).await;
        let (sender, acknowledged) = mpsc::channel(1);
        let http = cluster.http().await;
        let mut workload =
            Workload { cluster, http, random, acknowledged, state: State::default(), partitions: Vec::new() };
        workload.load().await;
        workload.flush().await;
        workload.change_items(1).await;
        workload.flush().await;
        for writer in 0..WRITERS {
            tokio::spawn(write_pairs(workload.cluster.http().await, writer, sender.clone()));
        }
        workload.transact(8).await;
        until_lag_at_most(&workload.cluster.client, 0).await;
        let lagging = workload.state.clone();
        workload.transact(16).await;
        workload.cluster.kill(2).await;

        workload.transact(24).await;
        workload.change_items(2).await;
        workload.flush().await;
        for table in TABLES {
            workload
                .cluster
                .client
                .within(HANG_TIMEOUT)
                .cut_table(table, None)
                .await
                .expect("the store works");
        }
        let archived = workload.state.clone();
        workload.change_items(3).await;
        workload.transact(24).await;
        for process in [1, 0, 3] {
            workload.cluster.kill(process).await;
        }
        Model { lagging, archived, last: workload.state, partitions: workload.partitions }
    }

    /// The index of an item's partition, in key order.
    pub fn range_of(&self, table: &str, id: &str) -> usize {
        let key = encoded_key(table, id);
        self.partitions.iter().filter(|partition| partition.table == table && partition.lower <= key).count()
            - 1
    }
}

impl Workload<'_> {
    async fn load(&mut self) {
        self.state.items = (0..ITEMS).map(|number| (number.to_string(), 0)).collect();
        let element = |name, kind| json!({ "AttributeName": name, "KeyType": kind });
        let index = |keys: Value| json!([{ "IndexName": "versions", "KeySchema": keys, "Projection": { "ProjectionType": "KEYS_ONLY" } }]);
        let indexes = [
            ("GlobalSecondaryIndexes", index(json!([element("version", "HASH")]))),
            ("LocalSecondaryIndexes", index(json!([element("id", "HASH"), element("version", "RANGE")]))),
        ];
        for (table, (kind, index)) in TABLES.into_iter().zip(indexes) {
            let mut request = create_table(table, &[("id", "S"), ("sort", "N"), ("version", "N")]);
            request[kind] = index;
            request["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": "NEW_IMAGE" });
            self.http.call("CreateTable", request).await;
            self.http.wait_until_active(table).await;
            let ttl = json!({ "AttributeName": "until", "Enabled": true });
            self.http
                .call("UpdateTimeToLive", json!({ "TableName": table, "TimeToLiveSpecification": ttl }))
                .await;
            self.http.put_all(table, self.state.items.keys().map(|id| item(id, 0))).await;
        }
        self.partitions = self.cluster.client.admin().partitions().await.expect("all nodes run");
    }

    /// Overwrites, creates and deletes a few items, each at most once.
    async fn change_items(&mut self, version: u64) {
        let numbers = BTreeSet::from_iter((0..ITEMS / 20).map(|_| self.random.below(ITEMS + ITEMS / 10)));
        for id in numbers.iter().map(u64::to_string) {
            let (operation, mut request) = if self.random.below(4) == 0 {
                self.state.items.remove(&id);
                ("DeleteItem", json!({ "Key": key(&id) }))
            } else {
                self.state.items.insert(id.clone(), version);
                ("PutItem", json!({ "Item": item(&id, version) }))
            };
            for table in TABLES {
                request["TableName"] = table.into();
                until!(
                    answer = self.http.try_call(operation, &request).await.expect("the router runs"),
                    answer.status.is_success()
                );
            }
        }
    }

    /// A scrub flushes the memtables first. Its result does not matter: a replica may be down.
    async fn flush(&self) {
        let client = self.cluster.client.within(HANG_TIMEOUT);
        let own = self.partitions.iter().filter(|partition| TABLES.contains(&&*partition.table));
        for compared in join::all(own.map(|one| client.compare_replicas(one.partition, |_| ()))).await {
            compared.expect("a quorum runs");
        }
    }

    async fn transact(&mut self, count: usize) {
        for _ in 0..count {
            let id = tokio::time::timeout(HANG_TIMEOUT, self.acknowledged.recv()).await;
            self.state.pairs.insert(id.expect("a quorum runs").expect("the router runs"));
        }
    }
}
