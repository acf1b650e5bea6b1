//! Vector indexes together with other features. Results are compared with an exact search of a model.

use evenkeel_client_core::{ChangeKind, StreamStart};
use evenkeel_cluster_tests::archive::{TABLE, restorable, restore_backup};
use evenkeel_cluster_tests::http::{create_table, now_s};
use evenkeel_cluster_tests::{Cluster, Http, Random, Router, binary, data_directory, regions, until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;

const DIMENSIONS: usize = 48;
const CLUSTERS: usize = 4;
const TOP_K: usize = 5;

type Vector = [i64; DIMENSIONS];

/// The vectors that the table should have, by id. They lie around a few distant centres.
struct Model {
    random: Random,
    centres: [Vector; CLUSTERS],
    vectors: BTreeMap<usize, Vector>,
}

fn key(id: usize) -> Value {
    json!({ "id": { "N": id.to_string() } })
}

fn numbers(vector: &Vector) -> Value {
    vector.iter().map(|component| json!({ "N": component.to_string() })).collect()
}

fn near(centre: Vector, radius: i64, random: &mut Random) -> Vector {
    centre.map(|component| component - radius + random.below(2 * radius as u64) as i64)
}

impl Model {
    fn new() -> Model {
        let mut random = Random::from_environment();
        let centres = [[0; DIMENSIONS]; CLUSTERS].map(|origin| near(origin, 1000, &mut random));
        Model { random, centres, vectors: BTreeMap::new() }
    }

    /// Gives an item a new vector, and padding that does not compress.
    fn item(&mut self, id: usize, padding_bytes: usize) -> Value {
        let vector = near(self.centres[id % CLUSTERS], 100, &mut self.random);
        self.vectors.insert(id, vector);
        let padding = String::from_iter(
            self.random.bytes(padding_bytes).iter().map(|byte| char::from(b'a' + byte % 26)),
        );
        json!({ "id": key(id)["id"], "tenant": { "S": "a" }, "v": { "L": numbers(&vector) }, "padding": { "S": padding } })
    }

    async fn put(&mut self, http: &mut Http, ids: Range<usize>, padding_bytes: usize) {
        let puts =
            ids.map(|id| json!({ "Put": { "TableName": TABLE, "Item": self.item(id, padding_bytes) } }));
        http.call("TransactWriteItems", json!({ "TransactItems": Value::from_iter(puts) })).await;
    }

    /// Searches for as many items as possible, and then around each centre. The router must wait for index propagation.
    async fn check(&self, http: &mut Http, table: &str, index: &str, phase: &str) {
        for (centre, top_k) in
            [(self.centres[0], 100)].into_iter().chain(self.centres.map(|centre| (centre, TOP_K)))
        {
            let mut search = json!({
                "TableName": table, "IndexName": index, "SearchVector": numbers(&centre), "TopK": top_k,
            });
            search["ProjectionExpression"] = if top_k == TOP_K { "id" } else { "id, padding" }.into();
            if index == "scoped" {
                search["SearchConditionExpression"] = "tenant = :t".into();
                search["ExpressionAttributeValues"] = json!({ ":t": { "S": "a" } });
            }
            let found = http.call("SearchVectors", search).await;
            let results = found["SearchResults"].as_array().expect("a list");
            let distance = |vector: &Vector| {
                vector.iter().zip(centre).map(|(v, c)| (v - c).pow(2) as f64).sum::<f64>().sqrt()
            };
            let mut expected: Vec<f64> = self.vectors.values().map(distance).collect();
            expected.sort_by(f64::total_cmp);
            assert_eq!(results.len(), top_k.min(expected.len()), "{index} {phase}: {found}");
            // Distances are compared, because items may tie.
            for (result, expected) in results.iter().zip(expected) {
                let id = result["Item"]["id"]["N"].as_str().and_then(|id| id.parse().ok()).expect("a key");
                let scores = [self.vectors.get(&id).map(distance), result["Score"].as_f64()];
                let is_right =
                    scores.iter().all(|score| score.is_some_and(|score| (score - expected).abs() < 0.01));
                assert!(
                    top_k == TOP_K || index != "scoped" || result["Item"]["padding"]["S"].is_string(),
                    "{index} {phase}: item {id}"
                );
                assert!(is_right, "{index} {phase}: item {id} has {scores:?}, not {expected}");
            }
        }
    }
}

fn index(name: &str) -> Value {
    json!({
        "IndexName": name, "VectorAttribute": { "AttributeName": "v" }, "Dimensions": DIMENSIONS,
        "DistanceFunction": "EUCLIDEAN", "Projection": { "ProjectionType": "ALL" },
    })
}

async fn create(http: &mut Http) {
    let mut table = create_table(TABLE, &[("id", "N")]);
    let definitions = table["AttributeDefinitions"].as_array_mut().expect("a list");
    definitions.push(json!({ "AttributeName": "tenant", "AttributeType": "S" }));
    table["VectorIndexes"] = json!([index("scoped")]);
    table["VectorIndexes"][0]["SearchSchema"] =
        json!([{ "AttributeName": "tenant", "SearchSchemaElementType": "HASH" }]);
    table["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES" });
    http.call("CreateTable", table).await;
    until_indexes(http, TABLE, 1).await;
}

async fn until_indexes(http: &mut Http, table: &str, count: usize) {
    until!(found = http.call("DescribeTable", json!({ "TableName": table })).await["Table"].take(), {
        let statuses =
            found["VectorIndexes"].as_array().into_iter().flatten().map(|index| &index["IndexStatus"]);
        found["TableStatus"] == "ACTIVE" && statuses.eq(&vec!["ACTIVE"; count])
    });
}

/// Changes the items 0 to 2 by a transaction and TTL, and finds each change in the stream.
async fn transact_and_expire(cluster: &Cluster, http: &mut Http, model: &mut Model) {
    let ttl = json!({ "Enabled": true, "AttributeName": "expires" });
    http.call("UpdateTimeToLive", json!({ "TableName": TABLE, "TimeToLiveSpecification": ttl })).await;
    let mut changes =
        cluster.client.items(TABLE).changes(StreamStart::Latest).await.expect("it has a stream");
    let set = |id, name: &str, value: Value| {
        json!({ "Update": {
            "TableName": TABLE, "Key": key(id), "UpdateExpression": format!("SET {name} = :v"),
            "ExpressionAttributeValues": { ":v": value },
        } })
    };
    let transaction = |vector| {
        let delete = json!({ "Delete": { "TableName": TABLE, "Key": key(0) } });
        json!({ "TransactItems": [delete, set(1, "v", vector), set(2, "expires", json!({ "N": (now_s() - 600).to_string() }))] })
    };
    http.refused("TransactWriteItems", transaction(json!({ "L": [{ "N": "1" }] }))).await;
    model.check(http, TABLE, "scoped", "after a rejected transaction").await;
    http.call("TransactWriteItems", transaction(model.item(1, 0)["v"].take())).await;
    for _ in 0..4 {
        let record = changes.next().await.expect("the stream is open").expect("a record");
        let id = record.key.to::<BTreeMap<String, usize>>().expect("a key")["id"];
        let (image, expected) = match record.kind {
            ChangeKind::Remove => (record.old_item::<Value>(), model.vectors.remove(&id)),
            _ => (record.new_item(), model.vectors.get(&id).copied()),
        };
        assert_eq!(image.expect("an item").expect("an image")["v"], json!(expected.map(Vec::from)));
    }
    assert!(model.vectors.keys().take(2).eq(&[1, 3]));
    model.check(http, TABLE, "scoped", "after a transaction and an expiry").await;
}

#[tokio::test]
async fn searches_follow_transactions_and_ttl_through_a_split_and_a_restart() {
    let (directory, mut model) = (data_directory(), Model::new());
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), |node| {
        let storage = node["storage"].as_table_mut().unwrap();
        storage.insert("partition_bytes_max".into(), (1 << 20).into());
        storage.insert("ttl_delay_seconds".into(), 0.into());
    })
    .await;
    let ports = ["EVENKEEL__HTTP__LISTEN", "EVENKEEL__ADMIN__LISTEN"].map(|name| (name, "127.0.0.1:0"));
    let variables = [ports[0], ports[1], ("EVENKEEL__CLUSTER__CONSISTENT_INDEX_READS", "true")];
    let router = Router::start_with(directory.path(), &variables);
    let http = &mut cluster.http().await;
    create(http).await;
    // With fewer items, searches would not use codes.
    for first in (0..800).step_by(100) {
        model.put(http, first..first + 100, 0).await;
    }
    transact_and_expire(&cluster, &mut router.http().await, &mut model).await;

    // One HASH value outgrows its partition, while the second router keeps the old route.
    model.put(http, 50..90, 32 << 10).await;
    until!(
        partitions = cluster.client.admin().partitions().await.unwrap(),
        partitions.iter().any(|one| one.table.ends_with(":scoped") && one.lower.len() > size_of::<u64>())
    );
    model.check(&mut router.http().await, TABLE, "scoped", "after a split").await;

    let file = directory.path().join("client.toml").display().to_string();
    let run = async |line: String| -> Value {
        let arguments = Vec::from_iter(line.split(' ').chain(["-o", "json", "--cluster", &file]));
        binary::printed(&arguments).await.parse().unwrap()
    };
    let flags = format!(
        "--attribute v --dimensions {DIMENSIONS} --distance euclidean --filter id:N --keys-only --wait"
    );
    let table = run(format!("table index add-vector {TABLE} late {flags}")).await;
    assert_eq!((&table["indexes"], &table["vector_indexes"][1]["status"]), (&json!([]), &json!("active")));
    let found = run(format!("search {TABLE} late {} --filter id<2", json!(model.vectors[&1][..]))).await;
    assert_eq!(found, json!([{ "score": 0, "item": key(1) }]));
    model.check(&mut router.http().await, TABLE, "late", "after a backfill").await;

    model.put(http, 25..75, 0).await;
    cluster.kill_and_restart_all(binary::evenkeel()).await;
    cluster.until_synced().await;
    let router = Router::start_with(directory.path(), &variables);
    for index in ["scoped", "late"] {
        model.check(&mut router.http().await, TABLE, index, "after a restart").await;
    }
}

#[tokio::test]
async fn encrypted_indexes_are_restored_and_replicated_to_other_regions() {
    let (directory, mut model) = (data_directory(), Model::new());
    let (_dev, [first, second]) =
        regions::start(directory.path(), ["us-east-1", "eu-west-1"], &["--encrypt"]).await;
    let us = &mut first.http().await;
    create(us).await;
    let recovery = json!({ "TableName": TABLE, "PointInTimeRecoverySpecification": { "PointInTimeRecoveryEnabled": true } });
    us.call("UpdateContinuousBackups", recovery).await;
    // These items exceed the limit of a response, so that a search must fetch some.
    model.put(us, 0..40, 16 << 10).await;
    let backup = us.call("CreateBackup", json!({ "TableName": TABLE, "BackupName": "daily" })).await;
    let arn = &backup["BackupDetails"]["BackupArn"];
    restore_backup(us, arn, "restored").await;
    let bare = json!({ "BackupArn": arn, "TargetTableName": "bare", "VectorIndexOverride": [] });
    us.call("RestoreTableFromBackup", bare).await;
    let point = json!({ "SourceTableName": TABLE, "TargetTableName": "earlier", "RestoreDateTime": restorable(us).await });
    us.call("RestoreTableToPointInTime", point).await;
    until_indexes(us, "bare", 0).await;
    for table in ["restored", "earlier"] {
        until_indexes(us, table, 1).await;
        model.check(us, table, "scoped", table).await;
    }

    first.replicate(TABLE, &second).await;
    second.until_replicas(TABLE, &[first.name]).await;
    let eu = &mut second.http().await;
    model.put(eu, 40..60, 0).await;
    until!(us.count(TABLE).await == 60);
    us.call("DeleteItem", json!({ "TableName": TABLE, "Key": key(0) })).await;
    model.vectors.remove(&0);
    until!(eu.count(TABLE).await == 59);
    let update = |change: Value| json!({ "TableName": TABLE, "VectorIndexUpdates": [change] });
    second.call("UpdateTable", &update(json!({ "Create": index("late") }))).await;
    for region in [&first, &second] {
        let http = &mut region.http().await;
        until_indexes(http, TABLE, 2).await;
        model.check(http, TABLE, "scoped", region.name).await;
        model.check(http, TABLE, "late", region.name).await;
    }
    first.call("UpdateTable", &update(json!({ "Delete": { "IndexName": "scoped" } }))).await;
    until_indexes(eu, TABLE, 1).await;
}
