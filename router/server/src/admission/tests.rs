//! Every operation against the router's resources. Its costliest shape runs on an in-memory cluster for memory, and with
//! the cost measured there in virtual time for overload.

use super::*;
use crate::embedded::Request;
use crate::memory::tests::poll_now;
use crate::memory::{MemoryBudget, MemoryPool};
use crate::ticket::{Resources, Ticket};
use evenkeel_client_core::Client;
use evenkeel_client_core::testing::Cluster;
use evenkeel_dynamodb::Operation::*;
use evenkeel_dynamodb::operation::Class;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::rc::Rc;

const ITEM_BYTES: usize = 200_000;
const SECOND_US: u64 = 1_000_000;
const TICK_US: u64 = 4_000;
/// The simulated cluster completes one request in this many ticks.
const SERVICE_TICKS: u64 = 5;
const LOAD_US: u64 = 10 * SECOND_US;
const CAPACITY: u64 = LOAD_US / TICK_US / SERVICE_TICKS;

fn key(id: usize) -> Value {
    json!({"id": {"S": id.to_string()}})
}

fn large_item(id: usize) -> Value {
    json!({"id": {"S": id.to_string()}, "v": {"L": [{"N": "1"}]}, "log": {"S": "x".repeat(ITEM_BYTES)}})
}

/// A costly request of an operation on items. Where possible, its body does not show that.
fn costly_request(operation: Operation, iterator: &Value) -> Value {
    let select = json!({"Statement": "SELECT * FROM ships WHERE id = '0'"});
    let get = json!({"TableName": "ships", "Key": key(0)});
    match operation {
        GetItem => get,
        PutItem => json!({"TableName": "ships", "Item": large_item(0)}),
        UpdateItem => json!({"TableName": "ships", "Key": key(0), "UpdateExpression": "REMOVE a"}),
        DeleteItem => json!({"TableName": "ships", "Key": key(1), "ReturnValues": "ALL_OLD"}),
        BatchGetItem => json!({"RequestItems": {"ships": {"Keys": [key(0)]}}}),
        BatchWriteItem => {
            let puts = Vec::from_iter((10..35).map(|id| json!({"PutRequest": {"Item": key(id)}})));
            json!({"RequestItems": {"ships": puts}})
        }
        TransactWriteItems => {
            let put = |id| json!({"Put": {"TableName": "ships", "Item": key(id)}});
            let puts = Vec::from_iter((10..20).map(put));
            json!({"TransactItems": puts})
        }
        TransactGetItems => json!({"TransactItems": [{"Get": get}]}),
        ExecuteStatement => select,
        BatchExecuteStatement => json!({"Statements": [select]}),
        ExecuteTransaction => json!({"TransactStatements": [select]}),
        Query => json!({"TableName": "ships", "KeyConditionExpression": "id = :id",
            "ExpressionAttributeValues": {":id": {"S": "0"}}}),
        Scan => json!({"TableName": "ships", "FilterExpression": "attribute_exists(a)"}),
        GetRecords => json!({"ShardIterator": iterator, "Limit": 2}),
        SearchVectors => {
            json!({"TableName": "ships", "IndexName": "near", "SearchVector": [{"N": "1"}], "TopK": 1})
        }
        other => panic!("{other:?} needs a row in this table"),
    }
}

async fn send(client: &Client, operation: Operation, body: &str) -> Result<Bytes, ApiError> {
    Request::new(operation, body.into(), false).run(client.clone()).await.map_err(|failure| *failure.error)
}

/// Creates the table with two large items, and returns an iterator of its stream.
async fn prepare(client: &Client) -> Value {
    let call = async |operation: Operation, body: Value| -> Value {
        serde_json::from_slice(&send(client, operation, &body.to_string()).await.unwrap()).unwrap()
    };
    let table = json!({
        "TableName": "ships",
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"},
        "VectorIndexes": [{"IndexName": "near", "VectorAttribute": {"AttributeName": "v"}, "Dimensions": 1,
            "DistanceFunction": "COSINE", "Projection": {"ProjectionType": "ALL"}}],
    });
    call(CreateTable, table).await;
    for id in 0..2 {
        call(PutItem, json!({"TableName": "ships", "Item": large_item(id)})).await;
    }
    let table = call(DescribeTable, json!({"TableName": "ships"})).await;
    let arn = &table["Table"]["LatestStreamArn"];
    let stream = call(DescribeStream, json!({"StreamArn": arn})).await;
    for shard in stream["StreamDescription"]["Shards"].as_array().unwrap() {
        let start =
            json!({"StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"});
        let iterator = call(GetShardIterator, start).await["ShardIterator"].clone();
        if call(GetRecords, json!({"ShardIterator": iterator})).await["Records"][0].is_object() {
            return iterator;
        }
    }
    panic!("no shard has the items");
}

/// Runs three requests at once without any room, so each can only run as the oldest. Returns the highest cost.
async fn run_without_memory(client: &Client, operation: Operation, body: &str) -> Cost {
    let work = MemoryPool::new(0);
    let resources = Rc::new(Resources::new(MemoryBudget { work: work.clone(), ..MemoryBudget::new(0, 0) }));
    let running = Cell::new(0);
    let one = async || {
        let request = Box::pin(async {
            ticket::reserve(parsed_bytes(body.as_bytes()), 0).await?;
            assert_eq!(running.replace(1), 0, "{operation:?}");
            ticket::begin_operation(operation.is_read_only());
            let response = send(client, operation, body).await?;
            // The margin is for the small responses that are written inline.
            assert!(work.used_bytes() + 1024 >= body.len() + response.len(), "{operation:?}");
            running.set(0);
            Ok(ticket::cost(response.len()))
        });
        // No deadline passes on a slow machine.
        let ticket = Ticket::new(&resources, std::time::Instant::now() + Duration::from_secs(600));
        ticket.scope(|| false, request).await.0.unwrap_or_else(|error| panic!("{operation:?}: {error}"))
    };
    let costs: [Cost; 3] = tokio::join!(one(), one(), one()).into();
    assert_eq!(work.used_bytes(), 0, "{operation:?}");
    // Only one of three deletes finds the item.
    costs.into_iter().max_by_key(|cost| cost.bytes).unwrap()
}

/// One queue in front of a cluster that serves requests in order.
struct Simulation<'a> {
    admission: &'a Admission,
    operation: Operation,
    body: &'a [u8],
    timeout_us: u64,
    /// The cluster completes one request in this many ticks.
    service_ticks: u64,
    /// Whether a proxy hides that clients give up.
    is_proxied: bool,
    /// Each with its time of arrival.
    waiting: VecDeque<(CreditPermit<'a>, u64)>,
    /// Each with its times of arrival and admission.
    running: VecDeque<(CreditPermit<'a>, u64, u64)>,
    succeeded: u64,
    failed: u64,
}

impl<'a> Simulation<'a> {
    fn new(admission: &'a Admission, operation: Operation, body: &'a str, timeout_us: u64) -> Simulation<'a> {
        Simulation {
            admission,
            operation,
            body: body.as_bytes(),
            timeout_us,
            service_ticks: SERVICE_TICKS,
            is_proxied: false,
            waiting: VecDeque::new(),
            running: VecDeque::new(),
            succeeded: 0,
            failed: 0,
        }
    }

    fn in_flight(&self) -> usize {
        self.waiting.len() + self.running.len()
    }

    fn arrive(&mut self, now_us: u64) {
        let admission = self.admission;
        match admission.classify(self.operation, self.body, || now_us) {
            Ok(Some(request)) => self.waiting.push_back((request.join(now_us), now_us)),
            Ok(None) => panic!("{:?} is taken for cheap", self.operation),
            Err(_) => self.failed += 1,
        }
    }

    fn next_decision(&mut self) -> Option<(usize, bool)> {
        self.waiting
            .iter_mut()
            .enumerate()
            .find_map(|(at, (permit, _))| Some((at, poll_now(permit.granted())?)))
    }

    fn advance(&mut self, now_us: u64) {
        let queue = self.admission.queue(class_of(self.operation, self.body));
        if now_us.is_multiple_of(self.service_ticks * TICK_US)
            && let Some((permit, arrived_us, granted_us)) = self.running.pop_front()
        {
            permit.complete(now_us);
            if now_us - arrived_us > self.timeout_us {
                if !self.is_proxied {
                    queue.record_timeout(granted_us - arrived_us, now_us);
                }
                self.failed += 1;
            } else {
                self.succeeded += 1;
            }
        }
        while let Some((at, is_granted)) = self.next_decision() {
            let (permit, arrived_us) = self.waiting.remove(at).unwrap();
            let has_closed = !self.is_proxied && now_us - arrived_us > self.timeout_us;
            if has_closed {
                queue.record_timeout(now_us - arrived_us, now_us);
            }
            if is_granted && !has_closed && !queue.is_too_late(arrived_us, now_us) {
                self.running.push_back((permit, arrived_us, now_us));
            } else {
                self.failed += 1;
            }
        }
    }
}

fn ticks(from_us: u64, to_us: u64) -> impl Iterator<Item = u64> {
    (from_us..to_us).step_by(TICK_US as usize)
}

/// Sends five times the capacity.
fn check_overload(operation: Operation, body: &str, cost: Cost, timeout_us: u64) {
    let admission = Admission::new();
    for _ in 0..4 {
        admission.record(operation, body.as_bytes(), cost);
    }
    let mut simulation = Simulation::new(&admission, operation, body, timeout_us);
    for now_us in ticks(0, LOAD_US) {
        simulation.arrive(now_us);
        simulation.advance(now_us);
    }
    let succeeded = simulation.succeeded;
    assert!(succeeded >= CAPACITY * 8 / 10, "{operation:?}, {timeout_us} us: {succeeded} of {CAPACITY}");
    let quiet = admission.classify(Query, br#"{"TableName":"quiet"}"#, || LOAD_US);
    assert!(quiet.unwrap().unwrap().join(LOAD_US).is_granted(), "{operation:?}");
    ticks(LOAD_US, LOAD_US + 5 * SECOND_US).for_each(|now_us| simulation.advance(now_us));
    assert_eq!(simulation.in_flight(), 0, "{operation:?}");
}

#[tokio::test]
async fn every_operation_stays_within_its_memory_and_keeps_its_goodput_under_overload() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let iterator = prepare(&client).await;
    for &operation in Operation::ALL {
        match operation.class() {
            Class::ReadsItems | Class::WritesItems | Class::Statements => {
                let body = costly_request(operation, &iterator).to_string();
                let cost = run_without_memory(&client, operation, &body).await;
                check_overload(operation, &body, cost, 2 * SECOND_US);
            }
            // These touch no items, so only a large body makes them costly.
            Class::SeeksStream | Class::ReadsSettings | Class::Manages => {
                let admission = Admission::new();
                let is_queued = |body: &[u8]| admission.classify(operation, body, || 0).unwrap().is_some();
                assert!(is_queued(&[b' '; 20_000]) && !is_queued(b"{}"), "{operation:?}");
            }
        }
    }
}

#[test]
fn goodput_holds_whatever_the_timeout_of_the_clients() {
    let cost = Cost { bytes: 1 << 20, response_bytes: 0 };
    for timeout_ms in [500, 1_000, 3_000, 60_000] {
        check_overload(Scan, r#"{"TableName":"ships"}"#, cost, timeout_ms * 1000);
    }
}

#[test]
fn goodput_holds_if_a_proxy_hides_that_clients_give_up() {
    let body = r#"{"TableName":"ships"}"#;
    for (service_ticks, arrival_ticks) in [(3, 1), (6, 2), (5, 1), (30, 10)] {
        let admission = Admission::new();
        for _ in 0..4 {
            admission.record(Scan, body.as_bytes(), Cost { bytes: 1 << 20, response_bytes: 0 })
        }
        let mut simulation = Simulation::new(&admission, Scan, body, SECOND_US);
        (simulation.is_proxied, simulation.service_ticks) = (true, service_ticks);
        for now_us in ticks(0, 3 * LOAD_US) {
            if now_us.is_multiple_of(arrival_ticks * TICK_US) {
                simulation.arrive(now_us);
            }
            simulation.advance(now_us);
        }
        let succeeded = simulation.succeeded;
        let capacity = 3 * LOAD_US / TICK_US / service_ticks;
        assert!(succeeded >= capacity * 8 / 10, "{service_ticks} ticks each: {succeeded} of {capacity}");
    }
}

#[test]
fn goodput_holds_if_a_request_takes_a_large_part_of_the_timeout() {
    const SLOW_TICKS: u64 = 250;
    let body = format!(r#"{{"TableName":"ships"{}}}"#, " ".repeat(4_000_000));
    let admission = Admission::new();
    let mut simulation = Simulation::new(&admission, TransactWriteItems, &body, 4 * SECOND_US);
    simulation.service_ticks = SLOW_TICKS;
    let load_us = 10 * LOAD_US;
    for now_us in ticks(0, load_us) {
        if now_us.is_multiple_of(SLOW_TICKS / 5 * TICK_US) {
            simulation.arrive(now_us);
        }
        simulation.advance(now_us);
    }
    let capacity = load_us / TICK_US / SLOW_TICKS;
    assert!(simulation.succeeded >= capacity * 8 / 10, "{} of {capacity}", simulation.succeeded);
}

#[test]
fn one_impatient_client_does_not_get_the_others_rejected() {
    let body = format!(r#"{{"TableName":"ships"{}}}"#, " ".repeat(100_000));
    let admission = Admission::new();
    let mut simulation = Simulation::new(&admission, PutItem, &body, 5 * SECOND_US);
    for now_us in ticks(0, LOAD_US) {
        for _ in simulation.in_flight()..100 {
            simulation.arrive(now_us);
        }
        simulation.advance(now_us);
        if now_us == LOAD_US / 2 {
            admission.queue(class_of(PutItem, body.as_bytes())).record_timeout(1_000, now_us);
        }
    }
    assert_eq!(simulation.failed, 0);
}

#[tokio::test]
async fn requests_that_end_in_a_client_error_overload_their_queue_too() {
    let admission = Admission::new();
    let body = Bytes::from_static(b"{}");
    let classify = || admission.classify(Scan, &body, || 0).unwrap().unwrap();
    let _running = classify().join(0);
    let (finish, finished) = tokio::sync::oneshot::channel();
    let invalid = Box::pin(async { Err::<(), _>(finished.await.unwrap()) });
    let mut invalid = Box::pin(admission.run(classify(), (Scan, &body), false, || false, invalid));
    assert!(poll_now(&mut invalid).is_none());
    // So far ahead of the real clock that no request becomes stale on a slow machine.
    let joined_us = 1000 * SECOND_US;
    let mut waiting: VecDeque<_> = (0..500).map(|_| classify().join(joined_us)).collect();
    tokio::time::sleep(Duration::from_millis(50)).await;
    finish.send(ApiError::validation("invalid")).unwrap();
    invalid.await.unwrap_err();
    // With that one, ten completions have each ended a pause of 50 ms.
    for pause in 1..10 {
        let mut permit = waiting.pop_front().unwrap();
        assert!(permit.granted().await);
        permit.complete(joined_us + pause * 50_000);
    }
    assert!(admission.classify(Scan, &body, || 2 * joined_us).is_err());
}

#[test]
fn a_fixed_number_of_writers_is_slowed_and_not_rejected() {
    let body = format!(r#"{{"TableName":"ships"{}}}"#, " ".repeat(100_000));
    for writers in [32, 48, 150] {
        let admission = Admission::new();
        let mut simulation = Simulation::new(&admission, PutItem, &body, 5 * SECOND_US);
        for now_us in ticks(0, LOAD_US) {
            for _ in simulation.in_flight()..writers {
                simulation.arrive(now_us);
            }
            simulation.advance(now_us);
        }
        assert_eq!((simulation.succeeded, simulation.failed), (CAPACITY - 1, 0), "{writers} writers");
    }
}

#[tokio::test]
async fn a_request_that_waits_for_a_partition_returns_its_credit() {
    let admission = Admission::new();
    let body = Bytes::from_static(b"{}");
    let classify = || admission.classify(Scan, &body, || 0).unwrap().unwrap();
    let _first = classify().join(0);
    let mut stuck =
        Box::pin(admission.run::<()>(classify(), (Scan, &body), false, || false, std::future::pending()));
    assert!(poll_now(&mut stuck).is_none());
    let mut third = classify().join(0);
    assert!(!third.is_granted());
    tokio::select! {
        _ = stuck => unreachable!(),
        is_granted = third.granted() => assert!(is_granted),
    }
}

#[test]
fn requests_stop_waiting_when_their_kind_turns_out_to_be_cheap() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let _entered = runtime.enter();
    let admission = Admission::new();
    let body = Bytes::from_static(b"{}");
    let classify = || admission.classify(Query, &body, || 0).unwrap().unwrap();
    let _unmeasured = [classify().join(0), classify().join(0)];
    let mut waiting =
        Box::pin(admission.run(classify(), (Query, &body), false, || false, std::future::ready(Ok(()))));
    assert!(poll_now(&mut waiting).is_none());
    admission.record(Query, &body, Cost::default());
    assert!(matches!(poll_now(&mut waiting), Some(Ok(()))));
}
