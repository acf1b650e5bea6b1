//! Global tables through the DynamoDB API and `evenkeel region`.

use crate::access::client_file;
use evenkeel_client_core::{AttributeValue, KeyValue, encode_item, encode_key};
use evenkeel_cluster_tests::http::{access_key, create_table, now_s};
use evenkeel_cluster_tests::peer::{Peer, request};
use evenkeel_cluster_tests::regions::{Region, replica_update, start};
use evenkeel_cluster_tests::{Dev, data_directory, native, until};
use evenkeel_model::Timestamp;
use evenkeel_wire::Kind;
use evenkeel_wire::message::{MergeRows, ReplicaLink, ReplicatedRow, ToPartition};
use serde_json::{Value, json};

const US: &str = "us-east-1";
const EU: &str = "eu-west-1";
const TABLE: &str = "orders";

fn on_table(mut body: Value) -> Value {
    body["TableName"] = TABLE.into();
    body
}

async fn create(region: &Region) {
    region.call("CreateTable", &create_table(TABLE, &[("pk", "S")])).await;
    region.until_replicas(TABLE, &[]).await;
}

async fn put(region: &Region, key: &str, value: &str) {
    region.call("PutItem", &on_table(json!({ "Item": { "pk": { "S": key }, "v": { "S": value } } }))).await;
}

/// The items of the table or an index, as sorted `key=value` words.
async fn items(region: &Region, index: Option<&str>) -> String {
    let page = region
        .call("Scan", &on_table(json!({ "IndexName": index, "ConsistentRead": index.is_none() })))
        .await;
    let word = |item: &Value| format!("{}={}", item["pk"]["S"], item["v"]["S"]).replace('"', "");
    let mut words: Vec<String> = page["Items"].as_array().expect("a list").iter().map(word).collect();
    words.sort();
    words.join(" ")
}

#[tokio::test]
async fn replicas_join_converge_after_an_outage_share_settings_and_leave() {
    let directory = data_directory();
    let (_dev, [us, eu]) = &start(directory.path(), [US, EU], &[]).await;
    create(us).await;
    create(eu).await;
    for (action, region, text) in [
        ("Create", EU, "already existed as tables"),
        ("Create", US, "ValidationException"),
        ("Create", "ap-south-1", "evenkeel region pair"),
        ("Update", EU, "not part of the global table"),
        ("Delete", EU, "not part of the global table"),
    ] {
        us.rejects("UpdateTable", &replica_update(TABLE, action, region), text).await;
    }
    us.fails(&["region", "verify", TABLE], "not a global table");
    eu.http().await.delete_table(TABLE).await;
    put(us, "a", "old").await;
    put(us, "b", "old").await;
    us.replicate(TABLE, eu).await;
    assert_eq!(items(eu, None).await, "a=old b=old", "an ACTIVE replica is complete");
    let table = eu.describe(TABLE).await;
    assert_eq!(table["GlobalTableVersion"], "2019.11.21");
    assert_eq!(table["StreamSpecification"]["StreamViewType"], "NEW_AND_OLD_IMAGES");
    let scaling = us.call("DescribeTableReplicaAutoScaling", &on_table(json!({}))).await;
    let replica = &scaling["TableAutoScalingDescription"]["Replicas"][1];
    assert_eq!(replica["RegionName"], EU);
    assert_eq!(replica["ReplicaProvisionedWriteCapacityAutoScalingSettings"]["AutoScalingDisabled"], true);
    us.rejects("UpdateTable", &replica_update(TABLE, "Update", EU), "no actions specified").await;
    us.fails(&["region", "remove", EU, "--yes"], "is reachable");

    outage(us, eu).await;
    shared_settings(us, eu).await;

    let mut leave = replica_update(TABLE, "Disassociate", EU);
    leave["ReplicaUpdates"][0]["Disassociate"]["DisassociationMode"] = "WAIT_FOR_REPLICATION".into();
    eu.rejects("UpdateTable", &leave, "DisassociationProtectionEnabled").await;
    eu.call("UpdateTable", &on_table(json!({ "DisassociationProtectionEnabled": false }))).await;
    put(eu, "d", "last").await;
    eu.call("UpdateTable", &leave).await;
    for region in [eu, us] {
        region.until_replicas(TABLE, &[]).await;
        assert_eq!(items(region, None).await, "a=eu c=us d=last");
    }
}

async fn outage(us: &Region, eu: &Region) {
    let replica = || us.json_of(&["status"])["global_tables"][0]["replicas"][0].take();
    eu.link("cut").await;
    for key in ["a", "b", "c"] {
        put(us, key, "us").await;
    }
    put(eu, "a", "eu").await;
    eu.call("DeleteItem", &on_table(json!({ "Key": { "pk": { "S": "b" } } }))).await;
    us.fails(&["region", "verify", "--timeout", "2s"], "could not be compared");
    until!(
        replica = replica(),
        replica["link"] == "unreachable" && replica["backlog_bytes"] != 0 && replica["lag_ms"] != 0
    );
    us.fails(&["status", "--check"], "replication with region eu-west-1 is interrupted");
    us.fails(&["region", "remove", EU], "not confirmed");
    eu.link("restore").await;
    for region in [us, eu] {
        until!(found = items(region, None).await, found == "a=eu c=us");
    }
    let verified = us.json_of(&["region", "verify"]);
    assert_eq!((&verified["equal"], &verified["comparisons"][0]["items"]), (&json!(true), &json!(2)));
    until!(replica = replica(), {
        // The region that discards a write counts the conflict.
        let conflicts = eu.json_of(&["status"])["global_tables"][0]["replicas"][0]["conflicts"].as_u64();
        conflicts >= Some(2) && replica["verification"]["items"] == 2 && replica["backlog_bytes"] == 0
    });
}

async fn shared_settings(us: &Region, eu: &Region) {
    let stream_off = on_table(json!({ "StreamSpecification": { "StreamEnabled": false } }));
    eu.rejects("UpdateTable", &stream_off, "ValidationException").await;
    let index = json!({
        "AttributeDefinitions": [{ "AttributeName": "v", "AttributeType": "S" }],
        "GlobalSecondaryIndexUpdates": [{ "Create": {
            "IndexName": "by-v",
            "KeySchema": [{ "AttributeName": "v", "KeyType": "HASH" }],
            "Projection": { "ProjectionType": "ALL" },
        } }],
    });
    eu.call("UpdateTable", &on_table(index)).await;
    for region in [us, eu] {
        until!(
            table = region.describe(TABLE).await,
            table["GlobalSecondaryIndexes"][0]["IndexStatus"] == "ACTIVE"
        );
        assert_eq!(items(region, Some("by-v")).await, "a=eu c=us");
    }
    let (mut update, class) = (replica_update(TABLE, "Update", EU), "STANDARD_INFREQUENT_ACCESS");
    update["ReplicaUpdates"][0]["Update"]["TableClassOverride"] = class.into();
    us.call("UpdateTable", &update).await;
    us.until_replicas(TABLE, &[EU]).await;
    assert_eq!(eu.describe(TABLE).await["TableClassSummary"]["TableClass"], class);
    let table = us.describe(TABLE).await;
    assert_eq!(table["Replicas"][0]["ReplicaTableClassSummary"]["TableClass"], class);
    assert_ne!(table["TableClassSummary"]["TableClass"], class);

    update["ReplicaUpdates"][0]["Update"]["KMSMasterKeyId"] = "mine".into();
    update["DeletionProtectionEnabled"] = true.into();
    us.rejects("UpdateTable", &update, "has an SSESpecification").await;
    assert_eq!(us.describe(TABLE).await["DeletionProtectionEnabled"], false, "no part was applied");
}

fn user(region: &Region, name: &str, permissions: &str) -> Region {
    Region {
        key: access_key(&region.json_of(&["user", "create", name, "--allow", permissions])),
        ..region.clone()
    }
}

#[tokio::test]
async fn only_regional_settings_are_forwarded_and_both_regions_authorize_them() {
    let directory = data_directory();
    let (_dev, regions) = start(directory.path(), [US, EU], &["--authentication", "enforce"]).await;
    let [us, eu] = &regions.map(|region| user(&region, "ann", "all"));
    let for_eu = |region: &Region| Region { name: EU, ..region.clone() };
    let (forwarded, manager) = (for_eu(us), user(us, "bob", "manage"));
    create(us).await;
    forwarded.rejects("DescribeTable", &on_table(json!({})), "has no replica in region eu-west-1").await;
    manager.rejects("UpdateTable", &replica_update(TABLE, "Create", EU), "lacks read permission").await;
    us.replicate(TABLE, eu).await;

    let mut protect = on_table(json!({ "DeletionProtectionEnabled": true }));
    for_eu(&manager).rejects("UpdateTable", &protect, "has no user bob").await;
    user(eu, "bob", "read");
    for_eu(&manager).rejects("UpdateTable", &protect, "lacks manage permission").await;
    user(eu, "eve", "all");
    for_eu(&user(us, "eve", "read")).rejects("UpdateTable", &protect, "lacks manage permission").await;
    assert_eq!(eu.describe(TABLE).await["DeletionProtectionEnabled"], false);
    let arn = forwarded.call("UpdateTable", &protect).await["TableDescription"]["TableArn"].take();
    let tags = json!({ "ResourceArn": arn, "Tags": [{ "Key": "site", "Value": "eu" }] });
    forwarded.call("TagResource", &tags).await;
    for (region, is_changed) in [(us, false), (eu, true), (&forwarded, true)] {
        assert_eq!(region.describe(TABLE).await["DeletionProtectionEnabled"], is_changed);
        let own = json!({ "ResourceArn": region.describe(TABLE).await["TableArn"] });
        assert_eq!(region.call("ListTagsOfResource", &own).await["Tags"] == tags["Tags"], is_changed);
    }
    forwarded.rejects("GetResourcePolicy", &tags, "PolicyNotFoundException").await;
    us.rejects("UpdateTable", &replica_update(TABLE, "Delete", EU), "ValidationException").await;
    protect["TableClass"] = "STANDARD".into();
    forwarded.rejects("UpdateTable", &protect, "must be the only operation").await;

    for (region, peer, is_on) in [(eu, US, false), (us, EU, false), (eu, US, true), (us, EU, true)] {
        let client = native::connect(&region.data.join("client.toml")).await;
        let mut pairing = client.pairings().await.unwrap().peer(peer).unwrap().clone();
        pairing.forwarding = is_on;
        client.pair_region(&pairing).await.unwrap();
        let expected = match (region.name, is_on) {
            (EU, false) => "AccessDeniedException",
            (US, true) => "site",
            _ => "--forward-control-plane",
        };
        until!(text = forwarded.send("ListTagsOfResource", &tags).await.text(), text.contains(expected));
    }

    requests_for_another_region_are_rejected(us).await;
    us.call("DeleteTable", &on_table(json!({}))).await;
    until!(us.describe(TABLE).await.is_null());
    eu.until_replicas(TABLE, &[]).await;
    assert_eq!(items(eu, None).await, "a=us");
}

async fn requests_for_another_region_are_rejected(us: &Region) {
    let (for_eu, elsewhere) =
        (Region { name: EU, ..us.clone() }, Region { name: "ap-south-1", ..us.clone() });
    put(&elsewhere, "a", "us").await;
    assert_eq!(elsewhere.describe(TABLE).await["TableArn"], us.describe(TABLE).await["TableArn"]);
    let key = json!({ "pk": { "S": "a" } });
    for (operation, body) in [
        ("DeleteTable", on_table(json!({}))),
        ("DeleteItem", on_table(json!({ "Key": key }))),
        ("PutItem", on_table(json!({ "Item": key }))),
        ("UpdateTable", on_table(json!({ "TableClass": "STANDARD" }))),
        ("ExecuteStatement", json!({ "Statement": "DELETE FROM orders WHERE pk = 'a'" })),
        ("ListTables", json!({})),
    ] {
        for_eu.rejects(operation, &body, "signed for region eu-west-1").await;
    }
    for (sender, region) in [(us, EU), (&elsewhere, elsewhere.name)] {
        let arn = format!("arn:aws:dynamodb:{region}:000000000000:table/{TABLE}");
        let (keyed, part) = (json!({ "TableName": arn, "Key": key }), |part: &str| format!("{arn}/{part}"));
        let job = |kind: &str| part(&format!("{kind}/01489602797149-73d8d5bc"));
        let recovery = json!({ "PointInTimeRecoveryEnabled": false });
        let restore =
            json!({ "SourceTableArn": arn, "TargetTableName": "copy", "UseLatestRestorableTime": true });
        for (operation, body) in [
            ("DeleteTable", json!({ "TableName": arn })),
            (
                "UpdateContinuousBackups",
                json!({ "TableName": arn, "PointInTimeRecoverySpecification": recovery }),
            ),
            ("PutItem", json!({ "TableName": arn, "Item": key })),
            ("GetItem", keyed.clone()),
            ("BatchGetItem", json!({ "RequestItems": { &arn: { "Keys": [key] } } })),
            ("BatchWriteItem", json!({ "RequestItems": { &arn: [{ "DeleteRequest": { "Key": key } }] } })),
            ("TransactGetItems", json!({ "TransactItems": [{ "Get": keyed }] })),
            ("TransactWriteItems", json!({ "TransactItems": [{ "Delete": keyed }] })),
            ("UntagResource", json!({ "ResourceArn": arn, "TagKeys": ["site"] })),
            ("DeleteResourcePolicy", json!({ "ResourceArn": arn })),
            ("DescribeStream", json!({ "StreamArn": part("stream/2026-01-02T03:04:05.678") })),
            ("DeleteBackup", json!({ "BackupArn": job("backup") })),
            ("RestoreTableFromBackup", json!({ "BackupArn": job("backup"), "TargetTableName": "copy" })),
            ("RestoreTableToPointInTime", restore),
            ("ExportTableToPointInTime", json!({ "TableArn": arn, "S3Bucket": "files" })),
            ("DescribeImport", json!({ "ImportArn": job("import") })),
            ("ListExports", json!({ "TableArn": arn })),
        ] {
            sender.rejects(operation, &body, "but the request is for region us-east-1").await;
        }
    }
}

/// Makes the first region merge a write that its peer never made. `None` is a delete.
async fn plant(dev: &Dev, key: &str, value: Option<&str>) {
    let row = native::connect(&dev.client_file())
        .await
        .global_table(TABLE)
        .await
        .expect("the catalogue answers")
        .expect("the table is global");
    let from = row.links[0].peer;
    let link = ReplicaLink { table: row.descriptor.id, epoch: row.descriptor.epoch, from, to: row.own };
    let text = |text: &str| AttributeValue::S(text.to_owned());
    let item = value.map(|value| encode_item(&[("pk", text(key)), ("v", text(value))].into_iter().collect()));
    let key = &encode_key(&KeyValue::S(key.to_owned()), None);
    let node = Peer::connect(&client_file(dev, "node-1")).await;
    let (partition, generation) = node.route(TABLE, key).await;
    // Ahead of the floor, which follows the clock.
    let time = Timestamp((now_s().unsigned_abs() + 2) * 1_000_000_000);
    let rows = vec![ReplicatedRow { key, time, replica: from, item: item.as_deref() }];
    let merge = request(&MergeRows { link, is_resync: false, rows });
    let message = ToPartition { partition, generation, key, region: EU.to_owned(), request: &merge };
    assert_eq!(node.call(&request(&message)).await.header.kind, Kind::RowsMerged as u16);
}

#[tokio::test]
async fn a_difference_is_reported_until_it_is_repaired_and_a_lost_region_is_removed() {
    let directory = data_directory();
    let (dev, [us, eu]) =
        &start(directory.path(), [US, EU], &["--nodes", "1", "--cores-per-node", "1"]).await;
    create(us).await;
    for key in ["a", "b", "c"] {
        put(us, key, "good").await;
    }
    us.replicate(TABLE, eu).await;
    for (key, value) in [("a", Some("bad")), ("b", None), ("d", Some("bad"))] {
        plant(dev, key, value).await;
    }
    let planted_ms = (now_s() + 2) * 1000;
    let horizon = || us.json_of(&["status"])["global_tables"][0]["horizon_ms"].as_i64();
    until!(horizon() > Some(planted_ms));
    let output = us.run(&["region", "verify", "-o", "json"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let keys = report["comparisons"][0]["keys"].as_array().unwrap().iter();
    let mut keys: Vec<_> = keys.filter_map(|found| found["key"]["pk"]["S"].as_str()).collect();
    keys.sort_unstable();
    assert_eq!((output.status.code(), keys), (Some(1), vec!["a", "b", "d"]), "{report}");
    let gauge_is = async |value: &str| {
        let is_gauge = |line: &str| line.starts_with("evenkeel_region_differences{") && line.ends_with(value);
        dev.admin("/metrics").await.text().lines().any(is_gauge)
    };
    until!(gauge_is(" 3").await);
    us.fails(&["status", "--check"], "differs from region eu-west-1");
    assert_eq!(items(us, None).await, "a=bad c=good d=bad");

    assert_eq!(
        us.json_of(&["region", "verify", TABLE, "--repair-from", EU])["comparisons"][0]["repaired"],
        3
    );
    assert_eq!([items(us, None).await, items(eu, None).await], ["a=good b=good c=good"; 2]);
    until!(gauge_is(" 0").await);

    us.link("cut").await;
    eu.json_of(&["region", "remove", US, "--yes"]);
    let status = eu.json_of(&["region", "status"]);
    assert_eq!([&status["peers"], &status["global_tables"]], [&json!([]); 2]);
    put(eu, "a", "alone").await;
    removed_region_returns(us).await;
}

async fn removed_region_returns(us: &Region) {
    us.link("restore").await;
    let delete = on_table(json!({ "Key": { "pk": { "S": "none" } } }));
    until!(answer = us.send("DeleteItem", &delete).await, answer.text().contains("evenkeel region detach"));
    assert_eq!(us.describe(TABLE).await["TableStatus"], "REPLICATION_NOT_AUTHORIZED");
    assert_eq!(items(us, None).await, "a=good b=good c=good");
    us.fails(&["status", "--check"], "It rejects writes");
    us.json_of(&["region", "detach", TABLE]);
    put(us, "a", "detached").await;
    us.until_replicas(TABLE, &[]).await;
}

#[tokio::test]
async fn each_deletion_of_a_replica_leaves_one_backup_unless_it_is_rejected() {
    let directory = data_directory();
    let (_dev, [us, eu]) = &start(directory.path(), [US, EU], &[]).await;
    let backups =
        async || eu.call("ListBackups", &json!({ "BackupType": "SYSTEM" })).await["BackupSummaries"].take();
    let recovery =
        on_table(json!({ "PointInTimeRecoverySpecification": { "PointInTimeRecoveryEnabled": true } }));
    let (table, delete) = (on_table(json!({})), replica_update(TABLE, "Delete", EU));
    create(us).await;
    put(us, "a", "us").await;
    for (count, from, operation, request) in [(1, eu, "DeleteTable", &table), (2, us, "UpdateTable", &delete)]
    {
        us.replicate(TABLE, eu).await;
        eu.call("UpdateContinuousBackups", &recovery).await;
        put(eu, "b", "eu").await;
        if count == 1 {
            eu.link("cut").await;
            eu.rejects(operation, request, "needs region").await;
            eu.link("restore").await;
        }
        until!(answer = from.send(operation, request).await, answer.status.is_success());
        us.until_replicas(TABLE, &[]).await;
        assert_eq!(backups().await.as_array().map(Vec::len), Some(count));
    }
    let restore = json!({ "TargetTableName": TABLE, "BackupArn": backups().await[1]["BackupArn"] });
    eu.call("RestoreTableFromBackup", &restore).await;
    eu.until_replicas(TABLE, &[]).await;
    assert_eq!(items(eu, None).await, "a=us b=eu");
}
