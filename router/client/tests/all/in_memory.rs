//! Tests of the in-memory cluster's public API.

use crate::{client_with, full_range, number};
use evenkeel_client::testing::{Cluster, Failure, RefusalCode, Request};
use evenkeel_client::{TableRow, TableStatus, Throughput};
use evenkeel_client_core::{Change, Client, CreateTable, Error, RangeRequest, TableChange, WriteOptions};
use evenkeel_expression::{Action, Comparator, Condition, Operand, Path, Test, Update};
use evenkeel_model::item::ReturnContent;
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, Attributes, KeyType, KeyValue, encode_item};
use std::time::Duration;

fn port(name: &str) -> Attributes {
    Attributes::from_iter([("port", AttributeValue::S(name.to_owned()))])
}

fn request(name: &str) -> CreateTable {
    CreateTable::with_keys(name, ("port", KeyType::S), None)
}

/// A cluster with the table `ports`.
async fn ports() -> (Cluster, Client, TableRow) {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let table = client.create_table(request("ports")).await.unwrap();
    (cluster, client, table)
}

/// The condition that a port has fewer ships than this.
fn fewer_ships(than: u64) -> Vec<u8> {
    let mut condition = Condition::default();
    let ships = Operand::Path(Path::attribute("ships"));
    condition.test(Test::Compare(Comparator::Less, ships, Operand::Value(number(than))));
    condition.encode()
}

/// Increments Hull's ship count and returns it.
async fn moor(client: &Client, table: &TableRow) -> Result<AttributeValue, Error> {
    let actions = vec![Action::Add(Path::attribute("ships"), number(1))];
    let program = Update { operands: vec![], actions }.encode();
    let key_item = encode_item(&port("Hull"));
    let key = encode_key(&KeyValue::S("Hull".to_owned()), None);
    let options = WriteOptions { return_new: ReturnContent::Item, ..WriteOptions::default() };
    let change = Change::Update { program: &program, key_item: &key_item };
    let new = client.write_encoded(table, &key, change, options).await?.new.unwrap();
    Ok(new.view().unwrap().to_attributes().get("ships").unwrap().clone())
}

#[tokio::test]
async fn tables_are_made_changed_and_deleted() {
    let (_cluster, client, table) = ports().await;
    assert_eq!((table.status, table.name.as_str()), (TableStatus::Active, "ports"));
    assert!(matches!(client.create_table(request("ports")).await, Err(Error::TableExists { .. })));
    assert!(matches!(client.create_table(request("no name")).await, Err(Error::Invalid { .. })));
    client.put("ports", port("Hull")).await.unwrap();

    let throughput = Throughput { read_units: 3, write_units: 4 };
    let change = |protection| TableChange {
        throughput: Some(Some(throughput)),
        deletion_protection: Some(protection),
        ..TableChange::default()
    };
    client.update_table("ports", change(true)).await.unwrap();
    assert!(matches!(client.delete_table("ports").await, Err(Error::Protected { .. })));
    let changed = client.update_table("ports", change(false)).await.unwrap();
    assert_eq!((changed.throughput, changed.id), (Some(throughput), table.id));
    assert_eq!(client.delete_table("ports").await.unwrap().status, TableStatus::Deleting);
    let gone = Error::TableNotFound { table: "ports".to_owned() };
    assert_eq!(client.delete_table("ports").await, Err(gone));

    let again = client.create_table(request("ports")).await.unwrap();
    assert_ne!(again.id, table.id);
    assert_eq!(client.get("ports", port("Hull")).await, Ok(None), "it is another table");
}

#[tokio::test]
async fn an_existing_table_gains_the_deletion_protection_of_its_definition() {
    let (_cluster, client, _) = ports().await;
    for deletion_protection in [true, false] {
        client.ensure_table(CreateTable { deletion_protection, ..request("ports") }.into()).await.unwrap();
        assert!(matches!(client.delete_table("ports").await, Err(Error::Protected { .. })));
    }
}

#[tokio::test]
async fn a_table_may_be_called_by_its_arn() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    let arn = "arn:aws:dynamodb:eu-west-1:123456789012:table/ports";
    client.create_table_if_missing(request(arn)).await.unwrap();
    client.put(arn, port("Hull")).await.unwrap();
    assert_eq!(client.get("ports", port("Hull")).await, Ok(Some(port("Hull"))));
    assert_eq!(client.describe_table(arn).await.unwrap().name, "ports");
    client.update_table(arn, TableChange::default()).await.unwrap();
    assert_eq!(client.delete_table(arn).await.unwrap().name, "ports");
}

#[tokio::test]
async fn updates_and_conditions_do_what_they_do_on_nodes() {
    let (_cluster, client, table) = ports().await;
    assert_eq!(moor(&client, &table).await, Ok(number(1)));
    assert_eq!(moor(&client, &table).await, Ok(number(2)));
    let key = encode_key(&KeyValue::S("Hull".to_owned()), None);
    for (than, is_deleted) in [(2, false), (3, true)] {
        let condition = fewer_ships(than);
        let options = WriteOptions {
            condition: Some(&condition),
            return_old_on_failure: true,
            ..WriteOptions::default()
        };
        match client.write_encoded(&table, &key, Change::Delete, options).await {
            Ok(written) => assert!(is_deleted && written.old.is_none()),
            Err(Error::ConditionFailed { old: Some(old), .. }) => {
                assert!(!is_deleted);
                assert_eq!(old.view().unwrap().to_attributes().get("ships"), Some(&number(2)));
            }
            Err(other) => panic!("{other}"),
        }
    }
    assert_eq!(client.get("ports", port("Hull")).await, Ok(None));
}

#[tokio::test]
async fn a_filter_leaves_out_items_but_not_what_they_cost() {
    let (_cluster, client, table) = ports().await;
    for ships in 0..20 {
        let name = AttributeValue::S(format!("port {ships}"));
        client.put("ports", Attributes::from_iter([("port", name), ("ships", number(ships))])).await.unwrap();
    }
    let range = RangeRequest { filter: Some(fewer_ships(5)), ..full_range(100) };
    let page = client.range_encoded(&table, &range).await.unwrap();
    assert_eq!((page.len(), page.scanned(), page.more), (5, 20, false));
}

#[tokio::test]
async fn failures_are_retried_unless_limited_to_one_attempt() {
    let (cluster, client, table) = ports().await;
    cluster.fail_next(Request::Update, Failure::LoseAnswer);
    cluster.fail_next(Request::Update, Failure::Overloaded);
    assert_eq!(moor(&client, &table).await, Ok(number(1)), "it is repeated, and counts once");
    assert_eq!(client.statistics().retries, 2);

    let client = client_with(&cluster, |config| config.retry.attempts_max = 1).await;
    type Case = (Failure, fn(&Error) -> bool);
    let cases: [Case; 5] = [
        (Failure::Overloaded, |error| matches!(error, Error::Overloaded { .. })),
        (Failure::Refused(RefusalCode::Damaged), |error| matches!(error, Error::Damaged { .. })),
        (Failure::Refused(RefusalCode::TableThroughput), |error| matches!(error, Error::Throttled { .. })),
        (Failure::LoseAnswer, |error| matches!(error, Error::OutcomeUnknown { .. })),
        (Failure::Silence(Duration::from_secs(60)), |error| matches!(error, Error::OutcomeUnknown { .. })),
    ];
    for (failure, is_expected) in cases {
        cluster.fail_next(Request::Update, failure);
        let error = moor(&client.within(Duration::from_millis(500)), &table).await.unwrap_err();
        assert!(is_expected(&error), "{failure:?}: {error}");
    }
    assert_eq!(
        moor(&client, &table).await,
        Ok(number(3)),
        "only the lost answer was to a write that was made"
    );
}
