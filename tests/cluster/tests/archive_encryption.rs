//! An encrypted archive, as routers, commands and another cluster read it.

use crate::archive::{export, import, read, restorable, restore_backup, write};
use crate::disaster_recovery::assert_fails;
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::{Dev, data_directory};
use serde_json::json;
use std::path::Path;

const SECRET: &str = "confidential";

/// Checks that no file shows a table's name, key or value. Returns the number of files.
fn assert_hidden(path: &Path) -> usize {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.map(|entry| assert_hidden(&entry.expect("it is readable").path())).sum();
    }
    let content = std::fs::read(path).expect("it is readable");
    let text = String::from_utf8_lossy(&content);
    assert!(![SECRET, "orders", "order-"].iter().any(|secret| text.contains(secret)), "{}", path.display());
    1
}

#[tokio::test]
async fn a_backup_moves_to_a_cluster_with_another_root_key() {
    let (lost, new) = (data_directory(), data_directory());
    let dev = Dev::start_with(lost.path(), &["--encrypt"]);
    let http = &mut dev.http().await;
    http.create_table("orders", &[("id", "S")]).await;
    write(http, SECRET).await;
    let enabled = json!({ "PointInTimeRecoveryEnabled": true });
    http.call(
        "UpdateContinuousBackups",
        json!({ "TableName": "orders", "PointInTimeRecoverySpecification": enabled }),
    )
    .await;
    let (items, moment) = (read(http, "orders").await, restorable(http).await);
    let prefix = export(http, moment).await;
    assert_eq!(import(http, &prefix).await, items);
    let created = http.call("CreateBackup", json!({ "TableName": "orders", "BackupName": SECRET })).await;
    restore_backup(http, &created["BackupDetails"]["BackupArn"], "copy").await;
    assert_eq!(read(http, "copy").await, items);
    dev.kill();

    let dev = Dev::start_with(new.path(), &["--encrypt"]);
    let url = format!("--url=file://{}/archive", lost.path().display());
    let [right, wrong] = [&lost, &new].map(|data| format!("--root-key={}/root.key", data.path().display()));
    for command in ["list", "backups", "verify", "reencrypt"] {
        assert_fails(&["archive", command, &url], "no root key").await;
        assert_fails(&["archive", command, &url, &wrong], "cannot unwrap data key").await;
    }
    printed(&["archive", "verify", "--content", "--table=orders", &url, &right]).await;
    dev.text_of(&["restore", "backup", SECRET, "orders", &url, &right]);
    assert_eq!(read(&mut dev.http().await, "orders").await, items);
    dev.kill();
    for data in [lost, new] {
        assert!(assert_hidden(&data.path().join("archive")) > 5);
    }
}
