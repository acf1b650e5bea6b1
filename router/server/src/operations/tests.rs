//! Operations on an in-memory cluster.

mod archives;
mod batches;
mod control_retries;
mod costly_items;
mod costs;
mod full_disks;
mod ranges;
mod unknown_outcomes;
mod write_retries;

use super::{Call, effective_op, exceeded_limit, run, run_forwarded};
use crate::archive::Archive;
use crate::availability::{InFlight, RequestOutcome, RequestTarget};
use crate::consumption::LabelledTables;
use crate::invocation::Attempts;
use crate::latency::Latency;
use crate::permissions::{Caller, Signer};
use crate::response::error_response;
use crate::scratch::Scratch;
use crate::settings::LiveSettings;
use crate::throughput::Throughput;
use bytes::Bytes;
use evenkeel_availability::{READS, Tally, WRITES, Window, Windows};
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::{Cause, Client, CreateTable, Error, KeyType};
use evenkeel_dynamodb::operation::Region;
use evenkeel_dynamodb::{ErrorKind, ExceededLimit, Operation};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::{Permissions, SecurityRow, SecurityRows, TableRow};
use evenkeel_policy::{Holder, Policies, StoredPolicy};
use evenkeel_wire::Kind;
use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

fn throughput() -> Throughput {
    Throughput::new(Arc::new(LiveSettings::with_throttle(false)), LabelledTables::default())
}

/// The status and the body of the response to a request.
pub(super) async fn answer(client: &Client, operation: Operation, body: &str) -> (u16, String) {
    run_counted(&throughput(), (client, None), operation, body).await
}

async fn create_table(client: &Client, name: &str, key: &str) {
    client.create_table_if_missing(CreateTable::with_keys(name, (key, KeyType::S), None)).await.unwrap();
}

/// Runs a request with an optional archive, and counts its outcome like the HTTP front end.
async fn run_counted(
    throughput: &Throughput,
    through: (&Client, Option<&Archive>),
    operation: Operation,
    body: &str,
) -> (u16, String) {
    run_as(None, throughput, through, operation, body).await
}

async fn run_as(
    signer: Option<Signer>,
    throughput: &Throughput,
    (client, archive): (&Client, Option<&Archive>),
    operation: Operation,
    body: &str,
) -> (u16, String) {
    // Some tests pause tokio's clock, which deadlines are compared with.
    let began = tokio::time::Instant::now().into_std();
    let forbidden = Cell::new(0);
    let subject = RequestTarget::default();
    let in_flight =
        InFlight::begin(throughput.consumption(), &subject, operation, Attempts::default(), began);
    let call = Call {
        operation,
        began,
        client,
        throughput,
        caller: &Caller { origin: Default::default(), signer, is_enforced: true, forbidden: &forbidden },
        region: "eu-west-1",
        host: "localhost",
        body: &Bytes::copy_from_slice(body.as_bytes()),
        invocation: None,
        accept_without_effect: false,
        consistent_index_reads: false,
        router: Some(&Default::default()),
        is_embedded: false,
        subject: &subject,
        archive,
    };
    let mut scratch = Scratch::default();
    let answering = async {
        match run(&call, &mut scratch).await {
            Ok(answer) => (None, answer),
            Err(error) => (Some(error.kind), error_response(error).await),
        }
    };
    let (error, answer) = costly_items::measured(Box::pin(answering)).await;
    if let Some(in_flight) = in_flight {
        in_flight.end(RequestOutcome::of(answer.status, error), Latency::of(began.elapsed()));
    }
    (answer.status, String::from_utf8(scratch.send.body_or(&answer.body).to_vec()).unwrap())
}

#[tokio::test]
async fn a_stale_table_definition_causes_no_denial() {
    let document = r#"{"Statement": {"Effect": "Allow", "Action": "*", "Resource": "*",
        "Condition": {"StringEquals": {"dynamodb:LeadingKeys": "ann"}}}}"#;
    let holder = Holder::User("ann".into(), "own".into());
    let name = holder.row_name(TableId(0));
    let value = StoredPolicy { holder, is_enforced: true, document: document.into() }.encode();
    let rows = SecurityRows::from_iter([SecurityRow { name, revision: 1, value }]);
    let policies = Some(Arc::new(Policies::default().updated(&rows)));
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let other = cluster.client().await;
    for key in ["name", "id"] {
        create_table(&other, "ships", key).await;
        for (owner, expected) in [("ann", 200), ("bob", 400)] {
            let rights = Arc::new(Permissions::Only([].into()));
            let signer =
                Some(Signer { session: None, user: "ann".into(), rights, policies: policies.clone() });
            let body = format!(r#"{{"TableName":"ships","Key":{{"{key}":{{"S":"{owner}"}}}}}}"#);
            let (status, text) =
                run_as(signer, &throughput(), (&client, None), Operation::GetItem, &body).await;
            assert_eq!(status, expected, "{body}: {text}");
        }
        other.delete_table("ships").await.unwrap();
    }
}

#[tokio::test]
async fn simple_requests_get_the_responses_of_the_general_path() {
    /// Only the general parser reads this, and ignores it.
    const ESCAPED_MEMBER: &str = r#","\n":1"#;
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    let keys = [r#""name":{"S":"Meteor"}"#, r#""name":{"S":""}"#, r#""name":{"N":"1"}"#, r#""id":{"S":"a"}"#];
    for (key, status) in keys.into_iter().zip([200, 400, 400, 400]) {
        for (bytes, capacity) in [(0, "NONE"), (2000, "TOTAL"), (20_000, "INDEXES")] {
            let get = (Operation::GetItem, format!(r#""Key":{{{key}}},"ConsistentRead":true"#));
            let put =
                (Operation::PutItem, format!(r#""Item":{{{key},"log":{{"S":"{}"}}}}"#, "x".repeat(bytes)));
            let condition = r#""ConditionExpression":"attribute_not_exists(sunk)","ReturnValues":"ALL_OLD""#;
            let swap = (Operation::PutItem, format!("{},{condition}", put.1));
            for (operation, member) in [&get, &put, &swap, &get] {
                let body = |more| {
                    format!(r#"{{"TableName":"ships",{member},"ReturnConsumedCapacity":"{capacity}"{more}}}"#)
                };
                let simple = answer(&client, *operation, &body("")).await;
                assert_eq!(simple.0, status, "{simple:?}");
                assert_eq!(simple, answer(&client, *operation, &body(ESCAPED_MEMBER)).await);
            }
        }
    }
}

#[tokio::test]
async fn recreated_table_uses_its_new_definition() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let owner = cluster.client().await;
    for key in ["name", "number", "name"] {
        create_table(&owner, "ships", key).await;
        let put = |key| format!(r#"{{"TableName":"ships","Item":{{"{key}":{{"S":"Meteor"}}}}}}"#);
        assert_eq!(answer(&client, Operation::PutItem, &put(key)).await, (200, "{}".to_owned()), "{key}");
        let (status, refusal) = answer(&client, Operation::PutItem, &put("ship")).await;
        assert!(status == 400 && refusal.contains(&format!("Missing the key {key}")), "{refusal}");
        owner.delete_table("ships").await.unwrap();
    }
    let (status, refusal) = answer(&client, Operation::Scan, r#"{"TableName":"ships"}"#).await;
    assert!(status == 400 && refusal.contains("ResourceNotFoundException"), "{refusal}");
}

#[tokio::test]
async fn index_is_visible_from_creation_to_deletion() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    let put = r#"{"TableName":"ships","Item":{"name":{"S":"Meteor"},"port":{"S":"Hull"},"tons":{"N":"70"}}}"#;
    assert_eq!(answer(&client, Operation::PutItem, put).await.0, 200);
    let update = |more: &str| format!(r#"{{"TableName":"ships",{more}}}"#);
    let add = update(
        r#""AttributeDefinitions":[{"AttributeName":"port","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"byPort","KeySchema":[{"AttributeName":"port","KeyType":"HASH"}],"Projection":{"ProjectionType":"KEYS_ONLY"}}}]"#,
    );
    let drop = update(r#""GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"byPort"}}]"#);
    let query = r#"{"TableName":"ships","IndexName":"byPort","KeyConditionExpression":"port = :p","ExpressionAttributeValues":{":p":{"S":"Hull"}}}"#;
    let found = r#"{"Items":[{"name":{"S":"Meteor"},"port":{"S":"Hull"}}],"Count":1,"ScannedCount":1}"#;
    for _ in 0..2 {
        let (status, described) = answer(&client, Operation::UpdateTable, &add).await;
        assert!(status == 200 && described.contains(r#""IndexName":"byPort""#), "{described}");
        assert_eq!(answer(&client, Operation::Query, query).await, (200, found.to_owned()));
        let (status, described) = answer(&client, Operation::UpdateTable, &drop).await;
        assert_eq!(status, 200, "{described}");
        let (status, refusal) = answer(&client, Operation::Query, query).await;
        assert!(status == 400 && refusal.contains("specified index: byPort"), "{refusal}");
    }
}

#[tokio::test]
async fn a_batch_looks_up_once_for_each_message_whether_its_table_is_known_or_not() {
    let cluster = Cluster::start().await;
    let table = CreateTable::with_keys("berths", ("port", KeyType::S), Some(("number", KeyType::N)));
    cluster.client().await.create_table_if_missing(table).await.unwrap();
    let client = cluster.client().await;
    let keys = (0..25).map(|number| format!(r#"{{"port":{{"S":"Hull"}},"number":{{"N":"{number}"}}}}"#));
    let keys: Vec<String> = keys.collect();
    let puts: Vec<String> = keys.iter().map(|key| format!(r#"{{"PutRequest":{{"Item":{key}}}}}"#)).collect();
    let write = format!(r#"{{"RequestItems":{{"berths":[{}]}}}}"#, puts.join(","));
    let get = format!(r#"{{"RequestItems":{{"berths":{{"Keys":[{}]}}}}}}"#, keys.join(","));
    let write = (Operation::BatchWriteItem, &write, 1);
    for (operation, body, messages) in [write, write, (Operation::BatchGetItem, &get, 25)] {
        let before = client.statistics().lookups;
        let (status, answer) = answer(&client, operation, body).await;
        assert_eq!((status, client.statistics().lookups - before), (200, messages), "{answer}");
    }
}

#[tokio::test]
async fn lookup_time_counts_against_the_deadline() {
    const HELD: Duration = Duration::from_millis(20);
    let cluster = Cluster::start().await;
    let left_us = Arc::<Mutex<Vec<(Kind, u64)>>>::default();
    create_table(&cluster.client().await, "ships", "name").await;
    let client = cluster.client().await;
    let seen = left_us.clone();
    cluster.intercept(move |request| {
        let kind = request.kind().filter(|kind| [Kind::LookUps, Kind::Put].contains(kind));
        seen.lock().unwrap().extend(kind.map(|kind| (kind, request.frame().header.timeout_us)));
        if kind != Some(Kind::LookUps) {
            return Some(request);
        }
        tokio::spawn(async move {
            tokio::time::sleep(HELD).await;
            request.answer().await;
        });
        None
    });
    let put = r#"{"TableName":"ships","Item":{"name":{"S":"Meteor"}}}"#;
    assert_eq!(answer(&client, Operation::PutItem, put).await.0, 200);
    let left_us = left_us.lock().unwrap();
    let [(Kind::LookUps, first), (Kind::Put, second)] = left_us[..] else { panic!("{left_us:?}") };
    assert!(second + HELD.as_micros() as u64 <= first, "{left_us:?}");
}

fn observed(throughput: &Throughput) -> Window {
    let windows = Mutex::<Windows>::default();
    throughput.report(0, &windows);
    windows.into_inner().unwrap().at(0).clone()
}

fn done(done: u64) -> Tally {
    Tally { done, ..Tally::default() }
}

#[tokio::test]
async fn an_answer_counts_once_for_each_of_its_tables() {
    let cluster = Cluster::start().await;
    let throughput = throughput();
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    create_table(&client, "berths", "name").await;
    let put = |name| format!(r#"[{{"PutRequest":{{"Item":{{"name":{{"S":"{name}"}}}}}}}}]"#);
    let arn = "arn:aws:dynamodb:eu-west-1:000000000000:table/ships";
    let batch = format!(
        r#"{{"RequestItems":{{"ships":{},"{arn}":{},"berths":{}}}}}"#,
        put("Meteor"),
        put("Aurora"),
        put("Hull")
    );
    let conditional = r#"{"TableName":"ships","Item":{"name":{"S":"Meteor"}},
                          "ConditionExpression":"attribute_exists(captain)"}"#;
    let wrong = r#"{"TableName":"ships","Item":{"ship":{"S":"Meteor"}}}"#;
    for (operation, body, status) in [
        (Operation::BatchWriteItem, batch.as_str(), 200),
        (Operation::PutItem, conditional, 400),
        (Operation::PutItem, wrong, 400),
    ] {
        let answer = run_counted(&throughput, (&client, None), operation, body).await;
        assert_eq!(answer.0, status, "{answer:?}");
    }
    let observed = observed(&throughput);
    assert_eq!((observed.tables["ships"][WRITES], observed.tables["berths"][WRITES]), (done(2), done(1)));
    assert_eq!((observed.all, observed.latency[WRITES].iter().sum::<u64>()), ([done(0), done(3)], 2));
}

#[tokio::test]
async fn transactions_and_statements_count_like_other_requests() {
    let cluster = Cluster::start().await;
    let throughput = throughput();
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    create_table(&client, "berths", "name").await;
    let put = |table| format!(r#"{{"Put":{{"TableName":"{table}","Item":{{"name":{{"S":"Meteor"}}}}}}}}"#);
    let statement = |text| format!(r#"{{"Statement":"{text}"}}"#);
    for (operation, body, status) in [
        (
            Operation::TransactWriteItems,
            format!(r#"{{"TransactItems":[{},{}]}}"#, put("ships"), put("berths")),
            200,
        ),
        (Operation::ExecuteStatement, statement("INSERT INTO ships VALUE {'name': 'Meteor'}"), 400),
        (Operation::ExecuteStatement, statement("SELECT * FROM ships WHERE name = 'Meteor'"), 200),
    ] {
        let answer = run_counted(&throughput, (&client, None), operation, &body).await;
        assert_eq!(answer.0, status, "{answer:?}");
    }
    let observed = observed(&throughput);
    assert_eq!((observed.tables["ships"], observed.tables["berths"][WRITES]), ([done(1), done(2)], done(1)));
}

#[test]
fn a_table_is_not_blamed_for_an_index_that_is_behind() {
    let throttled = |cause| exceeded_limit(&Error::refused(Some(cause), String::new()));
    assert_eq!(throttled(Cause::TableThroughput), Some(ExceededLimit::Table));
    assert_eq!(throttled(Cause::OnDemandThroughput), Some(ExceededLimit::Table));
    assert_eq!(throttled(Cause::IndexBehind), Some(ExceededLimit::Index));
    assert_eq!(throttled(Cause::KeyRangeThroughput), Some(ExceededLimit::KeyRange));
    assert_eq!(exceeded_limit(&Error::Closed), None);
}

#[tokio::test]
async fn forwarding_reads_the_table_of_each_operation_that_runs_in_the_signed_region() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let forbidden = Cell::new(0);
    for &operation in Operation::ALL {
        let call = Call {
            operation,
            began: Instant::now(),
            client: &client,
            throughput: &throughput(),
            caller: &Caller {
                origin: Default::default(),
                signer: None,
                is_enforced: true,
                forbidden: &forbidden,
            },
            region: "eu-west-1",
            host: "localhost",
            body: &Bytes::from_static(b"{"),
            invocation: None,
            accept_without_effect: false,
            consistent_index_reads: false,
            router: Some(&Default::default()),
            is_embedded: false,
            subject: &RequestTarget::default(),
            archive: None,
        };
        // Only an operation whose body is parsed can report that it is malformed.
        let result = run_forwarded(&call, "us-east-1", "ships").await;
        let is_parsed = result.is_err_and(|error| error.kind != ErrorKind::ResourceNotFound);
        assert_eq!(is_parsed, operation.region() == Region::Signed, "{operation:?}");
    }
}

#[test]
fn statements_are_throttled_by_what_they_do() {
    let reads = |operation, writes| effective_op(operation, writes).is_read_only();
    assert!(reads(Operation::ExecuteStatement, false) && reads(Operation::GetItem, false));
    assert!(!reads(Operation::ExecuteStatement, true) && !reads(Operation::PutItem, false));
}

#[tokio::test]
async fn a_table_that_cannot_be_opened_is_still_charged_with_the_failure() {
    let cluster = Cluster::start().await;
    let throughput = throughput();
    let mut config = cluster.config();
    config.cached_routes = 0;
    let client = Client::connect(config).await.unwrap();
    create_table(&client, "ships", "name").await;
    let scan = |table| format!(r#"{{"TableName":"{table}"}}"#);
    assert_eq!(run_counted(&throughput, (&client, None), Operation::Scan, &scan("ships")).await.0, 200);
    drop(cluster);
    let hasty = client.within(Duration::from_millis(50));
    for table in ["ships", "berths"] {
        let answer = run_counted(&throughput, (&hasty, None), Operation::Scan, &scan(table)).await;
        assert!(answer.0 >= 500, "{answer:?}");
    }
    let observed = observed(&throughput);
    let lost = |count| Tally { failed: count, lost: count, ..done(1) };
    assert_eq!((observed.tables.len(), observed.tables["ships"][READS]), (1, lost(1)));
    assert_eq!(observed.all, [lost(2), done(0)], "nobody has seen the other table");
}

#[test]
fn disconnect_after_a_second_counts_as_a_failure() {
    let throughput = throughput();
    let subject = RequestTarget::default();
    let now = Instant::now();
    for (operation, waited_ms) in [(Operation::GetItem, 100), (Operation::PutItem, 1000)] {
        let since = now.checked_sub(Duration::from_millis(waited_ms)).unwrap();
        let attempts = Attempts::default();
        drop(InFlight::begin(throughput.consumption(), &subject, operation, attempts, since));
    }
    let lost = Tally { failed: 1, lost: 1, ..Tally::default() };
    assert_eq!(observed(&throughput).all, [done(0), lost]);
}

#[tokio::test]
async fn a_committed_update_succeeds_although_its_items_cannot_be_counted() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "pk").await;
    cluster.intercept(|request| {
        if request.kind() != Some(Kind::PartitionStatistics) {
            return Some(request);
        }
        request.send(request.reply(&evenkeel_wire::Refusal::new(Cause::Damaged, "injected")));
        None
    });
    assert_eq!(answer(&client, Operation::DescribeTable, r#"{"TableName":"ships"}"#).await.0, 500);
    let update = r#"{"TableName":"ships","DeletionProtectionEnabled":true}"#;
    let (status, body) = answer(&client, Operation::UpdateTable, update).await;
    assert!(status == 200 && body.contains(r#""DeletionProtectionEnabled":true"#), "{body}");
}

#[tokio::test]
async fn an_item_with_many_values_passes_through_the_pool_unchanged() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    let list = format!(r#"{{"L":[{}]}}"#, [r#"{"N":"1"},{"SS":[""]},{"M":{}}"#].repeat(10_000).join(","));
    let put = format!(r#""TableName":"ships","Item":{{"name":{{"S":"a"}},"log":{list}}}"#);
    let key = r#""TableName":"ships","Key":{"name":{"S":"a"}}"#;
    let fails =
        r#""ConditionExpression":"attribute_exists(x)","ReturnValuesOnConditionCheckFailure":"ALL_OLD""#;
    assert_eq!(answer(&client, Operation::PutItem, &format!("{{{put}}}")).await, (200, "{}".to_owned()));
    for (operation, members, expected) in [
        (Operation::GetItem, key.to_owned(), 200),
        (Operation::Scan, r#""TableName":"ships""#.to_owned(), 200),
        (Operation::ExecuteStatement, r#""Statement":"SELECT * FROM ships""#.to_owned(), 200),
        (Operation::PutItem, format!("{put},{fails}"), 400),
        (Operation::TransactWriteItems, format!(r#""TransactItems":[{{"Put":{{{put},{fails}}}}}]"#), 400),
        (Operation::DeleteItem, format!(r#"{key},"ReturnValues":"ALL_OLD""#), 200),
    ] {
        let (status, text) = answer(&client, operation, &format!("{{{members}}}")).await;
        assert!(status == expected && text.contains(&list), "{operation:?}: {status} {text:.300}");
    }
}

/// Adds a table with the string key `pk` and this many partitions.
async fn add_table(cluster: &Cluster, client: &Client, name: &str, partitions: usize) -> TableRow {
    create_table(client, "template", "pk").await;
    let template = client.describe_table("template").await.unwrap();
    let table = TableRow { id: TableId(2000 + partitions as u64), name: name.to_owned(), ..template };
    cluster.change(|data| data.add_table(&table, partitions));
    table
}
