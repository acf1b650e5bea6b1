//! Nodes as operators see them: `evenkeel status`, `node list`, `node drain` and `node remove`; and a node that joins,
//! is drained, switched off and removed.

use evenkeel_client_core::{Cause, Error};
use evenkeel_cluster_tests::cluster::{change_file, read_toml, write_joining_node};
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::replacement::replace_all_machines;
use evenkeel_cluster_tests::{Dev, binary, block_until, data_directory, native, until};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};

fn refused(dev: &Dev, arguments: &[&str]) -> String {
    let output = dev.run(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn until_status(dev: &Dev, shows: impl Fn(&Value) -> bool) {
    block_until!(status = dev.json_of(&["status"]), shows(&status));
}

#[tokio::test]
async fn a_cluster_lists_its_nodes_and_keeps_required_ones() {
    let dev = Dev::temporary(&[]);
    let is_up = |node: &Value| node["life"] == "up";
    until_status(&dev, |status| status["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(is_up)));
    dev.http().await.create_table("voyages", &[("ship", "S")]).await;
    // The catalogue has one partition, and the table one for each shard.
    let whole = json!({ "none": 0, "one": 0, "two": 0, "three": 4 });
    until_status(&dev, |status| status["partitions"] == whole);
    assert_eq!(dev.json_of(&["status"])["problems"]["jobs"], json!([]));

    let listed = dev.run(&["node", "list"]);
    assert_eq!(String::from_utf8_lossy(&listed.stdout).lines().count(), 4, "{listed:?}");
    let versions = dev.json_of(&["node", "versions"]);
    let versions = versions.as_array().expect("a list");
    assert!(versions.len() == 3 && versions.iter().all(|node| node["program"] == env!("CARGO_PKG_VERSION")));
    let refusal = refused(&dev, &["node", "remove", "3"]);
    assert!(refusal.contains("node 3 cannot be removed: it holds 4 replicas"), "{refusal}");
    let unknown = refused(&dev, &["node", "drain", "9"]);
    assert!(unknown.contains("node 9 does not exist"), "{unknown}");
    let stranded = refused(&dev, &["node", "drain", "1", "2", "3"]);
    assert!(stranded.contains("no destination until another node of zone a is up"), "{stranded}");
    assert!(!dev.text_of(&["node", "list"]).contains("drain"));
    assert_eq!(dev.json_of(&["node", "drain", "3", "--force"])["life"], "draining");
    assert_ne!(dev.json_of(&["node", "drain", "3", "--cancel"])["life"], "draining");
}

#[tokio::test]
async fn leaders_of_a_table_and_its_index_move_to_its_leader_zone() {
    let dev = Dev::temporary(&["--busy-poll-microseconds", "50"]);
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    let zone = |line| dev.json_of(&words(line))["leader_zone"].clone();
    assert_eq!(zone("table create orders --partition-key id --index byItem=item --leader-zone a"), "a");
    for line in ["table leader-zone orders z", "table create other --partition-key id --leader-zone z"] {
        let error = refused(&dev, &words(line));
        assert!(error.contains("unknown leader zone \"z\": the cluster's zones are a, b, c"), "{error}");
    }
    assert_eq!(zone("table leader-zone orders b"), "b");
    let update = json!({ "TableName": "orders", "DeletionProtectionEnabled": true });
    dev.http().await.call("UpdateTable", update).await;
    assert_eq!(zone("table leader-zone orders"), "b");
    let is_in_b = |partition: &&Value| partition["partition"] != 0 && partition["leader"]["node"] == 2;
    // A failed transfer is repeated after a minute.
    until!(
        partitions = dev.json_of(&["partition", "list"]),
        partitions.as_array().expect("a list").iter().filter(is_in_b).count() == 6
    );
    assert_eq!(zone("table leader-zone orders --off"), Value::Null);

    // The catalogue rejects an unknown zone and too many tags with the same code.
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/orders";
    let tagging = |tags: Vec<Value>| json!({ "ResourceArn": arn, "Tags": tags });
    let unknown = tagging(vec![json!({ "Key": "evenkeel:leader-zone", "Value": "z" })]);
    let mut http = dev.http().await;
    for (count, expected) in [(49, "unknown leader zone"), (50, "Number of Tags exceed")] {
        let tags = (0..count).map(|key| json!({ "Key": format!("k{key}"), "Value": "" })).collect();
        let answer = http.try_call("TagResource", &tagging(tags)).await.expect("an answer");
        assert!(answer.status.is_success(), "{}", answer.text());
        let (_, message) = http.refused("TagResource", unknown.clone()).await;
        assert!(message.contains(expected), "{count}: {message}");
    }
}

#[test]
fn dev_runs_on_without_a_node_that_was_removed() {
    run_on_without_a_removed_node(&["--nodes", "4", "--zones", "3"]);
}

#[test]
fn dev_does_not_start_the_process_of_a_removed_node_again() {
    run_on_without_a_removed_node(&["--nodes", "4", "--zones", "3", "--processes"]);
}

/// Gives node 4 a machine directory that the cluster knows nothing of, as 0.4.0 did. Returns the CA directory.
fn issue_to_fourth_machine(dev: &Dev) -> String {
    let certs = dev.client_file().with_file_name("certs").display().to_string();
    for role in [&["router"][..], &["metadata"], &["node", "4"]] {
        let issued =
            binary::command(&["certs", "--dir", &certs]).args(role).args(["--machine", "db4"]).output();
        assert!(issued.expect("the binary starts").status.success());
    }
    certs
}

fn revoked_names(dev: &Dev) -> Vec<String> {
    let listed = dev.json_of(&["certs", "revoked"]);
    let name = |row: &Value| row["names"][0].as_str().expect("a name").to_owned();
    let mut names: Vec<String> = listed["revoked"].as_array().expect("a list").iter().map(name).collect();
    names.sort();
    names
}

fn run_on_without_a_removed_node(arguments: &[&str]) {
    let directory = data_directory();
    let start = || Dev::start_with(directory.path(), arguments);
    let dev = start();
    dev.json_of(&["node", "drain", "4", "--wait"]);
    assert!(dev.text_of(&["audit", "show", "--action", "DrainNode"]).contains("DrainNode"));
    let certs = issue_to_fourth_machine(&dev);
    assert_eq!(dev.json_of(&["node", "remove", "4", "--keep-router", "--dir", &certs])["life"], "gone");
    dev.text_of(&["certs", "sync", "--dir", &certs]);
    assert_eq!(revoked_names(&dev), ["metadata.evenkeel"]);
    assert_eq!(dev.stop().status.code(), Some(0));
    let dev = start();
    // The supervisor removes this file when it will not restart the process.
    let is_watched = || directory.path().join("node-4.pid").exists();
    block_until!(dev.logged().contains("the other nodes run without it") && !is_watched());
    assert!(!dev.logged().contains("restarting it"), "{}", dev.logged());
    assert_eq!(dev.json_of(&["node", "list"]).as_array().map(Vec::len), Some(3));
    assert_eq!(dev.stop().status.code(), Some(0));
}

/// Writes the file of node 4, which knows only node 2 and itself.
fn write_fourth(data: &Path) -> PathBuf {
    let (path, _) = write_joining_node(data, 4, 2);
    change_file(&path, |file| {
        let nodes = file["cluster"]["nodes"].as_array_mut().expect("a list");
        nodes.retain(|node| matches!(node["id"].as_integer(), Some(2 | 4)));
    });
    path
}

#[tokio::test]
async fn a_node_joins_through_any_peer_and_is_locked_out_once_it_is_removed() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let file = write_fourth(directory.path());
    // The chart sets this variable where nothing binds a pod to its zone.
    let start_fourth = || ChildGuard::server("node", &file, &[("EVENKEEL_ZONE_IS_NOMINAL", "true")]);
    let mut fourth = start_fourth();
    assert_eq!(fourth.first_line(), "ready\n");
    assert!(fourth.logged().contains("trusts_lease"), "{}", fourth.logged());
    until_status(&dev, |status| status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 4));
    until_status(&dev, |status| status["zones_warning"].to_string().contains("of node 4 are only names"));

    let drained = dev.json_of(&["node", "drain", "4", "--wait"]);
    assert_eq!((&drained["life"], &drained["copies"]), (&json!("draining"), &json!(0)));
    dev.http().await.create_table("berths", &[("k", "S")]).await;
    let mut client_file = read_toml(&dev.client_file());
    client_file["tls"]["certificate"] = "certs/node-4.pem".into();
    client_file["tls"]["key"] = "certs/node-4.key".into();
    let path = directory.path().join("fourth.toml");
    fs::write(&path, client_file.to_string()).expect("a file of the test");
    let items = native::connect(&path).await.items("berths");
    items.put(&json!({ "k": "a" })).await.expect("a member's certificate writes");

    let certs = issue_to_fourth_machine(&dev);
    binary::printed(&["certs", "console", "--machine", "db4", "--dir", &certs]).await;
    // Another machine gets that certificate later, so it must outlast the node.
    fs::create_dir(format!("{certs}/web")).expect("a directory of the test");
    fs::copy(format!("{certs}/db4/console.pem"), format!("{certs}/web/console.pem"))
        .expect("a file of the test");
    dev.text_of(&["certs", "sync", "--dir", &certs]);
    assert!(revoked_names(&dev).is_empty());

    signal("STOP", fourth.id());
    // The command does not find that directory, so the control plane revokes them.
    let removal = dev.run(&["node", "remove", "4"]);
    let remaining = String::from_utf8_lossy(&removal.stderr);
    assert!(removal.status.success() && remaining.contains("user rotate-key-file"), "{removal:?}");
    assert_eq!(revoked_names(&dev), ["metadata.evenkeel", "router.evenkeel"]);
    let is_denied =
        |error: &Option<Error>| error.as_ref().is_some_and(|error| error.cause() == Some(Cause::NodeRemoved));
    until!(error = items.put(&json!({ "k": "a" })).await.err(), is_denied(&error));
    until!(error = items.query("a").await.err(), is_denied(&error));
    until!(text = dev.text_of(&["audit", "show", "--outcome", "denied"]), text.contains("(node 4)"));
    signal("CONT", fourth.id());
    assert_eq!(fourth.until_exit().code(), Some(3), "it was only paused");
    assert_eq!(dev.json_of(&["node", "list"]).as_array().map(Vec::len), Some(3));
    let mut removed = start_fourth();
    let status = removed.until_exit().code();
    let logged = removed.logged();
    assert_eq!(status, Some(3), "{logged}");
    assert!(logged.contains("node 4 was permanently removed from the cluster"), "{logged}");

    assert!(reports_key_file(&dev));
    assert_eq!(dev.json_of(&["node", "remove", "4", "--wiped"])["life"], "gone");
    assert!(!reports_key_file(&dev));
}

fn reports_key_file(dev: &Dev) -> bool {
    dev.json_of(&["status"])["security"]["warnings"].to_string().contains("may still have users.key")
}

#[test]
fn the_key_file_of_a_removed_machine_is_reported_until_it_is_rotated() {
    let dev = Dev::temporary(&["--nodes", "4", "--zones", "3", "--cores-per-node", "1"]);
    dev.json_of(&["node", "drain", "4", "--wait"]);
    assert!(!reports_key_file(&dev));
    dev.json_of(&["node", "remove", "4"]);
    assert!(dev.text_of(&["status"]).contains("user rotate-key-file"));
    dev.text_of(&["user", "rotate-key-file"]);
    assert!(!reports_key_file(&dev));
}

#[tokio::test]
async fn draining_all_machines_leaves_no_gap_in_the_archive() {
    let directory = data_directory();
    let archive = format!("url = \"file://{}/store\"", directory.path().display());
    fs::create_dir(directory.path().join("store")).unwrap();
    replace_all_machines(&directory.path().join("cluster"), &archive.parse().unwrap()).await;
}
