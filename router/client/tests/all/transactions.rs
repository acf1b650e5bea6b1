//! Tests of transaction atomicity and isolation under message loss.

use crate::fake::{Action, Cluster, table_row};
use crate::{item, until};
use evenkeel_client::testing::{self, Failure, Request};
use evenkeel_client_core::testing::inside::spare_rows;
use evenkeel_client_core::{Client, Error, Transaction, TransactionFailure, attribute, encode_item};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::features::ledger::{LedgerRow, State};
use evenkeel_model::{ItemView, KeyType};
use evenkeel_wire::message::{Finish, Prepare, Prepared, PreparedState};
use evenkeel_wire::{Kind, decode};
use serde::Deserialize;
use std::sync::mpsc;
use std::time::{Duration, UNIX_EPOCH};

/// They lie in several partitions.
const KEYS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

#[derive(Deserialize)]
struct Row {
    v: u64,
}

/// Two nodes with a table of four partitions, in which all items have the value 0. The client has a spare ledger row.
pub async fn spread() -> (Cluster, Client) {
    let cluster = Cluster::start(2).with_table("spread", 4);
    let client = cluster.client().await;
    put_all(&client, 0).await.unwrap();
    assert!(cluster.seen(Kind::Prepare) > 1 && cluster.seen(Kind::Prepare) == cluster.seen(Kind::Finish));
    // The put that opens it must not be counted by a test, or take a fault that is meant for another.
    until(|| spare_rows(&client) > 0).await;
    (cluster, client)
}

/// The same with a new client. The decision of its first transaction is an update, and later ones are puts.
pub async fn without_spare_row() -> (Cluster, Client) {
    let (cluster, _first) = spread().await;
    until(|| with_ledger(&cluster, |_| ()) == 0).await;
    let client = cluster.client().await;
    (cluster, client)
}

pub fn put_all(client: &Client, value: u64) -> Transaction {
    KEYS.iter().fold(client.transaction(), |all, key| all.put("spread", item(key, value)))
}

/// Whether all items have this value at the same moment.
pub async fn all_are(client: &Client, value: u64) -> bool {
    let found = client.items("spread").get_many(KEYS).together().await.unwrap();
    found.iter().all(|item| item.as_ref().unwrap().to::<Row>().unwrap().v == value)
}

fn is_spare(row: &[u8]) -> bool {
    LedgerRow::from_attributes(&ItemView::parse(row).unwrap().to_attributes())
        .is_ok_and(|row| row.groups.is_none())
}

/// Applies `change` to each ledger row that is in use, and returns their number.
pub fn with_ledger(cluster: &Cluster, change: impl Fn(&mut Vec<u8>)) -> usize {
    let mut data = cluster.data();
    let ledger = data.table(LEDGER).unwrap().id;
    let own = data.partitions.values_mut().filter(|partition| partition.row.table == ledger);
    own.flat_map(|partition| partition.items.values_mut()).filter(|row| !is_spare(row)).fold(
        0,
        |count, row| {
            change(row);
            count + 1
        },
    )
}

/// Loses all ledger rows, and returns their number.
fn clear_ledger(cluster: &Cluster) -> usize {
    let mut data = cluster.data();
    let ledger = data.table(LEDGER).unwrap().id;
    let own = data.partitions.values_mut().filter(|partition| partition.row.table == ledger);
    own.map(|partition| std::mem::take(&mut partition.items).len()).sum()
}

#[tokio::test]
async fn a_transaction_over_several_partitions_is_written_as_a_whole_and_leaves_nothing_behind() {
    let (cluster, client) = spread().await;
    let transaction = KEYS[1..].iter().fold(client.transaction(), |all, key| {
        all.update("spread", *key, |item| item.add("v", 1)).when(attribute("v").equals(0))
    });
    let check = |value: u64| attribute("v").equals(value);
    transaction.check("spread", "a", check(0)).put("spread", item("k", 1)).send().await.unwrap();
    assert!(!all_are(&client, 1).await, "one was only checked");
    client.put("spread", item("a", 1)).await.unwrap();
    assert!(all_are(&client, 1).await);

    let refused = put_all(&client, 2).when(check(7)).check("spread", "k", check(8)).returning_old();
    let Err(TransactionFailure::Refused(refused)) = refused.send().await else {
        panic!("two conditions fail")
    };
    assert_eq!(refused.iter().map(|(place, _)| *place).collect::<Vec<_>>(), [9, 10]);
    for (_, error) in refused {
        let Error::ConditionFailed { old: Some(old), .. } = error else { panic!("{error}") };
        assert_eq!(old.to::<Row>().unwrap().v, 1);
    }
    assert!(all_are(&client, 1).await);
    until(|| with_ledger(&cluster, |_| ()) == 0).await;
}

#[tokio::test]
async fn a_large_transaction_comes_in_parts_and_is_written_as_a_whole() {
    let (_cluster, client) = spread().await;
    // One of four partitions gets at least four of them, which are more than one message takes.
    let keys: Vec<String> = (0..13).map(|at| format!("large {at}")).collect();
    let text = "x".repeat(300_000);
    let all = keys.iter().fold(client.transaction(), |all, key| {
        all.put("spread", &serde_json::json!({ "pk": key, "v": text }))
    });
    all.await.unwrap();
    for key in &keys {
        assert!(client.items("spread").get(key.as_str()).await.unwrap().is_some(), "{key}");
    }
}

#[tokio::test]
async fn each_message_may_be_lost_before_or_after_it_has_arrived() {
    let (cluster, client) = spread().await;
    let steps = [
        (Kind::Put, Request::Put),
        (Kind::Prepare, Request::Transact),
        (Kind::Update, Request::Update),
        (Kind::Finish, Request::Finish),
        (Kind::Delete, Request::Delete),
    ];
    for (value, (kind, request)) in (1..).zip(steps) {
        let writer = async || if kind == Kind::Update { cluster.client().await } else { client.clone() };
        // One put opens the next spare row, and one decides.
        let count = if kind == Kind::Put { 2 } else { 1 };
        for _ in 0..count {
            cluster.next(kind, Action::CloseConnection);
        }
        put_all(&writer().await, 2 * value).await.unwrap();
        assert!(all_are(&client, 2 * value).await, "{kind:?}");
        for _ in 0..count {
            cluster.fail_next(request, Failure::LoseAnswer);
        }
        put_all(&writer().await, 2 * value + 1).await.unwrap();
        assert!(all_are(&client, 2 * value + 1).await, "{kind:?}");
    }
}

#[tokio::test]
async fn items_that_wait_for_a_decision_are_in_no_other_transaction() {
    let (cluster, client) = without_spare_row().await;
    let mut held = cluster.hold(Kind::Update, 1);
    let first = tokio::spawn(put_all(&client, 1).into_future());
    let decision = held.recv().await.unwrap();
    let second = client.transaction().put("spread", item("a", 2)).await;
    let Err(TransactionFailure::Refused(refused)) = second else { panic!("the item is locked") };
    assert!(matches!(refused[..], [(0, Error::Conflict { .. })]), "{refused:?}");
    assert!(matches!(client.put("spread", item("a", 2)).await, Err(Error::Conflict { .. })));
    let read = client.items("spread").get_many(["a", "b"]).together().await;
    assert!(matches!(read, Err(Error::Conflict { .. })), "{read:?}");
    decision.answer().await;
    first.await.unwrap().unwrap();
    assert!(all_are(&client, 1).await);
}

#[tokio::test]
async fn a_transaction_that_others_have_cancelled_is_tried_again() {
    let (cluster, client) = without_spare_row().await;
    let groups = cluster.seen(Kind::Prepare);
    let mut held = cluster.hold(Kind::Update, 1);
    let transaction = tokio::spawn(put_all(&client, 1).into_future());
    let decision = held.recv().await.unwrap();
    let cancel = |row: &mut Vec<u8>| {
        let attributes = ItemView::parse(row).unwrap().to_attributes();
        let cancelled =
            LedgerRow { state: State::Cancelled, ..LedgerRow::from_attributes(&attributes).unwrap() };
        *row = encode_item(&cancelled.to_attributes());
    };
    assert!(with_ledger(&cluster, cancel) > 0);
    decision.answer().await;
    transaction.await.unwrap().unwrap();
    assert!(all_are(&client, 1).await);
    assert_eq!(cluster.seen(Kind::Prepare), 3 * groups, "the first one, the cancelled one, and another one");
}

#[tokio::test]
async fn a_transaction_commits_although_all_spare_rows_are_gone() {
    let (cluster, client) = spread().await;
    let of_own_items = |number: u64| {
        (0..8).fold(client.transaction(), |all, at| all.put("spread", item(&format!("{number} {at}"), 1)))
    };
    let running = Vec::from_iter((0..20).map(|number| tokio::spawn(of_own_items(number).into_future())));
    for transaction in running {
        transaction.await.unwrap().unwrap();
    }
    until(|| with_ledger(&cluster, |_| ()) == 0 && spare_rows(&client) > 10).await;
    assert!(clear_ledger(&cluster) > 10);
    put_all(&client, 1).await.unwrap();
    assert!(all_are(&client, 1).await);
}

#[tokio::test]
async fn a_spare_row_is_cancelled_and_not_prepared_on_a_new_connection() {
    let (cluster, client) = spread().await;
    cluster.next(Kind::Prepare, Action::CloseConnection);
    put_all(&client, 2).await.unwrap();
    assert!(all_are(&client, 2).await);
    let mut data = cluster.data();
    let ledger = data.table(LEDGER).unwrap().id;
    let own = data.partitions.values().filter(|partition| partition.row.table == ledger);
    let rows = own.flat_map(|partition| partition.items.values());
    let parse = |row: &Vec<u8>| LedgerRow::from_attributes(&ItemView::parse(row).unwrap().to_attributes());
    assert_eq!(rows.filter(|row| parse(row).unwrap().state == State::Cancelled).count(), 1);
}

#[tokio::test]
async fn a_missing_row_after_a_lost_decision_neither_commits_nor_aborts() {
    // After one loss, the decision is sent again. After many, the coordinator gives that up and reads the row.
    for loses_all in [false, true] {
        let (cluster, client) = without_spare_row().await;
        let finishes = cluster.seen(Kind::Finish);
        let mut held = cluster.hold(Kind::Update, 1);
        let transaction = tokio::spawn(put_all(&client, 1).into_future());
        let decision = held.recv().await.unwrap();
        assert!(clear_ledger(&cluster) > 0);
        for _ in 0..if loses_all { 100 } else { 0 } {
            cluster.next(Kind::Update, Action::CloseConnection);
        }
        decision.close_connection();
        let ended = transaction.await.unwrap();
        assert!(matches!(ended, Err(TransactionFailure::Failed(Error::OutcomeUnknown { .. }))), "{ended:?}");
        assert_eq!(cluster.seen(Kind::Finish), finishes);
    }
}

#[tokio::test]
async fn a_transaction_whose_decision_was_sent_before_the_client_was_closed_may_be_made() {
    let (cluster, client) = without_spare_row().await;
    let mut held = cluster.hold(Kind::Update, 1);
    let transaction = tokio::spawn(put_all(&client, 1).into_future());
    let _decision = held.recv().await.unwrap();
    client.close().await;
    let ended = transaction.await.unwrap();
    assert!(matches!(ended, Err(TransactionFailure::Failed(Error::OutcomeUnknown { .. }))), "{ended:?}");
}

#[tokio::test]
async fn a_transaction_with_a_token_is_idempotent() {
    let (_cluster, client) = spread().await;
    let count = |key: &str| client.transaction().update("spread", key, |item| item.add("v", 1)).named(7);
    for _ in 0..3 {
        count("a").await.unwrap();
    }
    let found = client.items("spread").get("a").await.unwrap().unwrap();
    assert_eq!(found.to::<Row>().unwrap().v, 1);
    let other = client.transaction().delete("spread", "a").named(7).await;
    assert!(matches!(other, Err(TransactionFailure::Failed(Error::Invalid { .. }))), "{other:?}");
}

#[tokio::test]
async fn invalid_transactions_are_rejected_before_sending() {
    let (_cluster, client) = spread().await;
    let many = (0..=100).fold(client.transaction(), |all, at| all.delete("spread", at.to_string()));
    let large = (0..11).fold(client.transaction(), |all, at| {
        all.put("spread", &serde_json::json!({ "pk": at.to_string(), "v": "x".repeat(400_000) }))
    });
    let cases = [
        (client.transaction(), "a transaction must have 1 to 100 items, not 0"),
        (many, "a transaction must have 1 to 100 items, not 101"),
        (put_all(&client, 1).delete("spread", "a"), "a transaction may include each item only once"),
        (large, "the items of a transaction total 4400"),
        (
            client.transaction().when(attribute("v").equals(7)).put("spread", item("a", 1)),
            "`when` has no preceding action",
        ),
        (
            client.transaction().update("spread", "a", |item| item.add("v", 1).returning_new()),
            "a transaction cannot return new items",
        ),
        (
            client.transaction().update("spread", "a", |_| client.items("other").update("a").add("v", 1)),
            "an update names another table",
        ),
    ];
    for (transaction, expected) in cases {
        let refused = transaction.await.unwrap_err().to_string();
        assert!(refused.starts_with(&format!("invalid request: {expected}")), "{refused}");
    }
    assert!(all_are(&client, 0).await);
}

#[tokio::test]
async fn an_update_in_a_transaction_keeps_its_options() {
    let (_cluster, client) = spread().await;
    let never = || attribute("v").equals(7);
    let transaction = client.transaction().update("spread", "a", |item| item.when(never()).returning_old());
    let Err(TransactionFailure::Refused(refused)) = transaction.await else { panic!("the condition fails") };
    assert!(matches!(refused[..], [(0, Error::ConditionFailed { old: Some(_), .. })]), "{refused:?}");

    let hasty = client.within(Duration::ZERO);
    let transaction = hasty.transaction().update("spread", "a", |item| item.within(Duration::from_secs(60)));
    transaction.await.unwrap();
}

#[tokio::test]
async fn keys_that_overflow_the_ledger_row_are_rejected_before_anything_is_locked() {
    let cluster = Cluster::start(1);
    for id in 0..100 {
        cluster.add_table(&table_row(1000 + id, &format!("table{id}"), Some(KeyType::S)), 1);
    }
    let client = cluster.client().await;
    let key = ("\0".repeat(2048), "\0".repeat(1024));
    let delete = |count| {
        (0..count).fold(client.transaction(), |all, id| all.delete(format!("table{id}"), key.clone()))
    };
    let error = delete(100).await.unwrap_err().to_string();
    assert!(error.contains("use fewer items or shorter keys"), "{error}");
    assert_eq!(cluster.seen(Kind::Prepare), 0);
    delete(60).await.unwrap();
}

#[tokio::test]
async fn partitions_whose_clocks_are_an_hour_apart_commit_after_one_retry() {
    const HOUR_NS: u64 = 3_600_000_000_000;
    let cluster = testing::Cluster::start().await;
    cluster.change(|data| data.add_table(&table_row(5, "spread", None), 4));
    let now = UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let (rejected, rejections) = mpsc::channel();
    let (committed, commits) = mpsc::channel();
    cluster.intercept(move |request| {
        if let Ok(finish) = decode::<Finish>(request.frame())
            && finish.commits
        {
            committed.send(u64::from(finish.decided)).unwrap();
        }
        let Ok(prepare) = decode::<Prepare>(request.frame()) else { return Some(request) };
        let latest = if prepare.has_first { now + HOUR_NS } else { now };
        if (latest + 1..latest + HOUR_NS / 2).contains(&prepare.time.into()) {
            return Some(request);
        }
        rejected.send(()).unwrap();
        request.send(request.reply(&Prepared {
            state: PreparedState::OtherTime,
            latest,
            reasons: Vec::new(),
        }));
        None
    });
    let client = cluster.client().await;
    put_all(&client, 1).await.unwrap();
    assert!(all_are(&client, 1).await);
    assert_eq!(rejections.try_iter().count(), 1);
    let commits: Vec<u64> = commits.try_iter().collect();
    assert!(commits.len() > 1 && commits.iter().all(|time| *time > now + HOUR_NS), "{commits:?}");
}

#[tokio::test]
async fn a_transaction_that_is_dropped_at_any_step_commits_and_unlocks_its_items() {
    let (cluster, reader) = spread().await;
    let steps = [Kind::Put, Kind::Prepare, Kind::Update, Kind::Finish];
    let cases = steps.into_iter().flat_map(|kind| [(kind, false), (kind, true)]);
    for (value, (kind, ends_runtime)) in (1..).zip(cases) {
        let client = cluster.client().await;
        let transaction = put_all(&client, value);
        let mut held = cluster.hold(kind, 1);
        let dropping = async move {
            tokio::select! {
                result = transaction => panic!("{result:?} without a response to {kind:?}"),
                held = held.recv() => held.unwrap(),
            }
        };
        let held = if ends_runtime { crate::on_temporary_runtime(dropping).await } else { dropping.await };
        tokio::join!(client.finish(), held.answer());
        assert!(all_are(&reader, value).await, "{kind:?}");
    }
}

#[tokio::test]
async fn a_dropped_transaction_aborts_even_if_it_held_the_last_clone() {
    let (cluster, reader) = spread().await;
    let transaction = put_all(&cluster.client().await, 1).when(attribute("v").equals(7));
    let open = reader.statistics().connections as usize;
    let mut held = cluster.hold(Kind::Prepare, 1);
    let held = tokio::select! {
        result = transaction => panic!("{result:?} without a response"),
        held = held.recv() => held.unwrap(),
    };
    held.answer().await;
    until(|| cluster.open_connections() <= open).await;
    assert!(all_are(&reader, 0).await);
}
