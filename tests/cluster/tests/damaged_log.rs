//! WAL corruption: the node starts and repairs itself from other replicas. Unreplicated data is unavailable until an
//! operator accepts the loss.

use evenkeel_cluster_tests::bit_rot::frames::corrupt_frames;
use evenkeel_cluster_tests::{Dev, Http, block_until, data_directory};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const ITEMS: usize = 40;
/// The item whose record is damaged, among others before and behind it.
const LOST: usize = 17;

/// A string unique to one record.
fn marker(table: &str, number: usize) -> String {
    format!("<{} {number:06}>", &table[..1])
}

async fn put(http: &mut Http, table: &str, numbers: impl IntoIterator<Item = usize>) {
    for number in numbers {
        let item = json!({ "k": { "S": format!("key {number}") }, "v": { "S": marker(table, number) } });
        http.call("PutItem", json!({ "TableName": table, "Item": item })).await;
    }
}

async fn found(http: &mut Http, table: &str) -> BTreeSet<usize> {
    let (items, _) = http.pages("Scan", json!({ "TableName": table, "ConsistentRead": true })).await;
    let number = |item: &Value| item["k"]["S"].as_str()?.strip_prefix("key ")?.parse().ok();
    items.iter().map(|item| number(item).unwrap_or_else(|| panic!("{item}"))).collect()
}

/// Changes a byte of every frame of a node's log that these words stand in.
fn damage(data: &Path, node: u32, marker: &str) {
    let wal = data.join(format!("node-{node}/data/shard-0000/wal"));
    let mut changed = 0;
    for entry in std::fs::read_dir(&wal).expect("the node has a log") {
        let path: PathBuf = entry.expect("it can be listed").path();
        let bytes = std::fs::read(&path).expect("it can be read");
        let file = std::fs::File::options().write(true).open(&path).expect("it can be written");
        for (at, _) in
            bytes.windows(marker.len()).enumerate().filter(|(_, found)| *found == marker.as_bytes())
        {
            file.write_all_at(&[bytes[at] ^ 0x10], at as u64).expect("it can be written");
            changed += 1;
        }
    }
    assert!(changed > 0, "{marker} is not in the log of node {node}");
}

fn partitions(dev: &Dev) -> Vec<Value> {
    dev.json_of(&["partition", "list"]).as_array().expect("an array").clone()
}

/// Waits until every partition has three members that have applied the same; returns for each partition the numbers of
/// its members.
fn until_synced(dev: &Dev) -> Vec<Vec<u64>> {
    let whole = |partition: &Value| -> Option<Vec<u64>> {
        let replicas = partition["replicas"].as_array()?;
        let level = replicas.iter().filter(|replica| replica["lag"] == 0);
        let members: Vec<u64> = level.filter_map(|replica| replica["member"].as_u64()).collect();
        (members.len() == 3).then_some(members)
    };
    let listed = block_until!(listed = partitions(dev), listed.iter().all(|one| whole(one).is_some()));
    listed.iter().filter_map(whole).collect()
}

#[tokio::test]
async fn replicas_with_lost_records_are_rebuilt() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start(data);
    let mut http = dev.http().await;
    for table in ["first", "second"] {
        http.create_table(table, &[("k", "S")]).await;
        put(&mut http, table, 0..ITEMS).await;
    }
    assert!(until_synced(&dev).iter().all(|members| members == &[1, 2, 3]));
    dev.kill();
    // One record of a table, and one of the catalogue, which has the names of tables.
    damage(data, 2, &marker("first", LOST));
    damage(data, 2, "second");

    let dev = Dev::start(data);
    let mut http = dev.http().await;
    for table in ["first", "second"] {
        assert_eq!(found(&mut http, table).await, (0..ITEMS).collect(), "{table}");
    }
    let members = until_synced(&dev);
    assert!(members[0].iter().any(|&member| member > 3), "the catalogue has a fresh member: {members:?}");
    put(&mut http, "first", ITEMS..2 * ITEMS).await;
    http.create_table("third", &[("k", "S")]).await;
    let logged = dev.stop().logged;
    assert!(logged.contains("disk corruption"), "{logged}");

    // The same log is read again, and nothing more is lost.
    let dev = Dev::start(data);
    assert_eq!(found(&mut dev.http().await, "first").await, (0..2 * ITEMS).collect());
    until_synced(&dev);
    assert_eq!(dev.stop().status.code(), Some(0));
}

#[tokio::test]
async fn a_node_survives_wal_corruption_and_reports_lost_frames_on_restart() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start(data);
    let mut http = dev.http().await;
    http.create_table("first", &[("k", "S")]).await;
    put(&mut http, "first", 0..ITEMS).await;
    let rot = || corrupt_frames(&data.join("node-2/data")).expect("the node has a log");
    let mut lost = rot();
    assert!(!lost.is_empty());
    put(&mut http, "first", ITEMS..2 * ITEMS).await;
    lost.extend(rot());
    let before = dev.kill().logged;
    lost.retain(|frame| frame.is_needed().expect("the log can be read"));
    assert!(!lost.is_empty());

    let dev = Dev::start(data);
    assert_eq!(found(&mut dev.http().await, "first").await, (0..2 * ITEMS).collect());
    let members = until_synced(&dev);
    assert!(members.iter().flatten().any(|&member| member > 3), "nothing was copied again: {members:?}");
    let logged = dev.stop().logged;
    for frame in lost {
        assert!(frame.is_reported(&logged) && !frame.is_reported(&before), "{frame:?}: {logged}");
    }
}

#[tokio::test]
async fn a_sole_replica_is_rejected_until_its_loss_is_accepted() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--nodes", "1"]);
    let mut http = dev.http().await;
    http.create_table("whole", &[("k", "S")]).await;
    http.create_table("damaged", &[("k", "S")]).await;
    put(&mut http, "damaged", 0..ITEMS).await;
    // What is written behind the gap tells of all before it.
    put(&mut http, "whole", 0..ITEMS).await;
    http.create_table("last", &[("k", "S")]).await;
    let listed = partitions(&dev);
    let number = listed.iter().find(|partition| partition["table"] == "damaged").expect("it is there");
    let number = number["partition"].to_string();
    dev.kill();
    damage(data, 1, &marker("damaged", LOST));

    let dev = Dev::start(data);
    let mut http = dev.http().await;
    assert_eq!(found(&mut http, "whole").await, (0..ITEMS).collect());
    let answer = http.try_call("Scan", &json!({ "TableName": "damaged" })).await.expect("an answer");
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR, "{}", answer.text());
    let what_to_do = format!("`evenkeel partition recover {number} --accept-loss`");
    let logged = dev.logged();
    let named = logged
        .lines()
        .find(|line| line.contains(&format!("the only replica of partition {number} has lost")));
    assert!(named.is_some_and(|line| line.contains(&what_to_do)), "{logged}");

    let unsaid = dev.run(&["partition", "recover", &number]);
    assert_eq!(unsaid.status.code(), Some(2), "{unsaid:?}");
    let lost = dev.json_of(&["partition", "recover", &number, "--accept-loss"]);
    assert!(lost["lost"].as_str().is_some_and(|lost| lost.contains("slot")), "{lost}");
    let left: BTreeSet<usize> = (0..ITEMS).filter(|&item| item != LOST).collect();
    assert_eq!(found(&mut http, "damaged").await, left);
    let again = dev.run(&["partition", "recover", &number, "--accept-loss"]);
    assert_eq!(again.status.code(), Some(1), "{again:?}");
    put(&mut http, "damaged", [LOST]).await;
    assert_eq!(dev.stop().status.code(), Some(0));

    let dev = Dev::start(data);
    assert_eq!(found(&mut dev.http().await, "damaged").await, (0..ITEMS).collect());
    let exit = dev.stop();
    assert!(!exit.logged.contains("the only replica"), "{}", exit.logged);
}

#[tokio::test]
async fn dev_starts_with_the_nodes_that_can_start_and_names_the_other() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start(data);
    let mut http = dev.http().await;
    http.create_table("first", &[("k", "S")]).await;
    put(&mut http, "first", 0..ITEMS).await;
    dev.stop();
    let store = data.join("node-2/data/store.toml");
    let right = std::fs::read(&store).expect("it was written");
    std::fs::write(&store, "no TOML").expect("it can be written");
    let ways: [&[&str]; 2] = [&[], &["--processes"]];
    for arguments in ways {
        let dev = Dev::start_with(data, arguments);
        assert_eq!(found(&mut dev.http().await, "first").await, (0..ITEMS).collect());
        let logged = dev.stop().logged;
        assert!(
            logged.contains("store.toml") && logged.contains("the other nodes run without it"),
            "{logged}"
        );
    }
    std::fs::write(&store, right).expect("it can be written");
    let dev = Dev::start(data);
    until_synced(&dev);
    // The catalogue needs two of three replicas.
    dev.stop();
    for node in [2, 3] {
        std::fs::write(data.join(format!("node-{node}/data/store.toml")), "no TOML")
            .expect("it can be written");
    }
    let exit = Dev::try_start(data, &[]).err().expect("no replica could lead the catalogue");
    assert!(exit.status.code() == Some(1) && exit.logged.contains("store.toml"), "{exit:?}");
}
