//! `evenkeel migrate` from and to an endpoint with DynamoDB's empty pages, trimming, throttles and limits.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::migration::{CUTOVER, command, expect, has_ttl, items, start};
use evenkeel_cluster_tests::aws_proxy::AwsProxy;
use evenkeel_cluster_tests::{Dev, Http, Random, data_directory};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const TABLES: [&str; 2] = ["orders", "payments"];
/// A name that `serde_json::Value` reserves.
const KEY: &str = "$serde_json::private::RawValue";

struct Sides {
    proxy: AwsProxy,
    _old: Dev,
    new: Dev,
    /// Direct connections to the old and the new cluster.
    http: [Http; 2],
    directory: TempDir,
    random: Random,
}

impl Sides {
    async fn start() -> Sides {
        let (old, new, random) = (start(), start(), Random::from_environment());
        let mut http = [old.http().await, new.http().await];
        for table in TABLES {
            http[0].create_table(table, &[(KEY, "N")]).await;
            old.text_of(&["table", "ttl", table, "expires"]);
            old.text_of(&["table", "stream", table, "new-image"]);
        }
        old.text_of(&["table", "index", "add", TABLES[0], "byState=state"]);
        let proxy = AwsProxy::start(old.address(), random.clone());
        Sides { proxy, _old: old, new, http, directory: data_directory(), random }
    }

    fn there(&self, flags: &str) -> Command {
        let line = format!(
            "migrate --from http://{} --to http://{} {flags}",
            self.proxy.address,
            self.new.address()
        );
        let mut command = command(self.directory.path(), &line);
        command.env("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", format!("http://{}", self.proxy.streams_address));
        command
    }

    fn back(&self, flags: &str) -> Command {
        let line = format!(
            "migrate --from http://{} --to http://{} {flags}",
            self.new.address(),
            self.proxy.address
        );
        command(self.directory.path(), &line)
    }

    /// Overwrites and deletes a few keys of both tables, ending with a put.
    async fn write(&mut self, side: usize, count: usize) {
        for table in TABLES {
            for remaining in (0..count).rev() {
                let mut item = json!({KEY: {"N": self.random.below(6).to_string()}});
                if remaining % 4 == 3 {
                    self.http[side].call("DeleteItem", json!({"TableName": table, "Key": item})).await;
                } else {
                    item["map"] = json!({"M": {KEY: {"N": self.random.draw().to_string()}}});
                    self.http[side].put(table, &item).await;
                }
            }
        }
    }

    async fn assert_equal(&mut self) {
        for table in TABLES {
            assert_eq!(items(&mut self.http[0], table).await, items(&mut self.http[1], table).await);
        }
    }

    /// The provisioned read capacity of the new table and its index.
    async fn capacity(&mut self) -> [Value; 2] {
        let table = &self.http[1].call("DescribeTable", json!({"TableName": TABLES[0]})).await["Table"];
        [table, &table["GlobalSecondaryIndexes"][0]]
            .map(|part| part["ProvisionedThroughput"]["ReadCapacityUnits"].clone())
    }
}

#[tokio::test]
async fn a_seeded_migration_succeeds_exactly_when_the_tables_end_equal() {
    let mut sides = Sides::start().await;
    sides.write(0, 20).await;
    sides.proxy.behaviour().empty_pages = 20 + sides.random.below(81);
    expect(sides.there("--once"), 0, &["in sync"]);
    sides.assert_equal().await;

    // The stream never shows this writer.
    sides.proxy.behaviour().empty_pages = u64::MAX;
    sides.write(0, 1).await;
    let cutover = sides.there(CUTOVER);
    let cutover = std::thread::spawn(|| expect(cutover, 1, &["still being written"]));
    while !cutover.is_finished() {
        sides.write(0, 1).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cutover.join().unwrap();

    sides.proxy.behaviour().empty_pages = 20 + sides.random.below(81);
    let mut flags = format!("{CUTOVER} {}", ["", "--close-stream"][sides.random.below(2) as usize]);
    if sides.random.below(2) == 0 {
        sides.proxy.behaviour().is_trimmed = true;
        expect(sides.there(CUTOVER), 1, &["changes may be missing"]);
        sides.proxy.behaviour().is_trimmed = false;
        flags += " --overwrite";
    }
    expect(sides.there(&flags), 0, &["cut over: point"]);
    sides.assert_equal().await;
}

#[tokio::test]
async fn all_tables_are_cut_over_together_whatever_settings_are_rejected() {
    let mut sides = Sides::start().await;
    let units = |units: u32| json!({"ReadCapacityUnits": units, "WriteCapacityUnits": units});
    let provision = json!({
        "TableName": TABLES[0], "BillingMode": "PROVISIONED", "ProvisionedThroughput": units(5),
        "GlobalSecondaryIndexUpdates": [{"Update": {"IndexName": "byState", "ProvisionedThroughput": units(7)}}],
    });
    sides.http[0].call("UpdateTable", provision).await;
    sides.write(0, 5).await;
    expect(sides.there("--once"), 0, &[]);
    assert_eq!(sides.capacity().await, [0, 0]);
    expect(sides.there(&format!("{CUTOVER} --close-stream")), 0, &["moved TTL"]);
    assert_eq!(sides.capacity().await, [5, 7]);

    sides.proxy.behaviour().busy_table = Some(TABLES[1]);
    expect(sides.back(CUTOVER), 1, &["ResourceInUseException"]);
    sides.proxy.behaviour().busy_table = None;
    sides.write(1, 5).await;
    expect(
        sides.back(CUTOVER),
        1,
        &["orders: resume", "orders: ttl is not copied", "The tables are cut over"],
    );
    sides.assert_equal().await;

    sides.proxy.behaviour().ttl_changed.clear();
    sides.write(0, 1).await;
    expect(sides.back(CUTOVER), 0, &["already cut over", "moved TTL"]);
    assert!(has_ttl(&mut sides.http[0]).await);
    sides.write(1, 1).await;
    expect(sides.back(CUTOVER), 1, &["orders, payments has changed since the cut-over"]);
}
