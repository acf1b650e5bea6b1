//! Retries of writes, against nodes whose responses the test chooses.

use super::{create_table, throughput};
use crate::availability::RequestTarget;
use crate::invocation::Invocation;
use crate::operations::{Call, run};
use crate::permissions::Caller;
use crate::scratch::Scratch;
use bytes::Bytes;
use evenkeel_client_core::testing::Cluster;
use evenkeel_client_core::{AttemptHint, Cause, Client, Consistency, RangeRequest};
use evenkeel_dynamodb::{ApiError, ErrorKind, Operation};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_wire::message::{Done, Prepare, Prepared, PreparedState, Put, Written};
use evenkeel_wire::{Kind, Refusal, decode};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::Instant;

/// Sends an attempt of an SDK's call, or a request without an invocation ID.
pub(super) async fn send_attempt(
    client: &Client,
    operation: Operation,
    body: &Value,
    attempt: Option<AttemptHint>,
) -> Result<String, ApiError> {
    let invocation = |attempt| {
        let mut invocation = Invocation::forwarded(b"id");
        invocation.attempt = attempt;
        invocation
    };
    let forbidden = Cell::new(0);
    let call = Call {
        operation,
        began: Instant::now(),
        client,
        throughput: &throughput(),
        caller: &Caller {
            origin: Default::default(),
            signer: None,
            is_enforced: true,
            forbidden: &forbidden,
        },
        region: "eu-west-1",
        host: "localhost",
        body: &Bytes::from(body.to_string()),
        invocation: attempt.map(invocation),
        accept_without_effect: false,
        consistent_index_reads: false,
        router: Some(&Default::default()),
        is_embedded: false,
        subject: &RequestTarget::default(),
        archive: None,
    };
    let response = Box::pin(run(&call, &mut Scratch::default())).await?;
    Ok(String::from_utf8(response.body.to_vec()).unwrap())
}

/// Retries a write of the key `Meteor`, which its leader rejects for this cause before it looks up the token.
async fn retry(operation: Operation, body: &Value, cause: Cause, is_applied: bool) -> Result<(), ErrorKind> {
    let cluster = Cluster::start().await;
    let mut config = cluster.config();
    config.retry.attempts_max = 1;
    let client = Client::connect(config).await.unwrap();
    create_table(&client, "ships", "pk").await;
    let state = if is_applied { PreparedState::Before } else { PreparedState::Refused };
    cluster.intercept(move |request| {
        let frame = request.frame();
        let is_item = decode::<Put>(frame).is_ok_and(|put| put.key.windows(6).any(|part| part == b"Meteor"));
        let cancels = decode::<Prepare>(frame)
            .is_ok_and(|prepare| prepare.hint(frame).is_some_and(|hint| hint.cancels));
        let found = Prepared { state, latest: 0, reasons: Vec::new() };
        let response = match request.kind() {
            Some(Kind::Put) if is_item => request.reply(&Refusal::new(cause, "busy")),
            Some(Kind::Prepare) if !cancels => request.reply(&Refusal::new(cause, "busy")),
            Some(Kind::Prepare | Kind::FindTransaction) => request.reply(&found),
            Some(Kind::FindWrite) if is_applied => {
                request.reply(&Written { slot: Slot(1), old: None, new: None })
            }
            Some(Kind::FindWrite) => request.reply(&Done {}),
            _ => return Some(request),
        };
        request.send(response);
        None
    });
    // An application repeats its token in a new call.
    let attempt = if body["ClientRequestToken"].is_null() { AttemptHint::Retry } else { AttemptHint::First };
    send_attempt(&client, operation, body, Some(attempt)).await.map(drop).map_err(|error| error.kind)
}

#[tokio::test]
async fn a_busy_leader_rejects_only_the_retries_that_were_not_applied() {
    let put = json!({ "TableName": "ships", "Item": { "pk": { "S": "Meteor" } } });
    let transaction = json!({ "TransactItems": [{ "Put": put }] });
    let replay = json!({ "TransactItems": [{ "Put": put }], "ClientRequestToken": "order-42" });
    for (operation, body, cause, rejection) in [
        (Operation::TransactWriteItems, &replay, Cause::KeyRangeThroughput, ErrorKind::TransactionCanceled),
        (Operation::PutItem, &put, Cause::Overloaded, ErrorKind::ServiceUnavailable),
        (Operation::TransactWriteItems, &transaction, Cause::Overloaded, ErrorKind::ServiceUnavailable),
        (
            Operation::TransactWriteItems,
            &transaction,
            Cause::KeyRangeThroughput,
            ErrorKind::TransactionCanceled,
        ),
    ] {
        assert_eq!(retry(operation, body, cause, true).await, Ok(()), "{operation:?} {cause:?}");
        assert_eq!(retry(operation, body, cause, false).await, Err(rejection), "{operation:?} {cause:?}");
    }
}

#[tokio::test]
async fn a_receipt_that_outlives_its_claim_stops_no_first_attempt() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "pk").await;
    let update = json!({
        "TableName": "ships", "Key": { "pk": { "S": "Meteor" } },
        "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
    });
    let transaction = json!({ "TransactItems": [{ "Update": update }] });
    let everything = RangeRequest {
        lower: Vec::new(),
        upper: None,
        consistency: Consistency::Strong,
        reverse: false,
        items_max: 10,
        bytes_max: 10_000,
        filter: None,
    };
    for _ in 0..2 {
        send_attempt(&client, Operation::TransactWriteItems, &transaction, Some(AttemptHint::First))
            .await
            .unwrap();
        let ledger = client.table(LEDGER).await.unwrap();
        let claim = client.range_encoded(&ledger, &everything).await.unwrap().into_items().next().unwrap();
        let key =
            evenkeel_model::key::encode_item_key(&ledger.schema, &claim.view().unwrap().to_attributes())
                .unwrap();
        client.delete_encoded(&ledger, &key, false).await.unwrap();
    }
    let found = send_attempt(&client, Operation::Scan, &json!({ "TableName": "ships" }), None).await.unwrap();
    assert!(found.contains(r#""n":{"N":"2"}"#), "{found}");
}
