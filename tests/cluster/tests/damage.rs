//! Corrupts all leaves of a running node: no request fails, and its replicas are rebuilt.

use evenkeel_cluster_tests::bit_rot::corrupt_leaves;
use evenkeel_cluster_tests::{Dev, Http, data_directory, until};
use serde_json::{Value, json};

const TABLE: &str = "rotten";
const ITEMS: usize = 1_500;

/// What `evenkeel partition scrub` says of the table, and whether all replicas are equal.
fn scrub(dev: &Dev) -> (Value, bool) {
    let output = dev.run(&["partition", "scrub", TABLE, "-o", "json"]);
    let found = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    (found, output.status.success())
}

async fn read_all(http: &mut Http) {
    for number in 0..ITEMS {
        let key = json!({ "k": { "S": format!("key {number}") } });
        // Any response but success fails the test.
        assert_eq!(http.get(TABLE, key).await["number"]["N"], number.to_string());
    }
}

#[tokio::test]
async fn corrupt_leaves_fail_no_request_and_are_repaired() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start(data);
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("k", "S")]).await;
    let item = |number: usize| {
        json!({
            "k": { "S": format!("key {number}") },
            "number": { "N": number.to_string() },
            "body": { "S": "x".repeat(1_000) },
        })
    };
    http.put_all(TABLE, (0..ITEMS).map(item)).await;
    // The scrub flushes everything, so no item is in memory after a restart.
    let (found, are_equal) = scrub(&dev);
    assert!(are_equal, "{found}");
    assert!(dev.stop().status.success());
    for node in 1..=3 {
        let dev = Dev::start(data);
        let leaves = corrupt_leaves(&data.join(format!("node-{node}/data"))).expect("the files are there");
        assert!(leaves.len() > 50, "{} leaves", leaves.len());
        let mut http = dev.http().await;
        read_all(&mut http).await;
        until!(result = scrub(&dev), {
            let (found, are_equal) = &result;
            *are_equal
                && found.as_array().expect("an array").iter().all(|partition| partition["replicas"] == 3)
        });
        read_all(&mut http).await;
        assert!(dev.stop().status.success());
    }
}
