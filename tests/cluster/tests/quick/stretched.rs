//! `MultiRegionConsistency=STRONG` on `evenkeel dev --stretched`.

use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::regions::{self, Region, replica_update};
use evenkeel_cluster_tests::{Dev, data_directory, until};
use serde_json::{Value, json};

fn update(action: &str, replicas: &[&str], witnesses: &[&str]) -> Value {
    let list = |regions: &[&str]| {
        Value::from_iter(regions.iter().map(|region| json!({ action: { "RegionName": region } })))
    };
    json!({
        "TableName": "orders", "ReplicaUpdates": list(replicas), "GlobalTableWitnessUpdates": list(witnesses),
        "MultiRegionConsistency": (action == "Create").then_some("STRONG"),
    })
}

/// Increments eight counters, which are in several partitions.
fn transaction(token: &str, prefix: &str) -> Value {
    let add = |key| {
        json!({ "Update": {
        "TableName": "orders", "Key": { "pk": { "S": format!("{prefix}{key}") } },
        "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
    } })
    };
    json!({ "ClientRequestToken": token, "TransactItems": Value::from_iter((0..8).map(add)) })
}

async fn recovery(region: &Region, change: Option<bool>) -> bool {
    let operation = if change.is_some() { "UpdateContinuousBackups" } else { "DescribeContinuousBackups" };
    let request = json!({ "TableName": "orders", "PointInTimeRecoverySpecification": { "PointInTimeRecoveryEnabled": change } });
    let response = region.call(operation, &request).await;
    response["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]["PointInTimeRecoveryStatus"]
        == "ENABLED"
}

async fn check_replicas([a, b, c]: &[Region; 3]) {
    for (request, text) in [
        (update("Create", &["b"], &[]), "create b and c in one request"),
        (update("Create", &["a", "b"], &[]), "create b and c"),
        (update("Create", &["b", "c"], &["c"]), "create b and c"),
        (update("Create", &[], &["b", "c"]), "create b and c"),
        (update("Delete", &["b", "c"], &[]), "not part of the global table"),
        (replica_update("orders", "Create", "b"), "require MultiRegionConsistency STRONG"),
    ] {
        a.rejects("UpdateTable", &request, text).await;
    }
    assert!(recovery(a, Some(true)).await);
    a.call("UpdateTable", &update("Create", &["c", "b"], &[])).await;
    b.until_replicas("orders", &["a", "c"]).await;
    let table = Region { name: "us-east-1", ..c.clone() }.describe("orders").await;
    assert_eq!(
        (&table["MultiRegionConsistency"], &table["Replicas"][1]["RegionName"]),
        (&json!("STRONG"), &json!("b"))
    );
    assert_eq!(
        c.call("ListTagsOfResource", &json!({ "ResourceArn": table["TableArn"] })).await["Tags"],
        json!([])
    );
    assert!(!recovery(b, Some(false)).await && recovery(a, None).await && !recovery(c, None).await);
    assert!(!recovery(a, Some(false)).await);
    b.rejects("DeleteTable", &json!({ "TableName": "orders" }), "single replica").await;
    b.rejects("UpdateTable", &update("Delete", &["c"], &[]), "delete replica a and replica c").await;
    b.call("UpdateTable", &update("Delete", &["a", "c"], &[])).await;
    assert!(a.describe("orders").await["Replicas"].is_null() && !recovery(a, None).await);
}

#[tokio::test]
async fn a_strong_table_has_replicas_or_a_witness_and_keeps_its_transactions() {
    let directory = data_directory();
    let (dev, all) = regions::start(directory.path(), ["a", "b", "c"], &["--stretched"]).await;
    let [a, b, c] = &all;
    a.call("CreateTable", &create_table("orders", &[("pk", "S")])).await;
    a.until_replicas("orders", &[]).await;
    until!(a.send("TransactWriteItems", &transaction("first", "k")).await.status.is_success());
    check_replicas(&all).await;

    b.call("UpdateTable", &update("Create", &["a"], &["c"])).await;
    assert_eq!(
        a.describe("orders").await["GlobalTableWitnesses"],
        json!([{ "RegionName": "c", "WitnessStatus": "ACTIVE" }])
    );
    assert!(!dev.run(&["region", "stretch", "--off"]).status.success());
    assert_eq!(dev.json_of(&["region", "stretch"])["stretched_regions"], json!(["a", "b", "c"]));
    let scan = json!({ "TableName": "orders", "ConsistentRead": true });
    until!(c.send("Scan", &scan).await.text().contains("region c is the witness"));
    for (region, token) in [(b, "second"), (b, "third"), (a, "third"), (b, "first")] {
        region.call("TransactWriteItems", &transaction(token, "k")).await;
    }
    b.rejects("TransactWriteItems", &transaction("third", "other"), "IdempotentParameterMismatch").await;
    let items = a.call("Scan", &scan).await["Items"].take();
    assert_eq!(Vec::from_iter(items.as_array().unwrap().iter().map(|item| &item["n"]["N"])), ["3"; 8]);
    b.call("TransactWriteItems", &transaction("no lock was left", "other")).await;

    until!(list = dev.json_of(&["partition", "list"]), {
        let led_in_b = |table: &str| {
            list.as_array()
                .unwrap()
                .iter()
                .filter(|one| one["table"] == table && one["leader"]["node"] == 2)
                .count()
        };
        (led_in_b("orders"), led_in_b(":transactions")) == (3, 3)
    });
    assert!(dev.stop().status.success());
    let exit = Dev::try_start(directory.path(), &[]).err().expect("the flags differ");
    assert!(exit.logged.contains("--regions a,b,c --stretched"), "{exit:?}");
}
