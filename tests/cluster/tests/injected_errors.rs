//! `evenkeel dev --inject`: the shapes of its errors, and that they have no effect.

use evenkeel_cluster_tests::http::{attempt, create_table};
use evenkeel_cluster_tests::{Dev, Http, Router, binary, data_directory};
use serde_json::{Value, json};

const TABLE: &str = "orders";

fn key(number: usize) -> Value {
    json!({ "id": { "S": number.to_string() } })
}

fn flags<'a>(rules: &[&'a str]) -> Vec<&'a str> {
    rules.iter().flat_map(|rule| ["--inject", rule]).chain(["--nodes", "1"]).collect()
}

async fn cancellation_codes(http: &mut Http, operation: &str, body: Value) -> Vec<String> {
    let answer = http.try_call(operation, &body).await.expect("an answer");
    assert!(answer.error().0.ends_with("#TransactionCanceledException"), "{}", answer.text());
    let reasons = answer.json()["CancellationReasons"].take();
    let mut codes: Vec<String> = reasons
        .as_array()
        .expect("a list")
        .iter()
        .map(|reason| reason["Code"].as_str().expect("a code").into())
        .collect();
    codes.sort();
    codes
}

#[tokio::test]
async fn injected_errors_have_the_shapes_of_real_ones_and_no_effect() {
    let data = data_directory();
    let rules = ["throttle=1,GetItem,TransactGetItems,ListTables", "500=1,DeleteItem", "conflict=1"];
    let dev = Dev::start_with(data.path(), &flags(&rules));
    let mut http = dev.http().await;
    let mut table = create_table(TABLE, &[("id", "S")]);
    table["BillingMode"] = json!("PROVISIONED");
    table["ProvisionedThroughput"] = json!({ "ReadCapacityUnits": 5, "WriteCapacityUnits": 5 });
    http.call("CreateTable", table).await;
    http.wait_until_active(TABLE).await;

    let by_key = |number| json!({ "TableName": TABLE, "Key": key(number) });
    let put = |number| json!({ "TableName": TABLE, "Item": key(number) });
    let insert = json!({ "Statement": "INSERT INTO orders VALUE {'id': 'a'}" });
    for (operation, body, expected) in [
        ("GetItem", by_key(1), "ProvisionedThroughputExceededException"),
        ("GetItem", json!({ "TableName": "missing", "Key": key(1) }), "ResourceNotFoundException"),
        ("ListTables", json!({}), "ThrottlingException"),
        ("PutItem", put(1), "TransactionConflictException"),
        ("UpdateItem", by_key(1), "TransactionConflictException"),
        ("ExecuteStatement", insert.clone(), "TransactionConflictException"),
    ] {
        assert_eq!(http.refused(operation, body).await.0, expected, "{operation}");
    }
    let failed = http.try_call("DeleteItem", &by_key(1)).await.unwrap();
    assert!(failed.status == 500 && failed.error().0.ends_with("#InternalServerError"), "{failed:?}");
    let writes = json!({ "TransactItems": [{ "Put": put(1) }, { "Put": put(2) }] });
    let codes = cancellation_codes(&mut http, "TransactWriteItems", writes).await;
    assert_eq!(codes, ["None", "TransactionConflict"]);
    let reads = json!({ "TransactItems": [{ "Get": by_key(1) }] });
    let codes = cancellation_codes(&mut http, "TransactGetItems", reads).await;
    assert_eq!(codes, ["ProvisionedThroughputExceeded"]);
    let batch = http.call("BatchExecuteStatement", json!({ "Statements": [insert] })).await;
    assert_eq!(batch["Responses"][0]["Error"]["Code"], "TransactionConflict");
    let selected = http.call("ExecuteStatement", json!({ "Statement": "SELECT * FROM orders" })).await;
    assert_eq!(selected["Items"], json!([]));

    // This router reads the file that `dev` has written.
    let router = Router::start(data.path());
    router.http().await.put(TABLE, &key(1)).await;
    let output =
        binary::run(&["dev", "--ephemeral", "--port", "0", "--processes", "--inject", "500=1"]).await;
    assert_eq!(output.status.code(), Some(2), "{output:?}");
}

/// Writes and reads a batch with retries, each on a new connection. Returns what was unprocessed each time.
async fn unprocessed_parts(dev: &Dev) -> Vec<Value> {
    const ITEMS: usize = 25;
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("id", "S")]).await;
    let mut parts = Vec::new();
    let puts = (0..ITEMS).map(|number| json!({ "PutRequest": { "Item": key(number) } }));
    let mut pending = json!({ TABLE: Vec::from_iter(puts) });
    while pending != json!({}) {
        // An SDK's retry takes another path through the router.
        let number = 1 + parts.len() as u32 % 2;
        let body = json!({ "RequestItems": pending });
        let request = attempt(dev.address(), "BatchWriteItem", "call", number, &body);
        pending =
            dev.http().await.request(request).await.expect("an answer").json()["UnprocessedItems"].take();
        let left = pending[TABLE].as_array().map_or(0, Vec::len);
        assert!(left < body["RequestItems"][TABLE].as_array().expect("a list").len());
        assert_eq!(http.count(TABLE).await as usize, ITEMS - left);
        parts.push(pending.clone());
    }
    let mut pending = json!({ TABLE: { "Keys": Vec::from_iter((0..ITEMS).map(key)) } });
    let mut found = 0;
    while pending != json!({}) {
        let mut answer = dev.http().await.call("BatchGetItem", json!({ "RequestItems": pending })).await;
        found += answer["Responses"][TABLE].as_array().expect("a list").len();
        pending = answer["UnprocessedKeys"].take();
        parts.push(pending.clone());
    }
    assert_eq!(found, ITEMS);
    parts
}

#[tokio::test]
async fn unprocessed_items_can_be_resent_and_repeat_with_the_seed() {
    let run = async || unprocessed_parts(&Dev::temporary(&flags(&["unprocessed=1,seed=7"]))).await;
    let parts = run().await;
    assert!(parts.len() >= 4, "{parts:?}");
    assert_eq!(run().await, parts);
}
