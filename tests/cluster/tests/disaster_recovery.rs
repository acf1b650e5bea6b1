//! Recovery from the disks of surviving nodes. `stored/recovery.rs` does the same with the directories of a release.

mod forms;
mod generated_losses;
mod model;
mod runbooks;

use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::cluster::until_lag_at_most;
use evenkeel_cluster_tests::{Cluster, Dev, HANG_TIMEOUT, Http, binary, data_directory, native};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use tokio::sync::mpsc;

/// The argument that names a node of `evenkeel dev` as a survivor.
pub fn survivor(data: &Path, node: u32) -> String {
    format!("--data={}/node-{node}", data.display())
}

/// Runs a command that must fail with this text.
pub async fn assert_fails(arguments: &[&str], expected: &str) {
    let output = run(arguments).await;
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && error.contains(expected), "{expected}: {output:?}");
}

async fn exported(table: &str, arguments: &[&str]) -> BTreeSet<String> {
    let lines = printed(&[&["export", "--table", table], arguments].concat()).await;
    let key = |line: &str| {
        line.parse::<Value>().expect("JSON")["Item"]["id"]["S"].as_str().expect("a key").to_owned()
    };
    let keys: BTreeSet<String> = lines.lines().map(key).collect();
    assert_eq!(keys.len(), lines.lines().count());
    keys
}

/// Puts each key into two tables in one transaction, and reports the acknowledged ones.
async fn write_pairs(mut http: Http, writer: u32, acknowledged: mpsc::UnboundedSender<String>) {
    for id in (0..u32::MAX).map(|number| format!("{writer}-{number}")) {
        let put = |table| json!({ "Put": { "TableName": table, "Item": { "id": { "S": id } } } });
        let request = json!({ "TransactItems": [put("debits"), put("credits")] });
        let Ok(answer) = http.try_call("TransactWriteItems", &request).await else { return };
        if answer.status.is_success() {
            acknowledged.send(id).expect("the test outlives its writers");
        }
    }
}

#[tokio::test]
async fn a_survivor_has_every_acknowledged_transaction_and_no_partial_one() {
    let directory = data_directory();
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), |_| {}).await;
    for table in ["debits", "credits"] {
        cluster.http().await.create_table(table, &[("id", "S")]).await;
    }
    let (sender, mut receiver) = mpsc::unbounded_channel();
    for writer in 0..16 {
        tokio::spawn(write_pairs(cluster.http().await, writer, sender.clone()));
    }
    drop(sender);
    // Node 3 falls behind, and nodes 1 and 2 are every quorum from then on.
    let mut acknowledged = BTreeSet::new();
    for (count, processes) in [(50, &[2][..]), (300, &[1, 0, 3])] {
        while acknowledged.len() < count {
            acknowledged.insert(tokio::time::timeout(HANG_TIMEOUT, receiver.recv()).await.unwrap().unwrap());
        }
        for &process in processes {
            cluster.kill(process).await;
        }
    }
    while let Some(id) = receiver.recv().await {
        acknowledged.insert(id);
    }
    let [one, two, lagging] = [1, 2, 3].map(|node| survivor(directory.path(), node));
    for survivors in [&[&*one][..], &[&two], &[&lagging, &two]] {
        println!("{}", printed(&[&["recover"], survivors].concat()).await);
        let debits = exported("debits", survivors).await;
        assert_eq!(acknowledged.difference(&debits).next(), None);
        assert_eq!(debits, exported("credits", survivors).await);
    }

    // A lagging node may have part of a transaction, but then the plan names it.
    let plan = printed(&["recover", &lagging]).await;
    let (debits, credits) = (exported("debits", &[&lagging]).await, exported("credits", &[&lagging]).await);
    for id in debits.symmetric_difference(&credits) {
        assert!(plan.contains(&format!("{id:?}")), "{id}: {plan}");
    }
}

#[tokio::test]
async fn survivors_of_five_nodes_are_combined_and_missing_partitions_need_consent() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--nodes", "5"]);
    let mut http = dev.http().await;
    http.create_table("ships", &[("id", "S")]).await;
    let written: BTreeSet<String> = (0..100).map(|number| number.to_string()).collect();
    for id in &written {
        http.call("PutItem", json!({ "TableName": "ships", "Item": { "id": { "S": id } } })).await;
    }
    // A write needs only two replicas, but single nodes are exported below.
    until_lag_at_most(&native::connect(&dev.client_file()).await, 0).await;
    let [one, two, four, five] = [1, 2, 4, 5].map(|node| survivor(directory.path(), node));
    assert_fails(&["recover", &one], "running node").await;
    dev.kill();

    assert_eq!(exported("ships", &[&one, &two, &four, &five]).await, written);
    assert_fails(&["export", "--table", "ships", &one], "no surviving replica").await;
    assert_fails(&["recover", &one, "--into", "unused", "--yes"], "--accept-loss").await;
    let part = exported("ships", &[&one, "--accept-loss"]).await;
    assert!(!part.is_empty() && part.len() < written.len() && part.is_subset(&written), "{part:?}");

    assert_fails(&["recover", &four, &five], "no replica of the catalogue").await;
    let plan = String::from_utf8(run(&["recover", &four]).await.stdout).unwrap();
    let id = plan.split_whitespace().find(|word| word.starts_with('#')).expect(&plan);
    assert!(!exported(id, &[&four, "--accept-loss"]).await.is_empty());
}
