//! A directory archive that is unmounted, unreachable, damaged or lost. Each node reaches it by a link of its own.

use evenkeel_cluster_tests::archive::restore_backup;
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::cluster::{change_file, node_file};
use evenkeel_cluster_tests::{Cluster, HANG_TIMEOUT, binary, data_directory, until};
use serde_json::json;
use std::fs;
use std::path::Path;

const TABLE: &str = "orders";

/// Points the link of a node at a target, atomically.
fn mount(data: &Path, node: u32, target: &str) {
    std::os::unix::fs::symlink(target, data.join("link")).expect("the directory is ours");
    fs::rename(data.join("link"), data.join(format!("mount-{node}"))).expect("it was just created");
}

/// Waits until this many nodes report a failure with this text.
async fn until_failing(cluster: &Cluster, text: &str, count: usize) {
    until!(cores = cluster.client.archive_states().await.expect("the cluster runs"), {
        let states =
            cores.iter().filter(|core| core.core.shard.0 == 0).filter_map(|core| core.state.as_ref().ok());
        states.filter(|state| state.failure.as_ref().is_some_and(|why| why.contains(text))).count() == count
    });
}

async fn write(cluster: &Cluster, id: &str) {
    cluster.http().await.call("PutItem", json!({ "TableName": TABLE, "Item": { "id": { "S": id } } })).await;
}

/// Backs the table up, restores it, and counts the items.
async fn restored_count(cluster: &Cluster, name: &str) -> u64 {
    let http = &mut cluster.http().await;
    let created = http.call("CreateBackup", json!({ "TableName": TABLE, "BackupName": name })).await;
    restore_backup(http, &created["BackupDetails"]["BackupArn"], name).await;
    http.count(name).await
}

#[tokio::test]
async fn retention_moves_on_when_its_node_loses_the_store_or_fails() {
    let directory = data_directory();
    let data = directory.path();
    let change = |node: &mut toml::Table| {
        let id = node["node"]["id"].as_integer().unwrap() as u32;
        fs::create_dir_all(data.join("archive")).unwrap();
        mount(data, id, "archive");
        let section = format!("url = \"file://{}/mount-{id}\"\ninterval_seconds = 1", data.display());
        node.insert("archive".to_owned(), section.parse::<toml::Table>().unwrap().into());
    };
    let mut cluster = Cluster::start(binary::evenkeel(), data, change).await;
    until_failing(&cluster, "", 0).await;
    cluster.http().await.create_table(TABLE, &[("id", "S")]).await;
    let on = Some(evenkeel_client_core::RecoveryChange::On(None));
    cluster.client.within(HANG_TIMEOUT).admin().recovery(TABLE, on).await.unwrap();
    // A complete pass deletes the cursor.
    let cursor =
        fs::read_dir(data.join("archive")).unwrap().next().unwrap().unwrap().path().join("retention");
    mount(data, 1, "absent");
    for successor in [1, 2] {
        // A node makes at most one pass per hour, unless it restarts.
        cluster.stop(successor).await;
        fs::write(&cursor, "").unwrap();
        if successor == 2 {
            cluster.kill(1).await;
        }
        cluster.respawn(successor, binary::evenkeel()).await;
        until!(!cursor.exists());
    }
}

#[tokio::test]
async fn a_router_that_starts_without_the_mount_writes_no_job_record() {
    let (directory, store) = (data_directory(), data_directory());
    let change = |node: &mut toml::Table| {
        let section = format!("url = \"file://{}\"", store.path().display());
        node.insert("archive".to_owned(), section.parse::<toml::Table>().unwrap().into());
    };
    let cluster = Cluster::start(binary::evenkeel(), directory.path(), change).await;
    until_failing(&cluster, "", 0).await;
    let (http, mount_point) = (&mut cluster.http().await, directory.path().join("archive"));
    let import = json!({
        "S3BucketSource": { "S3Bucket": "files" },
        "InputFormat": "DYNAMODB_JSON",
        "TableCreationParameters": evenkeel_cluster_tests::http::create_table(TABLE, &[("id", "S")]),
    });
    let requests = [("ImportTable", import), ("ListImports", json!({})), ("ListBackups", json!({}))];
    for (operation, body) in &requests {
        let answer = http.try_call(operation, body).await.unwrap();
        assert!(answer.status == 503 && answer.text().contains("mount the archive"), "{}", answer.text());
    }
    assert!(!mount_point.exists());
    std::os::unix::fs::symlink(store.path(), mount_point).unwrap();
    for (operation, body) in requests {
        http.call(operation, body).await;
    }
}

#[tokio::test]
async fn nodes_serve_without_their_archive_and_write_to_no_other_directory() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let data = directory.path();
    let change = |node: &mut toml::Table| {
        let id = node["node"]["id"].as_integer().unwrap() as u32;
        // Not even a directory.
        mount(data, id, "router.toml");
        let section = format!("url = \"file://{}/mount-{id}\"\ninterval_seconds = 1", data.display());
        node.insert("archive".to_owned(), section.parse::<toml::Table>().unwrap().into());
    };
    let mut cluster = Cluster::start(program, data, change).await;
    cluster.http().await.create_table(TABLE, &[("id", "S")]).await;
    write(&cluster, "unreachable").await;
    until_failing(&cluster, "Not a directory", 3).await;
    for name in ["archive", "empty"] {
        fs::create_dir_all(data.join(name)).unwrap();
    }
    (1..=3).for_each(|node| mount(data, node, "archive"));
    until_failing(&cluster, "", 0).await;

    // All nodes come back without the mount, one of them as if it had never seen the archive.
    for node in 1..=3 {
        cluster.kill(node as usize - 1).await;
        mount(data, node, "empty");
    }
    fs::remove_file(data.join("node-1/data/archive-marker")).unwrap();
    cluster.kill_and_restart_all(program).await;
    cluster.until_synced().await;
    write(&cluster, "unmounted").await;
    until_failing(&cluster, "mount the archive", 3).await;
    (1..=3).for_each(|node| mount(data, node, "archive"));
    assert_eq!(restored_count(&cluster, "first").await, 2);
    assert_eq!(fs::read_dir(data.join("empty")).unwrap().count(), 0);

    let url = format!("file://{}/archive", data.display());
    let verify = ["archive", "verify", "--content", "--url", &url];
    printed(&verify).await;
    let root = fs::read_dir(data.join("archive")).unwrap().next().unwrap().unwrap();
    let table = cluster.client.describe_table(TABLE).await.unwrap().id;
    for partition in fs::read_dir(root.path().join(format!("t/{:016x}/p", table.0))).unwrap() {
        for log in fs::read_dir(partition.unwrap().path().join("log")).unwrap() {
            fs::write(log.unwrap().path(), b"").unwrap();
        }
    }
    let verified = run(&verify).await;
    let is_named = |line: &str| line.contains("backup first") && line.contains("is corrupt");
    assert!(String::from_utf8_lossy(&verified.stdout).lines().any(is_named), "{verified:?}");

    // The archive is lost, and the operator starts a new one in its place.
    fs::rename(root.path(), data.join("lost")).unwrap();
    printed(&["archive", "init", "--url", &url, "--from", root.file_name().to_str().unwrap()]).await;
    cluster.kill_and_restart_all(program).await;
    cluster.until_synced().await;
    assert_eq!(restored_count(&cluster, "second").await, 2);
}

#[tokio::test]
async fn recovery_stays_enabled_and_prevents_deletion_after_a_restart_without_the_archive() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let data = directory.path();
    let mut cluster = Cluster::start(program, data, |_| {}).await;
    let table = json!({ "TableName": TABLE });
    let change = |is_on: bool| json!({ "TableName": TABLE, "PointInTimeRecoverySpecification": { "PointInTimeRecoveryEnabled": is_on } });
    cluster.http().await.create_table(TABLE, &[("id", "S")]).await;
    cluster.http().await.call("UpdateContinuousBackups", change(true)).await;
    for file in (1..=3).map(|id| node_file(data, id)).chain([data.join("router.toml")]) {
        change_file(&file, |config| assert!(config.remove("archive").is_some()));
    }
    cluster.kill_and_restart_all(program).await;
    cluster.until_synced().await;

    let http = &mut cluster.http().await;
    let described = http.call("DescribeContinuousBackups", table.clone()).await.to_string();
    assert!(!described.contains("DISABLED") && !described.contains("RestorableDateTime"), "{described}");
    let command = async |words: &[&str]| run(&[words, &["--cluster", data.to_str().unwrap()]].concat()).await;
    let faults = async || String::from_utf8(command(&["status", "--check"]).await.stderr).unwrap();
    until!(text = faults().await, text.contains("on node 1, node 2, node 3") && text.contains("but router"));
    let (kind, message) = http.refused("DeleteTable", table).await;
    assert!(kind == "ValidationException" && message.contains("[archive]"), "{kind}: {message}");
    assert!(!command(&["table", "delete", TABLE]).await.status.success());

    http.call("UpdateContinuousBackups", change(false)).await;
    assert!(!faults().await.contains("[archive]"));
    assert!(command(&["table", "delete", TABLE]).await.status.success());
}
