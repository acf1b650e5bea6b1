//! Two nodes lose one drive each, and with them the majority of some partitions.

use evenkeel_cluster_tests::binary::{self, printed};
use evenkeel_cluster_tests::cluster::{Cluster, change_file, node_file, until_lag_at_most};
use evenkeel_cluster_tests::{data_directory, free_port, until};
use serde_json::{Value, json};
use std::fs;

const ITEMS: u64 = 60;

fn item(key: u64) -> Value {
    json!({ "k": { "N": key.to_string() } })
}

/// Nodes with two shards, of which the second has a drive of its own. The catalogue is on the first.
async fn start(data: &std::path::Path) -> Cluster {
    let ports = [(); 3].map(|()| i64::from(free_port()));
    let change = |config: &mut toml::Table| {
        let own = config["node"]["id"].as_integer().expect("a number") as usize - 1;
        config["node"]["data"] = vec!["data", "second"].into();
        config["cluster"]["nodes"][own]["shards"] = 2.into();
        (0..3).for_each(|node| config["cluster"]["nodes"][node]["port"] = ports[node].into());
        let seeds = toml::Value::from(ports.map(|port| format!("127.0.0.1:{port}")).to_vec());
        change_file(&data.join("client.toml"), |client| client["seeds"] = seeds.clone());
        change_file(&data.join("router.toml"), |router| router["cluster"]["seeds"] = seeds);
    };
    Cluster::start(binary::evenkeel(), data, change).await
}

#[tokio::test]
async fn partitions_without_a_majority_are_named_and_resume_from_their_last_replicas() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let (mut cluster, data) =
        (start(directory.path()).await, format!("--cluster={}", directory.path().display()));
    let check = async || binary::run(&["status", "--check", &data]).await;
    until!(output = check().await, output.status.success());
    let mut http = cluster.http().await;
    http.create_table("ships", &[("k", "N")]).await;
    let puts = |keys: std::ops::Range<u64>| json!({ "TransactItems": Value::from_iter(keys.map(|key| json!({ "Put": { "TableName": "ships", "Item": item(key) } }))) });
    http.call("TransactWriteItems", puts(0..ITEMS)).await;
    let backup = http.call("CreateBackup", json!({ "TableName": "ships", "BackupName": "before" })).await;
    until_lag_at_most(&cluster.client, 0).await;
    let mut partitions = cluster.client.admin().partitions().await.unwrap();
    partitions.retain(|one| {
        one.replicas.iter().filter(|replica| replica.node.0 > 1 && replica.shard.0 == 1).count() == 2
    });
    let lost: Vec<String> = partitions.iter().map(|one| one.partition.0.to_string()).collect();
    let early = binary::run(&["partition", "recover", &lost[0], "--accept-loss", &data]).await;
    assert!(String::from_utf8_lossy(&early.stderr).contains("has other replicas"), "{early:?}");

    for node in [1, 2] {
        cluster.kill(node).await;
    }
    for node in [2, 3] {
        let drive = node_file(directory.path(), node).with_file_name("second");
        fs::remove_dir_all(&drive)
            .and_then(|()| fs::create_dir(&drive))
            .and_then(|()| fs::write(drive.join("replaced"), ""))
            .unwrap();
    }
    for node in [1, 2] {
        cluster.respawn(node, program).await;
    }
    until!(
        logged = String::from_utf8_lossy(&check().await.stderr).into_owned(),
        logged.contains("no quorum in")
            && lost.iter().all(|id| logged.contains(&format!("partition recover {id} ")))
    );
    // The two shards cannot finish their rebuild, but take new partitions.
    let restore = json!({ "TargetTableName": "copy", "BackupArn": backup["BackupDetails"]["BackupArn"] });
    http.call("RestoreTableFromBackup", restore).await;
    http.wait_until_active("copy").await;
    assert_eq!(http.count("copy").await, ITEMS);

    for id in &lost {
        printed(&["partition", "recover", id, "--accept-loss", &data]).await;
    }
    cluster.kill(0).await;
    cluster.respawn(0, program).await;
    until!(output = check().await, output.status.success());
    http.call("TransactWriteItems", puts(ITEMS..2 * ITEMS)).await;
    cluster.stop(0).await;
    assert_eq!(http.count("ships").await, 2 * ITEMS);
}
