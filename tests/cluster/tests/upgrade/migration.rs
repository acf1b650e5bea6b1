//! Clusters that are too old for a rolling upgrade: the former release on older data, without `rollout --finish`.

use crate::{command, former, output};
use evenkeel_client_core::Client;
use evenkeel_cluster_tests::cluster::{change_file, node_file, read_toml, until_synced};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::samples::{
    assert_same, assign_free_ports, content, expected, extract, found, items_in, stored, unpack,
};
use evenkeel_cluster_tests::{Dev, binary, data_directory, free_port, native, until};
use serde_json::json;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// Its WAL has version 9.
const COMMIT: &str = "403cd2e3";
const INSTRUCTIONS: [&str; 2] = ["Stop all nodes", "finish the upgrade with 0.5.0 first"];
const ALL: [u32; 3] = [1, 2, 3];

/// The three nodes of a sample, each run by a program of the test's choice.
struct Nodes {
    data: PathBuf,
    running: [Option<ChildGuard>; 3],
}

impl Nodes {
    /// Points the files of a sample with new ports at its nodes and its archive, as `dev` would.
    fn new(data: PathBuf) -> Nodes {
        let config = read_toml(&node_file(&data, 1));
        let nodes = config["cluster"]["nodes"].as_array().expect("a list");
        let seeds: Vec<String> = nodes.iter().map(|node| format!("127.0.0.1:{}", node["port"])).collect();
        change_file(&data.join("client.toml"), |client| client["seeds"] = seeds.into());
        let url = format!("file://{}/archive", data.display());
        for id in ALL {
            change_file(&node_file(&data, id), |node| node["archive"]["url"] = url.clone().into());
        }
        Nodes { data, running: Default::default() }
    }

    fn spawn(&self, program: &Path, id: u32) -> ChildGuard {
        let mut command = Command::new(program);
        command.args(["node", "--config"]).arg(node_file(&self.data, id));
        ChildGuard::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))
    }

    /// Starts these nodes at the same time, and waits until they listen.
    fn start(&mut self, program: &Path, ids: &[u32]) {
        let children: Vec<_> = ids.iter().map(|&id| (id, self.spawn(program, id))).collect();
        for (id, child) in children {
            child.until_ready();
            self.running[id as usize - 1] = Some(child);
        }
    }

    fn stop(&mut self, ids: &[u32]) {
        let stopping = ids.iter().map(|&id| self.running[id as usize - 1].take().expect("it runs"));
        let stopping: Vec<_> = stopping.inspect(|child| child.signal("TERM")).collect();
        stopping.into_iter().for_each(|mut child| assert!(child.until_exit().success()));
    }

    async fn client(&self) -> Client {
        let config = native::config(&self.data.join("client.toml"));
        let client = until!(client = Client::connect(config.clone()).await.ok(), client.is_some());
        client.expect("it has connected").within(crate::TIMEOUT)
    }

    async fn wal_versions(&self) -> Vec<u16> {
        let client = self.client().await;
        let versions = async || {
            let nodes = client.admin().node_versions().await.ok()?;
            nodes.into_iter().map(|node| Some(node.versions.ok()?.log)).collect::<Option<Vec<_>>>()
        };
        until!(found = versions().await, found.is_some()).expect("all have responded")
    }

    /// Checks that the stopped nodes have all items of the sample, and only those.
    async fn assert_intact(&self) {
        assert_same(&found(&Dev::start(&self.data)).await, &expected(COMMIT), "after the migration");
    }
}

#[track_caller]
fn assert_instructs(message: &str, evidence: &str) {
    assert!(INSTRUCTIONS.iter().chain([&evidence]).all(|part| message.contains(part)), "{message}");
}

#[tokio::test]
async fn a_running_old_cluster_rejects_nodes_dev_and_rollouts_and_stays_untouched() {
    let (former, directory) = (former(), data_directory());
    let mut nodes = Nodes::new(unpack(stored(COMMIT, "killed.tar.zst"), directory.path()));
    let data = nodes.data.clone();
    nodes.start(&former, &ALL);
    assert_eq!(nodes.wal_versions().await, [9; 3]);
    let package = data.join("client.toml").display().to_string();
    for line in ["rollout --check-versions".to_owned(), format!("rollout {package} --rollback-to {package}")]
    {
        assert_instructs(&command(&line, &data).await.unwrap_err(), "with WAL version 9");
    }

    nodes.stop(&[1]);
    // A start would otherwise move a shard to the new drive.
    let (file, original) = (node_file(&data, 1), fs::read(node_file(&data, 1)).unwrap());
    change_file(&file, |node| node["node"]["data"] = vec!["data", "second"].into());
    let before = content(&data.join("node-1"));
    let mut rejected = nodes.spawn(binary::evenkeel(), 1);
    assert_eq!(rejected.until_exit().code(), Some(1));
    assert_instructs(&rejected.logged(), "node 2 at 127.0.0.1");
    let dev = ["dev", "--port", "0", "--data"].map(OsStr::new);
    let dev = output(binary::evenkeel(), &[&dev[..], &[data.as_os_str()]].concat()).await;
    assert_eq!(dev.status.code(), Some(1));
    assert_instructs(&String::from_utf8_lossy(&dev.stderr), "node 3 at 127.0.0.1");
    assert!(content(&data.join("node-1")) == before && !data.join("node-1/second").exists());

    // The second way out: finish the upgrade with the former release.
    fs::write(&file, original).unwrap();
    nodes.start(&former, &[1]);
    assert_eq!(nodes.wal_versions().await, [9; 3]);
    let finish = ["rollout".as_ref(), "--finish".as_ref(), "--cluster".as_ref(), data.as_os_str()];
    let finished = output(&former, &finish).await;
    assert!(finished.status.success(), "{finished:?}");
    command("rollout --check-versions", &data).await.expect("the cluster is recent enough");
    nodes.stop(&[1]);
    nodes.start(binary::evenkeel(), &[1]);
    assert_eq!(nodes.wal_versions().await, [10; 3], "it can still roll back");
    until_synced(&nodes.client().await).await;
}

#[tokio::test]
async fn stopped_nodes_migrate_and_a_late_old_node_is_kept_out_until_it_is_upgraded() {
    let (former, directory) = (former(), data_directory());
    let mut nodes = Nodes::new(unpack(stored(COMMIT, "killed.tar.zst"), directory.path()));
    nodes.start(&former, &ALL);
    until_synced(&nodes.client().await).await;
    nodes.stop(&ALL);
    nodes.start(binary::evenkeel(), &[1, 2]);
    nodes.start(&former, &[3]);
    nodes.running[0].as_ref().expect("it runs").until_logged("cannot replicate: node 3 has WAL version 9");
    let (plain, key) = (nodes.client().await.items("plain"), json!({ "pk": "written without node 3" }));
    plain.put(&key).await.expect("the migrated nodes are a quorum");

    nodes.stop(&[3]);
    nodes.start(binary::evenkeel(), &[3]);
    assert_eq!(nodes.wal_versions().await, [11; 3]);
    until_synced(&nodes.client().await).await;
    command("rollout --finish", &nodes.data).await.expect("all nodes are upgraded");
    nodes.stop(&ALL);
    let mut expected = expected(COMMIT);
    expected.insert(json!({ "table": "plain", "item": { "pk": { "S": key["pk"] } } }).to_string());
    assert_same(&found(&Dev::start(&nodes.data)).await, &expected, "after the migration");
}

#[tokio::test]
async fn nodes_that_are_killed_during_their_migration_resume_it() {
    let directory = data_directory();
    let mut nodes = Nodes::new(unpack(stored(COMMIT, "killed.tar.zst"), directory.path()));
    // Each start gets a little further, until one has migrated all nodes.
    let mut lifetime = Duration::from_millis(20);
    loop {
        let children = ALL.map(|id| nodes.spawn(binary::evenkeel(), id));
        tokio::time::sleep(lifetime).await;
        if children.iter().all(|child| child.logged().lines().any(|line| line == "ready")) {
            break;
        }
        lifetime = lifetime * 5 / 4;
        assert!(lifetime < crate::TIMEOUT, "{:?}", children.map(|child| child.logged()));
    }
    nodes.start(binary::evenkeel(), &ALL);
    assert_eq!(nodes.wal_versions().await, [11; 3]);
    nodes.stop(&ALL);
    nodes.assert_intact().await;
}

/// Pairs the regions again, because the sample's gateways are behind the relays of `dev`.
async fn pair(regions: &[Nodes; 2]) {
    let exported = |region: &Nodes| region.data.join("pairing.toml").display().to_string();
    for region in regions {
        let gateways = ALL.map(|id| format!("--gateway {id}=127.0.0.1:{}", free_port())).join(" ");
        command(&format!("region pair --export {} {gateways}", exported(region)), &region.data)
            .await
            .expect("it is valid");
    }
    for (region, peer) in regions.iter().zip(regions.iter().rev()) {
        command(&format!("region pair {}", exported(peer)), &region.data).await.expect("it is valid");
    }
}

#[tokio::test]
async fn paired_regions_that_migrate_in_turn_lose_no_write() {
    const SAMPLE: &str = "580c4158";
    const TABLE: &str = "world";
    let (former, directory) = (former(), data_directory());
    let data = extract(stored(SAMPLE, "paired.tar.zst"), directory.path());
    let mut regions = ["us-east-1", "eu-west-1"].map(|name| {
        assign_free_ports(&data.join(name));
        Nodes::new(data.join(name))
    });
    let mut count = items_in(SAMPLE, "paired.jsonl.gz").len();
    let mut write = async |region: &Nodes| {
        let items = region.client().await.items(TABLE);
        for _ in 0..10 {
            count += 1;
            items
                .put(&json!({ "p": "upgrade", "s": count.to_string(), "g": "1" }))
                .await
                .expect("the region is up");
        }
    };
    // Each release migrates the sample to its own version. The second region then upgrades without a migration.
    let versions = [11, 10];
    for (own, program) in [binary::evenkeel(), &former].into_iter().enumerate() {
        regions[own].start(program, &ALL);
        assert_eq!(regions[own].wal_versions().await, [versions[own]; 3]);
    }
    pair(&regions).await;
    for (own, other) in [(0, 1), (1, 0)] {
        write(&regions[own]).await;
        regions[own].stop(&ALL);
        write(&regions[other]).await;
        regions[own].start(binary::evenkeel(), &ALL);
        assert_eq!(regions[own].wal_versions().await, [versions[own]; 3]);
        write(&regions[own]).await;
        write(&regions[other]).await;
        // The regions exchange what they can while their releases differ.
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    for region in &regions {
        let items = region.client().await.items(TABLE);
        until!(found = items.scan().await.map(|items| items.len()).ok(), found == Some(count));
    }
    until!(verified = command("region verify world", &regions[0].data).await, verified.is_ok())
        .expect("they are equal");
}
