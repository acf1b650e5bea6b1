//! A request that panics fails alone. If that takes its node down twice, its operation is rejected on its table.

// Only debug builds can plant the panics.
#![cfg(debug_assertions)]
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::{Dev, Http, binary, data_directory, until};
use evenkeel_wire::Kind;
use evenkeel_wire::kinds::{AuxiliaryKind, Class, ItemKind, StreamKind};
use serde_json::{Value, json};
use std::path::Path;

const TABLE: &str = "ships";

/// An operation of nodes, and a request of the API that needs it.
struct Case {
    kind: Kind,
    table: &'static str,
    operation: &'static str,
    body: Value,
    /// Whether it has a step of pure evaluation.
    evaluates: bool,
}

fn item() -> Value {
    json!({"k": {"S": "a"}, "s": {"S": "b"}, "l": {"S": "c"}, "v": {"L": [{"N": "1"}]}})
}

/// The requests that read the table's stream.
struct Stream {
    describe: Value,
    seek: Value,
    read: Value,
}

impl Stream {
    async fn of(http: &mut Http) -> Stream {
        let arn =
            http.call("DescribeTable", json!({"TableName": TABLE})).await["Table"]["LatestStreamArn"].take();
        let describe = json!({"StreamArn": arn});
        let shards = http.call("DescribeStream", describe.clone()).await;
        let shard = &shards["StreamDescription"]["Shards"][0]["ShardId"];
        let seek =
            json!({"StreamArn": arn, "ShardId": shard, "ShardIteratorType": "AT_TIMESTAMP", "Timestamp": 0});
        let read = http.call("GetShardIterator", seek.clone()).await;
        Stream { describe, seek, read }
    }
}

fn cases(stream: &Stream) -> Vec<Case> {
    let (key, condition) = (json!({"k": {"S": "a"}, "s": {"S": "b"}}), "attribute_exists(k)");
    let put = json!({"TableName": TABLE, "Item": item(), "ConditionExpression": condition});
    let get = json!({"TableName": TABLE, "Key": key, "ProjectionExpression": "l"});
    let case = |kind: Kind| {
        let without_evaluation = |operation, body: &Value| {
            Some(Case { kind, table: TABLE, operation, body: body.clone(), evaluates: false })
        };
        let item_kind = match kind.class()? {
            Class::Item(item_kind) => item_kind,
            Class::Stream(StreamKind::ListStreamShards) => {
                return without_evaluation("DescribeStream", &stream.describe);
            }
            Class::Stream(StreamKind::SeekStream) => {
                return without_evaluation("GetShardIterator", &stream.seek);
            }
            Class::Stream(StreamKind::ReadChanges) => return without_evaluation("GetRecords", &stream.read),
            Class::Auxiliary(AuxiliaryKind::PartitionStatistics) => {
                return without_evaluation("DescribeTable", &json!({"TableName": TABLE}));
            }
            // No other request is the only way in which an operation reaches a table's partitions.
            _ => return None,
        };
        let (operation, body) = match item_kind {
            ItemKind::Get => ("GetItem", get.clone()),
            ItemKind::Put => ("PutItem", put.clone()),
            ItemKind::Delete => {
                ("DeleteItem", json!({"TableName": TABLE, "Key": key, "ConditionExpression": condition}))
            }
            ItemKind::Update => {
                ("UpdateItem", json!({"TableName": TABLE, "Key": key, "UpdateExpression": "REMOVE l"}))
            }
            ItemKind::Range => ("Scan", json!({"TableName": TABLE, "FilterExpression": condition})),
            ItemKind::RangeOfIndex => (
                "Query",
                json!({"TableName": TABLE, "IndexName": "local", "KeyConditionExpression": "k = :k",
                    "FilterExpression": "attribute_exists(v)", "ExpressionAttributeValues": {":k": {"S": "a"}}}),
            ),
            ItemKind::SearchVectors => (
                "SearchVectors",
                json!({"TableName": TABLE, "IndexName": "near", "SearchVector": [{"N": "1"}], "TopK": 1}),
            ),
            ItemKind::Prepare => ("TransactWriteItems", json!({"TransactItems": [{"Put": put}]})),
            // A transaction on one partition has no separate finish.
            ItemKind::Finish => {
                let check = json!({"TableName": "other", "Key": {"k": {"S": "z"}, "s": {"S": "z"}},
                    "ConditionExpression": "attribute_not_exists(k)"});
                ("TransactWriteItems", json!({"TransactItems": [{"ConditionCheck": check}, {"Put": put}]}))
            }
            ItemKind::GetTogether => ("TransactGetItems", json!({"TransactItems": [{"Get": get}]})),
        };
        let table = if kind == Kind::SearchVectors { "ships:near" } else { TABLE };
        Some(Case {
            kind,
            table,
            operation,
            body,
            evaluates: !matches!(kind, Kind::Finish | Kind::GetTogether),
        })
    };
    (0..=u16::MAX).filter_map(Kind::from_number).filter_map(case).collect()
}

/// Creates a stopped cluster with one item, and another table.
async fn prepare(data: &Path, nodes: &str) -> Vec<Case> {
    let dev = Dev::start_with(data, &["--nodes", nodes, "--cores-per-node", "1"]);
    let mut http = dev.http().await;
    let keys = |sort| json!([{"AttributeName": "k", "KeyType": "HASH"}, {"AttributeName": sort, "KeyType": "RANGE"}]);
    let (attributes, all) = (
        ["k", "s", "l"].map(|name| json!({"AttributeName": name, "AttributeType": "S"})),
        json!({"ProjectionType": "ALL"}),
    );
    let table = json!({
        "TableName": TABLE,
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": keys("s"),
        "AttributeDefinitions": attributes,
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"},
        "LocalSecondaryIndexes": [{"IndexName": "local", "KeySchema": keys("l"), "Projection": all}],
        "VectorIndexes": [{"IndexName": "near", "VectorAttribute": {"AttributeName": "v"}, "Dimensions": 1,
            "DistanceFunction": "COSINE", "Projection": all}],
    });
    http.call("CreateTable", table).await;
    http.wait_until_active(TABLE).await;
    http.put(TABLE, &item()).await;
    http.create_table("other", &[("k", "S"), ("s", "S")]).await;
    let cases = cases(&Stream::of(&mut http).await);
    let search = cases.iter().find(|case| case.kind == Kind::SearchVectors).unwrap();
    until!(http.call(search.operation, search.body.clone()).await.to_string().contains("Score"));
    assert!(dev.stop().status.success());
    cases
}

fn plant(data: &Path, node: u32, cases: &[Case], effect: &str) {
    let lines = cases.iter().map(|case| format!("{} {} {effect}\n", case.table, case.kind as u16));
    let file = data.join(format!("node-{node}/data/shard-0000/inject-request-panics"));
    std::fs::write(file, lines.collect::<String>()).unwrap();
}

/// Returns the message of a case's 500, which must name a location and no panic's text.
async fn failure(dev: &Dev, case: &Case) -> String {
    let answer = dev.http().await.try_call(case.operation, &case.body).await.unwrap();
    let text = answer.text();
    assert!(
        answer.status == 500 && text.contains("panics.rs:") && !text.contains("planted"),
        "{:?}: {text}",
        case.kind
    );
    text
}

async fn check_other_table(dev: &Dev) {
    let mut http = dev.http().await;
    http.put("other", &item()).await;
    assert_eq!(http.count("other").await, 1);
}

#[tokio::test]
async fn a_panic_in_evaluation_fails_only_its_request() {
    let directory = data_directory();
    let data = directory.path();
    let cases = prepare(data, "3").await;
    (1..=3).for_each(|node| plant(data, node, &cases, "contained"));
    let dev = Dev::try_start_with_faults(data, &[]).unwrap();
    let evaluating = || cases.iter().filter(|case| case.evaluates);
    for case in evaluating().chain(evaluating()) {
        assert!(failure(&dev, case).await.contains("it had no effect"));
    }
    // Nothing may unwind in the others. A finish is left out, because its prepare panics first.
    for case in cases.iter().filter(|case| !case.evaluates && case.kind != Kind::Finish) {
        dev.http().await.call(case.operation, case.body.clone()).await;
    }
    check_other_table(&dev).await;
    let status = dev.text_of(&["status"]);
    assert!(status.contains("only that request failed") && !status.contains("planted"), "{status}");
    assert!(dev.stop().status.success());
    let scanned = Dev::start(data).http().await.call("Scan", json!({"TableName": TABLE})).await;
    assert_eq!(scanned["Items"], json!([item()]));
}

#[tokio::test]
async fn an_operation_that_has_crashed_its_node_twice_is_rejected_until_it_is_released() {
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let mut cases = prepare(data, "1").await;
    // A transaction needs its reads and its prepare before it gets to its finish, whose crash leaves a lock.
    cases.sort_by_key(|case| case.kind == Kind::Finish);
    for case in &cases {
        plant(data, 1, std::slice::from_ref(case), "fatal");
        for _ in 0..2 {
            // Recovery finishes the transaction again, perhaps before the cluster is ready or the test connects.
            let Ok(mut dev) = Dev::try_start_with_faults(data, &[]) else { continue };
            if let Ok(mut http) = Http::connect(dev.address()).await {
                drop(http.try_call(case.operation, &case.body).await);
            }
            assert_eq!(dev.wait().status.code(), Some(1), "{:?}", case.kind);
        }
        let dev = Dev::try_start_with_faults(data, &[]).unwrap();
        if case.kind != Kind::Finish {
            assert!(failure(&dev, case).await.contains("panicked twice"));
        }
        check_other_table(&dev).await;
        let line = format!("table {}: {:?} requests to this table are rejected", case.table, case.kind);
        until!(status = dev.text_of(&["status"]), status.contains(&line));
        let partition = dev.json_of(&["status"])["panics"][0]["partition"].to_string();
        binary::printed(&["partition", "release", &partition, "--data", path]).await;
        dev.kill();
    }
    let dev = Dev::start(data);
    assert_eq!(dev.http().await.count(TABLE).await, 1);
    assert!(!dev.text_of(&["status"]).contains("are rejected"));
}
