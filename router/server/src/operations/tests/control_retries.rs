//! Retries of control requests, against a catalogue whose records the test chooses.

use super::{create_table, throughput};
use crate::availability::RequestTarget;
use crate::invocation::Invocation;
use crate::operations::{Call, run};
use crate::permissions::Caller;
use crate::scratch::Scratch;
use bytes::Bytes;
use evenkeel_client_core::Client;
use evenkeel_client_core::control_tokens::{RecordStep, RecordedSteps, Step};
use evenkeel_client_core::testing::Cluster;
use evenkeel_dynamodb::operation::Class;
use evenkeel_dynamodb::reply::table_arn;
use evenkeel_dynamodb::{ErrorKind, Operation};
use evenkeel_model::catalogue::SecurityRow;
use evenkeel_model::encode_item;
use evenkeel_wire::control_token::StepToken;
use evenkeel_wire::message::{ChangeSecurity, SecurityChanged};
use evenkeel_wire::{Kind, decode};
use serde_json::{Value, json};
use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Instant;

const REGION: &str = "eu-west-1";

/// Sends an SDK's retry.
async fn retry(client: &Client, operation: Operation, body: &Value) -> Result<String, ErrorKind> {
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
        region: REGION,
        host: "localhost",
        body: &Bytes::from(body.to_string()),
        invocation: Some(Invocation::forwarded(b"id")),
        accept_without_effect: false,
        consistent_index_reads: false,
        router: Some(&Default::default()),
        is_embedded: false,
        subject: &RequestTarget::default(),
        archive: None,
    };
    let response = run(&call, &mut Scratch::default()).await.map_err(|error| error.kind)?;
    Ok(String::from_utf8(response.body.to_vec()).unwrap())
}

/// Gives a cluster one record for all tokens. Steps in `racing` are committed just before a router's next one.
fn record_steps(cluster: &Cluster, racing: Vec<(Step, Vec<u8>)>) -> Arc<Mutex<RecordedSteps>> {
    let shared = Arc::<Mutex<RecordedSteps>>::default();
    let steps = shared.clone();
    let racing = Mutex::new(racing);
    cluster.intercept(move |request| {
        let mut steps = steps.lock().unwrap();
        match request.kind() {
            Some(Kind::ReadSteps) => {}
            Some(Kind::RecordStep) => {
                steps.0.append(&mut racing.lock().unwrap());
                let new = RecordStep::from(decode::<RecordStep>(request.frame()).unwrap());
                if new.expected_count.is_none_or(|count| count == steps.count()) {
                    steps.0.push((new.step, new.outcome));
                }
            }
            _ => return Some(request),
        }
        request.send(request.reply(&*steps));
        None
    });
    shared
}

fn creation() -> Value {
    json!({
        "TableName": "ships", "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{ "AttributeName": "name", "AttributeType": "S" }],
        "KeySchema": [{ "AttributeName": "name", "KeyType": "HASH" }],
    })
}

#[tokio::test]
async fn every_operation_that_manages_returns_its_recorded_response() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let steps = record_steps(&cluster, Vec::new());
    for &operation in Operation::ALL.iter().filter(|operation| operation.class() == Class::Manages) {
        for (recorded, expected) in [
            ("\n{\n}", Ok("{\n}".to_owned())),
            ("ResourceInUseException\nbusy", Err(ErrorKind::ResourceInUse)),
        ] {
            *steps.lock().unwrap() = RecordedSteps(vec![(Step::RESPONSE, recorded.into())]);
            assert_eq!(retry(&client, operation, &json!({})).await, expected, "{operation:?}");
        }
    }
}

#[tokio::test]
async fn a_committed_request_without_a_response_passes_no_check_again_and_changes_nothing() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    let row = client.describe_table("ships").await.unwrap();
    let steps = record_steps(&cluster, Vec::new());
    let table = (Step::TABLE, encode_item(&row.to_attributes()));
    let deletion = (Step::DELETION, table.1.clone());
    let setting = SecurityRow { name: "policy".to_owned(), revision: 77, value: Vec::new() };
    let policy = (Step::SECURITY, encode_item(&setting.to_attributes()));
    let arn = table_arn(REGION, "ships");
    let backup = format!("{arn}/backup/01489602797149-73d8d5bc");
    let ttl = json!({ "Enabled": false, "AttributeName": "sunk" });
    let stream = json!({ "StreamEnabled": false });
    let tags = json!([{ "Key": "flag", "Value": "red" }]);
    let cases = [
        (Operation::CreateTable, creation(), &table, "TableDescription"),
        (Operation::DeleteTable, json!({ "TableName": "ships" }), &deletion, "TableDescription"),
        (
            Operation::UpdateTable,
            json!({ "TableName": "ships", "StreamSpecification": stream }),
            &table,
            "TableDescription",
        ),
        (
            Operation::UpdateTimeToLive,
            json!({ "TableName": "ships", "TimeToLiveSpecification": ttl }),
            &table,
            "sunk",
        ),
        (Operation::TagResource, json!({ "ResourceArn": arn, "Tags": tags }), &table, ""),
        (
            Operation::PutResourcePolicy,
            json!({ "ResourceArn": arn, "Policy": "{}", "ExpectedRevisionId": "5" }),
            &policy,
            "77",
        ),
        (
            Operation::DeleteResourcePolicy,
            json!({ "ResourceArn": arn, "ExpectedRevisionId": "77" }),
            &policy,
            "77",
        ),
        (
            Operation::RestoreTableFromBackup,
            json!({ "BackupArn": backup, "TargetTableName": "ships" }),
            &table,
            "CREATING",
        ),
        (
            Operation::RestoreTableToPointInTime,
            json!({ "SourceTableName": "boats", "TargetTableName": "ships", "UseLatestRestorableTime": true }),
            &table,
            "CREATING",
        ),
    ];
    for (operation, body, step, expected) in cases {
        *steps.lock().unwrap() = RecordedSteps(vec![step.clone()]);
        let response = retry(&client, operation, &body).await;
        assert!(response.as_ref().is_ok_and(|text| text.contains(expected)), "{operation:?}: {response:?}");
        assert!(steps.lock().unwrap().outcome(Step::RESPONSE).is_some(), "{operation:?}");
        assert_eq!(client.describe_table("ships").await.unwrap(), row, "{operation:?}");
    }
}

#[tokio::test]
async fn a_rejection_that_an_earlier_attempt_has_just_caused_is_not_reported() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    create_table(&client, "ships", "name").await;
    let row = client.describe_table("ships").await.unwrap();
    record_steps(&cluster, vec![(Step::TABLE, encode_item(&row.to_attributes()))]);
    assert!(retry(&client, Operation::CreateTable, &creation()).await.unwrap().contains("TableDescription"));
}

#[tokio::test]
async fn a_rejection_before_the_authorization_is_not_recorded() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let steps = record_steps(&cluster, Vec::new());
    assert_eq!(retry(&client, Operation::DeleteTable, &json!({})).await, Err(ErrorKind::Validation));
    assert_eq!(steps.lock().unwrap().count(), 0);
}

#[tokio::test]
async fn the_native_client_retries_a_change_with_the_same_token() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let tokens = Arc::<Mutex<Vec<StepToken>>>::default();
    let seen = tokens.clone();
    cluster.intercept(move |request| {
        if decode::<ChangeSecurity>(request.frame()).is_err() {
            return Some(request);
        }
        let mut seen = seen.lock().unwrap();
        seen.extend(StepToken::read(request.frame()));
        if seen.len() == 1 {
            request.close_connection();
        } else {
            request.send(request.reply(&SecurityChanged { is_applied: true, revision: 0 }));
        }
        None
    });
    for _ in 0..2 {
        client.change_security("setting", None, None).await.unwrap();
    }
    let tokens = tokens.lock().unwrap();
    assert!(tokens.len() == 3 && tokens[0] == tokens[1] && tokens[1] != tokens[2], "{tokens:?}");
}
