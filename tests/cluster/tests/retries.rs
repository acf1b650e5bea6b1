//! SDK retries: the same bytes and id, through any router.

use evenkeel_cluster_tests::http::{Answer, attempt};
use evenkeel_cluster_tests::{Dev, Http, Router, data_directory};
use hyper::StatusCode;
use serde_json::{Value, json};

async fn send(http: &mut Http, host: &str, operation: &str, id: &str, number: u32, body: &Value) -> Answer {
    let answer = http.request(attempt(host, operation, id, number, body)).await.expect("an answer");
    answer.check();
    answer
}

#[tokio::test]
async fn an_sdk_retry_through_another_router_is_applied_once() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let router = Router::start(directory.path());
    let (mut one, mut other) = (dev.http().await, router.http().await);
    let (here, there) = (dev.address(), router.address());
    one.create_table("counts", &[("pk", "S")]).await;

    let add = |by: &str| {
        json!({
            "TableName": "counts", "Key": { "pk": { "S": "a" } }, "ReturnValues": "UPDATED_NEW",
            "UpdateExpression": "ADD n :by", "ExpressionAttributeValues": { ":by": { "N": by } },
            "ReturnConsumedCapacity": "TOTAL",
        })
    };
    let first = send(&mut one, here, "UpdateItem", "id-1", 1, &add("1")).await;
    let again = send(&mut other, there, "UpdateItem", "id-1", 2, &add("1")).await;
    assert_eq!((first.status, first.json()), (StatusCode::OK, again.json()), "the first answer again");
    assert_eq!(first.json()["Attributes"], json!({ "n": { "N": "1" } }));
    for (id, by, sum) in [("id-1", "10", "11"), ("id-2", "1", "12")] {
        let answer = send(&mut other, there, "UpdateItem", id, 1, &add(by)).await;
        assert_eq!(answer.json()["Attributes"], json!({ "n": { "N": sum } }), "{id} adds {by}: a new write");
    }
    let condition = json!({
        "TableName": "counts", "Item": { "pk": { "S": "b" } }, "ConditionExpression": "attribute_not_exists(pk)",
    });
    for (http, at, attempt) in [(&mut one, here, 1), (&mut other, there, 2)] {
        let answer = send(http, at, "PutItem", "id-3", attempt, &condition).await;
        assert_eq!(answer.status, StatusCode::OK, "attempt {attempt}: {}", answer.text());
    }

    // A retried batch must not overwrite later writes to any of its items.
    let items =
        ["c", "d"].map(|key| json!({ "PutRequest": { "Item": { "pk": { "S": key }, "n": { "N": "1" } } } }));
    let batch = json!({ "RequestItems": { "counts": items } });
    let first = send(&mut one, here, "BatchWriteItem", "id-4", 1, &batch).await;
    assert_eq!(first.json()["UnprocessedItems"], json!({}));
    let newer = json!({ "pk": { "S": "d" }, "n": { "N": "2" } });
    one.call("PutItem", json!({ "TableName": "counts", "Item": newer })).await;
    let again = send(&mut other, there, "BatchWriteItem", "id-4", 2, &batch).await;
    assert_eq!((again.status, again.json()), (StatusCode::OK, first.json()));
    assert_eq!(one.get("counts", json!({ "pk": { "S": "c" } })).await["n"], json!({ "N": "1" }));
    assert_eq!(one.get("counts", json!({ "pk": { "S": "d" } })).await, newer);
}
