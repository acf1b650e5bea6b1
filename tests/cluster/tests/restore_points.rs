//! Tables and backups of a cluster that is killed under transactions, restored into a fresh `evenkeel dev`.

use crate::disaster_recovery::assert_fails;
use evenkeel_cluster_tests::archive::restore_backup;
use evenkeel_cluster_tests::binary::{self, printed};
use evenkeel_cluster_tests::{Cluster, Dev, Http, Wait, data_directory, until};
use serde_json::{Value, json};
use std::path::Path;

/// Each transaction adds 1 to a counter in both.
const PAIR: [&str; 2] = ["debits", "credits"];

async fn increment(http: &mut Http, tables: &[&str]) {
    let update = |table| {
        json!({ "Update": {
            "TableName": table,
            "Key": { "id": { "S": "counter" } },
            "UpdateExpression": "ADD n :one",
            "ExpressionAttributeValues": { ":one": { "N": "1" } },
        } })
    };
    http.call("TransactWriteItems", json!({ "TransactItems": tables.iter().map(update).collect::<Value>() }))
        .await;
}

async fn counter(http: &mut Http, table: &str) -> u64 {
    let found = http.get(table, json!({ "id": { "S": "counter" } })).await;
    found["n"]["N"].as_str().map_or(0, |n| n.parse().expect("it is an integer"))
}

async fn back_up(http: &mut Http, table: &str) -> String {
    let created = http.call("CreateBackup", json!({ "TableName": table, "BackupName": "nightly" })).await;
    created["BackupDetails"]["BackupArn"].as_str().expect("a backup has an ARN").to_owned()
}

#[track_caller]
fn stderr_of(dev: &Dev, arguments: &[&str], succeeds: bool) -> String {
    let output = dev.run(arguments);
    assert_eq!(output.status.success(), succeeds, "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn a_table_restore_says_how_to_start_an_on_demand_archive() {
    let data = data_directory();
    let dev = Dev::start(data.path());
    let http = &mut dev.http().await;
    http.create_table("source", &[("id", "S")]).await;
    http.call(
        "PutItem",
        json!({ "TableName": "source", "Item": { "id": { "S": "counter" }, "n": { "N": "1" } } }),
    )
    .await;
    let restore = ["restore", "table", "source", "copy"];
    let error = stderr_of(&dev, &restore, false);
    assert!(error.contains("the archive has not started; create a backup"), "{error}");

    back_up(http, "source").await;
    stderr_of(&dev, &restore, true);
    assert_eq!(counter(http, "copy").await, 1);
}

#[tokio::test]
async fn the_first_backup_after_splits_waits_for_no_parent() {
    let data = data_directory();
    let split_early = |node: &mut toml::Table| {
        node["storage"].as_table_mut().unwrap().insert("partition_bytes_max".to_owned(), (1 << 20).into());
        node["archive"].as_table_mut().unwrap().remove("interval_seconds");
    };
    let cluster = Cluster::start(binary::evenkeel(), data.path(), split_early).await;
    let http = &mut cluster.http().await;
    http.create_table("source", &[("id", "S")]).await;
    let initial = cluster.client.admin().partitions().await.unwrap().len();
    let item = |id: u32| json!({ "id": { "S": id.to_string() }, "text": { "S": "x".repeat(20_000) } });
    http.put_all("source", (0..400).map(item)).await;
    until!(
        partitions = cluster.client.admin().partitions().await.unwrap_or_default(),
        partitions.len() > 2 * initial
    );
    let arn = back_up(http, "source").await;
    restore_backup(http, &arn.into(), "copy").await;
    assert_eq!(http.count("copy").await, 400);
}

struct LostCluster {
    /// The ARN of a backup that has the first transaction.
    first_backup: String,
    /// Transactions before the archive was known to be complete, and in all.
    complete: u64,
    total: u64,
}

/// Leaves an archive in which `debits` is ahead of `credits`, and `idle` is behind both.
async fn lose_cluster(data: &Path, url: &str, new: &Dev) -> LostCluster {
    let dev = Dev::start(data);
    let http = &mut dev.http().await;
    dev.json_of(&["user", "create", "ann", "--allow", "all"]);
    for table in ["idle", PAIR[0], PAIR[1]] {
        http.create_table(table, &[("id", "S")]).await;
        let on = json!({ "PointInTimeRecoveryEnabled": true });
        let change = json!({ "TableName": table, "PointInTimeRecoverySpecification": on });
        http.call("UpdateContinuousBackups", change).await;
    }
    increment(http, &["idle"]).await;
    increment(http, &PAIR).await;
    let first_backup = back_up(http, PAIR[0]).await;
    increment(http, &PAIR).await;
    let (complete, mut total, mut wait) = (2, 2, Wait::new("the archive is complete"));
    let now =
        evenkeel_model::time::time_text((evenkeel_cluster_tests::http::now_s().unsigned_abs() + 1) * 1000);
    // The time is checked before the table's name.
    let probe = ["restore", "cluster", "--url", url, "--at", &now, "--table", "absent"];
    loop {
        let logged = stderr_of(new, &probe, false);
        if logged.contains("has no table absent") && !logged.contains("warning") {
            break;
        }
        increment(http, &PAIR).await;
        total += 1;
        wait.pause(&logged).await;
    }
    increment(http, &PAIR).await;
    back_up(http, PAIR[0]).await;
    dev.kill();
    LostCluster { first_backup, complete, total: total + 1 }
}

#[tokio::test]
async fn whole_transactions_and_all_backups_come_back_from_the_store_alone() {
    let (old, new) = (data_directory(), data_directory());
    let dev = Dev::start(new.path());
    std::fs::copy(new.path().join("users.key"), old.path().join("users.key")).unwrap();
    let url = format!("file://{}/archive", old.path().display());
    let lost = lose_cluster(old.path(), &url, &dev).await;
    let http = &mut dev.http().await;
    let restore = ["restore", "cluster", "--url", &url];
    let run = |more: &[&str], succeeds| stderr_of(&dev, &[&restore, more].concat(), succeeds);

    let wrong_key = new.path().join("wrong.key").display().to_string();
    dev.text_of(&["user", "key", &wrong_key]);
    assert!(run(&["--key-file", &wrong_key], false).contains("is not the lost cluster's"));
    let too_late = run(&["--at", "2200-01-01T00:00:00Z"], false);
    assert_eq!(http.call("ListTables", json!({})).await["TableNames"], json!([]));

    let done = dev.json_of(&restore);
    assert_eq!([&done["users"], &done["tables"], &done["backups"]], [1, 3, 2], "{done}");
    let at = done["at"].as_str().unwrap();
    assert!(too_late.contains(at), "{too_late}");
    let debits = counter(http, PAIR[0]).await;
    assert!((lost.complete..=lost.total).contains(&debits), "{debits}");
    assert_eq!((counter(http, PAIR[1]).await, counter(http, "idle").await), (debits, 1));
    run(&["--at", at], true);

    let listed = http.call("ListBackups", json!({})).await;
    assert_eq!(listed["BackupSummaries"][0]["BackupArn"], lost.first_backup);
    restore_backup(http, &json!(lost.first_backup), "first").await;
    assert_eq!(counter(http, "first").await, 1);

    let listed: Value = printed(&["archive", "backups", "--url", &url, "-o", "json"]).await.parse().unwrap();
    let from_backup =
        |backup, succeeds| stderr_of(&dev, &["restore", "backup", backup, "last", "--url", &url], succeeds);
    assert!(from_backup("nightly", false).contains("several backups are named nightly"));
    assert!(from_backup("weekly", false).contains("has no backup weekly"));
    from_backup(listed[1]["id"].as_str().unwrap(), true);
    assert_eq!(counter(http, "last").await, lost.total);

    // An application has created its table before the restore.
    http.delete_table(PAIR[0]).await;
    http.create_table(PAIR[0], &[("other", "S")]).await;
    assert!(run(&[], false).contains("has another table of this name"));

    http.delete_table(PAIR[0]).await;
    assert!(run(&["--salvage"], true).contains("warning: --salvage"));
    assert_eq!(counter(http, PAIR[0]).await, lost.total);

    let folder = old.path().join("archive").join(listed[0]["cluster"].as_str().unwrap());
    std::fs::remove_dir_all(folder.join("watermark")).unwrap();
    http.delete_table(PAIR[0]).await;
    dev.text_of(&["user", "delete", "ann"]);
    assert!(
        run(&["--without-users", "--key-file", &wrong_key], true)
            .contains("warning: the archive has no watermarks")
    );
    assert_eq!(counter(http, PAIR[0]).await, lost.total);
    assert!(!dev.text_of(&["user", "list"]).contains("\nann "));

    std::fs::write(folder.join("backup").join(listed[0]["id"].as_str().unwrap()), "damaged").unwrap();
    assert!(run(&[], false).contains("these backups are damaged"));
    assert_fails(&["archive", "backups", "--url", &url], "these backups are damaged").await;
}
