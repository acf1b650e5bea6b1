//! A worker leaves the elements of large items to its pool. Parsing, copying or printing them allocates, so the tests
//! count what each poll of a request allocates on the worker's thread.

use super::{answer, create_table};
use evenkeel_client_core::Client;
use evenkeel_client_core::testing::Cluster;
use evenkeel_dynamodb::Operation::{self, *};
use evenkeel_host::memory::{CountingAllocator, allocations, peak_bytes};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

thread_local! {
    /// The most allocations and bytes of one poll, in this thread's last request.
    static LARGEST_STEP: Cell<(u64, usize)> = const { Cell::new((0, 0)) };
}

const VALUES: usize = 30_000;

pub(super) async fn measured<T>(mut request: Pin<Box<impl Future<Output = T>>>) -> T {
    LARGEST_STEP.take();
    poll_fn(|context| {
        let before = allocations();
        let (count_max, bytes_max) = LARGEST_STEP.get();
        let (polled, bytes) = peak_bytes(|| request.as_mut().poll(context));
        LARGEST_STEP.set((count_max.max(allocations() - before), bytes_max.max(bytes)));
        polled
    })
    .await
}

async fn largest_step(client: &Client, operation: Operation, body: &str) -> (u64, usize) {
    let (status, text) = answer(client, operation, body).await;
    assert!(status == 200 || text.contains("ConditionalCheckFailed"), "{operation:?}: {text:.300}");
    LARGEST_STEP.get()
}

fn list(element: &str, length: usize) -> String {
    format!(r#"{{"L":[{}]}}"#, vec![element; length].join(","))
}

/// In an order in which each finds the item, or its absence, as it needs.
const REQUESTS: [(Operation, &str); 17] = [
    (ExecuteStatement, r#"{"Statement":"INSERT INTO ships VALUE {'id':'a','v':?}","Parameters":[$LIST]}"#),
    (ExecuteStatement, r#"{$SELECT}"#),
    (ExecuteStatement, r#"{"Statement":"SELECT v FROM ships WHERE NOT contains(v, 7)"}"#),
    (ExecuteStatement, r#"{"Statement":"UPDATE ships SET n = 1 WHERE id = 'a' RETURNING ALL NEW *"}"#),
    (BatchExecuteStatement, r#"{"Statements":[{$SELECT}]}"#),
    (BatchExecuteStatement, r#"{"Statements":[{$FAILING}]}"#),
    (ExecuteTransaction, r#"{"TransactStatements":[{$SELECT}]}"#),
    (ExecuteTransaction, r#"{"TransactStatements":[{$FAILING}]}"#),
    (PutItem, r#"{$TABLE,$ITEM,"ReturnValues":"ALL_OLD"}"#),
    (BatchWriteItem, r#"{"RequestItems":{"ships":[{"PutRequest":{$ITEM}}]}}"#),
    (TransactWriteItems, r#"{"TransactItems":[{"Put":{$TABLE,$ITEM}}],"ClientRequestToken":"t"}"#),
    (UpdateItem, r#"{$TABLE,"Key":$KEY,"UpdateExpression":"REMOVE n","ReturnValues":"ALL_NEW"}"#),
    (GetItem, r#"{$TABLE,"Key":$KEY}"#),
    (BatchGetItem, r#"{"RequestItems":{"ships":{"Keys":[$KEY]}}}"#),
    (TransactGetItems, r#"{"TransactItems":[{"Get":{$TABLE,"Key":$KEY}}]}"#),
    (Scan, r#"{$TABLE}"#),
    (DeleteItem, r#"{$TABLE,"Key":$KEY,"ReturnValues":"ALL_OLD"}"#),
];

fn expand(template: &str, list: &str) -> String {
    let failing = r#""Statement":"DELETE FROM ships WHERE id = 'a' AND n = 2",
        "ReturnValuesOnConditionCheckFailure":"ALL_OLD""#;
    template
        .replace("$FAILING", failing)
        .replace("$SELECT", r#""Statement":"SELECT * FROM ships WHERE id = 'a'""#)
        .replace("$TABLE", r#""TableName":"ships""#)
        .replace("$KEY", r#"{"id":{"S":"a"}}"#)
        .replace("$ITEM", r#""Item":{"id":{"S":"a"},"v":$LIST}"#)
        .replace("$LIST", list)
}

#[tokio::test]
async fn no_operation_expands_a_worst_case_item_on_the_worker() {
    let nested = (1..30).fold(r#"{"NULL":true}"#.to_owned(), |inner, _| list(&inner, 1));
    let mut costly = Vec::new();
    for (element, values) in [(r#"{"N":"1"}"#, 1), (r#"{"M":{}}"#, 1), (r#"{"SS":[""]}"#, 1), (&nested, 30)] {
        let cluster = Cluster::start().await;
        let list = list(element, VALUES / values);
        let client = cluster.client().await;
        create_table(&client, "ships", "id").await;
        for (operation, template) in REQUESTS {
            let (count, bytes) = largest_step(&client, operation, &expand(template, &list)).await;
            println!("{element:.12} {operation:?}: {count} allocations, {bytes} bytes");
            costly.extend((count > 1000 || bytes >= list.len()).then_some(template));
        }
    }
    assert!(costly.is_empty(), "{costly:#?}");
}
