//! A partition whose own work panics is quarantined while other tables serve, and can be released, rebuilt or deleted.

// Only debug builds can inject the panic.
#![cfg(debug_assertions)]
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::cluster::node_file;
use evenkeel_cluster_tests::processes::{ChildGuard, partitions, pid, signal, until_synced};
use evenkeel_cluster_tests::{Dev, binary, data_directory, until};
use evenkeel_wire::Kind;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TABLE: &str = "poisoned";
const ITEMS: u64 = 30;
const EXITS: &str = "a core panicked: the process exits";

async fn fill(dev: &Dev, table: &str) {
    let mut http = dev.http().await;
    http.create_table(table, &[("k", "S")]).await;
    for key in 0..ITEMS {
        http.call("PutItem", json!({ "TableName": table, "Item": { "k": { "S": key.to_string() } } })).await;
    }
}

/// Creates a stopped cluster with unflushed items. Returns the id of one of their partitions.
async fn prepare(data: &Path) -> String {
    let dev = Dev::start(data);
    fill(&dev, TABLE).await;
    let listed = partitions(&dev).await;
    assert!(dev.stop().status.success());
    listed.iter().find(|partition| partition["table"] == TABLE).unwrap()["partition"].to_string()
}

fn injection(data: &Path, node: u32) -> PathBuf {
    data.join(format!("node-{node}/data/shard-0000/inject-flush-panic"))
}

/// Forces flushes of a partition until the cluster has logged this many panics.
async fn crash(dev: &Dev, id: &str, panics: usize) {
    let mut command = dev.command(&["partition", "scrub", id]);
    let mut scrub = ChildGuard::spawn(&mut command);
    until!({
        if scrub.try_wait().is_some() {
            scrub = ChildGuard::spawn(&mut command);
        }
        dev.logged().matches(EXITS).count() >= panics
    });
}

async fn until_quarantined(dev: &Dev, replicas: usize) {
    let is_named = |line: &&str| [TABLE, "quarantined", "panicked at"].iter().all(|word| line.contains(word));
    // One line lists all partitions with the same cause.
    let partitions = |line: &str| line.split(" of table ").next().unwrap().split(", ").count();
    until!(
        status = String::from_utf8(dev.run(&["status"]).stdout).unwrap(),
        !status.is_empty() && status.lines().filter(is_named).map(partitions).sum::<usize>() == replicas
    );
}

/// Crashes a whole cluster twice, and starts it with all replicas of a partition quarantined.
async fn quarantine_all(data: &Path) -> (Dev, String) {
    let id = prepare(data).await;
    (1..=3).for_each(|node| fs::write(injection(data, node), &id).unwrap());
    for _ in 0..2 {
        let exit = match Dev::try_start_with_faults(data, &[]) {
            Ok(mut dev) => {
                crash(&dev, &id, 1).await;
                dev.wait()
            }
            // The interrupted flush may run again before the cluster is ready.
            Err(exit) => exit,
        };
        assert!(exit.status.code() == Some(1) && exit.logged.contains(EXITS), "{exit:?}");
    }
    let dev = Dev::try_start_with_faults(data, &[]).unwrap();
    until_quarantined(&dev, 3).await;
    let status = String::from_utf8(dev.run(&["status"]).stdout).unwrap();
    assert!(status.contains("`evenkeel partition release`"), "{status}");
    assert!(!status.contains("two-replicas-are-lost") && !status.contains("rebuilt"), "{status}");
    fill(&dev, "other").await;
    assert_eq!(dev.http().await.count("other").await, ITEMS);
    (dev, id)
}

#[tokio::test]
async fn panics_in_two_partitions_quarantine_their_table_and_one_release_ends_that() {
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let dev = Dev::start_with(data, &["--nodes", "1", "--cores-per-node", "3"]);
    fill(&dev, TABLE).await;
    let listed = partitions(&dev).await;
    let of_table = listed.iter().filter(|partition| partition["table"] == TABLE);
    let ids: Vec<String> = of_table.map(|partition| partition["partition"].to_string()).collect();
    assert!(dev.stop().status.success() && ids.len() >= 3, "{ids:?}");
    for id in &ids[..2] {
        for shard in 0..3 {
            fs::write(data.join(format!("node-1/data/shard-{shard:04}/inject-flush-panic")), id).unwrap();
        }
        if let Ok(mut dev) = Dev::try_start_with_faults(data, &[]) {
            crash(&dev, id, 1).await;
            dev.wait();
        }
    }
    let dev = Dev::start(data);
    until_quarantined(&dev, ids.len()).await;
    let status = dev.text_of(&["status"]);
    assert!(status.contains("node 1 last panicked") && !status.contains("injected"), "{status}");
    fill(&dev, "other").await;
    binary::printed(&["partition", "release", &ids[2], "--data", path]).await;
    assert!(dev.stop().status.success());
    assert_eq!(Dev::start(data).http().await.count(TABLE).await, ITEMS);
}

#[tokio::test]
async fn settings_that_panic_in_every_partition_quarantine_their_table_and_status_needs_no_quorum_to_show_it()
{
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let dev = Dev::start_with(data, &["--cores-per-node", "1"]);
    dev.text_of(&["table", "create", TABLE, "--partition-key=k", "--write-units=12000", "--read-units=100"]);
    fill(&dev, "other").await;
    let listed = partitions(&dev).await;
    let of_table = listed.iter().filter(|partition| partition["table"] == TABLE);
    let ids: Vec<String> = of_table.map(|partition| partition["partition"].to_string()).collect();
    assert!(dev.stop().status.success() && ids.len() == 12, "{ids:?}");
    for node in 1..=3 {
        fs::write(injection(data, node).with_file_name("inject-settings-panic"), ids.join("\n")).unwrap();
    }
    let dev = Dev::try_start_with_faults(data, &["--processes"]).unwrap();
    let units = json!({"ReadCapacityUnits": 200, "WriteCapacityUnits": 12000});
    let update = json!({"TableName": TABLE, "ProvisionedThroughput": units});
    // The nodes may exit before they respond.
    drop(dev.http().await.try_call("UpdateTable", &update).await);
    let is_table_quarantined = |node: &u32| {
        let names_node = |line: &&str| line.contains(&format!("node={node}"));
        dev.logged()
            .lines()
            .filter(names_node)
            .any(|line| line.contains("two partitions of its table panicked"))
    };
    // The last node has no quorum for the settings, so it may never apply them.
    until!([1, 2, 3].into_iter().filter(is_table_quarantined).count() >= 2);
    let count = json!({"TableName": "other", "Select": "COUNT", "ConsistentRead": true});
    until!(
        dev.http().await.try_call("Scan", &count).await.is_ok_and(|answer| answer.json()["Count"] == ITEMS)
    );
    // Up to two panics in a node's first partition, and one in its second.
    assert!(dev.logged().matches(EXITS).count() <= 3 * 3, "{}", dev.logged());
    let survivor = [1, 2, 3].into_iter().find(is_table_quarantined).unwrap();
    dev.stop();

    let _alone = ChildGuard::spawn(binary::command(&["node", "--config"]).arg(node_file(data, survivor)));
    let status = until!(
        status = String::from_utf8(binary::run(&["status", "--cluster", path]).await.stdout).unwrap(),
        status.contains(&format!("node {survivor} last panicked"))
    );
    assert!(status.contains("no quorum") && !status.contains("planted"), "{status}");
}

/// Creates tables with items, and returns the ids of each one's partitions.
async fn fill_all(dev: &Dev, tables: &[String]) -> Vec<Vec<String>> {
    let mut http = dev.http().await;
    for table in tables {
        http.create_table(table, &[("k", "S")]).await;
        http.put(table, &json!({ "k": { "S": "a" } })).await;
    }
    let listed = partitions(dev).await;
    let ids_of = |table: &String| {
        let of_table = listed.iter().filter(|partition| partition["table"] == *table);
        of_table.map(|partition| partition["partition"].to_string()).collect()
    };
    tables.iter().map(ids_of).collect()
}

/// Waits until `status` shows that a node holds back a kind of work. Returns the partition that it says to release.
async fn until_held_back(dev: &Dev, work: &str) -> String {
    let finding = format!("`{work}` is held back for all tables, because it panicked at");
    let partition = |line: &str| Some(line.split_once("partition release ")?.1.split_once('`')?.0.to_owned());
    let status =
        until!(status = String::from_utf8(dev.run(&["status"]).stdout).unwrap(), status.contains(&finding));
    status.lines().filter(|line| line.contains(&finding)).find_map(partition).unwrap()
}

async fn until_served(dev: &Dev, table: &str) {
    let put = json!({"TableName": table, "Item": { "k": { "S": "a" } }});
    until!(dev.http().await.try_call("PutItem", &put).await.is_ok_and(|answer| answer.status == 200));
}

#[tokio::test]
async fn settings_that_panic_for_eight_tables_are_held_back_for_all_after_a_few_crashes() {
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let dev = Dev::start_with(data, &["--cores-per-node", "1"]);
    // Its last log entry is that of its settings.
    dev.http().await.create_table("idle", &[("k", "S")]).await;
    let tables: Vec<String> = (0..9).map(|number| format!("table{number}")).collect();
    let ids = fill_all(&dev, &tables).await.concat();
    let (unrelated, changed) = tables.split_last().unwrap();
    assert!(dev.stop().status.success());
    for node in 1..=3 {
        fs::write(injection(data, node).with_file_name("inject-settings-panic"), ids.join("\n")).unwrap();
    }
    let dev = Dev::try_start_with_faults(data, &["--processes"]).unwrap();
    let ttl = json!({"Enabled": true, "AttributeName": "expires"});
    // The response waits for the partitions, so this waits only until the catalogue has the change.
    let enable_ttl = async |table: &String| {
        let update = json!({"TableName": table, "TimeToLiveSpecification": ttl});
        let describe = json!({"TableName": table});
        let is_changed = async || {
            let described = dev.http().await.try_call("DescribeTimeToLive", &describe).await;
            described.is_ok_and(|answer| answer.text().contains("expires"))
        };
        until!({
            let mut http = dev.http().await;
            drop(
                tokio::time::timeout(Duration::from_secs(1), http.try_call("UpdateTimeToLive", &update))
                    .await,
            );
            is_changed().await
        });
    };
    evenkeel_host::join::all(changed.iter().map(enable_ttl)).await;
    // Once one node reports it, no more settings are sent, so the others may never get that far.
    until_held_back(&dev, "settings").await;
    until_served(&dev, "idle").await;
    until_served(&dev, unrelated).await;
    // Up to three panics quarantine a node's first table, and the next one is in its second.
    assert!(dev.logged().matches(EXITS).count() <= 3 * 4, "{}", dev.logged());
    dev.stop();

    // A partition that one release has covered is rejected by the next.
    for id in &ids {
        binary::run(&["partition", "release", id, "--data", path]).await;
    }
    let dev = Dev::start(data);
    for table in changed {
        let describe = json!({"TableName": table});
        until!(
            dev.http()
                .await
                .call("DescribeTimeToLive", describe.clone())
                .await
                .to_string()
                .contains("ENABLED")
        );
        assert_eq!(dev.http().await.count(table).await, 1);
    }
    assert!(!dev.logged().contains("quarantined"), "{}", dev.logged());
}

#[tokio::test]
async fn flushes_and_requests_that_panic_for_two_tables_are_held_back_for_all_until_their_release() {
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let dev = Dev::start_with(data, &["--nodes", "1", "--cores-per-node", "1"]);
    let tables = ["first", "second", "third"].map(String::from);
    let ids = fill_all(&dev, &tables).await;
    assert!(dev.stop().status.success());
    let get = |table: &str| json!({"TableName": table, "Key": { "k": { "S": "a" } }});
    let requests = injection(data, 1).with_file_name("inject-request-panics");
    let lines = tables.iter().map(|table| format!("{table} {} fatal\n", Kind::Get as u16));
    fs::write(requests, lines.collect::<String>()).unwrap();
    for table in &tables[..2] {
        let mut dev = Dev::try_start_with_faults(data, &[]).unwrap();
        drop(dev.http().await.try_call("GetItem", &get(table)).await);
        assert_eq!(dev.wait().status.code(), Some(1));
    }
    for ids in &ids[..2] {
        fs::write(injection(data, 1), &ids[0]).unwrap();
        if let Ok(mut dev) = Dev::try_start_with_faults(data, &[]) {
            crash(&dev, &ids[0], 1).await;
            dev.wait();
        }
    }
    fs::write(injection(data, 1), ids.concat().join("\n")).unwrap();
    let dev = Dev::try_start_with_faults(data, &[]).unwrap();
    let _flush = ChildGuard::spawn(&mut dev.command(&["partition", "scrub", &ids[2][0]]));
    let answer = dev.http().await.try_call("GetItem", &get("third")).await.unwrap();
    assert!(answer.status == 500 && answer.text().contains("held back for all tables"), "{}", answer.text());
    let named = [until_held_back(&dev, "Get").await, until_held_back(&dev, "flushes").await];
    for table in &tables {
        until_served(&dev, table).await;
        assert_eq!(dev.http().await.count(table).await, 1);
    }
    // Both have panicked in the same partition.
    assert_eq!(named[0], named[1]);
    binary::printed(&["partition", "release", &named[0], "--data", path]).await;
    assert!(dev.stop().status.success());
    let dev = Dev::start(data);
    dev.http().await.call("GetItem", get("third")).await;
    dev.text_of(&["partition", "scrub", &ids[2][0]]);
}

#[tokio::test]
async fn released_replicas_have_all_their_items() {
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let (dev, id) = quarantine_all(data).await;
    let release = ["partition", "release", &id, "--data", path];
    assert_eq!(binary::printed(&release).await.lines().count(), 3);
    assert_eq!(binary::run(&release).await.status.code(), Some(1));
    assert!(dev.stop().status.success());
    binary::printed(&["inspect", "--verify", "--data", path]).await;
    // The injection files stay, and have no effect without the environment variable.
    let dev = Dev::start(data);
    dev.text_of(&["partition", "scrub", &id]);
    assert_eq!(dev.http().await.count(TABLE).await, ITEMS);
    assert!(!dev.logged().contains("quarantined"));
}

#[tokio::test]
async fn partition_recover_does_not_give_up_quarantined_replicas() {
    let directory = data_directory();
    let data = directory.path();
    let (dev, id) = quarantine_all(data).await;
    assert!(dev.stop().status.success());
    let first_node = data.join("node-1/data");
    binary::printed(&["partition", "release", &id, "--data", first_node.to_str().unwrap()]).await;
    let dev = Dev::start(data);
    until_quarantined(&dev, 2).await;
    // The released replica has no quorum, and would resume alone if it took the other two for lost.
    let recover = dev.run(&["partition", "recover", &id, "--accept-loss"]);
    let error = String::from_utf8_lossy(&recover.stderr);
    assert!(!recover.status.success(), "{recover:?}");
    assert!(error.contains("is quarantined here") || error.contains("has other replicas"), "{error}");
}

#[tokio::test]
async fn a_table_is_deleted_although_all_replicas_of_a_partition_are_quarantined() {
    let directory = data_directory();
    let (dev, _) = quarantine_all(directory.path()).await;
    dev.http().await.delete_table(TABLE).await;
    until!(status = dev.text_of(&["status"]), !status.contains("quarantined"));
    fill(&dev, TABLE).await;
}

#[tokio::test]
async fn a_supervised_node_quarantines_its_replica_and_rebuilds_it_on_request() {
    let directory = data_directory();
    let (data, path) = (directory.path(), directory.path().to_str().unwrap());
    let id = prepare(data).await;
    fs::write(injection(data, 2), &id).unwrap();
    let dev = Dev::try_start_with_faults(data, &["--processes"]).unwrap();
    crash(&dev, &id, 2).await;
    until_quarantined(&dev, 1).await;
    assert_eq!(dev.http().await.count(TABLE).await, ITEMS);
    fs::remove_file(injection(data, 2)).unwrap();
    binary::printed(&["partition", "release", &id, "--rebuild", "--data", path]).await;
    signal("TERM", pid(data, "node-2").unwrap());
    until_synced(&dev).await;
    until_quarantined(&dev, 0).await;
    assert_eq!(dev.logged().matches(EXITS).count(), 2);
    assert!(dev.stop().status.success());
}
