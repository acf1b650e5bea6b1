//! Replaces all three machines of a cluster as the manual says, and restores to a time before that.

use crate::archive::{TABLE, restorable};
use crate::binary::{self, printed};
use crate::cluster::{change_file, node_file, write_joining_node};
use crate::processes::ChildGuard;
use crate::{Cluster, Http, until};
use serde_json::{Value, json};
use std::path::Path;
use toml::Table;

/// Together more than the 4 MiB of log beyond which a new replica starts from a snapshot.
const ITEM_COUNT: usize = 48;
const ITEM_BYTES: usize = 100_000;

/// Starts the successor of one of the first three nodes, in its zone. Returns it with its address.
pub fn add_successor(data: &Path, predecessor: u32) -> (ChildGuard, String) {
    let (file, port) = write_joining_node(data, predecessor + 3, predecessor);
    let node = ChildGuard::server("node", &file, &[]);
    node.until_ready();
    (node, format!("127.0.0.1:{port}"))
}

async fn write(http: &mut Http, version: &str) {
    let text = version.repeat(ITEM_BYTES);
    for line in 0..ITEM_COUNT {
        let item = json!({ "id": { "S": "one" }, "line": { "N": line.to_string() }, "text": { "S": text } });
        http.put(TABLE, &item).await;
    }
}

async fn assert_has(http: &mut Http, table: &str, version: &str) {
    let (items, _) = http.pages("Scan", json!({ "TableName": table })).await;
    let is_right = |item: &&Value| item["text"]["S"] == version.repeat(ITEM_BYTES);
    assert_eq!((items.len(), items.iter().filter(is_right).count()), (ITEM_COUNT, ITEM_COUNT), "{table}");
}

/// `archive` is the nodes' and the router's section. Its upload interval must be longer than the test.
pub async fn replace_all_machines(data: &Path, archive: &Table) {
    let set_archive = |file: &mut Table| drop(file.insert("archive".to_owned(), archive.clone().into()));
    let mut cluster = Cluster::start(binary::evenkeel(), data, set_archive).await;
    cluster.stop(3).await;
    change_file(&data.join("router.toml"), set_archive);
    cluster.respawn(3, binary::evenkeel()).await;
    let client_file = data.join("client.toml");
    let run = async |line: &str| {
        let cluster = ["--cluster", client_file.to_str().expect("the path is text")];
        printed(&Vec::from_iter(line.split(' ').chain(cluster))).await
    };
    let http = &mut cluster.http().await;
    http.create_table(TABLE, &[("id", "S"), ("line", "N")]).await;
    run(&format!("table recovery {TABLE} 35")).await;
    write(http, "a").await;
    let archived = restorable(http).await;
    // Only the drain causes an upload of these.
    write(http, "b").await;

    let (_successors, seeds): (Vec<_>, Vec<_>) = (1..=3).map(|id| add_successor(data, id)).unzip();
    until!(list = run("node list").await, list.matches(" up ").count() == 6);
    let drained = run("node drain 1 2 3 --wait").await;
    assert_eq!(drained.matches("is drained and can be shut down").count(), 3, "{drained}");
    for at in 0..3 {
        cluster.kill(at).await;
    }
    change_file(&client_file, |file| file["seeds"] = seeds.into());

    let restore =
        json!({ "SourceTableName": TABLE, "TargetTableName": "before", "RestoreDateTime": archived });
    http.call("RestoreTableToPointInTime", restore).await;
    run(&format!("restore table {TABLE} after")).await;
    http.wait_until_active("before").await;
    assert_has(http, "before", "a").await;
    assert_has(http, "after", "b").await;
    let status: Value = serde_json::from_str(&run("status --json").await).expect("it is JSON");
    let table = status["restorable"].as_array().into_iter().flatten().find(|table| table["table"] == TABLE);
    assert_eq!(table.map(|table| &table["gaps"]), Some(&json!([])), "{status}");
    let config = node_file(data, 4);
    printed(&["archive", "verify", "--config", config.to_str().expect("the path is text")]).await;
}
