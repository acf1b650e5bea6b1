//! A node gains a drive and a shard, and then loses its first drive, while applications write.

use evenkeel_cluster_tests::applications::{Applications, TABLE};
use evenkeel_cluster_tests::cluster::{Cluster, change_file, node_file};
use evenkeel_cluster_tests::{binary, data_directory, free_port, until};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;

/// Node 3, among the cluster's processes.
const NODE: usize = 2;

/// Waits until all nodes are up and all replicas count.
async fn until_healthy(cluster: &Cluster) {
    let data = cluster.data.display().to_string();
    until!(check = binary::run(&["status", "--check", "--cluster", &data]).await, check.status.success());
    cluster.until_synced().await;
}

/// The partition and member ids on each shard of node 3.
async fn members(cluster: &Cluster) -> [BTreeSet<(u64, u32)>; 2] {
    until_healthy(cluster).await;
    let mut members = [BTreeSet::new(), BTreeSet::new()];
    for partition in cluster.client.admin().partitions().await.expect("the cluster is healthy") {
        for replica in partition.replicas.iter().filter(|replica| replica.node.0 == 3) {
            let member = replica.state.as_ref().expect("it responds").member;
            members[usize::from(replica.shard.0)].insert((partition.partition.0, member));
        }
    }
    members
}

#[tokio::test]
async fn a_node_grows_and_survives_the_loss_of_its_first_drive() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let port = free_port();
    let set_port =
        |config: &mut toml::Table| config["cluster"]["nodes"][NODE]["port"] = i64::from(port).into();
    let mut cluster = Cluster::start(program, directory.path(), set_port).await;
    let file = node_file(directory.path(), 3);
    let set_drives =
        |drives: &[&str]| change_file(&file, |config| config["node"]["data"] = drives.to_vec().into());
    let is_rejected = async |reason: &str| {
        for command in ["node", "doctor"] {
            let output = binary::run(&[command, "--config", &file.display().to_string()]).await;
            let logged = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            assert!(output.status.code() == Some(1) && logged.contains(reason), "{command}: {logged}");
        }
    };
    cluster.http().await.create_table(TABLE, &[("client", "S")]).await;
    let applications = Applications::start(&cluster.address, &[0; 2]);
    applications.more(20).await;

    // Only this node's file changes.
    cluster.stop(NODE).await;
    set_drives(&["data", "second"]);
    change_file(&file, |config| config["cluster"]["nodes"][NODE]["shards"] = 2.into());
    cluster.respawn(NODE, program).await;
    until_healthy(&cluster).await;
    let mut http = cluster.http().await;
    http.create_table("later", &[("k", "N")]).await;
    http.put_all("later", (0..50).map(|key| json!({ "k": { "N": key.to_string() } }))).await;
    let [first, second] = members(&cluster).await;
    assert!(!second.is_empty(), "the new shard gets replicas");

    // The setting is a minimum, so from here on the node has more shards than its file says.
    change_file(&file, |config| config["cluster"]["nodes"][NODE]["shards"] = 1.into());
    let path = file.display().to_string();
    for command in [["config", "check", &path], ["doctor", "--config", &path]] {
        let printed = String::from_utf8(binary::run(&command).await.stdout).expect("text");
        assert!(printed.contains("keeps the 2 shards of its data, although shards = 1"), "{printed}");
    }
    cluster.kill(NODE).await;
    fs::rename(file.with_file_name("data"), file.with_file_name("failed")).expect("it is ours");
    is_rejected("If the drive is not mounted, mount it").await;
    set_drives(&["second"]);
    cluster.respawn(NODE, program).await;
    let [rebuilt, kept] = members(&cluster).await;
    assert!(rebuilt.len() == first.len() && rebuilt.is_disjoint(&first), "{first:?} became {rebuilt:?}");
    assert_eq!(kept, second);

    // Every quorum now needs node 3.
    cluster.stop(0).await;
    applications.more(20).await;
    let mut http = cluster.http().await;
    applications.stop(&mut http).await;
    assert_eq!(http.count("later").await, 50);

    cluster.kill(NODE).await;
    set_drives(&["failed", "second"]);
    is_rejected("failed is out of date").await;
}
