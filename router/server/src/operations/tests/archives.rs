//! Backups, exports and imports, on an in-memory cluster of which one table is in an archive.

use super::{run_counted, throughput};
use crate::archive::Archive;
use crate::config::ArchiveSection;
use crate::throughput::Throughput;
use evenkeel_archive_format::format::PartBuilder;
use evenkeel_archive_format::names::{Folder, backups};
use evenkeel_client_core::limits::TIMEOUT_DEFAULT;
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::{Client, CreateTable, KeyType, TableStatus};
use evenkeel_dynamodb::Operation;
use evenkeel_host::Objects;
use evenkeel_model::catalogue::{Restored, table_key};
use evenkeel_model::key::encode_key;
use evenkeel_model::log::Position;
use evenkeel_model::{
    AttributeValue, Backup, BackupKind, ClusterId, Generation, KeyValue, Part, PartitionId, Slot, Source,
    TableId, Timestamp, encode_item,
};
use evenkeel_process::system::now_ms;
use evenkeel_wire::message::{DeleteTable, Recovery, TableRestorePoint};
use evenkeel_wire::{Cause, Kind, Refusal};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::watch;

const SHIPS: [(&str, &str); 3] = [("Aurora", "Hull"), ("Meteor", "Oslo"), ("Zephyr", "Bergen")];

struct Fixture {
    client: Client,
    archive: Archive,
    throughput: Throughput,
    cluster: Cluster,
    /// The time of the archived table, in Unix milliseconds.
    at_ms: u64,
    /// While this is set, writes get no response.
    loses_writes: Arc<AtomicBool>,
    _stop: watch::Sender<bool>,
    _directory: TempDir,
}

impl Fixture {
    /// A cluster with point-in-time recovery on the table `ships`, whose items exist only in the archive.
    async fn start() -> Fixture {
        Fixture::start_busy(0).await
    }

    /// The same, but the table is archived only after this many rejections.
    async fn start_busy(refusals: u32) -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let url = |folder: &str| format!("file://{}/{folder}", directory.path().display());
        let section = ArchiveSection {
            url: url("archive"),
            options: Vec::new(),
            instance_credentials: false,
            buckets: Some(url("{bucket}")),
        };
        let (stop, stopped) = watch::channel(false);
        let archive = Archive::open(ClusterId(7), section, None, stopped).unwrap();
        let cluster = Cluster::start().await;
        let client = cluster.client().await.within(TIMEOUT_DEFAULT);
        let table = CreateTable::with_keys("ships", ("name", KeyType::S), None);
        client.create_table_if_missing(table).await.unwrap();
        let row = client.describe_table("ships").await.unwrap();
        let folder = Folder { cluster: archive.cluster, table: row.id, partition: PartitionId(9) };
        store(&archive, folder).await;
        let source = Source {
            cluster: archive.cluster,
            table: row.id,
            partition: PartitionId(9),
            time: Source::NEWEST,
        };
        let at_ms = now_ms();
        let cut = TableRestorePoint {
            row: encode_item(&row.to_attributes()),
            time: Timestamp(at_ms * 1_000_000),
            parts: vec![Part { lower: Vec::new(), upper: None, source }],
        };
        let days = Some(35);
        let earliest_ms = Some(1);
        let latest_ms = Some(now_ms());
        let recovery = Recovery { table: row.id, days, earliest_ms, latest_ms };
        let calls = AtomicU32::new(0);
        let is_busy = move || calls.fetch_add(1, Ordering::Relaxed) < refusals;
        let loses_writes = Arc::new(AtomicBool::new(false));
        let is_lost = loses_writes.clone();
        cluster.intercept(move |request| {
            let answer = match request.kind() {
                Some(Kind::Put | Kind::WriteBatch) if is_lost.load(Ordering::Relaxed) => return None,
                Some(Kind::ChangeRecovery) => request.reply(&recovery),
                Some(Kind::CutTable) if is_busy() => {
                    request.reply(&Refusal::new(Cause::Overloaded, "it is being sent"))
                }
                Some(Kind::CutTable) => request.reply(&cut),
                _ => return Some(request),
            };
            request.send(answer);
            None
        });
        let throughput = throughput();
        Fixture {
            client,
            archive,
            throughput,
            cluster,
            at_ms,
            loses_writes,
            _stop: stop,
            _directory: directory,
        }
    }

    async fn send(&self, operation: Operation, body: Value) -> Value {
        let context = (&self.client, Some(&self.archive));
        let (_, answer) = run_counted(&self.throughput, context, operation, &body.to_string()).await;
        serde_json::from_str(&answer).unwrap()
    }

    /// Polls until an export or import ends, and returns its description.
    async fn until_done(&self, operation: Operation, body: &Value, [name, status]: [&str; 2]) -> Value {
        loop {
            let description = self.send(operation, body.clone()).await[name].take();
            if description[status] != "IN_PROGRESS" {
                return description;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Stores the items as the content of a partition.
async fn store(archive: &Archive, folder: Folder) {
    let mut items = SHIPS.map(|(name, port)| {
        let text = |text: &str| AttributeValue::S(text.to_owned());
        let item = encode_item(&[("name", text(name)), ("port", text(port))].into_iter().collect());
        (encode_key(&KeyValue::S(name.to_owned()), None), item)
    });
    items.sort();
    let at = Position { slot: Slot(5), checksum: 6 };
    let mut parts = PartBuilder::new(folder, Generation(1), at.slot, 8);
    for (key, item) in &items {
        assert!(parts.add(key, item).is_none(), "they are small");
    }
    let (part, (base, manifest)) = parts.finish(at, Timestamp(1), true);
    let (part, content) = part.unwrap();
    archive.store.put(&part.in_folder(folder), content).await.unwrap();
    archive.store.put(&base.in_folder(folder), manifest).await.unwrap();
}

#[tokio::test]
async fn backups_are_found_until_they_are_deleted() {
    let world = Fixture::start().await;
    let create = |name: &str| json!({ "TableName": "ships", "BackupName": name });
    let mut arns = Vec::new();
    for name in ["first", "second"] {
        let created = world.send(Operation::CreateBackup, create(name)).await;
        let details = &created["BackupDetails"];
        assert_eq!((&details["BackupName"], &details["BackupStatus"]), (&json!(name), &json!("AVAILABLE")));
        arns.push(details["BackupArn"].clone());
        // IDs from the same millisecond are unordered.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let page = world.send(Operation::ListBackups, json!({ "TableName": "ships", "Limit": 1 })).await;
    assert_eq!(
        (&page["BackupSummaries"][0]["BackupArn"], &page["LastEvaluatedBackupArn"]),
        (&arns[0], &arns[0])
    );
    let rest = world.send(Operation::ListBackups, json!({ "ExclusiveStartBackupArn": arns[0] })).await;
    assert_eq!(rest["BackupSummaries"].as_array().unwrap().len(), 1);
    assert_eq!(
        (&rest["BackupSummaries"][0]["BackupArn"], &rest["LastEvaluatedBackupArn"]),
        (&arns[1], &json!(null))
    );
    let one = json!({ "BackupArn": arns[0] });
    let found = world.send(Operation::DescribeBackup, one.clone()).await;
    assert_eq!(found["BackupDescription"]["SourceTableDetails"]["TableName"], "ships");
    let gone = world.send(Operation::DeleteBackup, one.clone()).await;
    assert_eq!(gone["BackupDescription"]["BackupDetails"]["BackupStatus"], "DELETED");
    let refused = world.send(Operation::DescribeBackup, one).await;
    assert!(refused["__type"].as_str().unwrap().ends_with("#BackupNotFoundException"), "{refused}");
}

#[tokio::test]
async fn an_incomplete_archive_rejects_backups_and_restores_with_the_reason() {
    let world = Fixture::start().await;
    let create = json!({ "TableName": "ships", "BackupName": "first" });
    let created = world.send(Operation::CreateBackup, create.clone()).await;
    let objects = world.archive.store.list("", "").await.unwrap().objects;
    let part = &objects.iter().find(|object| object.name.contains("/part/")).unwrap().name;
    world.archive.store.delete(part).await.unwrap();
    let restore = json!({ "BackupArn": created["BackupDetails"]["BackupArn"], "TargetTableName": "copy" });
    for (operation, body) in [(Operation::CreateBackup, create), (Operation::RestoreTableFromBackup, restore)]
    {
        let answer = world.send(operation, body).await;
        assert!(answer.to_string().contains(&format!("{part} is missing")), "{answer}");
    }
    let listed = world.send(Operation::ListBackups, json!({ "BackupType": "ALL" })).await;
    assert_eq!(listed["BackupSummaries"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn a_backup_waits_until_the_archive_has_the_table() {
    // More than the client's own retries.
    let world = Fixture::start_busy(12).await;
    let create = json!({ "TableName": "ships", "BackupName": "first" });
    let created = world.send(Operation::CreateBackup, create).await;
    assert_eq!(created["BackupDetails"]["BackupStatus"], "AVAILABLE", "{created}");
}

#[tokio::test]
async fn backup_cannot_be_deleted_during_a_restore() {
    let world = Fixture::start().await;
    let create = json!({ "TableName": "ships", "BackupName": "first" });
    let created = world.send(Operation::CreateBackup, create).await;
    let backup = json!({ "BackupArn": created["BackupDetails"]["BackupArn"] });
    let mut copy = world.client.describe_table("ships").await.unwrap();
    copy.settings.restored = Some(Restored { source: copy.id, at_ms: world.at_ms });
    copy.id = TableId(99);
    for (status, is_refused) in [(TableStatus::Creating, true), (TableStatus::Active, false)] {
        (copy.name, copy.status) = ("copy".to_owned(), status);
        world.cluster.change(|data| data.write_row(table_key("copy"), &copy.to_attributes()));
        let answer = world.send(Operation::DeleteBackup, backup.clone()).await;
        let error = answer["__type"].as_str().unwrap_or_default();
        assert_eq!(error.ends_with("#BackupInUseException"), is_refused, "{answer}");
    }
}

/// A cluster with the table `ships`, whose requests a test can intercept.
async fn with_table() -> (Cluster, Client) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client
        .create_table_if_missing(CreateTable::with_keys("ships", ("name", KeyType::S), None))
        .await
        .unwrap();
    (cluster, client)
}

/// Deletes that table through a router without an archive.
async fn delete_table(client: &Client) -> String {
    run_counted(&throughput(), (client, None), Operation::DeleteTable, r#"{"TableName":"ships"}"#).await.1
}

#[tokio::test]
async fn a_deletion_waits_for_its_backup_and_fails_with_it() {
    for (last, is_deleted) in [(Some(Cause::FinalBackupFailed), false), (None, true)] {
        let (cluster, client) = with_table().await;
        let calls = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&calls);
        cluster.intercept(move |request| {
            let Ok((_, call)) = DeleteTable::read(request.frame()) else { return Some(request) };
            let mut seen = seen.lock().unwrap();
            seen.push(call.unwrap());
            let cause = if seen.len() < 3 { Some(Cause::FinalBackupPending) } else { last };
            let Some(cause) = cause else { return Some(request) };
            request.send(request.reply(&Refusal::new(cause, "no backup")));
            None
        });
        let answer = delete_table(&client).await;
        assert_eq!(answer.contains("#ServiceUnavailableException"), !is_deleted, "{answer}");
        assert_eq!(client.describe_table("ships").await.is_err(), is_deleted);
        let calls = calls.lock().unwrap();
        assert_eq!(*calls, [calls[0]; 3]);
    }
}

#[tokio::test]
async fn a_system_backup_cannot_be_deleted() {
    let world = Fixture::start().await;
    world.send(Operation::CreateBackup, json!({ "TableName": "ships", "BackupName": "final" })).await;
    let store = &world.archive.store;
    let name = store.list(&backups(world.archive.cluster), "").await.unwrap().objects.remove(0).name;
    let user = Backup::decode(&store.get(&name).await.unwrap()).unwrap();
    let system = Backup { kind: BackupKind::System, expires_ms: Some(now_ms() + 3_600_000), ..user };
    store.put(&name, system.encode().into()).await.unwrap();
    let listed = world.send(Operation::ListBackups, json!({ "BackupType": "SYSTEM" })).await;
    let backup = &listed["BackupSummaries"][0];
    let refused = world.send(Operation::DeleteBackup, json!({ "BackupArn": backup["BackupArn"] })).await;
    let text = refused["message"].as_str().unwrap();
    assert!(text.contains("not allowed to delete the system backup"), "{text}");
}

#[tokio::test]
async fn a_transfer_is_rejected_if_its_store_cannot_give_the_requested_protection() {
    let world = Fixture::start().await;
    let owner = "111122223333";
    for (name, value) in [("S3SseAlgorithm", "KMS"), ("S3SseKmsKeyId", "alias/a"), ("S3BucketOwner", owner)] {
        let order = json!({ "TableArn": "ships", "S3Bucket": "files", name: value });
        let refused = world.send(Operation::ExportTableToPointInTime, order).await;
        assert!(refused["message"].as_str().is_some_and(|text| text.contains("only S3 can")), "{refused}");
    }
    let order = json!({
        "S3BucketSource": { "S3Bucket": "files", "S3BucketOwner": owner },
        "InputFormat": "DYNAMODB_JSON",
        "TableCreationParameters": {
            "TableName": "fleet",
            "AttributeDefinitions": [{ "AttributeName": "name", "AttributeType": "S" }],
            "KeySchema": [{ "AttributeName": "name", "KeyType": "HASH" }],
            "BillingMode": "PAY_PER_REQUEST",
        },
    });
    let refused = world.send(Operation::ImportTable, order).await;
    assert!(refused["message"].as_str().is_some_and(|text| text.contains("only S3 can")), "{refused}");
    assert!(world.client.describe_table("fleet").await.is_err());
}

#[tokio::test]
async fn exports_can_be_imported_across_an_outage() {
    let world = Fixture::start().await;
    let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/ships";
    let order = json!({ "TableArn": arn, "S3Bucket": "files", "S3Prefix": "daily", "ClientToken": "one" });
    let begun = world.send(Operation::ExportTableToPointInTime, order.clone()).await;
    let export = json!({ "ExportArn": begun["ExportDescription"]["ExportArn"] });
    let described = ["ExportDescription", "ExportStatus"];
    let done = world.until_done(Operation::DescribeExport, &export, described).await;
    assert_eq!((&done["ExportStatus"], &done["ItemCount"]), (&json!("COMPLETED"), &json!(3)), "{done}");
    let time = done["ExportTime"].as_f64().unwrap();
    assert_eq!((time * 1000.0).round() as u64, world.at_ms, "the cluster says as of when it is");
    let again = world.send(Operation::ExportTableToPointInTime, order).await;
    assert_eq!(again["ExportDescription"], done, "it was asked for before");
    let other = json!({ "TableArn": arn, "S3Bucket": "others", "ClientToken": "one" });
    let refused = world.send(Operation::ExportTableToPointInTime, other).await;
    assert!(refused["__type"].as_str().unwrap().ends_with("#ExportConflictException"), "{refused}");

    let (folder, _) = done["ExportManifest"].as_str().unwrap().rsplit_once('/').unwrap();
    let order = json!({
        "S3BucketSource": { "S3Bucket": "files", "S3KeyPrefix": folder },
        "InputFormat": "DYNAMODB_JSON",
        "InputCompressionType": "GZIP",
        "TableCreationParameters": {
            "TableName": "fleet",
            "AttributeDefinitions": [{ "AttributeName": "name", "AttributeType": "S" }],
            "KeySchema": [{ "AttributeName": "name", "KeyType": "HASH" }],
            "BillingMode": "PAY_PER_REQUEST",
        },
    });
    world.loses_writes.store(true, Ordering::Relaxed);
    let begun = world.send(Operation::ImportTable, order).await;
    let import = json!({ "ImportArn": begun["ImportTableDescription"]["ImportArn"] });
    tokio::time::sleep(TIMEOUT_DEFAULT + Duration::from_secs(1)).await;
    world.loses_writes.store(false, Ordering::Relaxed);
    let described = ["ImportTableDescription", "ImportStatus"];
    let done = world.until_done(Operation::DescribeImport, &import, described).await;
    let counts = (&done["ImportedItemCount"], &done["ErrorCount"]);
    assert_eq!((&done["ImportStatus"], counts), (&json!("COMPLETED"), (&json!(3), &json!(0))), "{done}");
    for (name, port) in SHIPS {
        let get = json!({ "TableName": "fleet", "Key": { "name": { "S": name } } });
        assert_eq!(world.send(Operation::GetItem, get).await["Item"]["port"]["S"], port);
    }
    let listed = world.send(Operation::ListImports, json!({})).await;
    assert_eq!(listed["ImportSummaryList"][0]["ImportArn"], import["ImportArn"]);
}
