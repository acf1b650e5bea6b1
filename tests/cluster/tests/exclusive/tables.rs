//! A table is usable when CreateTable returns, and gone when DeleteTable returns.

use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::{Dev, Http, Router, data_directory, native, until};
use evenkeel_model::{AttributeValue, Attributes, Number};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Tables of one test that are made at the same time.
const CONCURRENT: usize = 200;
/// How long DeleteTable waits until its table is gone.
const TIMEOUT: Duration = Duration::from_secs(3);

fn named(table: &str) -> Value {
    json!({ "TableName": table })
}

/// A put of the smallest item that a table with these keys takes.
fn put(table: &str, keys: &[(&str, &str)]) -> Value {
    let value = |&(name, kind): &(&str, &str)| (name.to_owned(), json!({ kind: "1" }));
    json!({ "TableName": table, "Item": keys.iter().map(value).collect::<serde_json::Map<_, _>>() })
}

async fn create(http: &mut Http, table: &str, keys: &[(&str, &str)]) {
    let created = http.call("CreateTable", create_table(table, keys)).await;
    assert_eq!(created["TableDescription"]["TableStatus"], "ACTIVE");
}

/// Creates one of many concurrent tables and waits for ACTIVE. CreateTable returns CREATING if it runs out of time.
async fn create_and_wait(http: &mut Http, table: &str, keys: &[(&str, &str)]) {
    let mut created = http.call("CreateTable", create_table(table, keys)).await["TableDescription"].take();
    if created["TableStatus"] == "CREATING" {
        created = until!(
            found = http.call("DescribeTable", named(table)).await["Table"].take(),
            found["TableStatus"] != "CREATING"
        );
    }
    assert_eq!(created["TableStatus"], "ACTIVE", "{created}");
}

/// Deletes one of many concurrent tables. It must be gone unless DeleteTable ran out of time.
async fn delete_and_wait(http: &mut Http, table: &str) {
    let began = Instant::now();
    http.call("DeleteTable", named(table)).await;
    if began.elapsed() >= TIMEOUT {
        until!(!http.try_call("DescribeTable", &named(table)).await.expect("an answer").status.is_success());
    }
    assert_eq!(http.refused("DescribeTable", named(table)).await.0, "ResourceNotFoundException");
}

#[tokio::test]
async fn every_router_sees_table_creation_and_deletion_at_once() {
    let _turn = crate::take_turn(module_path!()).await;
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let other = Router::start(directory.path());
    let client = native::connect(&dev.client_file()).await;
    let (one, two) = (&mut dev.http().await, &mut other.http().await);
    // Each time the name is that of another table, with other keys.
    let schemas: [&[(&str, &str)]; 3] = [&[("pk", "S")], &[("id", "N")], &[("pk", "S"), ("sk", "N")]];
    for round in 0..9 {
        let keys = schemas[round % 3];
        create(one, "again", keys).await;
        two.call("PutItem", put("again", keys)).await;
        one.call("PutItem", put("again", keys)).await;
        let value = |kind: &str| match kind {
            "N" => AttributeValue::N(Number::from(1)),
            _ => AttributeValue::S("1".to_owned()),
        };
        let item: Attributes = keys.iter().map(|&(name, kind)| (name, value(kind))).collect();
        assert_eq!(client.get("again", item.clone()).await, Ok(Some(item)), "round {round}");
        let deleted = two.call("DeleteTable", named("again")).await;
        assert_eq!(deleted["TableDescription"]["TableStatus"], "DELETING");
        for (operation, body) in [("DescribeTable", named("again")), ("PutItem", put("again", keys))] {
            assert_eq!(one.refused(operation, body).await.0, "ResourceNotFoundException", "round {round}");
        }
    }
    // As after a response that was lost.
    create(one, "again", schemas[0]).await;
    let (error, message) = two.refused("CreateTable", create_table("again", schemas[0])).await;
    assert_eq!((&*error, &*message), ("ResourceInUseException", "Table already exists: again"));
}

#[tokio::test]
async fn many_tables_are_created_used_and_deleted_concurrently() {
    let _turn = crate::take_turn(module_path!()).await;
    let dev = Dev::temporary(&[]);
    let mut suites = tokio::task::JoinSet::new();
    for number in 0..CONCURRENT {
        let mut http = dev.http().await;
        suites.spawn(async move {
            let (table, keys) = (format!("suite-{number}"), [("pk", "S")]);
            create_and_wait(&mut http, &table, &keys).await;
            http.call("PutItem", put(&table, &keys)).await;
            delete_and_wait(&mut http, &table).await;
        });
    }
    suites.join_all().await;
    let listed = dev.http().await.call("ListTables", json!({})).await;
    assert_eq!(listed, json!({ "TableNames": [] }));
    assert_eq!(dev.stop().status.code(), Some(0));
}
