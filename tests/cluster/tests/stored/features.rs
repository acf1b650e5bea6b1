//! A directory of a cluster that had more than items: global and local indexes, streams, expiry, recovery to any second,
//! provisioned throughput, transactions, and a table that was split.
//!
//! `features.json` there has `steps` of [`http_cases`](crate::http_cases), which describe tables and query indexes; a
//! `backup` of the table that was split; and under `streams` how many records each open shard had, and the number of the
//! last one.

use super::{assert_same, expected, items_of, opens_intact, stored, unpack};
use evenkeel_cluster_tests::archive::{poll_until, restore_backup};
use evenkeel_cluster_tests::cases::run_step;
use evenkeel_cluster_tests::{Dev, Http, data_directory};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const COMMIT: &str = "5e0c20e7";
const KILLED: &str = "killed.tar.zst";
/// The table that was split. It has indexes, a stream and the backup.
const TABLE: &str = "voyages";

/// Records of a stream: their numbers, which sort like them, and the keys of their items.
type Records = Vec<(String, Value)>;

#[tokio::test]
async fn data_with_every_feature_opens_after_a_kill() {
    opens_intact(COMMIT, KILLED).await;
}

#[tokio::test]
async fn indexes_streams_settings_and_backups_of_an_earlier_version_go_on() {
    let directory = data_directory();
    let features: Value = serde_json::from_reader(stored(COMMIT, "features.json")).expect("it is JSON");
    let dev = Dev::start(&unpack(stored(COMMIT, KILLED), directory.path()));
    let http = &mut dev.http().await;
    let steps = features["steps"].as_array().expect("a list");
    assert!(!steps.is_empty());
    for step in steps {
        run_step(http, step).await.unwrap_or_else(|what| panic!("{what}\n  {step}"));
    }
    let written = write(http).await;
    assert_eq!(new_records(http, &features["streams"]).await, [written]);
    restore(http, &features["backup"]).await;
    assert_eq!(dev.stop().status.code(), Some(0));
}

/// Writes an item, and waits until the indexes of its table have it; returns its key.
async fn write(http: &mut Http) -> Value {
    let key = json!({ "ship": { "S": "Evenkeel" }, "leg": { "N": "1" } });
    let mut item = key.clone();
    for (name, kind) in [("cargo", "S"), ("port", "S"), ("master", "S"), ("day", "N")] {
        item[name] = json!({ kind: "2026" });
    }
    http.call("PutItem", json!({ "TableName": TABLE, "Item": item })).await;
    for (index, partition) in [("byCargo", "ship"), ("byPort", "port"), ("byMaster", "master")] {
        let query = json!({
            "TableName": TABLE,
            "IndexName": index,
            "KeyConditionExpression": "#k = :k",
            "ExpressionAttributeNames": { "#k": partition },
            "ExpressionAttributeValues": { ":k": item[partition] },
        });
        poll_until(http, "Query", &query, |answer| answer["Count"] == 1).await;
    }
    key
}

/// The keys in all records that came after those that were noted. Records go after a day, oldest first, so of the noted
/// ones only the last may be left.
async fn new_records(http: &mut Http, streams: &Value) -> Vec<Value> {
    let mut new = Vec::new();
    for (stream, noted) in streams.as_object().expect("streams by their ARNs") {
        let noted = noted.as_object().expect("shards by their ids");
        let shards = open_shards(http, stream, noted).await;
        assert!(shards.keys().eq(noted.keys()), "{stream}: {:?}", shards.keys());
        for (shard, records) in shards {
            let (count, last) = (noted[&shard]["records"].as_u64(), noted[&shard]["last"].as_str());
            let (left, after): (Records, Records) =
                records.into_iter().partition(|(number, _)| Some(number.as_str()) <= last);
            assert!(Some(left.len() as u64) <= count, "{shard}: {left:?}");
            assert!(left.last().is_none_or(|(number, _)| Some(number.as_str()) == last), "{shard}: {left:?}");
            new.extend(after.into_iter().map(|(_, keys)| keys));
        }
    }
    new
}

/// The open shards of a stream, each with its records.
///
/// The noted shards are overdue, and rotate within a minute of the start. A descendant is listed as their continuation.
async fn open_shards(http: &mut Http, stream: &str, noted: &Map<String, Value>) -> BTreeMap<String, Records> {
    let described = http.call("DescribeStream", json!({ "StreamArn": stream })).await;
    let mut found = BTreeMap::new();
    let shards = described["StreamDescription"]["Shards"].as_array().expect("a list");
    let parent_of = |id: &str| shards.iter().find(|shard| shard["ShardId"] == id)?["ParentShardId"].as_str();
    for shard in shards {
        if !shard["SequenceNumberRange"]["EndingSequenceNumber"].is_null() {
            continue;
        }
        let mut id = shard["ShardId"].as_str().expect("text");
        let mut all = records(http, stream, id).await;
        while !noted.contains_key(id) {
            let Some(parent) = parent_of(id) else {
                id = expired_parent(http, stream, noted, id).await;
                break;
            };
            id = parent;
            all.splice(..0, records(http, stream, id).await);
        }
        assert!(found.insert(id.to_owned(), all).is_none(), "{described}");
    }
    found
}

/// The noted parent of a shard. It is no longer listed, because all its records have expired.
async fn expired_parent<'a>(
    http: &mut Http,
    stream: &str,
    noted: &'a Map<String, Value>,
    child: &str,
) -> &'a str {
    for parent in noted.keys() {
        let request =
            json!({ "StreamArn": stream, "ShardFilter": { "Type": "CHILD_SHARDS", "ShardId": parent } });
        if http.call("DescribeStream", request).await["StreamDescription"]["Shards"][0]["ShardId"] == child {
            return parent;
        }
    }
    panic!("{child} continues no noted shard of {stream}");
}

/// The records of a shard. There are few enough for one response.
async fn records(http: &mut Http, stream: &str, shard: &str) -> Records {
    let place = json!({ "StreamArn": stream, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON" });
    let place = http.call("GetShardIterator", place).await;
    let page = http.call("GetRecords", place).await;
    let record = |record: &Value| {
        let change = &record["dynamodb"];
        (change["SequenceNumber"].as_str().expect("text").to_owned(), change["Keys"].clone())
    };
    page["Records"].as_array().expect("a list").iter().map(record).collect()
}

/// Makes a table of the backup, which must have what the table had when the cluster was killed.
async fn restore(http: &mut Http, backup: &Value) {
    let restored = "restored";
    restore_backup(http, backup, restored).await;
    let of_table =
        |line: &String| serde_json::from_str::<Value>(line).is_ok_and(|noted| noted["table"] == TABLE);
    let expected: BTreeSet<String> = expected(COMMIT).into_iter().filter(of_table).collect();
    assert!(!expected.is_empty());
    assert_same(&items_of(http, restored, TABLE).await, &expected, "in the backup");
}
