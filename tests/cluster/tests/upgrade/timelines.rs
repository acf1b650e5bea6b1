//! The previous release cannot read a later timeline, so a cluster that may still return to it begins none.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::{command, former};
use evenkeel_cluster_tests::archive::{KEYS, TABLE, read, restore_backup, write};
use evenkeel_cluster_tests::cluster::{cluster_id, copy_disks};
use evenkeel_cluster_tests::{Cluster, binary, data_directory, until};
use serde_json::{Value, json};

async fn back_up(cluster: &Cluster) -> Value {
    let request = json!({ "TableName": TABLE, "BackupName": "nightly" });
    cluster.http().await.call("CreateBackup", request).await["BackupDetails"]["BackupArn"].take()
}

/// Stops all nodes, copies their disks, and starts them with this commit.
async fn restart_after_copy(cluster: &mut Cluster, from: &str, to: &str) {
    for node in 0..3 {
        cluster.stop(node).await;
    }
    copy_disks(&cluster.data, from, to);
    cluster.kill_and_restart_all(binary::evenkeel()).await;
    cluster.until_synced().await;
}

#[tokio::test]
async fn a_rolled_back_cluster_archives_nothing_until_it_has_adopted_the_formats() {
    let directory = data_directory();
    let data = directory.path();
    let mut cluster = Cluster::start(&former(), data, |_| ()).await;
    cluster.http().await.create_table(TABLE, &KEYS).await;
    write(&mut cluster.http().await, "placed").await;
    let placed = read(&mut cluster.http().await, TABLE).await;
    back_up(&cluster).await;
    restart_after_copy(&mut cluster, "data", "snapshot").await;
    write(&mut cluster.http().await, "paid").await;
    let paid = read(&mut cluster.http().await, TABLE).await;
    let undone = back_up(&cluster).await;
    restart_after_copy(&mut cluster, "snapshot", "data").await;

    let status = ["status", "--cluster", data.to_str().unwrap()];
    until!(
        shown = binary::run(&status).await,
        String::from_utf8_lossy(&shown.stdout).contains("another history")
    );
    let folder = data.join("archive").join(cluster_id(data));
    assert!(!folder.join("claim").exists() && !folder.join("timeline").exists());
    let http = &mut cluster.http().await;
    restore_backup(http, &undone, "undone").await;
    assert_eq!(read(http, "undone").await, paid);

    command("rollout --finish", data).await.unwrap();
    restore_backup(http, &back_up(&cluster).await, "present").await;
    assert_eq!(read(http, "present").await, placed);
    assert_eq!(std::fs::read_dir(folder.join("timeline")).unwrap().count(), 1);
}
