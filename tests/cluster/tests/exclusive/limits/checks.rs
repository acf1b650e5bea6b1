//! Comparisons of a cluster with the model.

use super::api::{call, eventually, send};
use super::table::{Key, Table, key_attributes, keys_only};
use evenkeel_cluster_tests::data::typed;
use evenkeel_cluster_tests::{Cluster, Http};
use evenkeel_model::compact::{self, Item};
use evenkeel_model::limits::TRANSACTION_ITEMS_MAX;
use http_body_util::Full;
use hyper::Request;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The table and each of its indexes hold the model's items, once TTL and index propagation have caught up.
pub async fn content(cluster: &Cluster, table: &Table) {
    let items = cluster.client.items(table.name.as_str());
    let attributes = |stored: &[u8]| Item::read(stored).expect("an item").body().to_vec();
    let all: BTreeSet<_> = table.items.values().map(|item| attributes(&compact::encode(item))).collect();
    let keys: BTreeSet<_> =
        table.items.values().map(|item| attributes(&compact::encode(&keys_only(item)))).collect();
    for index in [Value::Null].into_iter().chain(table.indexes()) {
        let name = index["IndexName"].as_str();
        let expected = if index["Projection"]["ProjectionType"] == "KEYS_ONLY" { &keys } else { &all };
        eventually(&format!("{:.20} {:.10}", table.name, name.unwrap_or_default()), async || {
            let scan = name.map_or_else(|| items.scan(), |name| items.index(name).scan());
            let rows = scan.await.map_err(|error| error.to_string())?;
            let count = rows.len();
            let found: BTreeSet<_> = rows.into_iter().map(|row| attributes(row.received())).collect();
            match expected.difference(&found).count() {
                0 if count == expected.len() => Ok(()),
                missing => {
                    Err(format!("{count} rows; {missing} of the {} expected are missing", expected.len()))
                }
            }
        })
        .await;
    }
}

/// No key is locked by a prepared transaction: a new transaction can use each.
pub async fn nothing_prepared(cluster: &Cluster, table: &Table) {
    let check = |key: &Key| {
        let (key, condition) = (typed(&key_attributes(*key)), "attribute_not_exists(unused)");
        json!({ "ConditionCheck": { "TableName": table.name, "Key": key, "ConditionExpression": condition } })
    };
    let checks: Vec<Value> = table.touched.iter().map(check).collect();
    for checks in checks.chunks(TRANSACTION_ITEMS_MAX) {
        call(cluster, "TransactWriteItems", json!({ "TransactItems": checks })).await;
    }
}

/// The stream has one record for each change.
pub async fn stream(cluster: &Cluster, table: &Table) {
    let Some(expected) = table.stream_records else { return };
    let described = call(cluster, "DescribeTable", json!({ "TableName": table.name })).await;
    let arn = &described["Table"]["LatestStreamArn"];
    let described = call(cluster, "DescribeStream", json!({ "StreamArn": arn })).await;
    let mut found = 0;
    for shard in described["StreamDescription"]["Shards"].as_array().expect("a list of shards") {
        let start =
            json!({ "StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON" });
        let mut request = call(cluster, "GetShardIterator", start).await;
        // An open shard never ends, and a page may hold only what an index backfill has left.
        let mut empty_pages = 0;
        while empty_pages < 5 {
            let answer = send(cluster, "GetRecords", request.to_string()).await;
            let text = answer.text();
            assert!(answer.status.is_success(), "GetRecords: {text}");
            // Searched as text, because a JSON tree of the images would take gigabytes.
            let records = text.matches(r#""eventID""#).count();
            found += records;
            empty_pages = if records == 0 { empty_pages + 1 } else { 0 };
            let Some((_, next)) = text.rsplit_once(r#""NextShardIterator":""#) else { break };
            request = json!({ "ShardIterator": next.split('"').next() });
        }
    }
    assert_eq!(found, expected, "records in the stream of {:.20}", table.name);
}

/// Flushes every replica's memtable; all replicas of a partition must then have the same content.
pub async fn flush_and_compare_replicas(cluster: &Cluster) {
    let mut compared = BTreeSet::new();
    eventually("all replicas are compared", async || {
        // A split or an election interrupts a comparison, so the partitions are listed again after that.
        for partition in cluster.client.admin().partitions().await.map_err(|error| error.to_string())? {
            let id = partition.partition;
            if !compared.contains(&id) {
                let result =
                    cluster.client.compare_replicas(id, |_| ()).await.map_err(|error| error.to_string())?;
                assert!(result.differences.is_empty(), "the replicas of partition {id} differ");
                result.failure.map_or(Ok(()), Err)?;
                compared.insert(id);
            }
        }
        Ok(())
    })
    .await;
}

/// The node with this admin address has installed a snapshot, so the run has covered that path.
pub async fn installed_a_snapshot(admin: &str) {
    eventually("a snapshot is installed", async || {
        let request =
            Request::get("/metrics").header("host", admin).body(Full::default()).expect("it is valid");
        let mut http = Http::connect(admin).await.map_err(|error| error.to_string())?;
        let metrics = http.request(request).await.map_err(|error| error.to_string())?.text();
        let mut counts =
            metrics.lines().filter(|line| line.starts_with("evenkeel_snapshots_installed_total"));
        if counts.any(|line| !line.ends_with(" 0")) { Ok(()) } else { Err(metrics) }
    })
    .await;
}
