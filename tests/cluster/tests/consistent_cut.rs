//! What comes back from an archive whose partitions end at different times.

use evenkeel_cluster_tests::binary::{self, printed};
use evenkeel_cluster_tests::cluster::{cluster_id, node_file, until_lag_at_most};
use evenkeel_cluster_tests::{Cluster, Dev, HANG_TIMEOUT, Http, data_directory, until};
use serde_json::{Value, json};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

fn item(key: u32) -> Value {
    json!({ "k": { "N": key.to_string() } })
}

/// A cluster that archives only on request, apart from its first watermarks.
async fn start(data: &Path, tables: &[&str]) -> (Cluster, Http) {
    let section = format!("url = \"file://{}/archive\"\ninterval_seconds = 400\n", data.display());
    let change = |node: &mut toml::Table| {
        node.insert("archive".to_owned(), section.parse::<toml::Table>().expect("it is TOML").into());
    };
    let cluster = Cluster::start(binary::evenkeel(), data, change).await;
    let mut http = cluster.http().await;
    for table in tables {
        http.create_table(table, &[("k", "N")]).await;
    }
    until!(data.join("archive").join(cluster_id(data)).join("watermark").exists());
    (cluster, http)
}

async fn pay(http: &mut Http, keys: Range<u32>) {
    for key in keys {
        let puts =
            ["orders", "payments"].map(|table| json!({ "Put": { "TableName": table, "Item": item(key) } }));
        let body = json!({ "TransactItems": puts });
        until!(
            answer = http.try_call("TransactWriteItems", &body).await.expect("the router runs"),
            answer.status.is_success()
        );
    }
}

async fn archive(cluster: &Cluster, table: &str) {
    cluster.client.within(HANG_TIMEOUT).cut_table(table, None).await.expect("the store works");
}

/// Undoes the later uploads of one table and of all watermarks, as if they had never arrived. When a shard happens to upload
/// thus has no effect on a test.
struct StalledUploads {
    folders: [PathBuf; 2],
    objects: Vec<(PathBuf, Vec<u8>)>,
}

fn objects_in(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| objects_in(&entry.path())).collect(),
        Err(_) => fs::read(path).into_iter().map(|bytes| (path.to_owned(), bytes)).collect(),
    }
}

impl StalledUploads {
    async fn begin(cluster: &Cluster, table: &str) -> StalledUploads {
        let id = cluster.client.within(HANG_TIMEOUT).describe_table(table).await.expect("it exists").id.0;
        let root = cluster.data.join("archive").join(cluster_id(&cluster.data));
        let folders = [root.join("watermark"), root.join(format!("t/{id:016x}"))];
        StalledUploads { objects: folders.iter().flat_map(|folder| objects_in(folder)).collect(), folders }
    }

    fn end(self) {
        for (path, _) in self.folders.iter().flat_map(|folder| objects_in(folder)) {
            fs::remove_file(path).expect("the cluster has stopped");
        }
        self.objects
            .iter()
            .for_each(|(path, bytes)| fs::write(path, bytes).expect("its folder is still there"));
    }
}

/// Runs `restore cluster`, or `recover` from node 1, into a new cluster. Returns its notes and the tables' item counts.
async fn rebuild(old: &Path, command: &[&str], tables: &[&str]) -> (String, Vec<u64>) {
    let new = data_directory();
    let dev = Dev::start_with(new.path(), &["--nodes", "1"]);
    let mut arguments = vec![
        format!("--config={}", node_file(old, 1).display()),
        format!("--target-config={}", node_file(new.path(), 1).display()),
        "--without-users".to_owned(),
        "--output=json".to_owned(),
    ];
    let target = new.path().display();
    arguments.extend(match command[0] {
        "recover" => {
            [format!("--data={}/node-1", old.display()), format!("--into={target}"), "--yes".to_owned()]
        }
        _ => ["--from".to_owned(), cluster_id(old), format!("--cluster={target}")],
    });
    let arguments: Vec<&str> = command.iter().copied().chain(arguments.iter().map(String::as_str)).collect();
    let result: Value = serde_json::from_str(&printed(&arguments).await).expect("it is JSON");
    let (mut http, mut counts) = (dev.http().await, Vec::new());
    for table in tables {
        counts.push(http.count(table).await);
    }
    (result["notes"].to_string(), counts)
}

#[tokio::test]
async fn a_lagging_survivor_and_a_newer_backup_of_one_table_give_whole_transactions() {
    let (directory, tables) = (data_directory(), ["orders", "payments", "plain"]);
    let (mut cluster, mut http) = start(directory.path(), &tables).await;
    pay(&mut http, 0..5).await;
    until_lag_at_most(&cluster.client, 0).await;
    cluster.kill(0).await;
    let stalled = StalledUploads::begin(&cluster, "payments").await;
    pay(&mut http, 5..15).await;
    http.put_all("plain", (0..7).map(item)).await;
    archive(&cluster, "orders").await;
    archive(&cluster, "plain").await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    stalled.end();

    let (notes, counts) = rebuild(directory.path(), &["recover"], &tables).await;
    assert!(counts == [5, 5, 7] && notes.contains("table orders: the archived writes"), "{counts:?} {notes}");
    assert_eq!(rebuild(directory.path(), &["recover", "--salvage"], &tables).await.1, [15, 5, 7]);
}

#[tokio::test]
async fn an_orderly_stop_flushes_the_archive_and_a_later_loss_brings_back_a_table_that_was_copied_and_deleted()
 {
    let directory = data_directory();
    let (data, program) = (directory.path(), binary::evenkeel());
    let (mut cluster, mut http) = start(data, &["source"]).await;
    http.put_all("source", (0..25).map(item)).await;
    archive(&cluster, "source").await;
    http.put_all("source", (25..50).map(item)).await;
    for node in 0..3 {
        cluster.stop(node).await;
    }
    assert_eq!(rebuild(data, &["restore", "cluster"], &["source"]).await.1, [50]);

    cluster.kill_and_restart_all(program).await;
    let mut http = cluster.http().await;
    http.create_table("copy", &[("k", "N")]).await;
    let stalled = StalledUploads::begin(&cluster, "copy").await;
    http.put_all("copy", (0..50).map(item)).await;
    http.delete_table("source").await;
    for node in 0..3 {
        cluster.stop(node).await;
    }
    stalled.end();
    let (notes, counts) = rebuild(data, &["restore", "cluster"], &["source", "copy"]).await;
    assert_eq!(counts, [50, 0], "{notes}");
    assert!(notes.contains("source was deleted after"), "{notes}");
}
