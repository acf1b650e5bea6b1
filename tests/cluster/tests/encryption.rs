//! Encryption at rest, from outside: what files hold, key errors, rotation, restores and conversion.

use crate::migration::{self, CUTOVER};
use evenkeel_cluster_tests::binary::{self, printed};
use evenkeel_cluster_tests::cluster::{change_file, cluster_id, node_file, read_toml, write_joining_node};
use evenkeel_cluster_tests::http::{Http, create_table};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::regions::replica_update;
use evenkeel_cluster_tests::{Dev, data_directory, pairing, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Part of every table name, backup name, attribute name, key and value.
const SECRET: &str = "confidential";
const TABLE: &str = "confidential-orders";
const ITEMS: u64 = 40;
const ALIAS: &str = "arn:aws:kms:eu-west-1:111122223333:key/from-a-template";

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap_or_default())].into(),
    }
}

/// The files that have the secret in their name or content.
fn leaks(directory: &Path) -> Vec<PathBuf> {
    let has_secret = |bytes: &[u8]| {
        // Most of each file is empty, and searching is slow in a debug build.
        let used: Vec<&[u8]> = bytes.chunks(4096).filter(|block| *block != [0; 4096]).collect();
        String::from_utf8_lossy(&used.concat()).contains(SECRET)
    };
    let leaking =
        files(directory).into_iter().filter(|(path, bytes)| text(path).contains(SECRET) || has_secret(bytes));
    leaking.map(|(path, _)| path).collect()
}

async fn fails(arguments: &[&str], reason: &str) {
    let output = binary::run(arguments).await;
    let logged = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && logged.contains(reason), "{arguments:?}: {output:?}");
}

/// Writes small and large items, and returns the ARN of their backup.
async fn fill_and_back_up(http: &mut Http) -> Value {
    let item =
        |n| json!({ "k": { "S": format!("{SECRET}{n}") }, SECRET: { "S": SECRET.repeat((n * n) as usize) } });
    http.put_all(TABLE, (0..ITEMS).map(item)).await;
    let backup = http.call("CreateBackup", json!({ "TableName": TABLE, "BackupName": SECRET })).await;
    backup["BackupDetails"]["BackupArn"].clone()
}

fn update_sse(specification: Value) -> Value {
    json!({ "TableName": TABLE, "SSESpecification": specification })
}

async fn until_status(dev: &Dev, expected: &str) {
    until!(status = dev.text_of(&["encryption", "status"]), status.contains(expected));
}

async fn create_with_sse(dev: &Dev, http: &mut Http) {
    let mut table = create_table(TABLE, &[("k", "S")]);
    table["SSESpecification"] = json!({ "Enabled": true, "SSEType": "KMS", "KMSMasterKeyId": ALIAS });
    // The first check of the archive may time out on a busy machine; this one fills the leader's cache.
    until_status(dev, "is on").await;
    assert!(http.refused("CreateTable", table.clone()).await.1.contains("is not an alias"));
    assert_eq!(dev.json_of(&["encryption", "alias", ALIAS]), json!([ALIAS]));
    let enabled = |arn| json!({ "Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": arn });
    assert_eq!(http.call("CreateTable", table).await["TableDescription"]["SSEDescription"], enabled(ALIAS));
    let events = dev.text_of(&["audit", "show", "-o", "json", "--action", "CreateTable"]);
    assert!(events.contains(TABLE) && !events.contains("/sse"), "one entry stores both: {events}");
    http.wait_until_active(TABLE).await;
    for (is_on, shown) in
        [(false, Value::Null), (true, enabled("arn:aws:kms:us-east-1:000000000000:key/evenkeel"))]
    {
        http.call("UpdateTable", update_sse(json!({ "Enabled": is_on }))).await;
        assert_eq!(
            http.call("DescribeTable", json!({ "TableName": TABLE })).await["Table"]["SSEDescription"],
            shown
        );
    }
}

#[tokio::test]
async fn nothing_is_stored_in_plaintext_and_the_bucket_and_the_rotated_root_key_restore_the_cluster() {
    let [old, new, safe] = [(); 3].map(|()| data_directory());
    let (data, key) = (text(old.path()), text(&old.path().join("root.key")));
    let dev = Dev::start_with(old.path(), &["--encrypt"]);
    let mut http = dev.http().await;
    create_with_sse(&dev, &mut http).await;
    let backup = fill_and_back_up(&mut http).await;
    assert_eq!(leaks(old.path()), Vec::<PathBuf>::new());

    let retired = text(&safe.path().join("retired.key"));
    fs::copy(&key, &retired).unwrap();
    fails(&["encryption", "rotate-root-key", "--cluster", &data], "the root key is unchanged").await;
    printed(&["encryption", "new-key", &key]).await;
    fails(&["encryption", "retire-key", &key, "--cluster", &data], "rotate-root-key` first").await;
    dev.text_of(&["encryption", "rotate-root-key"]);
    dev.text_of(&["encryption", "retire-key", &key]);
    // Dropping the old data key takes a flush of every memtable.
    finish(&dev, &["encryption", "rotate-data-key", "--wait"]);
    let state = dev.json_of(&["encryption", "status"]);
    assert!((0..3).all(|node| state["nodes"][node]["data_keys"] == json!([2])), "{state}");
    assert!(dev.text_of(&["status"]).contains("encryption at rest is on"));
    dev.kill();

    let before = files(old.path());
    fails(&["dev", "--port", "0", "--data", &data, "--root-key", &retired], "wrong root key").await;
    fails(&["inspect", "--data", &data], "no root key is given").await;
    printed(&["inspect", "--verify", "--data", &data, "--root-key", &key]).await;
    let exported = printed(&["export", "--table", TABLE, "--data", &data, "--root-key", &key]).await;
    assert_eq!(exported.lines().count() as u64, ITEMS);
    let plan = printed(&["recover", "--data", &data, "--config", &text(&node_file(old.path(), 1))]).await;
    assert!(plan.contains(TABLE) && before == files(old.path()), "{plan}");

    let dev = Dev::start(old.path());
    let mut http = dev.http().await;
    http.call("RestoreTableFromBackup", json!({ "BackupArn": backup, "TargetTableName": "copy" })).await;
    http.wait_until_active("copy").await;
    assert_eq!((http.count(TABLE).await, http.count("copy").await), (ITEMS, ITEMS));
    http.call("CreateBackup", json!({ "TableName": "copy", "BackupName": SECRET })).await;
    dev.stop();
    assert_eq!(leaks(old.path()), Vec::<PathBuf>::new());

    let (lost, kept) = (cluster_id(old.path()), text(&safe.path().join("root.key")));
    fs::rename(&key, &kept).unwrap();
    fs::rename(old.path().join("archive"), safe.path().join("bucket")).unwrap();
    drop(old);
    let dev = Dev::start_with(new.path(), &["--root-key", &kept]);
    let (url, target) = (format!("file://{}/bucket", text(safe.path())), text(&node_file(new.path(), 1)));
    let restore =
        ["restore", "cluster", "--from", &lost, "--url", &url, "--target-config", &target, "--without-users"];
    let into = text(new.path());
    fails(&[&restore[..], &["--cluster", &into, "--root-key", &retired]].concat(), "wrong root key").await;
    dev.text_of(&[&restore[..], &["--root-key", &kept]].concat());
    assert_eq!(dev.http().await.count(TABLE).await, ITEMS);
    dev.stop();
    assert_eq!(leaks(new.path()), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_data_key_rotation_resumes_after_a_crash_and_needs_no_archiver() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--encrypt", "--nodes", "1", "--cores-per-node", "2"]);
    dev.http().await.create_table(TABLE, &[("k", "S")]).await;
    dev.text_of(&["encryption", "rotate-data-key"]);
    dev.kill();
    let dev = Dev::start(directory.path());
    finish(&dev, &["encryption", "rotate-data-key", "--wait"]);
    assert_eq!(dev.json_of(&["encryption", "status"])["nodes"][0]["data_keys"], json!([3]));
    fill_and_back_up(&mut dev.http().await).await;
    printed(&["archive", "verify", "--content", "--config", &text(&node_file(directory.path(), 1))]).await;
}

/// Writes the configuration of a plaintext node that joins through the node before it.
fn next_node(data: &Path, id: u32) -> PathBuf {
    let (file, _) = write_joining_node(data, id, id - 1);
    change_file(&file, |config| {
        config.remove("encryption");
        let nodes = config["cluster"]["nodes"].as_array_mut().expect("a list");
        nodes.drain(..nodes.len() - 2);
        nodes[1]["zone"] = ["c", "a", "b"][id as usize % 3].into();
    });
    file
}

fn encrypted_node(data: &Path, id: u32, key_file: &str) -> PathBuf {
    let config = next_node(data, id);
    let section = toml::Table::from_iter([("key_file".to_owned(), key_file.into())]);
    change_file(&config, |config| drop(config.insert("encryption".to_owned(), section.into())));
    allow_key_on_data_disk(&config, true);
    config
}

fn allow_key_on_data_disk(config: &Path, is_allowed: bool) {
    change_file(config, |config| {
        let node = config["node"].as_table_mut().expect("a section");
        node.remove("allow_key_on_data_disk");
        node.extend(is_allowed.then(|| ("allow_key_on_data_disk".to_owned(), true.into())));
    });
}

fn start_node(config: PathBuf) -> ChildGuard {
    let node = ChildGuard::server("node", &config, &[]);
    node.until_ready();
    node
}

/// Runs a command that waits for the cluster, with a time limit.
fn finish(dev: &Dev, arguments: &[&str]) {
    let mut command = ChildGuard::spawn(&mut dev.command(arguments));
    assert!(command.until_exit().success(), "{arguments:?}");
}

#[tokio::test]
async fn a_cluster_is_converted_by_replacing_its_nodes_and_then_rejects_plaintext_ones() {
    let directory = data_directory();
    let (data, dev) = (directory.path(), Dev::start(directory.path()));
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("k", "S")]).await;
    fill_and_back_up(&mut http).await;
    assert!(!leaks(&data.join("node-1")).is_empty() && !leaks(&data.join("archive")).is_empty());
    assert_eq!(dev.json_of(&["status"])["encryption"]["state"], "off");

    printed(&["encryption", "new-key", &text(&data.join("root.key"))]).await;
    let (_nodes, config) =
        ([4, 5, 6].map(|id| start_node(encrypted_node(data, id, "../root.key"))), node_file(data, 4));
    assert!(dev.text_of(&["status"]).contains("nodes still in plaintext: 1, 2, 3"));
    let (_, reason) = http.refused("UpdateTable", update_sse(json!({ "Enabled": true }))).await;
    assert!(reason.contains("requires that all nodes"), "{reason}");
    let port = &read_toml(&config)["cluster"]["nodes"][1]["port"];
    change_file(&dev.client_file(), |client| client["seeds"] = vec![format!("127.0.0.1:{port}")].into());
    for node in ["1", "2", "3"] {
        finish(&dev, &["node", "drain", node, "--wait"]);
        dev.text_of(&["node", "remove", node]);
    }

    until_status(&dev, "is on").await;
    until_status(&dev, &format!("backups still in plaintext: {SECRET}")).await;
    fails(&["node", "--config", &text(&next_node(data, 7))], "the cluster is encrypted, but node 7 is not")
        .await;
    printed(&["archive", "reencrypt", "--config", &text(&config)]).await;
    assert_eq!(dev.text_of(&["export", "--table", TABLE]).lines().count() as u64, ITEMS);
    assert_eq!(
        ["node-4", "node-5", "node-6", "node-7", "archive"].map(|name| leaks(&data.join(name))).concat(),
        Vec::<PathBuf>::new()
    );
}

#[tokio::test]
async fn another_root_key_cannot_join_and_a_lost_one_fails_the_health_check() {
    let directory = data_directory();
    let (data, dev) = (directory.path(), Dev::start_with(directory.path(), &["--encrypt"]));
    let [root, other] = ["root.key", "other.key"].map(|name| data.join(name));
    printed(&["encryption", "new-key", &text(&other)]).await;
    let config = encrypted_node(data, 4, "../other.key");
    for _ in 0..2 {
        fails(&["node", "--config", &text(&config)], "wrong root key: node 4").await;
    }
    assert_eq!(dev.json_of(&["encryption", "status"])["nodes"].as_array().map(Vec::len), Some(3));

    // The manual's remedy.
    fs::write(&other, [fs::read(&root).unwrap(), fs::read(&other).unwrap()].concat()).unwrap();
    let _node = start_node(config);
    let reasons = || String::from_utf8_lossy(&dev.run(&["status", "--check"]).stderr).into_owned();
    until!(logged = reasons(), logged.contains("several root keys"));
    dev.text_of(&["encryption", "rotate-root-key"]);
    assert!(!reasons().contains("root key"));

    fs::remove_file(&root).unwrap();
    until!(logged = reasons(), logged.contains("a restart would fail: cannot read the root key file"));
    let router = text(&data.join("router.toml"));
    fails(&["router", "--config", &router], "encryption.key_file: cannot read the root key file").await;
}

#[tokio::test]
async fn a_key_on_the_data_disk_stops_a_new_node_and_is_reported_for_one_with_data() {
    let (directory, keys) = (data_directory(), data_directory());
    let (data, dev) = (directory.path(), Dev::start_with(directory.path(), &["--encrypt"]));
    // The paths have nothing in common but their disk.
    let key = keys.path().join("root.key");
    fs::copy(data.join("root.key"), &key).unwrap();
    let config = encrypted_node(data, 4, &text(&key));
    allow_key_on_data_disk(&config, false);
    let before = files(&data.join("node-4"));
    fails(&["node", "--config", &text(&config)], "is on the same disk as").await;
    assert_eq!(files(&data.join("node-4")), before);

    allow_key_on_data_disk(&config, true);
    let mut node = start_node(config.clone());
    node.signal("TERM");
    assert!(node.until_exit().success());
    let warnings = || dev.json_of(&["status"])["security"]["warnings"].to_string();
    assert_eq!(warnings(), "[]");

    allow_key_on_data_disk(&config, false);
    let _node = start_node(config);
    until!(shown = warnings(), shown.contains("the root key is on the same disk as the data of node 4,"));
}

#[tokio::test]
async fn no_copy_leaves_an_encrypted_cluster_for_a_plain_one_without_consent() {
    let directories = [(); 2].map(|()| data_directory());
    let [encrypted, plain] = directories.each_ref().map(|directory| directory.path());
    let source = Dev::start_with(encrypted, &["--nodes", "1", "--encrypt"]);
    let target = Dev::start_with(plain, &["--nodes", "1"]);
    let mut http = source.http().await;
    for table in [TABLE, "replicated"] {
        http.create_table(table, &[("k", "S")]).await;
        http.put(table, &json!({ "k": { "S": SECRET } })).await;
    }
    let state = data_directory();
    let migrate = |flags: &str| {
        let (from, to) = (source.address(), target.address());
        let line = format!("migrate --from http://{from} --to http://{to} --table {TABLE} {CUTOVER} {flags}");
        migration::command(state.path(), &line)
    };
    migration::expect(migrate(""), 1, &["would store the items in plaintext", "--without encryption"]);
    pairing::pair(&[("us", encrypted), ("eu", plain)]).await;
    let create = replica_update("replicated", "Create", "eu");
    let is_plain = |reason: &str| reason.contains("`evenkeel encryption allow-plaintext eu`");
    until!(reason = http.refused("UpdateTable", create.clone()).await.1, is_plain(&reason));
    assert_eq!(leaks(plain), Vec::<PathBuf>::new());

    fails(&["encryption", "allow-plaintext", "ap", "--cluster", &text(encrypted)], "is not paired").await;
    assert_eq!(source.json_of(&["encryption", "allow-plaintext", "eu"]), json!(["eu"]));
    pairing::add_replica(&mut http, "replicated", "eu").await;
    migration::expect(migrate("--without encryption"), 0, &[]);
    let mut copies = target.http().await;
    assert_eq!([copies.count(TABLE).await, copies.count("replicated").await], [1, 1]);
}
