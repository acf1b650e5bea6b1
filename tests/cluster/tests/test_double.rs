//! `evenkeel dev` as a test double: `--listen`, `--ephemeral`, its disk footprint, and index reads without lag.

use evenkeel_client_core::Client;
use evenkeel_cluster_tests::cluster::read_toml;
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::ports::free_port;
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::{Cluster, Dev, Http, Router, Wait, binary, data_directory, native};
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

const TABLE: &str = "orders";
const INDEX: &str = "byState";

fn ephemeral(parent: &Path, listen: &str) -> Command {
    let mut command = binary::command(&["dev", "--ephemeral", "--nodes", "1", "--listen", listen]);
    command.env("TMPDIR", parent).current_dir(parent);
    command
}

fn entry_count(directory: &Path) -> usize {
    fs::read_dir(directory).expect("it exists").count()
}

/// Whether child processes inherit an ignored SIGHUP, as under `nohup`.
fn ignores_hangup() -> bool {
    Command::new("sh").args(["-c", "kill -HUP $$"]).status().expect("there is a shell").success()
}

#[tokio::test]
async fn an_ephemeral_cluster_leaves_nothing_behind() {
    let parent = data_directory();
    for name in ["INT", "TERM", "HUP", "KILL"] {
        let mut command = ephemeral(parent.path(), "127.0.0.2:0");
        let mut dev = ChildGuard::spawn(command.args((name == "KILL").then_some("--processes")));
        let line = dev.first_line();
        assert!(line.starts_with("ready: http://127.0.0.2:"), "{line}");
        let health = ["health", line["ready:".len()..].trim(), "--wait", "60"];
        assert_eq!(binary::printed(&health).await, "ready\n");
        assert_eq!(entry_count(parent.path()), 1);
        signal(name, dev.id());
        if name == "HUP" && ignores_hangup() {
            binary::printed(&health).await;
            signal("TERM", dev.id());
        }
        // This also waits for the nodes and the cleanup process, which share its standard error.
        assert_eq!(dev.until_exit().success(), name != "KILL");
        assert_eq!(entry_count(parent.path()), 0, "after SIG{name}");
        assert_eq!(binary::run(&health[..2]).await.status.code(), Some(1));
    }
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let failed = ephemeral(parent.path(), &occupied.local_addr().unwrap().to_string()).output().unwrap();
    assert_eq!((failed.status.code(), entry_count(parent.path())), (Some(1), 0), "{failed:?}");
}

#[tokio::test]
async fn nodes_listen_on_a_port_that_a_container_can_publish() {
    let port = free_port();
    let flags = format!("--nodes 1 --authentication enforce --listen 0.0.0.0 --node-port {port}");
    let flags: Vec<&str> = flags.split(' ').collect();
    let dev = Dev::temporary(&flags);
    let mut config = native::config(&dev.client_file());
    assert_eq!(config.seeds, [format!("127.0.0.1:{port}")]);
    // Published ports are forwarded to another address than the advertised one.
    config.seeds = vec![format!("127.0.0.2:{port}")];
    Client::connect(config).await.unwrap();

    let second = binary::command(&["dev", "--ephemeral", "--port", "0"]).args(flags).output().unwrap();
    assert!(String::from_utf8_lossy(&second.stderr).contains("choose another --node-port"), "{second:?}");
}

fn disk_usage(path: &Path) -> u64 {
    let own = fs::metadata(path).map_or(0, |found| found.blocks() * 512);
    own + fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| disk_usage(&entry.path()))
        .sum::<u64>()
}

fn key(id: &str) -> Value {
    json!({ "id": { "S": id } })
}

fn item(id: &str, state: &str) -> Value {
    json!({ "id": { "S": id }, "state": { "S": state } })
}

async fn create_indexed_table(http: &mut Http) {
    let mut table = create_table(TABLE, &[("id", "S")]);
    let definitions = table["AttributeDefinitions"].as_array_mut().expect("an array");
    definitions.push(json!({ "AttributeName": "state", "AttributeType": "S" }));
    table["GlobalSecondaryIndexes"] = json!([{
        "IndexName": INDEX,
        "KeySchema": [{ "AttributeName": "state", "KeyType": "HASH" }],
        "Projection": { "ProjectionType": "ALL" },
    }]);
    http.call("CreateTable", table).await;
    http.wait_until_active(TABLE).await;
}

/// Makes each kind of write, and reads the index immediately afterwards.
async fn check_index_reads(writer: &mut Http, reader: &mut Http, round: usize) {
    let [a, b, c] = ["a", "b", "c"].map(|name| format!("{name}{round}"));
    let update = json!({ "state": { "Value": { "S": "paid" } } });
    let put = |id| json!({ "Put": { "TableName": TABLE, "Item": item(id, "open") } });
    let delete = |id| json!({ "DeleteRequest": { "Key": key(id) } });
    let statement = format!("UPDATE {TABLE} SET state = 'open' WHERE id = '{a}'");
    let writes = [
        ("PutItem", json!({ "TableName": TABLE, "Item": item(&a, "open") }), 1),
        ("UpdateItem", json!({ "TableName": TABLE, "Key": key(&a), "AttributeUpdates": update }), 0),
        ("TransactWriteItems", json!({ "TransactItems": [put(&b), put(&c)] }), 2),
        ("ExecuteStatement", json!({ "Statement": statement }), 3),
        ("BatchWriteItem", json!({ "RequestItems": { TABLE: [delete(&a), delete(&b)] } }), 1),
        ("DeleteItem", json!({ "TableName": TABLE, "Key": key(&c) }), 0),
    ];
    let open = json!({ "state": { "ComparisonOperator": "EQ", "AttributeValueList": [{ "S": "open" }] } });
    let select = format!("SELECT * FROM {TABLE}.{INDEX} WHERE state = 'open'");
    let (read, request) = match round % 3 {
        0 => ("Query", json!({ "TableName": TABLE, "IndexName": INDEX, "KeyConditions": open })),
        1 => ("Scan", json!({ "TableName": TABLE, "IndexName": INDEX, "ScanFilter": open })),
        _ => ("ExecuteStatement", json!({ "Statement": select })),
    };
    for (write, body, expected) in writes {
        writer.call(write, body).await;
        let found = reader.call(read, request.clone()).await;
        assert_eq!(found["Items"].as_array().map(Vec::len), Some(expected), "{read} after {write}: {found}");
    }
}

#[tokio::test]
async fn index_reads_see_the_writes_of_other_routers_and_survive_a_restart() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let other = Router::start(directory.path());
    let (mut writer, mut reader) = (other.http().await, dev.http().await);
    create_indexed_table(&mut writer).await;
    for round in 0..6 {
        check_index_reads(&mut writer, &mut reader, round).await;
    }
    writer.put(TABLE, &item("last", "paid")).await;
    dev.kill();
    let dev = Dev::start(directory.path());
    let found = dev.http().await.call("Scan", json!({ "TableName": TABLE, "IndexName": INDEX })).await;
    assert_eq!(found["Items"], json!([item("last", "paid")]));
}

#[tokio::test]
async fn index_reads_see_earlier_writes_while_the_table_and_the_index_split() {
    let directory = data_directory();
    let cluster = Cluster::start(binary::evenkeel(), directory.path(), |node| {
        node["storage"].as_table_mut().unwrap().insert("partition_bytes_max".into(), (1 << 20).into());
    })
    .await;
    let overrides = [
        ("EVENKEEL__HTTP__LISTEN", "127.0.0.1:0"),
        ("EVENKEEL__ADMIN__LISTEN", "127.0.0.1:0"),
        ("EVENKEEL__CLUSTER__CONSISTENT_INDEX_READS", "true"),
    ];
    let router = Router::start_with(directory.path(), &overrides);
    let (mut writer, mut reader) = (cluster.http().await, router.http().await);
    create_indexed_table(&mut writer).await;
    let index = format!("{TABLE}:{INDEX}");
    let partition_counts = async || {
        let partitions = cluster.client.admin().partitions().await.unwrap();
        [TABLE, &index].map(|name| partitions.iter().filter(|partition| partition.table == name).count())
    };
    let before = partition_counts().await;
    // 1.2 MB per partition.
    for id in (0..12 * before[0]).map(|number| number.to_string()) {
        let mut large = item(&id, &id);
        large["padding"] = json!({ "S": "x".repeat(100_000) });
        writer.put(TABLE, &large).await;
    }
    let wait = Wait::new("the table and its index have split");
    while partition_counts().await.iter().zip(before).any(|(now, before)| *now <= before) {
        wait.check(&before);
        check_index_reads(&mut writer, &mut reader, 0).await;
    }
    // Only queries: a scan would need several pages.
    for round in (0..15).step_by(3) {
        check_index_reads(&mut writer, &mut reader, round).await;
    }
}

#[tokio::test]
async fn one_item_takes_little_disk_space_and_the_directory_opens_with_production_settings() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("id", "S")]).await;
    http.put(TABLE, &item("a", "open")).await;
    assert!(dev.stop().status.success());
    let bytes = disk_usage(directory.path());
    assert!(bytes < 5 << 20, "{bytes} bytes");
    // Earlier releases would reject these keys.
    let config = |file| read_toml(&directory.path().join(file));
    assert_eq!(config("router.toml")["cluster"].get("consistent_index_reads"), None);
    assert_eq!(config("node-1/node.toml")["storage"].get("sparse_files"), None);

    let dev = Dev::start_with(directory.path(), &["--preallocate", "--index-lag"]);
    assert_eq!(dev.http().await.get(TABLE, key("a")).await, item("a", "open"));
    drop(dev);

    let directory = data_directory();
    let _dev = Dev::start_with(directory.path(), &["--preallocate", "--nodes", "1"]);
    assert!(disk_usage(directory.path()) >= 8 << 20);
}
