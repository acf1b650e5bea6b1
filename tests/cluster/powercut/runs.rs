//! A table that is large enough for sorted runs. It is loaded before the recording, which so stays short.

use crate::workload::TABLE;
use crate::{Failure, NODE};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use evenkeel_cluster_tests::{Dev, Random};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;

const PREFIX: &str = "preloaded";
const ITEM_BYTES: usize = 1200;
const LOADERS: u64 = 4;
/// A loader's items between two checks for runs.
const ITEMS_PER_ROUND: u64 = 500;
/// About three times what is needed.
const ITEMS_MAX: u64 = 350_000;
/// With these, the recorded flushes soon start a fold.
const RUNS_MIN: u64 = 3;

/// The data of a stopped node whose table has runs.
pub struct Preloaded {
    pub directory: TempDir,
    items: u64,
}

impl Preloaded {
    pub async fn new(parent: &str, flags: &[&str]) -> Result<Preloaded, Failure> {
        let (directory, mut items) = (tempfile::tempdir_in(parent)?, 0);
        let dev = Dev::start_with(directory.path(), &[&NODE, flags].concat());
        dev.http().await.create_table(TABLE, &[("pk", "S")]).await;
        while run_count(&dev) < RUNS_MIN {
            if items > ITEMS_MAX {
                return Err(format!("{items} items did not produce {RUNS_MIN} sorted runs").into());
            }
            let mut loaders = JoinSet::new();
            for _ in 0..LOADERS {
                let (mut http, numbers) = (dev.http().await, items..items + ITEMS_PER_ROUND);
                items = numbers.end;
                loaders.spawn(async move { http.put_all(TABLE, numbers.map(item)).await });
            }
            loaders.join_all().await;
        }
        dev.stop();
        println!("{items} items preloaded with {flags:?}");
        Ok(Preloaded { directory, items })
    }

    /// Checks that a Scan, which merges all runs, finds every item.
    pub async fn verify(&self, dev: &Dev) -> Result<(), String> {
        let (mut http, mut found) = (dev.http().await, 0);
        let mut request = json!({
            "TableName": TABLE,
            "Select": "COUNT",
            "ConsistentRead": true,
            "FilterExpression": "begins_with(pk, :prefix)",
            "ExpressionAttributeValues": { ":prefix": { "S": PREFIX } },
        });
        loop {
            let answer = http.try_call("Scan", &request).await.map_err(|error| format!("Scan: {error}"))?;
            let mut page = answer.json();
            found += page["Count"].as_u64().ok_or_else(|| format!("Scan: {page}"))?;
            match page["LastEvaluatedKey"].take() {
                Value::Null if found == self.items => return Ok(()),
                Value::Null => return Err(format!("{found} of {} preloaded items", self.items)),
                key => request["ExclusiveStartKey"] = key,
            }
        }
    }
}

fn item(number: u64) -> Value {
    let body = BASE64.encode(Random::from_seed(number).bytes(ITEM_BYTES));
    json!({ "pk": { "S": format!("{PREFIX} {number}") }, "body": { "B": body } })
}

pub fn run_count(dev: &Dev) -> u64 {
    let runs = |partition: &Value| {
        let described = dev.json_of(&["partition", "describe", &partition["partition"].to_string()]);
        described["replicas"][0]["runs"].as_u64()
    };
    dev.json_of(&["partition", "list", "--table", TABLE])
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(runs)
        .sum()
}
