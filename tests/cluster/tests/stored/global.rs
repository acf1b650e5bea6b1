//! A table of 564a2dec becomes global. Its region is then lost, and rejoins after a restore and after a recovery.
//!
//! The table holds items of both formats, and its new replica only compact ones.

use super::{assert_same, expected, items_of, scanned, stored, unpack};
use crate::disaster_recovery::survivor;
use evenkeel_cluster_tests::archive::{poll_until, restore_backup};
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::regions::{Region, replica_update, start};
use evenkeel_cluster_tests::{Dev, data_directory, native, until};
use evenkeel_model::compact::Format;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;

const COMMIT: &str = "564a2dec";
const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];
const TABLE: &str = "orders";

async fn assert_holds(region: &Region, orders: &BTreeSet<String>) {
    let http = &mut region.http().await;
    assert_same(&items_of(http, TABLE, TABLE).await, orders, region.name);
    for index in ["by-g", "by-l"] {
        let scan = json!({ "TableName": TABLE, "IndexName": index, "Select": "ALL_ATTRIBUTES" });
        until!(scanned(http, scan.clone(), TABLE).await == *orders);
    }
    assert_eq!(region.json_of(&["region", "verify", TABLE])["comparisons"][0]["items"], orders.len());
}

/// Rewrites some items unchanged, which makes them compact. The table must then pass a scrub, a backup and its restore.
async fn mix_formats(dev: &Dev, orders: &BTreeSet<String>) {
    let (http, client) = (&mut dev.http().await, native::connect(&dev.client_file()).await);
    let (items, _) = http.pages("Scan", json!({ "TableName": TABLE })).await;
    http.put_all(TABLE, items.iter().step_by(40).cloned()).await;
    let stored = client.items(TABLE).scan().await.expect("the table is readable");
    let has = |format| stored.iter().any(|item| Format::of(item.received()) == format);
    assert!(has(Format::Archive) && has(Format::Compact));
    let backup = http.call("CreateBackup", json!({ "TableName": TABLE, "BackupName": "mixed" })).await;
    restore_backup(http, &backup["BackupDetails"]["BackupArn"], "restored").await;
    assert_same(&items_of(http, "restored", TABLE).await, orders, "in the backup");
    // A restored table is active before its global index is, and cannot be deleted until then.
    let has_index = |answer: &Value| answer["Table"]["GlobalSecondaryIndexes"][0]["IndexStatus"] == "ACTIVE";
    poll_until(http, "DescribeTable", &json!({ "TableName": "restored" }), has_index).await;
    http.delete_table("restored").await;
    dev.text_of(&["partition", "scrub", TABLE]);
}

fn replica_id(region: &Region) -> u64 {
    region.json_of(&["region", "status"])["global_tables"][0]["replica_id"].as_u64().expect("it is global")
}

#[tokio::test]
async fn a_table_of_564a2dec_becomes_global_and_a_rebuilt_region_rejoins_as_a_new_replica() {
    let (directory, spare) = (data_directory(), data_directory());
    let data = directory.path().join(REGIONS[0]);
    fs::rename(unpack(stored(COMMIT, "killed.tar.zst"), spare.path()), &data).unwrap();
    let mut orders = expected(COMMIT);
    orders.retain(|line| line.parse::<Value>().unwrap()["table"] == TABLE);
    let dev = Dev::start(&data);
    // The migration starts the audit log, but locks no application out.
    assert_eq!(dev.json_of(&["security", "status"])["enforcement"], "warn");
    dev.text_of(&["audit", "show"]);
    let finished = dev.text_of(&["rollout", "--finish"]);
    assert_eq!(dev.json_of(&["security", "status"])["enforcement"], "enforce");
    assert!(finished.starts_with(concat!("version ", env!("CARGO_PKG_VERSION"))), "{finished}");
    mix_formats(&dev, &orders).await;
    let all_orders = orders.clone();
    dev.stop();
    let (dev, [us, eu]) = start(directory.path(), REGIONS, &[]).await;
    us.replicate(TABLE, &eu).await;
    assert_holds(&eu, &orders).await;
    let mut id = replica_id(&eu).max(replica_id(&us));
    dev.stop();

    let lost = spare.path().join("lost");
    fs::rename(&data, &lost).unwrap();
    let (url, into) = (format!("file://{}/archive", lost.display()), data.to_str().unwrap());
    printed(&["archive", "verify", "--content", "--table", TABLE, "--url", &url]).await;
    let restore = ["restore", "cluster", "--url", &url, "--cluster", into];
    for rebuild in [&restore[..], &["recover", &survivor(&lost, 1), "--into", into, "--yes"]] {
        fs::create_dir(&data).unwrap();
        fs::copy(lost.join("users.key"), data.join("users.key")).unwrap();
        let (dev, [us, eu]) = start(directory.path(), REGIONS, &[]).await;
        printed(rebuild).await;
        let table = us.describe(TABLE).await;
        assert!(table["TableStatus"] == "ACTIVE" && table["Replicas"].is_null(), "{table}");
        // Unlike the archive, a survivor does not lag.
        if rebuild[0] == "recover" {
            assert_same(
                &items_of(&mut us.http().await, TABLE, TABLE).await,
                &all_orders,
                "after the recovery",
            );
            let backups = us.call("DescribeContinuousBackups", &json!({ "TableName": TABLE })).await;
            let recovery = &backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
            assert_eq!(recovery["PointInTimeRecoveryStatus"], "ENABLED");
        }
        // The rebuilt region has this item, which must not return.
        let item = orders.pop_first().unwrap().parse::<Value>().unwrap()["item"].take();
        eu.call("DeleteItem", &json!({ "TableName": TABLE, "Key": { "pk": item["pk"], "sk": item["sk"] } }))
            .await;
        let link = || eu.json_of(&["region", "status"])["global_tables"][0]["replicas"][0]["link"].take();
        until!(link() == "absent");
        let removal = eu.json_of(&["region", "remove", us.name, "--keep-pairing", "--yes"]);
        assert!(removal["removed"][0]["received_until_ms"].is_u64(), "{removal}");
        eu.until_replicas(TABLE, &[]).await;
        eu.rejects("UpdateTable", &replica_update(TABLE, "Create", us.name), "already existed as tables")
            .await;
        us.http().await.delete_table(TABLE).await;
        eu.replicate(TABLE, &us).await;
        assert_holds(&us, &orders).await;
        assert!(std::mem::replace(&mut id, replica_id(&us)) < id);
        dev.stop();
        fs::remove_dir_all(&data).unwrap();
    }
}
