//! What applications see of the throughput of tables.

use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::{Dev, Router, block_until, data_directory};
use serde_json::{Value, json};

const EXCEEDED: &str = "ProvisionedThroughputExceededException";

fn item(bytes: usize) -> Value {
    json!({ "pk": { "S": "a" }, "text": { "S": "x".repeat(bytes) } })
}

#[tokio::test]
async fn a_table_is_throttled_by_consumed_capacity_and_reports_it() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let router = Router::start_with(directory.path(), &[("EVENKEEL__ADMISSION__THROTTLE", "true")]);
    let (lenient, http) = (&mut dev.http().await, &mut router.http().await);
    let mut limited = create_table("limited", &[("pk", "S")]);
    limited["BillingMode"] = "PROVISIONED".into();
    limited["ProvisionedThroughput"] = json!({ "ReadCapacityUnits": 5, "WriteCapacityUnits": 5 });
    lenient.call("CreateTable", limited).await;
    lenient.create_table("free", &[("pk", "S")]).await;

    // Costs 100 units, which take 20 s to refill.
    let put = |bytes| json!({ "TableName": "limited", "Item": item(bytes) });
    http.call("PutItem", put(100 << 10)).await;
    let answer = http.try_call("PutItem", &put(1)).await.expect("an answer");
    let logged = answer.json();
    let reason = &logged["ThrottlingReasons"][0];
    assert!(answer.status == 400 && answer.error().0.ends_with(EXCEEDED), "{logged}");
    assert_eq!(reason["reason"], "TableWriteProvisionedThroughputExceeded", "{logged}");
    assert!(reason["resource"].as_str().is_some_and(|arn| arn.ends_with("table/limited")), "{reason}");

    let write = json!([{ "PutRequest": { "Item": item(1) } }]);
    let both = json!({ "RequestItems": { "limited": write, "free": write } });
    let unprocessed = http.call("BatchWriteItem", both).await["UnprocessedItems"].take();
    assert_eq!(unprocessed, json!({ "limited": write }));
    let alone = json!({ "RequestItems": { "limited": write } });
    assert_eq!(http.refused("BatchWriteItem", alone).await.0, EXCEEDED);

    let get = json!({ "TableName": "limited", "Key": { "pk": { "S": "a" } }, "ConsistentRead": true });
    assert_eq!(
        http.call("GetItem", get.clone()).await["Item"],
        item(100 << 10),
        "reads have their own units"
    );
    assert_eq!(http.refused("GetItem", get).await.0, EXCEEDED);
    lenient.call("PutItem", put(1)).await;
}

#[tokio::test]
async fn partitions_know_the_throughput_of_their_table_also_after_a_restart() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let mut http = dev.http().await;
    http.create_table("known", &[("pk", "S")]).await;
    let units = json!({ "ReadCapacityUnits": 5, "WriteCapacityUnits": 6 });
    let update =
        json!({ "TableName": "known", "BillingMode": "PROVISIONED", "ProvisionedThroughput": units });
    http.call("UpdateTable", update).await;
    let listed = dev.json_of(&["partition", "list", "--table", "known"]);
    let ids: Vec<String> =
        listed.as_array().into_iter().flatten().map(|row| row["partition"].to_string()).collect();
    assert!(!ids.is_empty(), "{listed}");
    let wait_until_known = |dev: &Dev| {
        for id in &ids {
            block_until!(
                known = dev.json_of(&["partition", "describe", id])["settings"].take(),
                known["read_units"] == 5 && known["write_units"] == 6
            );
        }
    };
    wait_until_known(&dev);
    assert_eq!(dev.stop().status.code(), Some(0));
    wait_until_known(&Dev::start(directory.path()));
}
