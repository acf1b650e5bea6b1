//! What applications see of the throughput of tables.

use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::{Dev, Router, data_directory};
use serde_json::{Value, json};

const EXCEEDED: &str = "ProvisionedThroughputExceededException";

fn item(bytes: usize) -> Value {
    json!({ "pk": { "S": "a" }, "text": { "S": "x".repeat(bytes) } })
}

#[tokio::test]
async fn a_table_is_throttled_by_what_it_has_used_and_says_so() {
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
    let said = answer.json();
    let reason = &said["ThrottlingReasons"][0];
    assert!(answer.status == 400 && answer.error().0.ends_with(EXCEEDED), "{said}");
    assert_eq!(reason["reason"], "TableWriteProvisionedThroughputExceeded", "{said}");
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
