//! Unpacks the stored data directories, and compares what a cluster holds with their expected items.

use crate::cluster::{change_file, node_file};
use crate::{Dev, Http, free_port};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_model::hex::Hex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

/// Where `dev` of that commit had its data, in the archive.
const DATA: &str = "evenkeel-data";

pub fn stored(commit: &str, file: &str) -> BufReader<File> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored").join(commit).join(file);
    BufReader::new(File::open(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

/// Unpacks an archive and gives its nodes free ports; returns the directory of the cluster.
pub fn unpack(archive: impl Read, to: &Path) -> PathBuf {
    let data = extract(archive, to);
    assign_free_ports(&data);
    data
}

pub fn extract(archive: impl Read, to: &Path) -> PathBuf {
    let decoder = ruzstd::decoding::StreamingDecoder::new(archive).expect("it is an archive");
    tar::Archive::new(decoder).unpack(to).expect("there is room for it");
    to.join(DATA)
}

/// Other clusters from the same archive may run beside this one: none may take another's node for its own.
pub fn assign_free_ports(data: &Path) {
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

pub fn expected(commit: &str) -> BTreeSet<String> {
    items_in(commit, "expected.jsonl.gz")
}

pub fn items_in(commit: &str, file: &str) -> BTreeSet<String> {
    let lines = BufReader::new(flate2::read::GzDecoder::new(stored(commit, file))).lines();
    let parse = |line: String| serde_json::from_str::<Value>(&line).expect("a line is JSON").to_string();
    lines.map(|line| parse(line.expect("it is compressed text"))).collect()
}

pub async fn found(dev: &Dev) -> BTreeSet<String> {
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
pub async fn items_of(http: &mut Http, table: &str, called: &str) -> BTreeSet<String> {
    scanned(http, json!({ "TableName": table, "ConsistentRead": true }), called).await
}

pub async fn scanned(http: &mut Http, scan: Value, called: &str) -> BTreeSet<String> {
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
pub fn assert_same(found: &BTreeSet<String>, expected: &BTreeSet<String>, when: &str) {
    let (missing, more) = (expected.difference(found), found.difference(expected));
    let first = (missing.clone().next(), more.clone().next());
    assert!(
        first == (None, None),
        "{when}: {} missing, {} too many: {first:?}",
        missing.count(),
        more.count()
    );
}

/// All files below a directory, with what is in them.
pub fn content(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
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
