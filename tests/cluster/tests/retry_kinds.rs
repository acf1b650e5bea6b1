//! Which requests count as the retry of a write, and that none is rejected after that write was applied.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::http::{Answer, create_table, post};
use evenkeel_cluster_tests::{Dev, Http, Router, data_directory};
use http_body_util::Full;
use serde_json::{Value, json};
use tokio::task::JoinSet;

const TABLE: &str = "counts";
const ID: &str = "amz-sdk-invocation-id";
const REQUEST: &str = "amz-sdk-request";
const OLD_RUBY: (&str, &str) = ("user-agent", "aws-sdk-ruby3/3.168.1 ruby/3.1.2");

type Headers = &'static [(&'static str, &'static str)];

const FIRST: Headers = &[(ID, "id"), (REQUEST, "attempt=1; max=3")];
const RETRY: Headers = &[(ID, "id"), (REQUEST, "attempt=2; max=3")];
const UNNUMBERED: Headers = &[(ID, "id"), OLD_RUBY];

const PHP: (&str, &str) = ("user-agent", "aws-sdk-php/3.340.1 ua/2.1 lang/php#8.2.7 GuzzleHttp/7");
const DOTNET: (&str, &str) = ("user-agent", "aws-sdk-dotnet-coreclr/4.0.1.0 ua/2.1 os/linux#6.1");
const CPP: (&str, &str) = ("user-agent", "aws-sdk-cpp/1.11.833 ua/2.1 api/DynamoDB");
const RUST: (&str, &str) = ("user-agent", "aws-sdk-rust/1.3.7 os/linux lang/rust/1.86.0");

/// First attempts that the SDK's HTTP library can send twice.
const RESENT: [(&str, Headers); 3] = [
    ("resent-php", &[PHP, ("aws-sdk-invocation-id", "php"), ("aws-sdk-retry", "0/0")]),
    ("resent-new-php", &[PHP, (ID, "new-php"), (REQUEST, "attempt=1; max=3")]),
    ("resent-dotnet", &[DOTNET, (ID, "dotnet"), (REQUEST, "attempt=1; max=3")]),
];

/// The headers of each SDK's first attempt and retry.
const SDKS: [(&str, Headers, Headers); 5] = [
    ("standard", FIRST, RETRY),
    ("ruby", UNNUMBERED, UNNUMBERED),
    (
        "old-ruby",
        &[(ID, "id"), OLD_RUBY, (REQUEST, "attempt=0")],
        &[(ID, "id"), OLD_RUBY, (REQUEST, "attempt=1")],
    ),
    (
        "php",
        &[("aws-sdk-invocation-id", "id"), ("aws-sdk-retry", "0/0")],
        &[("aws-sdk-invocation-id", "id"), ("aws-sdk-retry", "1/50")],
    ),
    ("no-agent", &[(ID, "id"), (REQUEST, "attempt=0")], FIRST),
];

const INCREMENTS: [&str; 5] =
    ["UpdateItem", "ExecuteStatement", "BatchExecuteStatement", "TransactWriteItems", "ExecuteTransaction"];

async fn send(http: &mut Http, headers: Headers, operation: &str, body: &Value) -> Answer {
    let request = post("http://localhost/", "localhost", operation);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    http.request(request.body(Full::new(body.to_string().into())).unwrap()).await.unwrap()
}

fn key(name: &str) -> Value {
    json!({ "pk": { "S": name } })
}

fn item(name: &str, count: u32) -> Value {
    json!({ "pk": { "S": name }, "n": { "N": count.to_string() } })
}

/// A request that raises the count of an item from 0 to 1. All but the puts would raise it again.
fn write(operation: &str, name: &str) -> Value {
    let update = json!({
        "TableName": TABLE, "Key": key(name),
        "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
    });
    let statement = json!({ "Statement": format!("UPDATE {TABLE} SET n = n + 1 WHERE pk = '{name}'") });
    match operation {
        "PutItem" => json!({ "TableName": TABLE, "Item": item(name, 1) }),
        "BatchWriteItem" => {
            json!({ "RequestItems": { TABLE: [{ "PutRequest": { "Item": item(name, 1) } }] } })
        }
        "UpdateItem" => update,
        "ExecuteStatement" => statement,
        "BatchExecuteStatement" => json!({ "Statements": [statement] }),
        "TransactWriteItems" => json!({ "TransactItems": [{ "Update": update }] }),
        _ => json!({ "TransactStatements": [statement] }),
    }
}

fn is_applied(answer: &Answer) -> bool {
    let response = answer.json();
    answer.status == 200
        && response["UnprocessedItems"][TABLE].is_null()
        && response["Responses"][0]["Error"].is_null()
}

async fn count(http: &mut Http, name: &str) -> u32 {
    http.get(TABLE, key(name)).await["n"]["N"].as_str().unwrap().parse().unwrap()
}

/// Sends four equal first attempts at once, as forked workers do. Returns how many have succeeded.
async fn from_workers(dev: &Dev, operation: &'static str, body: &Value) -> usize {
    let mut workers = JoinSet::new();
    for _ in 0..4 {
        let (mut http, body) = (dev.http().await, body.clone());
        workers.spawn(async move { send(&mut http, FIRST, operation, &body).await });
    }
    workers.join_all().await.iter().filter(|answer| is_applied(answer)).count()
}

#[tokio::test]
async fn first_attempts_with_equal_ids_are_different_calls() {
    let dev = Dev::temporary(&["--nodes", "1", "--zones", "1"]);
    let mut http = dev.http().await;
    let creation = create_table(TABLE, &[("pk", "S")]);
    assert_eq!(from_workers(&dev, "CreateTable", &creation).await, 1);
    http.wait_until_active(TABLE).await;

    let lock =
        json!({ "TableName": TABLE, "Item": key("lock"), "ConditionExpression": "attribute_not_exists(pk)" });
    assert_eq!(from_workers(&dev, "PutItem", &lock).await, 1);
    for operation in INCREMENTS {
        http.put(TABLE, &item(operation, 0)).await;
        for _ in 0..2 {
            assert_eq!(from_workers(&dev, operation, &write(operation, operation)).await, 4, "{operation}");
        }
        assert_eq!(count(&mut http, operation).await, 8, "{operation}");
        // The same first attempt is stopped if its retry has overtaken it.
        let late = format!("late-{operation}");
        http.put(TABLE, &item(&late, 0)).await;
        for headers in [RETRY, FIRST] {
            assert!(is_applied(&send(&mut http, headers, operation, &write(operation, &late)).await));
        }
        assert_eq!(count(&mut http, &late).await, 1, "{operation}");
    }
    for operation in ["PutItem", "BatchWriteItem", "PutItem", "BatchWriteItem"] {
        http.put(TABLE, &item("put", 0)).await;
        assert!(is_applied(&send(&mut http, FIRST, operation, &write(operation, "put")).await));
        assert_eq!(count(&mut http, "put").await, 1, "{operation}");
    }
    let mut named = write("TransactWriteItems", "named");
    named["ClientRequestToken"] = json!("own");
    for _ in 0..2 {
        assert!(is_applied(&send(&mut http, FIRST, "TransactWriteItems", &named).await));
    }
    assert_eq!(count(&mut http, "named").await, 1);

    http.delete_table(TABLE).await;
    assert_eq!(send(&mut http, FIRST, "CreateTable", &creation).await.status, 200);
    assert_eq!(http.call("ListTables", json!({})).await["TableNames"], json!([TABLE]));
}

#[tokio::test]
async fn the_user_agent_decides_whether_an_id_identifies_a_call() {
    let dev = Dev::temporary(&["--nodes", "1", "--zones", "1"]);
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("pk", "S")]).await;
    let resent = RESENT.map(|(sdk, headers)| (sdk, [headers, headers], true));
    // The retry of one forked worker, and the first attempt of another.
    let forked: [(&str, [Headers; 2], bool); 2] = [
        (
            "cpp",
            [&[CPP, (ID, "id"), (REQUEST, "attempt=2")], &[CPP, (ID, "id"), (REQUEST, "attempt=1")]],
            false,
        ),
        (
            "rust",
            [&[RUST, (ID, "id"), (REQUEST, "attempt=1")], &[RUST, (ID, "id"), (REQUEST, "attempt=2")]],
            false,
        ),
    ];
    for (sdk, [earlier, later], is_one_call) in resent.into_iter().chain(forked) {
        for operation in INCREMENTS.into_iter().chain(["PutItem", "BatchWriteItem"]) {
            let name = format!("{sdk}-{operation}");
            for (headers, expected) in [(earlier, 1), (later, u32::from(!is_one_call))] {
                http.put(TABLE, &item(&name, 0)).await;
                let answer = send(&mut http, headers, operation, &write(operation, &name)).await;
                assert!(is_applied(&answer), "{name}: {}", answer.text());
                assert_eq!(count(&mut http, &name).await, expected, "{name}");
            }
        }
        let creation = create_table(sdk, &[("pk", "S")]);
        assert_eq!(send(&mut http, earlier, "CreateTable", &creation).await.status, 200, "{sdk}");
        let answer = send(&mut http, later, "CreateTable", &creation).await;
        assert_eq!(answer.status, if is_one_call { 200 } else { 400 }, "{sdk}: {}", answer.text());
    }
}

/// Applies each kind of write through `lenient`, and retries it through `rejecting`.
async fn check_rejected_retries(lenient: &mut Http, rejecting: &mut Http, sdks: &[(&str, Headers, Headers)]) {
    for &(sdk, first, retry) in sdks {
        for operation in INCREMENTS.into_iter().chain(["PutItem", "BatchWriteItem"]) {
            let [applied, lost] = ["applied", "lost"].map(|fate| format!("{sdk}-{operation}-{fate}"));
            lenient.put(TABLE, &item(&applied, 0)).await;
            assert!(is_applied(&send(lenient, first, operation, &write(operation, &applied)).await));
            lenient.put(TABLE, &item(&applied, 7)).await;
            let answer = send(rejecting, retry, operation, &write(operation, &applied)).await;
            assert!(is_applied(&answer), "{applied}: {}", answer.text());
            assert_eq!(count(lenient, &applied).await, 7, "{applied}");

            lenient.put(TABLE, &item(&lost, 0)).await;
            let answer = send(rejecting, retry, operation, &write(operation, &lost)).await;
            assert!(!is_applied(&answer) && !answer.status.is_server_error(), "{lost}: {}", answer.text());
            assert_eq!(count(lenient, &lost).await, 0, "{lost}");
        }
    }
}

#[tokio::test]
async fn the_retry_of_an_applied_write_is_not_throttled_in_any_sdk() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--nodes", "1", "--zones", "1"]);
    let router = Router::start_with(directory.path(), &[("EVENKEEL__ADMISSION__THROTTLE", "true")]);
    let (mut lenient, mut throttling) = (dev.http().await, router.http().await);
    let mut table = create_table(TABLE, &[("pk", "S")]);
    table["BillingMode"] = "PROVISIONED".into();
    table["ProvisionedThroughput"] = json!({ "ReadCapacityUnits": 1, "WriteCapacityUnits": 1 });
    lenient.call("CreateTable", table).await;
    lenient.wait_until_active(TABLE).await;
    // This uses up the capacity of six minutes.
    throttling.put(TABLE, &json!({ "pk": { "S": "large" }, "text": { "S": "x".repeat(380 << 10) } })).await;
    check_rejected_retries(&mut lenient, &mut throttling, &SDKS[..4]).await;
    let (sdk, resent) = RESENT[0];
    check_rejected_retries(&mut lenient, &mut throttling, &[(sdk, resent, resent)]).await;

    for (sdk, first, retry) in SDKS {
        // Throttling does not end a call.
        let body = write("UpdateItem", sdk);
        assert_eq!(send(&mut throttling, retry, "UpdateItem", &body).await.status, 400, "{sdk}");
        for headers in [first, retry] {
            assert!(is_applied(&send(&mut lenient, headers, "UpdateItem", &body).await), "{sdk}");
        }
        assert_eq!(count(&mut lenient, sdk).await, 1, "{sdk}");
    }

    // A failed condition does, although the attempt has no number.
    let mut gated = write("UpdateItem", "gated");
    gated["ConditionExpression"] = json!("attribute_exists(pk)");
    for _ in 0..2 {
        let answer = send(&mut lenient, UNNUMBERED, "UpdateItem", &gated).await;
        assert!(answer.error().0.ends_with("ConditionalCheckFailedException"), "{}", answer.text());
        lenient.put(TABLE, &item("gated", 0)).await;
    }
}

#[tokio::test]
async fn an_injected_error_spares_the_retry_of_an_applied_write() {
    let directory = data_directory();
    let throttled = "throttle=1,PutItem,BatchWriteItem,ExecuteStatement,ExecuteTransaction,CreateTable";
    let flags = ["--nodes", "1", "--zones", "1", "--inject", throttled, "--inject", "conflict=1"];
    let dev = Dev::start_with(directory.path(), &flags);
    let router = Router::start(directory.path());
    let (mut lenient, mut rejecting) = (router.http().await, dev.http().await);
    let creation = create_table(TABLE, &[("pk", "S")]);
    assert_eq!(send(&mut rejecting, RETRY, "CreateTable", &creation).await.status, 400);
    assert_eq!(send(&mut lenient, FIRST, "CreateTable", &creation).await.status, 200);
    assert_eq!(send(&mut rejecting, RETRY, "CreateTable", &creation).await.status, 200);
    lenient.wait_until_active(TABLE).await;
    check_rejected_retries(&mut lenient, &mut rejecting, &SDKS[..1]).await;
}
