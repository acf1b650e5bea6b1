//! `evenkeel dev --seed` on real processes. How files are read is tested beside that code.

use evenkeel_cluster_tests::http::{access_key, create_table, now_s, signed};
use evenkeel_cluster_tests::{Dev, binary, data_directory, until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const ITEMS: u64 = 200;

/// A protected table with an index, whose throughput would take minutes to load the items.
fn orders() -> Value {
    let units = json!({ "ReadCapacityUnits": 1000, "WriteCapacityUnits": 1 });
    json!({
        "TableName": "orders",
        "AttributeDefinitions": [
            { "AttributeName": "id", "AttributeType": "S" },
            { "AttributeName": "total", "AttributeType": "N" },
        ],
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "ProvisionedThroughput": units,
        "GlobalSecondaryIndexes": [{
            "IndexName": "byTotal",
            "KeySchema": [{ "AttributeName": "total", "KeyType": "HASH" }],
            "Projection": { "ProjectionType": "KEYS_ONLY" },
            "ProvisionedThroughput": units,
        }],
        "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "NEW_IMAGE" },
        "DeletionProtectionEnabled": true,
    })
}

fn write(directory: &Path, name: &str, text: impl ToString) {
    fs::write(directory.join(name), text.to_string()).expect("a file of the test");
}

fn key(id: &str) -> Value {
    json!({ "id": { "S": id } })
}

#[tokio::test]
async fn a_seed_is_complete_when_dev_is_ready_and_a_restart_keeps_changes() {
    let seed = data_directory();
    let mut users = create_table("users", &[("id", "S")]);
    users["TimeToLiveSpecification"] = json!({ "AttributeName": "until", "Enabled": true });
    users["data"] = json!([{ "id": "bob" }]);
    write(seed.path(), "tables.json", json!({ "tables": [orders(), users] }));
    write(seed.path(), "users.csv", "id,until\nann,4000000000\n");
    let rows: String = (0..ITEMS).map(|number| format!("o{number},{number}\r\n")).collect();
    write(seed.path(), "orders.csv", format!("\u{feff}id,total\r\n{rows}"));
    let put = |id| json!([{ "PutRequest": { "Item": key(id) } }]);
    write(seed.path(), "both.json", json!({ "orders": put("batch"), "users": put("ann") }));
    let data = data_directory();
    let flags = ["--nodes", "1", "--seed", seed.path().to_str().unwrap(), "--last-wins"];

    let hindrances = ["--throttle", "--index-lag", "--inject", "500=1,CreateTable,PutItem,BatchWriteItem"];
    let dev = Dev::start_with(data.path(), &[&flags[..], &hindrances].concat());
    let mut http = dev.http().await;
    let indexed = http.call("Scan", json!({ "TableName": "orders", "IndexName": "byTotal" })).await;
    assert_eq!(indexed["Count"], ITEMS);
    assert_eq!([http.count("orders").await, http.count("users").await], [ITEMS + 1, 2]);
    assert_eq!(http.get("users", key("ann")).await["until"], json!({ "N": "4000000000" }));
    let ttl = http.call("DescribeTimeToLive", json!({ "TableName": "users" })).await;
    assert_eq!(ttl["TimeToLiveDescription"]["AttributeName"], "until");
    dev.kill();

    let dev = Dev::start_with(data.path(), &flags);
    let mut http = dev.http().await;
    let mut described = http.call("DescribeTable", json!({ "TableName": "orders" })).await;
    http.put("orders", &key("o1")).await;
    http.call("DeleteItem", json!({ "TableName": "orders", "Key": key("o2") })).await;
    http.call("DeleteTable", json!({ "TableName": "users" })).await;
    assert!(!dev.kill().logged.contains("warning: the seed"));

    described["Table"]["TableName"] = json!("copy");
    write(seed.path(), "described.json", &described);
    write(seed.path(), "orders.json", key("late"));
    let dev = Dev::start_with(data.path(), &flags);
    dev.printed_after("the seed of table orders has changed").await;
    let mut http = dev.http().await;
    assert_eq!(http.get("orders", key("o1")).await, key("o1"));
    assert_eq!(http.count("orders").await, ITEMS);
    assert_eq!(http.refused("Scan", json!({ "TableName": "users" })).await.0, "ResourceNotFoundException");
    let copy = http.call("DescribeTable", json!({ "TableName": "copy" })).await;
    for setting in [
        "/Table/AttributeDefinitions",
        "/Table/ProvisionedThroughput",
        "/Table/StreamSpecification",
        "/Table/DeletionProtectionEnabled",
        "/Table/GlobalSecondaryIndexes/0/Projection",
        "/Table/GlobalSecondaryIndexes/0/ProvisionedThroughput",
    ] {
        assert_eq!(copy.pointer(setting).unwrap(), described.pointer(setting).unwrap(), "{setting}");
    }
}

#[tokio::test]
async fn a_bad_seed_stops_dev_and_the_next_start_completes_it() {
    let seed = data_directory();
    let parent = data_directory();
    let data = parent.path().join("data");
    let flags = ["--nodes", "1", "--seed", seed.path().to_str().unwrap()];
    write(seed.path(), "a.json", orders());
    write(seed.path(), "orders.json", "{\"id\": \"a\"}\n{\"id\": 2}\n");
    let output =
        binary::run(&[&["dev", "--port", "0", "--data", data.to_str().unwrap()], &flags[..]].concat()).await;
    assert!(String::from_utf8_lossy(&output.stderr).contains("orders.json:2: key attribute"), "{output:?}");
    assert!(output.status.code() == Some(1) && output.stdout.is_empty() && !data.exists(), "{output:?}");

    // Only the cluster can reject this table, and `orders` has been created by then.
    let mut users = create_table("users", &[("id", "S")]);
    users["ResourcePolicy"] = json!("{}");
    write(seed.path(), "b.json", users);
    write(seed.path(), "orders.json", key("a"));
    let exit = Dev::try_start(&data, &flags).err().expect("it fails");
    assert!(exit.status.code() == Some(1) && exit.logged.contains("b.json:1: "), "{exit:?}");

    let dev = Dev::start_with(&data, &[&flags[..], &["--accept-without-effect"]].concat());
    dev.printed_after("did not finish seeding table orders").await;
    let mut http = dev.http().await;
    assert_eq!([http.count("orders").await, http.count("users").await], [1, 0]);
}

#[tokio::test]
async fn a_template_is_seeded_with_its_later_settings_on_a_new_volume() {
    let (seed, data) = (data_directory(), data_directory());
    fs::create_dir(data.path().join("lost+found")).unwrap();
    write(data.path(), ".gitkeep", "");
    let template = "
Resources:
  Carts:
    Type: AWS::Serverless::SimpleTable
    Properties:
      TableName: !Sub ${AWS::StackName}-carts
      Tags: {team: shop}
      PointInTimeRecoverySpecification: {PointInTimeRecoveryEnabled: true, RecoveryPeriodInDays: 9}
";
    write(seed.path(), "template.yaml", template);
    write(seed.path(), "Carts.json", key("a"));
    let dev = Dev::start_with(data.path(), &["--nodes", "1", "--seed", seed.path().to_str().unwrap()]);
    dev.printed_after("Carts is table Carts").await;
    let (mut http, table) = (dev.http().await, json!({ "TableName": "Carts" }));
    assert_eq!(http.count("Carts").await, 1);
    let arn = http.call("DescribeTable", table.clone()).await["Table"]["TableArn"].take();
    let tags = http.call("ListTagsOfResource", json!({ "ResourceArn": arn })).await;
    assert_eq!(tags["Tags"], json!([{ "Key": "team", "Value": "shop" }]));
    let backups = http.call("DescribeContinuousBackups", table).await;
    let recovery = &backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
    assert!(
        recovery["RecoveryPeriodInDays"] == 9 && recovery["LatestRestorableDateTime"].is_number(),
        "{backups}"
    );
}

#[tokio::test]
async fn the_policies_of_a_template_are_enforced_on_the_table_that_its_parameters_name() {
    let seed = data_directory();
    let template = "
Parameters:
  Stage: {Type: String, Default: dev}
Resources:
  Carts:
    Type: AWS::DynamoDB::Table
    Properties:
      TableName: !Sub carts-${Stage}
      BillingMode: PAY_PER_REQUEST
      AttributeDefinitions: [{AttributeName: id, AttributeType: S}]
      KeySchema: [{AttributeName: id, KeyType: HASH}]
      ResourcePolicy:
        PolicyDocument:
          Statement: [{Effect: Deny, Principal: '*', Action: [dynamodb:Scan, dynamodb:PutItem], Resource: '*'}]
      StreamSpecification:
        StreamViewType: KEYS_ONLY
        Tags: [{Key: team, Value: shop}]
        ResourcePolicy:
          PolicyDocument:
            Statement: [{Effect: Deny, Principal: '*', Action: dynamodb:DescribeStream, Resource: '*'}]
";
    write(seed.path(), "template.yaml", template);
    write(seed.path(), "Carts.json", key("a"));
    let flags = ["--nodes", "1", "--authentication", "enforce", "--parameter", "Stage=test", "--seed"];
    let dev = Dev::temporary(&[&flags[..], &[seed.path().to_str().unwrap()]].concat());
    let (mut http, user) = (dev.http().await, dev.json_of(&["user", "create", "ann", "--allow", "all"]));
    let mut send = async |operation: &str, body: Value| {
        signed(&mut http, &access_key(&user), None, operation, &body, now_s()).await.json()
    };
    let table = json!({ "TableName": "carts-test" });
    let described = until!(found = send("DescribeTable", table.clone()).await, found["Table"].is_object());
    let stream = &described["Table"]["LatestStreamArn"];
    for (operation, body) in [("Scan", table), ("DescribeStream", json!({ "StreamArn": stream }))] {
        let response = send(operation, body).await;
        assert!(response["__type"].to_string().contains("AccessDenied"), "{operation}: {response}");
    }
    assert_eq!(
        send("GetItem", json!({ "TableName": "carts-test", "Key": key("a") })).await["Item"],
        key("a")
    );
    assert_eq!(
        send("ListTagsOfResource", json!({ "ResourceArn": stream })).await["Tags"][0]["Value"],
        "shop"
    );
}
