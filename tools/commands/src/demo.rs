//! `evenkeel dev --demo`: a timed end-to-end walkthrough on a temporary cluster.
//!
//! Every step checks its result, and the first failure ends the demo.

use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::announce;
use crate::signals::waiting_runtime;
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_http::{Connections, Endpoint};
use evenkeel_local::{EphemeralDirectory, LocalCluster, LocalConfig, LocalError};
use evenkeel_model::{AttributeValue, Attributes, Number};
use serde_json::{Value, json};
use std::fmt::Display;
use std::path::Path;
use std::time::{Duration, Instant};

const TABLE: &str = "voyages";
const SHIP: &str = "Evenkeel";
const NATIVE: &str = "native client";
const ITEMS: u64 = 50;
/// How long a table may take from CREATING to ACTIVE.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints each step when it is done, with its time.
struct Steps {
    last: Instant,
}

impl Steps {
    fn done(&mut self, text: impl Display) {
        let took = self.last.elapsed();
        announce(format_args!("{:>9.2} ms  {text}", took.as_secs_f64() * 1000.0));
        self.last = Instant::now();
    }
}

pub fn run(mut config: LocalConfig) -> Result<(), CommandError> {
    let began = Instant::now();
    let directory = temporary_directory()?;
    config.data = directory.data();
    let runtime = waiting_runtime().context(SETUP)?;
    let mut steps = Steps { last: began };
    announce(format_args!("a cluster in {}", config.data.display()));

    let start = || LocalCluster::start(config.clone());
    let cluster = start()?;
    steps.done(format_args!(
        "{} nodes and a router started; the DynamoDB API listens on http://{}",
        cluster.node_count(),
        cluster.endpoint()
    ));
    evenkeel_tasks::block_on(&runtime, write_and_read(&cluster, &mut steps))?;
    cluster.stop()?;
    steps.done("cluster stopped");
    let cluster = start()?;
    steps.done("cluster restarted and recovered from the WAL");
    evenkeel_tasks::block_on(&runtime, read_again(&cluster, &mut steps))?;
    cluster.stop()?;
    steps.done("cluster stopped");
    announce(format_args!("done in {:.2} s", began.elapsed().as_secs_f64()));
    Ok(())
}

/// A temporary directory, on a disk if possible: in the working directory if the system's default is in memory.
fn temporary_directory() -> Result<EphemeralDirectory, LocalError> {
    let system = std::env::temp_dir();
    if evenkeel_node::is_memory_backed(&system)
        && let Ok(directory) = EphemeralDirectory::create_in(Path::new("."))
    {
        return Ok(directory);
    }
    EphemeralDirectory::create_in(&system)
}

async fn native_client(file: &Path) -> Result<Client, CommandError> {
    Client::connect(ClientConfig::from_file(file)?).await.context(NATIVE)
}

async fn write_and_read(cluster: &LocalCluster, steps: &mut Steps) -> Result<(), CommandError> {
    let http = Connections::open(Endpoint::plain(cluster.endpoint()), 1).await?;
    http.manage("CreateTable", &create_table()).await?;
    wait_until_active(&http).await?;
    steps.done(format_args!("HTTP: table {TABLE} created, and ACTIVE"));

    for leg in 0..ITEMS {
        http.manage("PutItem", &json!({"TableName": TABLE, "Item": http_item(leg)})).await?;
    }
    steps.done(format_args!("HTTP: {ITEMS} items put one after another, each durable when acknowledged"));
    read_over_http(&http, ITEMS, steps).await?;

    let client = native_client(&cluster.client_file()).await?;
    steps.done("native client connected over QUIC");
    for leg in ITEMS..2 * ITEMS {
        client.put(TABLE, native_item(leg)).await.context(NATIVE)?;
    }
    steps.done(format_args!("native: {ITEMS} items put one after another, each durable when acknowledged"));
    read_natively(&client, 2 * ITEMS, steps).await?;
    client.close().await;
    Ok(())
}

async fn read_again(cluster: &LocalCluster, steps: &mut Steps) -> Result<(), CommandError> {
    let http = Connections::open(Endpoint::plain(cluster.endpoint()), 1).await?;
    read_over_http(&http, 2 * ITEMS, steps).await?;
    let client = native_client(&cluster.client_file()).await?;
    read_natively(&client, 2 * ITEMS, steps).await?;
    client.close().await;
    Ok(())
}

fn create_table() -> Value {
    json!({
        "TableName": TABLE,
        "AttributeDefinitions": [
            {"AttributeName": "ship", "AttributeType": "S"},
            {"AttributeName": "leg", "AttributeType": "N"},
        ],
        "KeySchema": [
            {"AttributeName": "ship", "KeyType": "HASH"},
            {"AttributeName": "leg", "KeyType": "RANGE"},
        ],
        "BillingMode": "PAY_PER_REQUEST",
    })
}

async fn wait_until_active(http: &Connections) -> Result<(), CommandError> {
    let deadline = Instant::now() + ACTIVE_TIMEOUT;
    loop {
        let described = http.manage("DescribeTable", &json!({"TableName": TABLE})).await?;
        let status = &described["Table"]["TableStatus"];
        if status == "ACTIVE" || Instant::now() > deadline {
            return check("DescribeTable", &json!("ACTIVE"), status);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn cargo(leg: u64) -> String {
    format!("cargo of leg {leg}")
}

fn http_item(leg: u64) -> Value {
    json!({"ship": {"S": SHIP}, "leg": {"N": leg.to_string()}, "cargo": {"S": cargo(leg)}})
}

fn native_key(leg: u64) -> Attributes {
    let number = AttributeValue::N(Number::from(leg));
    Attributes::from_iter([("ship", AttributeValue::S(SHIP.to_owned())), ("leg", number)])
}

fn native_item(leg: u64) -> Attributes {
    let attributes = native_key(leg);
    let own = attributes.iter().map(|attribute| (attribute.name.clone(), attribute.value.clone()));
    own.chain([("cargo".to_owned(), AttributeValue::S(cargo(leg)))]).collect()
}

async fn read_over_http(http: &Connections, legs: u64, steps: &mut Steps) -> Result<(), CommandError> {
    let leg = legs / 2;
    let key = json!({"ship": {"S": SHIP}, "leg": {"N": leg.to_string()}});
    let got =
        http.manage("GetItem", &json!({"TableName": TABLE, "Key": key, "ConsistentRead": true})).await?;
    check("GetItem", &http_item(leg), &got["Item"])?;
    steps.done(format_args!("HTTP: item {leg} read back"));
    let query = json!({
        "TableName": TABLE,
        "KeyConditionExpression": "ship = :ship AND leg >= :first",
        "ExpressionAttributeValues": {":ship": {"S": SHIP}, ":first": {"N": "10"}},
        "ScanIndexForward": false,
    });
    let got = http.manage("Query", &query).await?;
    let expected: Vec<Value> = (10..legs).rev().map(http_item).collect();
    check("Query", &Value::Array(expected), &got["Items"])?;
    steps
        .done(format_args!("HTTP: {} items queried from the last to the first, in numeric order", legs - 10));
    Ok(())
}

async fn read_natively(client: &Client, legs: u64, steps: &mut Steps) -> Result<(), CommandError> {
    let leg = legs - 1;
    let got = client.get(TABLE, native_key(leg)).await.context(NATIVE)?;
    check_native("native get", Some(&native_item(leg)), got.as_ref())?;
    steps.done(format_args!("native: item {leg} read back"));
    let mut seen = 0;
    let mut after = None;
    loop {
        let page = client.scan(TABLE, None, after.as_ref()).await.context(NATIVE)?;
        seen += page.items.len() as u64;
        after = page.after;
        if after.is_none() {
            break;
        }
    }
    check("native scan", &json!(legs), &json!(seen))?;
    steps.done(format_args!("native: {seen} items scanned"));
    Ok(())
}

fn check(what: &'static str, expected: &Value, found: &Value) -> Result<(), CommandError> {
    if expected == found {
        return Ok(());
    }
    Err(failure!("{what}: expected {expected}, found {found}"))
}

fn check_native(
    what: &'static str,
    expected: Option<&Attributes>,
    found: Option<&Attributes>,
) -> Result<(), CommandError> {
    if expected == found {
        return Ok(());
    }
    Err(failure!("{what}: expected {expected:?}, found {found:?}"))
}
