//! `evenkeel recover` and the offline export, on the directories of 564a2dec.

use super::orders::check_features;
use super::{access_key, assert_same, content, expected, found, stored, unpack};
use crate::disaster_recovery::{assert_fails, survivor};
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::bit_rot::corrupt_leaves;
use evenkeel_cluster_tests::cluster::change_file;
use evenkeel_cluster_tests::http::{list_tables, now_s};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Dev, binary, data_directory, native};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

const COMMIT: &str = "564a2dec";

async fn settings(dev: &Dev) -> Vec<String> {
    let mut tables = native::connect(&dev.client_file()).await.tables().await.expect("the cluster runs");
    tables.retain(|row| !row.name.starts_with(':'));
    tables
        .into_iter()
        .map(|row| {
            format!("{:?}", (row.name, row.throughput, row.tags, row.deletion_protection, row.settings))
        })
        .collect()
}

#[tokio::test]
async fn an_interrupted_recovery_resumes_and_keeps_items_settings_users_and_backups() {
    let (directory, new) = (data_directory(), data_directory());
    let old = unpack(stored(COMMIT, "killed.tar.zst"), directory.path());
    let file = old.join("node-2/node.toml");
    change_file(&file, |node| node["archive"]["url"] = format!("file://{}/archive", old.display()).into());
    fs::copy(old.join("users.key"), new.path().join("users.key")).unwrap();
    let before = content(&old.join("node-2"));
    let dev = Dev::start(new.path());
    let (data, config, into) = (survivor(&old, 2), file.to_str().unwrap(), new.path().to_str().unwrap());
    let recover = ["recover", &data, "--config", config, "--into", into, "--yes"];

    assert_fails(&["recover", &data, "--into", old.to_str().unwrap(), "--yes"], "id of a new cluster").await;
    assert_fails(&recover[..6], "not confirmed").await;
    assert!(settings(&dev).await.is_empty());

    let mut first = ChildGuard::spawn(&mut binary::command(&recover));
    while settings(&dev).await.len() < 2 {
        assert_eq!(first.try_wait(), None);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    drop(first);
    dev.text_of(&["table", "create", "ranged", "--partition-key", "other"]);
    assert_fails(&recover, "table ranged: the new cluster has a table of this name").await;
    dev.http().await.delete_table("ranged").await;
    printed(&recover).await;
    assert_same(&found(&dev).await, &expected(COMMIT), "after the recovery");
    let recovered_settings = settings(&dev).await;

    // This deletes 20 items, which a repeated recovery must not bring back.
    check_features(&mut dev.http().await).await;
    printed(&recover).await;
    assert_eq!(dev.http().await.count("orders").await, 980);
    dev.stop();
    assert!(content(&old.join("node-2")) == before, "the survivor was changed");
    assert_eq!(recovered_settings, settings(&Dev::start(&old)).await);
    let dev = Dev::start_with(new.path(), &["--authentication", "enforce"]);
    let listed = list_tables(&mut dev.http().await, &access_key(COMMIT), None, now_s()).await;
    assert!(listed.status.is_success(), "{}", listed.text());
}

#[tokio::test]
async fn a_transaction_that_was_applied_in_only_one_table_is_completed() {
    let directory = data_directory();
    let data = survivor(&unpack(stored(COMMIT, "stuck.tar.zst"), directory.path()), 1);
    let plan = printed(&["recover", &data]).await;
    assert!(plan.contains("Open transactions: 1\n") && plan.contains(" committed, applied;"), "{plan}");
    assert_eq!(printed(&["export", "--table", "collection", &data]).await.lines().count(), 30);
}

#[tokio::test]
async fn corrupt_pages_are_read_from_another_survivor_or_reported() {
    let directory = data_directory();
    let old = unpack(stored(COMMIT, "killed.tar.zst"), directory.path());
    let export = async |arguments: &[&str]| -> BTreeSet<String> {
        printed(&[&["export", "--table", "plain"], arguments].concat())
            .await
            .lines()
            .map(str::to_owned)
            .collect()
    };
    let [one, two] = [1, 2].map(|node| survivor(&old, node));
    let intact = export(&[&one]).await;
    assert!(!corrupt_leaves(&old.join("node-1/data")).unwrap().is_empty());
    assert_fails(&["export", "--table", "plain", &one], "is unreadable").await;
    assert_same(&export(&[&one, &two]).await, &intact, "with a second survivor");
}

#[tokio::test]
async fn a_flipped_bit_is_corrected_and_an_erased_leaf_is_reported() {
    let directory = data_directory();
    let old = unpack(stored(COMMIT, "killed.tar.zst"), directory.path());
    let (data, file) = (survivor(&old, 1), directory.path().join("plain.json"));
    let export = async || -> (Value, String) {
        let file = file.to_str().unwrap();
        let output = run(&["export", "--table", "plain", &data, "--accept-loss", "-o", "json", file]).await;
        assert!(output.status.success(), "{output:?}");
        (serde_json::from_slice(&output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    let (intact, _) = export().await;
    let leaves = corrupt_leaves(&old.join("node-1/data")).unwrap();
    let (corrected, messages) = export().await;
    assert!(messages.contains("corrected by its checksum"), "{messages}");
    assert_eq!((&corrected["items"], &corrected["losses"]), (&intact["items"], &json!([])));

    let plan: Value = serde_json::from_str(&printed(&["recover", &data, "-o", "json"]).await).unwrap();
    let table = plan["tables"].as_array().unwrap().iter().find(|table| table["name"] == "plain").unwrap();
    for leaf in leaves.iter().filter(|leaf| table["ranges"][0]["partition"] == leaf.partition()) {
        leaf.erase().unwrap();
    }
    let (result, messages) = export().await;
    assert!(result["items"].as_u64() < intact["items"].as_u64(), "{result}");
    let loss = result["losses"].as_array().unwrap().last().unwrap().as_str().unwrap();
    assert!(loss.starts_with("table plain: a page") && messages.contains(loss), "{loss}: {messages}");
}
