//! What each operation asks of the nodes, once its routes are cached.
//!
//! Time is virtual, and passes in rounds: the nodes hold all requests until the router has nothing more to send, and then answer
//! them together. The simulator's tests confirm that real nodes need one durable round and one log entry for each write.

use super::{add_table, answer};
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::testing::inside::IncomingRequest;
use evenkeel_client_core::{Client, CreateTable};
use evenkeel_dynamodb::Operation;
use evenkeel_model::catalogue::{PlannedSplit, TableRow};
use evenkeel_model::key::encode_key;
use evenkeel_model::{KeyType, KeyValue, PartitionId, TableId};
use evenkeel_wire::Kind;
use evenkeel_wire::message::LOOKUPS_BACKGROUND_US;
use serde_json::{Value, json};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const SHIPS_ARN: &str = "arn:aws:dynamodb:eu-west-1:000000000000:table/ships";
const CHANGED_ARN: &str = "arn:aws:dynamodb:eu-west-1:000000000000:table/changed";

#[derive(Debug, Default, PartialEq, Eq)]
struct Cost {
    round_trips: usize,
    /// The round trips that wait for a write.
    durable_rounds: usize,
    /// The messages with writes, including those that the response does not wait for.
    write_messages: usize,
    /// The writes in them. Each is a WAL record on every replica.
    records: usize,
}

const fn reads(round_trips: usize) -> Cost {
    Cost { round_trips, durable_rounds: 0, write_messages: 0, records: 0 }
}

const fn writes(rounds: usize, write_messages: usize, records: usize) -> Cost {
    Cost { round_trips: rounds, durable_rounds: rounds, write_messages, records }
}

/// The requests of an operation, each with its cost. Tables have four partitions, unless their names say otherwise.
fn row(operation: Operation, stream: &Stream) -> Vec<(Value, Cost)> {
    use Operation::*;
    let key = |number: usize| json!({"pk": {"S": number.to_string()}});
    let keys = || (0..25).map(key);
    let ships = json!({"TableName": "ships"});
    let of_item = |table, member: &str| json!({"TableName": table, member: key(0)});
    let statement = |text: &str| json!({"Statement": text});
    let on_two_tables =
        |action: &str, member| json!(["ships", "three"].map(|table| json!({action: of_item(table, member)})));
    let one = |body, cost| vec![(body, cost)];
    match operation {
        GetItem => one(of_item("ships", "Key"), reads(1)),
        PutItem => one(of_item("ships", "Item"), writes(1, 1, 1)),
        UpdateItem | DeleteItem => one(of_item("ships", "Key"), writes(1, 1, 1)),
        BatchGetItem => one(json!({"RequestItems": {"three": {"Keys": Vec::from_iter(keys())}}}), reads(1)),
        BatchWriteItem => {
            let puts = Vec::from_iter(keys().map(|item| json!({"PutRequest": {"Item": item}})));
            one(json!({"RequestItems": {"three": puts}}), writes(1, 3, 25))
        }
        TransactWriteItems => vec![
            (
                json!({"TransactItems": on_two_tables("Put", "Item"), "ClientRequestToken": "a"}),
                writes(3, 8, 8),
            ),
            (json!({"TransactItems": on_two_tables("Put", "Item")}), writes(3, 7, 7)),
            (
                json!({"TransactItems": [{"Put": of_item("ships", "Item")}], "ClientRequestToken": "b"}),
                writes(2, 2, 2),
            ),
        ],
        TransactGetItems => one(json!({"TransactItems": on_two_tables("Get", "Key")}), reads(2)),
        ExecuteStatement => {
            let list = Vec::from_iter((0..25).map(|number| format!("'{number}'"))).join(",");
            vec![
                (statement(&format!("SELECT pk FROM three WHERE pk IN [{list}]")), reads(1)),
                (statement("INSERT INTO ships VALUE {'pk': 'new'}"), writes(1, 1, 1)),
            ]
        }
        BatchExecuteStatement => {
            let selects =
                (0..25).map(|number| statement(&format!("SELECT * FROM three WHERE pk = '{number}'")));
            one(json!({"Statements": Vec::from_iter(selects)}), reads(1))
        }
        ExecuteTransaction => {
            let inserts = ["ships", "three"]
                .map(|table| statement(&format!("INSERT INTO {table} VALUE {{'pk': 'x'}}")));
            one(json!({"TransactStatements": inserts, "ClientRequestToken": "c"}), writes(3, 8, 8))
        }
        Query => {
            let first_of = |table| {
                json!({"TableName": table, "Limit": 1,
                    "KeyConditionExpression": "pk = :k", "ExpressionAttributeValues": {":k": {"S": "0"}}})
            };
            vec![(first_of("ships"), reads(1)), (first_of("queue"), reads(5))]
        }
        Scan => vec![
            (json!({"TableName": "forty-eight", "FilterExpression": "attribute_exists(rare)"}), reads(5)),
            (json!({"TableName": "hundred", "Limit": 1}), reads(5)),
        ],
        SearchVectors => one(
            json!({"TableName": "ships", "IndexName": "near", "SearchVector": [{"N": "1"}], "TopK": 1}),
            reads(1),
        ),
        ListStreams => one(ships, reads(2)),
        DescribeStream => one(json!({"StreamArn": stream.arn}), reads(1)),
        GetShardIterator => one(stream.position.clone(), reads(1)),
        GetRecords => one(stream.iterator.clone(), reads(1)),
        DescribeTable => vec![(ships, reads(3)), (json!({"TableName": "hundred"}), reads(2))],
        DescribeTimeToLive
        | DescribeContributorInsights
        | DescribeKinesisStreamingDestination
        | ListContributorInsights => one(ships, reads(1)),
        ListTagsOfResource => one(json!({"ResourceArn": SHIPS_ARN}), reads(1)),
        ListTables => one(json!({}), reads(1)),
        DescribeLimits | DescribeEndpoints | ListBulkOperations | ListGlobalTables => {
            one(json!({}), reads(0))
        }
        DescribeTableReplicaAutoScaling => one(ships, reads(2)),
        DescribeBulkOperation => one(json!({"BulkOperationArn": format!("{SHIPS_ARN}/bulk/1")}), reads(0)),
        DescribeGlobalTable | DescribeGlobalTableSettings => {
            one(json!({"GlobalTableName": "ships"}), reads(0))
        }
        // The control plane makes the writes of these, so only their round trips count.
        CreateTable => one(
            json!({"TableName": "new", "BillingMode": "PAY_PER_REQUEST",
                "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
                "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}]}),
            reads(2),
        ),
        UpdateTable => one(json!({"TableName": "changed", "DeletionProtectionEnabled": true}), reads(8)),
        DeleteTable => one(json!({"TableName": "deleted"}), reads(1)),
        TagResource => {
            one(json!({"ResourceArn": CHANGED_ARN, "Tags": [{"Key": "a", "Value": "b"}]}), reads(1))
        }
        UntagResource => one(json!({"ResourceArn": CHANGED_ARN, "TagKeys": ["a"]}), reads(1)),
        UpdateTimeToLive => one(
            json!({"TableName": "changed", "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "t"}}),
            reads(2),
        ),
        // These nodes have neither policies nor an archive. The operations are too rare for their cost to matter.
        PutResourcePolicy
        | GetResourcePolicy
        | DeleteResourcePolicy
        | DescribeContinuousBackups
        | UpdateContinuousBackups
        | RestoreTableToPointInTime
        | CreateBackup
        | DescribeBackup
        | ListBackups
        | DeleteBackup
        | RestoreTableFromBackup
        | ExportTableToPointInTime
        | DescribeExport
        | ListExports
        | ImportTable
        | DescribeImport
        | ListImports => Vec::new(),
    }
}

/// Whether the operation describes something that Evenkeel never has.
fn reports_absence(operation: Operation) -> bool {
    use Operation::{DescribeBulkOperation, DescribeGlobalTable, DescribeGlobalTableSettings};
    matches!(operation, DescribeBulkOperation | DescribeGlobalTable | DescribeGlobalTableSettings)
}

/// What requests need to know of the stream of `ships`.
struct Stream {
    arn: Value,
    /// A GetShardIterator request, and its response.
    position: Value,
    iterator: Value,
}

/// Holds the requests that arrive at the nodes, and counts their writes.
struct Rounds {
    is_holding: Arc<AtomicBool>,
    write_messages: Arc<AtomicUsize>,
    records: Arc<AtomicUsize>,
    held: mpsc::UnboundedReceiver<IncomingRequest>,
}

fn is_write(request: &IncomingRequest) -> bool {
    use Kind::{Delete, Finish, Prepare, Put, Update, WriteBatch};
    matches!(request.kind(), Some(Put | Delete | Update | Prepare | Finish | WriteBatch))
}

fn is_background(request: &IncomingRequest) -> bool {
    match request.kind() {
        Some(Kind::LookUps) => request.frame().header.timeout_us == LOOKUPS_BACKGROUND_US,
        kind => matches!(kind, Some(Kind::Ping | Kind::Hello | Kind::CompareMaps | Kind::AskMetadata)),
    }
}

impl Rounds {
    fn of(cluster: &Cluster) -> Rounds {
        let (sender, held) = mpsc::unbounded_channel();
        let rounds = Rounds {
            is_holding: Arc::default(),
            write_messages: Arc::default(),
            records: Arc::default(),
            held,
        };
        let is_holding = rounds.is_holding.clone();
        let messages = rounds.write_messages.clone();
        let records = rounds.records.clone();
        cluster.intercept(move |request| {
            if is_write(&request) {
                messages.fetch_add((!request.is_batched()).into(), Ordering::Relaxed);
                records.fetch_add((request.kind() != Some(Kind::WriteBatch)).into(), Ordering::Relaxed);
            }
            if !is_holding.load(Ordering::Relaxed) || request.is_batched() || is_background(&request) {
                return Some(request);
            }
            sender.send(request).err().map(|unsent| unsent.0)
        });
        rounds
    }

    /// Waits until no more requests arrive. The router and the nodes share this thread, so both are idle when a timer fires.
    async fn until_quiet(&self) {
        let mut quiet_ticks = 0;
        while quiet_ticks < 5 {
            let before = self.held.len();
            tokio::time::sleep(Duration::from_millis(1)).await;
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            quiet_ticks = if self.held.len() == before { quiet_ticks + 1 } else { 0 };
        }
    }

    /// Answers the held requests. Returns whether any is a write; `None` if there were none.
    fn release(&mut self) -> Option<bool> {
        let mut has_write = None;
        while let Ok(request) = self.held.try_recv() {
            has_write = has_write.max(Some(is_write(&request)));
            tokio::spawn(request.answer());
        }
        has_write
    }

    async fn measure<T>(&mut self, request: impl Future<Output = T>) -> (Cost, T) {
        self.until_quiet().await;
        self.write_messages.store(0, Ordering::Relaxed);
        self.records.store(0, Ordering::Relaxed);
        self.is_holding.store(true, Ordering::Relaxed);
        let mut request = pin!(request);
        let mut cost = Cost::default();
        let response = loop {
            tokio::select! {
                biased;
                response = &mut request => break response,
                () = self.until_quiet() => {}
            }
            let has_write = self.release();
            cost.round_trips += usize::from(has_write.is_some());
            cost.durable_rounds += usize::from(has_write == Some(true));
        };
        self.until_quiet().await;
        self.is_holding.store(false, Ordering::Relaxed);
        self.release();
        cost.write_messages = self.write_messages.load(Ordering::Relaxed);
        cost.records = self.records.load(Ordering::Relaxed);
        (cost, response)
    }
}

async fn send(client: &Client, operation: Operation, body: &Value) -> Value {
    let (status, response) = answer(client, operation, &body.to_string()).await;
    assert_eq!(status, 200, "{operation:?} {body}: {response}");
    serde_json::from_str(&response).unwrap()
}

/// Adds a table without items, in which one partition key has split into 100 partitions.
async fn add_drained_queue(cluster: &Cluster, client: &Client) {
    let keys = CreateTable::with_keys("sorted", ("pk", KeyType::S), Some(("sk", KeyType::B)));
    let template = client.create_table(keys).await.unwrap();
    let table = TableRow { id: TableId(3000), name: "queue".to_owned(), ..template };
    cluster.change(|data| {
        data.add_table(&table, 1);
        let mut last = data.partitions.values().find(|one| one.row.table == table.id).unwrap().row.id;
        for number in 1..100 {
            let key = encode_key(&KeyValue::S("0".to_owned()), Some(&KeyValue::B(vec![number])));
            let split = PlannedSplit { key, left: PartitionId(last.0 + 1), right: PartitionId(last.0 + 2) };
            data.split(last, &split);
            last = split.right;
        }
    });
}

/// Creates the tables and the ledger, and caches their routes.
async fn prepare(cluster: &Cluster, client: &Client) -> Stream {
    let ships = json!({
        "TableName": "ships", "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"},
        "VectorIndexes": [{"IndexName": "near", "VectorAttribute": {"AttributeName": "v"}, "Dimensions": 1,
            "DistanceFunction": "COSINE", "Projection": {"ProjectionType": "ALL"}}],
    });
    let arn =
        send(client, Operation::CreateTable, &ships).await["TableDescription"]["LatestStreamArn"].take();
    for (name, partitions) in
        [("three", 3), ("forty-eight", 48), ("hundred", 100), ("changed", 5), ("deleted", 6)]
    {
        add_table(cluster, client, name, partitions).await;
    }
    add_drained_queue(cluster, client).await;
    for table in ["ships", "three", "forty-eight", "hundred", "queue"] {
        send(client, Operation::Scan, &json!({"TableName": table})).await;
    }
    // A ledger partition whose route is still missing after this would be one in 10^12.
    for number in 0..50 {
        let item = json!({"pk": {"S": number.to_string()}});
        let puts = ["ships", "forty-eight"].map(|table| json!({"Put": {"TableName": table, "Item": item}}));
        let transaction = json!({"TransactItems": puts, "ClientRequestToken": number.to_string()});
        send(client, Operation::TransactWriteItems, &transaction).await;
    }
    let shards = send(client, Operation::DescribeStream, &json!({"StreamArn": arn})).await;
    let shard = &shards["StreamDescription"]["Shards"][0]["ShardId"];
    let position = json!({"StreamArn": arn, "ShardId": shard, "ShardIteratorType": "LATEST"});
    let iterator = send(client, Operation::GetShardIterator, &position).await;
    let stream = Stream { arn, position, iterator };
    send(client, Operation::SearchVectors, &row(Operation::SearchVectors, &stream)[0].0).await;
    stream
}

#[tokio::test]
async fn each_operation_has_its_cost() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let stream = prepare(&cluster, &client).await;
    tokio::time::pause();
    let mut rounds = Rounds::of(&cluster);
    let mut wrong = Vec::new();
    for &operation in Operation::ALL {
        for (number, (body, expected)) in row(operation, &stream).into_iter().enumerate() {
            let text = body.to_string();
            let (cost, (status, response)) = rounds.measure(answer(&client, operation, &text)).await;
            let is_absent = response.contains("NotFoundException");
            if (status == 200, is_absent) != (!reports_absence(operation), reports_absence(operation)) {
                wrong.push(format!("{operation:?} {number}: {response}"));
            }
            if cost != expected {
                wrong.push(format!("{operation:?} {number}: {cost:?}, not {expected:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
