//! An operator follows the advice of `status` on a disk that a table and its stream have filled.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::{Answer, Cluster, Http, Random, Wait, binary, data_directory, until};
use serde_json::{Value, json};

const TABLE: &str = "orders";
const ITEM_BYTES: usize = 300 << 10;
/// These take twice the page file, even without their stream records.
const ITEMS_MAX: u64 = 600;

/// All items are in one item collection, so that they fill one shard of each node.
fn key(number: u64) -> Value {
    json!({ "pk": { "S": "a" }, "sk": { "N": number.to_string() } })
}

/// Whether a write was rejected for a full disk. No write may have an unknown outcome.
fn is_full(answer: &Answer) -> bool {
    assert!(answer.status == 200 || answer.status == 503, "{}", answer.text());
    answer.text().contains("the disk is full")
}

struct Operator {
    cluster: Cluster,
    http: Http,
    text: String,
    item_count: u64,
}

impl Operator {
    async fn run(&self, line: &str) -> String {
        let file = self.cluster.data.join("client.toml");
        let arguments: Vec<&str> = line.split(' ').chain(["--cluster", file.to_str().unwrap()]).collect();
        binary::printed(&arguments).await
    }

    async fn full_disks(&self) -> Vec<Value> {
        let status: Value = serde_json::from_str(&self.run("status --json").await).unwrap();
        status["problems"]["full_disks"].as_array().unwrap().clone()
    }

    fn next_item(&self) -> Value {
        let mut item = key(self.item_count);
        item["text"] = json!({ "S": self.text });
        item
    }

    async fn put(&mut self) -> Answer {
        assert!(self.item_count < ITEMS_MAX, "the disk never fills");
        let put = json!({ "TableName": TABLE, "Item": self.next_item() });
        let answer = self.http.try_call("PutItem", &put).await.unwrap();
        self.item_count += u64::from(answer.status == 200);
        answer
    }

    /// Puts items until one is rejected, and returns the full disks that `status` then lists.
    async fn fill(&mut self) -> Vec<Value> {
        let wait = Wait::new("the disk is full");
        while !is_full(&self.put().await) {
            wait.check(&self.item_count);
        }
        self.full_disks().await
    }

    /// An iterator for each shard that has records, after its first one.
    async fn readers(&mut self) -> Vec<Value> {
        let table = self.http.call("DescribeTable", json!({ "TableName": TABLE })).await;
        let stream = &table["Table"]["LatestStreamArn"];
        let described = self.http.call("DescribeStream", json!({ "StreamArn": stream })).await;
        let mut readers = Vec::new();
        for shard in described["StreamDescription"]["Shards"].as_array().unwrap() {
            let start = json!({ "StreamArn": stream, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON" });
            let mut iterator = self.http.call("GetShardIterator", start).await;
            iterator["Limit"] = 1.into();
            let page = self.http.call("GetRecords", iterator).await;
            if page["Records"] != json!([]) {
                readers.push(json!({ "ShardIterator": page["NextShardIterator"] }));
            }
        }
        readers
    }

    async fn discard(&mut self) {
        let readers = self.readers().await;
        assert_eq!(readers.len(), 1);
        let printed = self.run("table discard-stream orders --yes").await;
        assert!(printed.contains("are discarded"), "{printed}");
        assert_eq!(self.http.refused("GetRecords", readers[0].clone()).await.0, "TrimmedDataAccessException");
        assert_eq!(self.readers().await.len(), 0);
    }
}

#[tokio::test]
async fn discarding_a_stream_and_deleting_items_frees_a_full_disk() {
    let directory = data_directory();
    let cluster = Cluster::start(binary::evenkeel(), directory.path(), |node| {
        let storage = node["storage"].as_table_mut().unwrap();
        storage.insert("memtable_bytes_max".to_owned(), (16_i64 << 20).into());
        storage.insert("page_bytes_max".to_owned(), (64_i64 << 20).into());
    })
    .await;
    let mut http = cluster.http().await;
    let mut create = create_table(TABLE, &[("pk", "S"), ("sk", "N")]);
    create["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES" });
    http.call("CreateTable", create).await;
    http.wait_until_active(TABLE).await;
    let bytes = Random::from_environment().bytes(ITEM_BYTES);
    let text = bytes.iter().map(|byte| char::from(b'0' + byte % 40)).collect();
    let mut operator = Operator { cluster, http, text, item_count: 0 };

    // Only one node leads the partition, so another one reports as a follower.
    let full =
        until!(full = operator.fill().await, full.iter().any(|disk: &Value| disk["node"] != full[0]["node"]));
    let node = format!("node-{}", full[0]["node"]);
    assert!(full[0]["path"].as_str().unwrap().contains(&node), "{full:?}");

    operator.discard().await;
    for _ in 0..2 {
        until!(operator.put().await.status == 200);
    }
    operator.run("table stream orders off").await;
    operator.discard().await;

    for number in 0..operator.item_count {
        let delete = json!({ "TableName": TABLE, "Key": key(number) });
        until!(answer = operator.http.try_call("DeleteItem", &delete).await.unwrap().text(), answer == "{}");
    }
    until!(operator.put().await.status == 200);
    until!(full = operator.full_disks().await, full.is_empty());
    assert_eq!(operator.http.count(TABLE).await, 1);
    until!(operator.run("audit show --table orders").await.contains("DiscardStreamRecords"));
}
