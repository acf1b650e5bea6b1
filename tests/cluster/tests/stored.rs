//! On-disk compatibility: older data directories open intact, and a newer one is left untouched.
//!
//! `stored/COMMIT/` holds the directory of that commit's `evenkeel dev` after a kill or a graceful stop, an access key,
//! and the expected content: one item per line, with bytes as `{"hex": …}` and sets sorted.

mod configuration;
mod features;
mod global;
mod orders;
mod recovery;
mod regions;
mod stuck;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::cluster::{change_file, node_file};
use evenkeel_cluster_tests::http::{list_tables, now_s};
use evenkeel_cluster_tests::{Dev, Http, binary, data_directory, free_port};
use evenkeel_model::hex::Hex;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

/// Where `dev` of that commit had its data, in the archive.
const DATA: &str = "evenkeel-data";

fn stored(commit: &str, file: &str) -> BufReader<File> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored").join(commit).join(file);
    BufReader::new(File::open(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

/// Unpacks an archive and gives its nodes free ports; returns the directory of the cluster.
fn unpack(archive: impl Read, to: &Path) -> PathBuf {
    let data = extract(archive, to);
    assign_free_ports(&data);
    data
}

fn extract(archive: impl Read, to: &Path) -> PathBuf {
    let decoder = ruzstd::decoding::StreamingDecoder::new(archive).expect("it is an archive");
    tar::Archive::new(decoder).unpack(to).expect("there is room for it");
    to.join(DATA)
}

/// Other clusters from the same archive may run beside this one: none may take another's node for its own.
fn assign_free_ports(data: &Path) {
    let ids = (1..).take_while(|id| node_file(data, *id).exists());
    let ports: Vec<_> = ids.clone().map(|_| free_port()).collect();
    for id in ids {
        change_file(&node_file(data, id), |configuration| {
            let nodes = configuration["cluster"]["nodes"].as_array_mut().expect("a list of nodes");
            assert_eq!(nodes.len(), ports.len());
            for (node, &port) in nodes.iter_mut().zip(&ports) {
                node.as_table_mut().expect("a node").insert("port".to_owned(), i64::from(port).into());
            }
        });
    }
}

fn expected(commit: &str) -> BTreeSet<String> {
    items_in(commit, "expected.jsonl.gz")
}

fn items_in(commit: &str, file: &str) -> BTreeSet<String> {
    let lines = BufReader::new(flate2::read::GzDecoder::new(stored(commit, file))).lines();
    let parse = |line: String| serde_json::from_str::<Value>(&line).expect("a line is JSON").to_string();
    lines.map(|line| parse(line.expect("it is compressed text"))).collect()
}

async fn found(dev: &Dev) -> BTreeSet<String> {
    let mut http = dev.http().await;
    let listed = http.call("ListTables", json!({})).await;
    let mut found = BTreeSet::new();
    for table in listed["TableNames"].as_array().expect("a list of names") {
        let table = table.as_str().expect("a name");
        found.append(&mut items_of(&mut http, table, table).await);
    }
    found
}

/// Every item of a table, as text that calls the table so.
async fn items_of(http: &mut Http, table: &str, called: &str) -> BTreeSet<String> {
    scanned(http, json!({ "TableName": table, "ConsistentRead": true }), called).await
}

async fn scanned(http: &mut Http, scan: Value, called: &str) -> BTreeSet<String> {
    let (items, _) = http.pages("Scan", scan).await;
    let mut found = BTreeSet::new();
    for item in items {
        let attributes = item.as_object().expect("an item").iter();
        let item: Value = attributes.map(|(name, value)| (name.clone(), to_stored(value))).collect();
        assert!(found.insert(json!({ "table": called, "item": item }).to_string()), "twice: {item}");
    }
    found
}

/// An attribute value of DynamoDB's JSON in the notation of what is stored.
fn to_stored(typed: &Value) -> Value {
    let (kind, value) = typed.as_object().and_then(|typed| typed.iter().next()).expect("one type, one value");
    let each = |of: fn(&Value) -> Value| -> Vec<Value> {
        value.as_array().expect("a list").iter().map(of).collect()
    };
    let sorted = |mut values: Vec<Value>| {
        values.sort_by_key(Value::to_string);
        Value::Array(values)
    };
    let value = match kind.as_str() {
        "B" => bytes(value),
        "BS" => sorted(each(bytes)),
        "SS" | "NS" => sorted(each(Value::clone)),
        "L" => Value::Array(each(to_stored)),
        "M" => {
            value.as_object().expect("a map").iter().map(|(name, of)| (name.clone(), to_stored(of))).collect()
        }
        _ => value.clone(),
    };
    json!({ kind: value })
}

fn bytes(value: &Value) -> Value {
    let bytes = BASE64.decode(value.as_str().expect("text")).expect("it is base64");
    json!({ "hex": Hex(&bytes).to_string() })
}

/// Prints only the difference.
fn assert_same(found: &BTreeSet<String>, expected: &BTreeSet<String>, when: &str) {
    let (missing, more) = (expected.difference(found), found.difference(expected));
    let first = (missing.clone().next(), more.clone().next());
    assert!(
        first == (None, None),
        "{when}: {} missing, {} too many: {first:?}",
        missing.count(),
        more.count()
    );
}

/// The access key that was made in the cluster.
fn access_key(commit: &str) -> AccessKey {
    let mut text = String::new();
    stored(commit, "user.txt").read_to_string(&mut text).expect("it is text");
    let field = |name: &str| {
        let value = text.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).to_owned()
    };
    AccessKey { id: field("AccessKeyId"), secret: field("SecretAccessKey").into() }
}

async fn opens_intact(commit: &str, archive: &str) {
    opens_intact_and(commit, archive, async |_| ()).await;
}

/// Checks the items before and after a kill, then runs `check`, which may change them, then checks the access key.
async fn opens_intact_and(commit: &str, archive: &str, check: impl AsyncFnOnce(&mut Http)) {
    let directory = data_directory();
    let data = unpack(stored(commit, archive), directory.path());
    let expected = expected(commit);
    assert!(!expected.is_empty());
    configuration::check_files(&data).await;
    let dev = Dev::start(&data);
    assert_same(&found(&dev).await, &expected, "at the first start");
    dev.kill();
    let dev = Dev::start(&data);
    assert_same(&found(&dev).await, &expected, "after it was killed");
    check(&mut dev.http().await).await;
    assert_eq!(dev.stop().status.code(), Some(0));
    let dev = Dev::start_with(&data, &["--authentication", "enforce"]);
    let listed = list_tables(&mut dev.http().await, &access_key(commit), None, now_s()).await;
    assert_eq!(listed.status, StatusCode::OK, "{}", listed.text());
}

#[tokio::test]
async fn data_of_44672fb_opens_after_a_clean_stop() {
    opens_intact("44672fb", "stopped.tar.zst").await;
}

#[tokio::test]
async fn data_of_44672fb_opens_after_a_kill() {
    opens_intact("44672fb", "killed.tar.zst").await;
}

#[tokio::test]
async fn data_of_412d0969_opens_after_a_kill_with_indexes_and_backup() {
    opens_intact_and("412d0969", "killed.tar.zst", orders::check_features).await;
}

#[tokio::test]
async fn encrypted_data_of_412d0969_opens_with_indexes_and_backup() {
    opens_intact_and("412d0969-encrypted", "killed.tar.zst", orders::check_features).await;
}

/// Its table `compacting` is in the middle of a compaction, `folding` in the middle of a fold, and `packed` has packed rows.
#[tokio::test]
async fn data_of_580c4158_opens_after_a_kill_with_runs_and_packed_rows() {
    opens_intact_and("580c4158", "killed.tar.zst", orders::check_features).await;
}

#[tokio::test]
async fn data_of_583b6268_opens_after_a_kill_with_compact_items_and_a_vector_index() {
    opens_with_vector_index("583b6268").await;
}

#[tokio::test]
async fn data_of_403cd2e3_opens_after_a_kill() {
    opens_with_vector_index("403cd2e3").await;
}

/// The data has compact items, and a vector index whose last changes are only in the WAL.
async fn opens_with_vector_index(commit: &str) {
    opens_intact_and(commit, "killed.tar.zst", async |http| {
        orders::check_features(http).await;
        let vector = [901, 5, 3, 1, 6, 4, 2, 0].map(|element| json!({ "N": element.to_string() }));
        let search = json!({
            "TableName": "vectors", "IndexName": "near", "SearchVector": vector, "TopK": 1,
            "SearchConditionExpression": "pk = :pk", "ExpressionAttributeValues": { ":pk": { "S": "c1" } },
        });
        let found = http.call("SearchVectors", search).await;
        assert_eq!(found["SearchResults"][0]["Item"]["sk"], json!({ "S": "00901" }), "{found}");
    })
    .await;
}

#[test]
fn nodes_with_changed_ports_are_reachable_as_soon_as_dev_is_ready() {
    let directory = data_directory();
    let data = unpack(stored("44672fb", "stopped.tar.zst"), directory.path());
    for arguments in [&[][..], &["--processes"], &[]] {
        assign_free_ports(&data);
        let dev = Dev::start_with(&data, arguments);
        let nodes = dev.json_of(&["node", "versions"]);
        assert!((0..3).all(|index| nodes[index]["program"].is_string()), "{nodes}");
        dev.stop();
    }
}

/// All files below a directory, with what is in them.
fn content(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("it is there") {
        let path = entry.expect("it can be listed").path();
        if path.is_dir() {
            found.extend(content(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).expect("it can be read"));
        }
    }
    found
}

#[test]
fn data_in_a_newer_format_is_rejected_and_untouched() {
    let directory = data_directory();
    assert_eq!(Dev::start(directory.path()).stop().status.code(), Some(0));
    let node = directory.path().join("node-1");
    let store = node.join("data/store.toml");
    let closed = fs::read_to_string(&store).expect("every node has one") + "format = 2\n";
    fs::write(&store, closed).expect("it is ours");
    let before = content(&node);
    let started = binary::command(&["node", "--config"]).arg(node.join("node.toml")).output();
    let started = started.expect("the binary starts");
    let logged = String::from_utf8_lossy(&started.stderr);
    assert_eq!(started.status.code(), Some(1), "{logged}");
    assert!(logged.contains("was written by a later version of Evenkeel, in format 2"), "{logged}");
    assert!(content(&node) == before, "it has changed something");
}
