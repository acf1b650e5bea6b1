//! An encrypted archive, as routers, commands and another cluster read it.

use crate::disaster_recovery::assert_fails;
use evenkeel_cluster_tests::archive::{export, import, read, restorable, restore_backup, write};
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::cluster::cluster_id;
use evenkeel_cluster_tests::{Dev, data_directory, until};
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
async fn a_restored_cluster_has_its_security_settings_and_a_table_that_was_just_restored() {
    let (lost, new) = (data_directory(), data_directory());
    let dev = Dev::start_with(lost.path(), &["--encrypt", "--nodes", "1"]);
    let http = &mut dev.http().await;
    http.create_table("orders", &[("id", "S")]).await;
    write(http, SECRET).await;
    http.call("UpdateTable", json!({ "TableName": "orders", "SSESpecification": { "Enabled": true } })).await;
    let policy = lost.path().join("policy.json");
    std::fs::write(&policy, r#"{"Statement": {"Effect": "Deny", "Action": "*", "Resource": "*"}}"#).unwrap();
    dev.text_of(&["user", "create", "ann", "--allow", "read:orders,export:files"]);
    dev.text_of(&["policy", "put", "--user", "ann", policy.to_str().unwrap()]);
    dev.text_of(&["encryption", "alias", "alias/app"]);
    dev.text_of(&["audit", "enable", "orders"]);
    let settings = |dev: &Dev| {
        let audited = dev.text_of(&["audit", "status"]).contains("data events of table orders");
        (dev.json_of(&["user", "show", "ann"]), dev.json_of(&["encryption", "alias"]), audited)
    };
    let (items, expected) = (read(http, "orders").await, settings(&dev));
    let back_up = |table| json!({ "TableName": table, "BackupName": SECRET });
    let created = http.call("CreateBackup", back_up("orders")).await;

    // The watermarks from before the copy hold the restore point back.
    let archive = lost.path().join("archive");
    let watermarks = archive.join(format!("{}/watermark/{:016x}-{:016x}", cluster_id(lost.path()), 1, 0));
    until!(watermarks.exists());
    let early = std::fs::read(&watermarks).unwrap();
    restore_backup(http, &created["BackupDetails"]["BackupArn"], "copy").await;
    http.call("CreateBackup", back_up("copy")).await;
    let url = format!("--url=file://{}", archive.display());
    let key = format!("--root-key={}/root.key", lost.path().display());
    until!(listed = printed(&["archive", "list", &url, &key]).await, listed.contains("copy"));
    dev.kill();
    std::fs::write(watermarks, early).unwrap();

    std::fs::copy(lost.path().join("users.key"), new.path().join("users.key")).unwrap();
    let dev = Dev::start_with(new.path(), &["--encrypt", "--nodes", "1"]);
    dev.text_of(&["restore", "cluster", &url, &key]);
    let http = &mut dev.http().await;
    assert_eq!((read(http, "copy").await, settings(&dev)), (items, expected));
    let table = http.call("DescribeTable", json!({ "TableName": "orders" })).await;
    assert_eq!(table["Table"]["SSEDescription"]["Status"], "ENABLED");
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

    let plain = data_directory();
    let dev = Dev::start_with(plain.path(), &["--nodes", "1"]);
    let into = format!("--cluster={}", plain.path().display());
    let restore = ["restore", "backup", SECRET, "copy-2", &url, &right, &into];
    let survivor = format!("--data={}", lost.path().display());
    let target = format!("--into={}", plain.path().display());
    let recover = ["recover", &survivor, &right, &target, "--yes", "--without-users"];
    for command in [&restore, &recover[..]] {
        assert_fails(command, "--allow-plaintext").await;
    }
    assert_eq!(dev.http().await.call("ListTables", json!({})).await["TableNames"], json!([]));
    printed(&[&restore[..], &["--allow-plaintext"]].concat()).await;
    assert_eq!(read(&mut dev.http().await, "copy-2").await, items);

    for data in [lost, new] {
        assert!(assert_hidden(&data.path().join("archive")) > 5);
    }
}
