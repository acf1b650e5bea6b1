//! A table that has reached its quota stops growing, and nothing else stops.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::http::attempt;
use evenkeel_cluster_tests::{Dev, until};
use serde_json::{Value, json};

const TABLE: &str = "ships";

fn item(key: &str, bytes: usize) -> Value {
    json!({"k": {"S": key}, "v": {"S": "x".repeat(bytes)}})
}

fn put(key: &str, bytes: usize) -> Value {
    json!({"TableName": TABLE, "Item": item(key, bytes)})
}

/// The sum of a metric's series for the table.
fn sum(metrics: &str, name: &str) -> f64 {
    let series = metrics.lines().filter(|line| line.starts_with(name) && line.contains("table=\"ships\""));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[tokio::test]
async fn only_the_writes_that_would_grow_a_table_are_rejected_and_their_retries_agree() {
    let dev = Dev::temporary(&[]);
    let (mut http, mut sdk) = (dev.http().await, dev.http().await);
    let mut send = async |id: &str, number, body: &Value| {
        sdk.request(attempt(dev.address(), "PutItem", id, number, body)).await.unwrap()
    };
    for table in [TABLE, "other"] {
        http.create_table(table, &[("k", "S")]).await;
    }
    dev.text_of(&["table", "quota", TABLE, "100KiB"]);
    assert_eq!(send("applied", 1, &put("small", 100)).await.status, 200);
    http.put(TABLE, &item("large", 200_000)).await;
    until!(
        http.try_call("PutItem", &put("probe", 1)).await.unwrap().status == 400 || {
            http.call("DeleteItem", json!({"TableName": TABLE, "Key": {"k": {"S": "probe"}}})).await;
            false
        }
    );
    // The leaders of other partitions learn of it within a round.
    let grow = json!({"TableName": TABLE, "Key": {"k": {"S": "small"}}, "UpdateExpression": "SET w = list_append(if_not_exists(w, :w), :w)",
        "ExpressionAttributeValues": {":w": {"L": [{"N": "1"}]}}});
    until!(http.try_call("UpdateItem", &grow).await.unwrap().status == 400);

    let (kind, message) = http.refused("PutItem", put("small", 5000)).await;
    assert!(kind == "ValidationException" && message.contains("storage quota"), "{kind}: {message}");
    let (kind, message) =
        http.refused("TransactWriteItems", json!({"TransactItems": [{"Put": put("probe", 1)}]})).await;
    assert!(
        kind == "TransactionCanceledException" && message.contains("ValidationError"),
        "{kind}: {message}"
    );
    http.put(TABLE, &item("small", 10)).await;
    http.call("TransactWriteItems", json!({"TransactItems": [{"Put": put("small", 5)}]})).await;
    http.put("other", &item("a", 1000)).await;
    assert_eq!(send("applied", 2, &put("small", 100)).await.status, 200, "its first attempt was applied");
    assert_eq!(send("rejected", 2, &put("probe", 1)).await.status, 400);

    let status = dev.json_of(&["status"]);
    let is_quota = |finding: &&Value| finding["kind"] == "quota" && finding["blocks_restart"] == false;
    assert_eq!(status["findings"].as_array().unwrap().iter().filter(is_quota).count(), 1, "{status}");
    assert!(dev.json_of(&["table", "quota"])[0]["bytes"].as_u64() > Some(200_000));
    until!(metrics = dev.admin("/metrics").await.text(), {
        sum(&metrics, "evenkeel_table_items") == 2.0
            && (200_000.0..201_000.0).contains(&sum(&metrics, "evenkeel_table_stored_bytes"))
            && sum(&metrics, "evenkeel_router_table_request_duration_seconds_count") >= 4.0
    });

    http.call("DeleteItem", json!({"TableName": TABLE, "Key": {"k": {"S": "large"}}})).await;
    until!(http.try_call("PutItem", &put("probe", 2)).await.unwrap().status == 200);
    assert_eq!(
        send("rejected", 1, &put("probe", 1)).await.status,
        400,
        "a late attempt gets its retry's outcome"
    );
    assert_eq!(http.get(TABLE, json!({"k": {"S": "probe"}})).await, item("probe", 2));
    assert_eq!(dev.text_of(&["table", "quota", TABLE, "--off"]), "no quota is set\n");
}
