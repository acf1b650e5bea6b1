//! `evenkeel restore cluster` from the archive alone.

use evenkeel_client_core::{
    AttributeValue, Attributes, Client, CreateTable, ExpiryChange, FeaturesChange, KeyType, RecoveryChange,
    TableChange,
};
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::cluster::cluster_id;
use evenkeel_cluster_tests::{Cluster, HANG_TIMEOUT, Wait, binary, data_directory};
use evenkeel_model::catalogue::SettingsChange;
use serde_json::Value;
use std::path::Path;

const TABLE: &str = "ships";
/// It is made a moment before the cluster is lost.
const NEW: &str = "harbours";

async fn set_features(client: &Client, is_on: bool) {
    let (expiry, recovery) = if is_on {
        (ExpiryChange::On("until".to_owned()), RecoveryChange::On(None))
    } else {
        (ExpiryChange::Off, RecoveryChange::Off)
    };
    let change = FeaturesChange { expiry: Some(expiry), ..FeaturesChange::default() };
    let (others, settings) = (TableChange::default(), SettingsChange::default());
    client.update_full_table(TABLE, others, settings, change).await.expect("the table is ACTIVE");
    client.admin().recovery(TABLE, Some(recovery)).await.expect("the cluster keeps an archive");
}

async fn are_enabled(client: &Client) -> (bool, bool) {
    let row = client.describe_table(TABLE).await.expect("the table is there");
    let recovery = client.admin().recovery(TABLE, None).await.expect("the table is there");
    (row.features.expiry.is_some(), recovery.days.is_some())
}

async fn items(client: &Client, table: &str) -> Vec<Attributes> {
    client.scan(table, None, None).await.expect("the table is ACTIVE").items
}

async fn create(client: &Client, table: &str) {
    let table = CreateTable::with_keys(table, ("name", KeyType::S), None);
    client.create_table_if_missing(table).await.expect("there is room for it");
}

/// Waits until an archive has a table and knows its name; returns the table's number.
async fn until_archived(config: &str, table: &str) -> u64 {
    let mut wait = Wait::new("the archive lists the table");
    loop {
        let listed = run(&["archive", "list", "--config", config, "--output", "json"]).await;
        let tables: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        let found = tables.as_array().into_iter().flatten().find(|row| row["table"] == table);
        if let Some(found) = found {
            return found["id"].as_u64().expect("each table has a number");
        }
        wait.pause(&(table, listed)).await;
    }
}

/// The configuration of the first node in a directory.
fn node_file(data: &Path) -> String {
    data.join("node-1/node.toml").to_str().expect("cargo's directories have names of text").to_owned()
}

#[tokio::test]
async fn an_interrupted_cluster_restore_resumes() {
    let archive = data_directory();
    let section = format!("url = \"file://{}\"\ninterval_seconds = 1\n", archive.path().display());
    let change = |node: &mut toml::Table| {
        node.insert("archive".to_owned(), section.parse::<toml::Table>().expect("it is TOML").into());
    };
    let directory = data_directory();
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), change).await;
    let (client, config) = (cluster.client.clone(), node_file(directory.path()));
    create(&client, TABLE).await;
    set_features(&client, true).await;
    let (data, file) = (directory.path().to_str().unwrap(), directory.path().join("policy.json"));
    let policy = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "*", "Resource": "*"}}"#;
    std::fs::write(&file, policy).unwrap();
    printed(&["policy", "put", "--table", TABLE, file.to_str().unwrap(), "--cluster", data]).await;
    let item: Attributes = [("name", AttributeValue::S("Meteor".to_owned()))].into_iter().collect();
    client.put(TABLE, item.clone()).await.expect("the table is ACTIVE");
    client.within(HANG_TIMEOUT).cut_table(TABLE, None).await.expect("the archive gets everything");
    until_archived(&config, TABLE).await;
    create(&client, NEW).await;
    let new = until_archived(&config, NEW).await;
    for process in 0..cluster.process_count() {
        cluster.kill(process).await;
    }
    drop(cluster);
    let lost = cluster_id(directory.path());
    // As if the cluster had been lost before the first entries of this table were sent.
    let sent = archive.path().join(format!("{lost}/t/{new:016x}"));
    std::fs::remove_dir_all(sent).expect("it was listed");

    let directory = data_directory();
    let cluster = Cluster::start(binary::evenkeel(), directory.path(), change).await;
    let (client, config) = (&cluster.client, node_file(directory.path()));
    let data = directory.path().to_str().expect("cargo's directories have names of text");
    let restore = ["restore", "cluster", "--from", &lost, "--config", &config, "--cluster", data];
    let logged = printed(&restore).await;
    assert!(logged.ends_with(" 2 tables\n"), "{logged}");
    assert_eq!((items(client, TABLE).await, items(client, NEW).await), (vec![item], vec![]));
    assert_eq!(are_enabled(client).await, (true, true));
    assert_eq!(printed(&["policy", "get", "--table", TABLE, "--cluster", data]).await.trim_end(), policy);

    // The state after an interrupted restore.
    set_features(client, false).await;
    let logged = printed(&restore).await;
    assert!(logged.ends_with(" 1 tables\n"), "{logged}");
    assert_eq!(are_enabled(client).await, (true, true));
    let logged = printed(&restore).await;
    assert!(logged.ends_with(" 0 tables\n"), "nothing is left to do: {logged}");
}
