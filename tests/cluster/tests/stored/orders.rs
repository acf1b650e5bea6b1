//! The directory of 564a2dec. Its table `orders` was written by transactions and has a global and a local index, a
//! stream, TTL, point-in-time recovery and a backup of its first 600 items. The directories of 412d0969 have the same table.

use super::{assert_same, expected, found, items_of, opens_intact_and, scanned, stored, unpack};
use evenkeel_cluster_tests::archive::{poll_until, restore_backup};
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::{Dev, Http, data_directory};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COMMIT: &str = "564a2dec";
const KILLED: &str = "killed.tar.zst";
const TABLE: &str = "orders";
const INDEXES: [&str; 2] = ["by-g", "by-l"];

#[tokio::test]
async fn data_of_564a2dec_opens_after_a_kill_with_indexes_and_backup() {
    opens_intact_and(COMMIT, KILLED, check_features).await;
}

/// Checks the table's indexes, settings and backup, and deletes 20 items.
pub(super) async fn check_features(http: &mut Http) {
    let orders = orders();
    assert_eq!(orders.len(), 1000);
    check_indexes(http, &orders).await;

    let table = json!({ "TableName": TABLE });
    for (operation, pointer, value) in [
        ("DescribeTable", "/Table/StreamSpecification/StreamEnabled", json!(true)),
        ("DescribeTimeToLive", "/TimeToLiveDescription/AttributeName", json!("expires")),
        (
            "DescribeContinuousBackups",
            "/ContinuousBackupsDescription/PointInTimeRecoveryDescription/PointInTimeRecoveryStatus",
            json!("ENABLED"),
        ),
    ] {
        assert_eq!(http.call(operation, table.clone()).await.pointer(pointer), Some(&value), "{operation}");
    }

    let delete = |order: &Value| json!({ "Delete": { "TableName": TABLE, "Key": { "pk": order["pk"], "sk": order["sk"] } } });
    let deletes: Value = orders[..20].iter().map(delete).collect();
    http.call("TransactWriteItems", json!({ "TransactItems": deletes, "ClientRequestToken": "new" })).await;
    check_indexes(http, &orders[20..]).await;

    let backup = &http.call("ListBackups", table).await["BackupSummaries"][0];
    assert_eq!(backup["BackupName"], "first-600");
    restore_backup(http, &backup["BackupArn"], "restored").await;
    assert_same(&items_of(http, "restored", TABLE).await, &lines(&orders[..600]), "in the backup");
}

#[tokio::test]
async fn the_archive_and_the_backup_of_564a2dec_restore_from_the_store_alone() {
    let (old, new) = (data_directory(), data_directory());
    let lost = unpack(stored(COMMIT, KILLED), old.path());
    std::fs::rename(lost.join("archive"), old.path().join("store")).unwrap();
    std::fs::rename(lost.join("users.key"), new.path().join("users.key")).unwrap();
    std::fs::remove_dir_all(lost).unwrap();
    let url = format!("file://{}/store", old.path().display());
    printed(&["archive", "verify", "--content", "--url", &url]).await;

    let dev = Dev::start(new.path());
    let done = dev.json_of(&["restore", "cluster", "--url", &url]);
    assert_eq!([&done["users"], &done["tables"], &done["backups"]], [1, 5, 1], "{done}");
    let orders = orders();
    // The cluster was killed before it uploaded the last 400 orders. Only the archive of their global index has them.
    let archived = &expected(COMMIT) - &lines(&orders[600..]);
    assert_same(&found(&dev).await, &archived, "in the restored cluster");
    dev.text_of(&["restore", "backup", "first-600", "restored", "--url", &url]);
    let http = &mut dev.http().await;
    check_indexes(http, &orders[..600]).await;
    assert_same(&items_of(http, "restored", TABLE).await, &lines(&orders[..600]), "in the backup");
}

/// The items of the table, in the order in which they were written.
fn orders() -> Vec<Value> {
    let lines = expected(COMMIT).into_iter().map(|line| line.parse::<Value>().expect("it is JSON"));
    let mut orders: Vec<Value> =
        lines.filter(|line| line["table"] == TABLE).map(|mut line| line["item"].take()).collect();
    orders.sort_by_cached_key(|order| order["sk"].to_string());
    orders
}

fn lines(orders: &[Value]) -> BTreeSet<String> {
    orders.iter().map(|order| json!({ "table": TABLE, "item": order }).to_string()).collect()
}

async fn check_indexes(http: &mut Http, orders: &[Value]) {
    for index in INDEXES {
        let scan = |select: &str| json!({ "TableName": TABLE, "IndexName": index, "Select": select });
        poll_until(http, "Scan", &scan("COUNT"), |answer| answer["Count"] == orders.len()).await;
        assert_same(&scanned(http, scan("ALL_ATTRIBUTES"), TABLE).await, &lines(orders), index);
    }
}
