//! What `status`, the metrics and the commands say about backups, lost objects and deleted tables.

use evenkeel_cluster_tests::archive::{KEYS, TABLE, read, restore_backup, write};
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::{Dev, Http, data_directory, until};
use evenkeel_model::time::time_text;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

async fn create_with_recovery(http: &mut Http) {
    http.create_table(TABLE, &KEYS).await;
    let on = json!({ "PointInTimeRecoveryEnabled": true });
    http.call(
        "UpdateContinuousBackups",
        json!({ "TableName": TABLE, "PointInTimeRecoverySpecification": on }),
    )
    .await;
}

/// A time between the writes before and after this call.
async fn moment() -> String {
    tokio::time::sleep(Duration::from_millis(20)).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
    tokio::time::sleep(Duration::from_millis(20)).await;
    time_text(now.as_millis() as u64)
}

fn status(dev: &Dev) -> Value {
    let status = dev.json_of(&["status"]);
    let tables = status["restorable"].as_array().expect("a list");
    tables.iter().find(|table| table["table"] == TABLE).cloned().unwrap_or_default()
}

/// The greatest value of the series whose line has all these texts.
async fn metric(dev: &Dev, texts: &[&str]) -> f64 {
    let page = dev.admin("/metrics").await.text();
    let lines = page.lines().filter(|line| texts.iter().all(|text| line.contains(text)));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).fold(f64::MIN, f64::max)
}

#[track_caller]
fn error_of(dev: &Dev, arguments: &[&str]) -> String {
    let output = dev.run(arguments);
    assert!(!output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn children(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

#[tokio::test]
async fn status_shows_backups_and_comparisons_and_the_gap_that_a_failed_restore_finds() {
    let data = data_directory();
    let dev = Dev::start(data.path());
    let http = &mut dev.http().await;
    create_with_recovery(http).await;
    write(http, "placed").await;
    until!(table = status(&dev), table["has_backup"] == false);
    let backup = json!({ "TableName": TABLE, "BackupName": "nightly" });
    http.call("CreateBackup", backup.clone()).await;
    dev.text_of(&["partition", "scrub", TABLE, "--reference"]);
    until!(table = status(&dev), table["backup_age_ms"].is_u64() && table["comparison_age_ms"].is_u64());
    assert!(dev.text_of(&["status"]).contains("table orders: newest backup "));
    for name in ["evenkeel_table_backup_age_seconds{", "evenkeel_table_archive_comparison_age_seconds{"] {
        until!(metric(&dev, &[name, TABLE]).await >= 0.0);
    }
    let url = format!("file://{}/archive", data.path().display());
    let verified = printed(&["archive", "verify", "--url", &url]).await;
    assert!(verified.contains("1 backups checked by their object names"), "{verified}");

    // No follower replaces an object that is still listed, so the entries are lost.
    let tables =
        children(&data.path().join("archive")).into_iter().flat_map(|cluster| children(&cluster.join("t")));
    let users = tables.filter(|table| !table.ends_with("0000000000000000"));
    let partitions: Vec<PathBuf> = users.flat_map(|table| children(&table.join("p"))).collect();
    let content = || {
        let folders =
            partitions.iter().flat_map(|partition| ["log", "part"].map(|kind| partition.join(kind)));
        folders.flat_map(|folder| children(&folder))
    };
    for object in content() {
        fs::write(object, "damaged").unwrap();
    }
    let error = error_of(&dev, &["restore", "table", TABLE, "failed"]);
    assert!(error.contains("is corrupt"), "{error}");
    until!(table = status(&dev), table["gaps"].get(0).is_some() && table["has_backup"] == false);
    until!(metric(&dev, &["evenkeel_archive_gaps_total{"]).await > 0.0);
    until!(text = dev.text_of(&["status"]), text.contains("apart from gaps, tables are restorable"));
    assert!(dev.text_of(&["status"]).contains("table orders cannot be restored to a time between"));

    // A backup finds what is missing by name, and the next ones succeed.
    until!(table = status(&dev), table["latest_ms"].is_u64());
    for object in content() {
        fs::remove_file(object).unwrap();
    }
    let (_, message) = http.refused("CreateBackup", backup.clone()).await;
    assert!(message.contains("the archive is incomplete"), "{message}");
    let created =
        until!(answer = http.try_call("CreateBackup", &backup).await.unwrap(), answer.status == 200);
    restore_backup(http, &created.json()["BackupDetails"]["BackupArn"], "copy").await;
    assert_eq!(read(http, "copy").await, read(http, TABLE).await);
}

#[tokio::test]
async fn a_deleted_table_is_restored_by_its_name() {
    let data = data_directory();
    let dev = Dev::start(data.path());
    let http = &mut dev.http().await;
    let restore = |target: &'static str, more: &[&str]| -> Vec<String> {
        ["restore", "table", TABLE, target].iter().chain(more).map(|word| word.to_string()).collect()
    };
    let succeeds = |words: Vec<String>| dev.text_of(&words.iter().map(String::as_str).collect::<Vec<_>>());
    let fails = |words: Vec<String>| error_of(&dev, &words.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(fails(restore("none", &[])).contains("there is no table orders, nor a system backup"));

    let too_early = moment().await;
    create_with_recovery(http).await;
    write(http, "placed").await;
    let placed = read(http, TABLE).await;
    let between = moment().await;
    write(http, "paid").await;
    let paid = read(http, TABLE).await;
    http.delete_table(TABLE).await;
    let listed = http.call("ListBackups", json!({ "BackupType": "SYSTEM" })).await;
    let id = listed["BackupSummaries"][0]["BackupArn"].as_str().unwrap().rsplit('/').next().unwrap();

    assert!(succeeds(restore("last", &[])).contains("restored from orders as of 2"));
    assert_eq!(read(http, "last").await, paid);
    for time in [too_early, moment().await] {
        let error = fails(restore("none", &["--at", &time]));
        assert!(error.contains(id), "{error}");
    }

    // The name is in use again, but not at that time.
    create_with_recovery(http).await;
    succeeds(restore("earlier", &["--at", &between]));
    assert_eq!(read(http, "earlier").await, placed);

    http.delete_table(TABLE).await;
    let error = fails(restore("none", &[]));
    assert!(error.contains("several deleted tables") && error.contains(&format!("--backup {id}")), "{error}");
    succeeds(restore("chosen", &["--backup", id]));
    assert_eq!(read(http, "chosen").await, paid);
}
