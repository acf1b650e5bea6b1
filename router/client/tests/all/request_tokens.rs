//! A transaction's token is bound to one set of actions, whatever their items and whichever client sends them.

use crate::fake::{Action, table_row};
use crate::transactions::{all_are, put_all, with_ledger, without_spare_row};
use crate::{item, number, until};
use evenkeel_client::testing::{Failure, Request};
use evenkeel_client_core::testing::inside::spare_rows;
use evenkeel_client_core::{
    Client, Error, ItemView, Transaction, TransactionFailure, attribute, encode_item, now_s,
};
use evenkeel_model::catalogue::features::ledger::GONE_AT;
use evenkeel_wire::{Kind, RefusalCode};
use std::time::Duration;

fn put(client: &Client, table: &str) -> Transaction {
    client.transaction().put(table, item("a", 1)).named(7)
}

async fn is_mismatch(transaction: Transaction) -> bool {
    transaction.await.is_err_and(|error| error.to_string().contains("used with different actions"))
}

/// Two tables, so that no partition sees both uses of a token.
async fn two_tables() -> (crate::fake::Cluster, Client) {
    let (cluster, client) = without_spare_row().await;
    cluster.add_table(&table_row(900, "other", None), 1);
    (cluster, client)
}

#[tokio::test]
async fn a_token_is_bound_while_its_transaction_runs_and_afterwards() {
    let (cluster, client) = two_tables().await;
    let second = cluster.client().await;
    let mut held = cluster.hold(Kind::Prepare, 1);
    let first = tokio::spawn(put(&client, "other").into_future());
    let prepare = held.recv().await.unwrap();
    assert!(is_mismatch(put(&second, "spread")).await);
    prepare.answer().await;
    first.await.unwrap().unwrap();
    put(&second, "other").await.unwrap();
    assert!(is_mismatch(put_all(&second, 1).named(7)).await);
    assert!(all_are(&client, 0).await);
}

#[tokio::test]
async fn a_cancelled_transaction_frees_its_token_even_if_answers_are_lost() {
    let (cluster, client) = two_tables().await;
    cluster.fail_next(Request::Put, Failure::LoseAnswer);
    cluster.fail_next(Request::Update, Failure::LoseAnswer);
    let cancelled = put(&client, "other").when(attribute("v").exists()).await;
    assert!(matches!(cancelled, Err(TransactionFailure::Refused(_))), "{cancelled:?}");
    put(&client, "spread").await.unwrap();
    assert!(is_mismatch(put(&client, "other")).await);
}

#[tokio::test]
async fn a_cancelled_duplicate_does_not_free_the_token_of_a_running_request() {
    let (cluster, client) = two_tables().await;
    let request = || put(&client, "other").when(attribute("v").exists());
    let mut held = cluster.hold(Kind::Prepare, 2);
    let first = tokio::spawn(request().into_future());
    let first_prepare = held.recv().await.unwrap();
    let second = tokio::spawn(request().into_future());
    let second_prepare = held.recv().await.unwrap();
    first_prepare.answer().await;
    first.await.unwrap().unwrap_err();
    assert!(is_mismatch(put(&client, "spread")).await);
    second_prepare.answer().await;
    second.await.unwrap().unwrap_err();
    put(&client, "spread").await.unwrap();
}

#[tokio::test]
async fn an_unknown_outcome_keeps_the_token_bound() {
    let (cluster, client) = two_tables().await;
    let _held = cluster.hold(Kind::Prepare, 100);
    let lost = put(&client, "other").within(Duration::from_secs(1)).await;
    assert!(matches!(lost, Err(TransactionFailure::Failed(Error::OutcomeUnknown { .. }))), "{lost:?}");
    assert!(is_mismatch(put(&client, "spread")).await);
}

#[tokio::test]
async fn a_claim_expires_after_ten_minutes_and_partitions_still_check_without_one() {
    let (cluster, client) = two_tables().await;
    let before_s = now_s();
    put(&client, "other").await.unwrap();
    let expire = |row: &mut Vec<u8>| {
        let mut attributes = ItemView::parse(row).unwrap().to_attributes().into_vec();
        let gone_at = attributes.iter_mut().find(|attribute| attribute.name == GONE_AT).unwrap();
        assert!((before_s..=now_s()).any(|at_s| gone_at.value == number(at_s + 600)));
        gone_at.value = number(before_s - 1);
        *row = encode_item(&evenkeel_client::Attributes::new(attributes));
    };
    assert_eq!(with_ledger(&cluster, expire), 1);
    // This is also the state that a router of an earlier version leaves.
    assert!(is_mismatch(client.transaction().delete("other", "a").named(7)).await);
    put(&client, "spread").await.unwrap();
}

#[tokio::test]
async fn the_same_request_to_a_recreated_table_is_no_mismatch() {
    let (cluster, client) = two_tables().await;
    put(&client, "other").await.unwrap();
    cluster.remove_table("other");
    cluster.add_table(&table_row(901, "other", None), 1);
    put(&cluster.client().await, "other").await.unwrap();
}

/// The counts of docs/internals/transactions.md.
#[tokio::test]
async fn a_token_costs_one_more_write() {
    let (cluster, client) = two_tables().await;
    let seen = || [Kind::Put, Kind::Update, Kind::Prepare, Kind::Finish].map(|kind| cluster.seen(kind));
    let one = || client.transaction().put("other", item("a", 1));
    let two = || one().put("spread", item("a", 1));
    let cases = [
        ("one partition", one(), [0, 0, 1, 0]),
        ("one partition, token", one().named(1), [1, 0, 1, 0]),
        ("replay", one().named(1), [1, 1, 1, 0]),
        ("mismatch", client.transaction().put("spread", item("a", 1)).named(1), [1, 0, 0, 0]),
        ("cancelled", one().when(attribute("v").is_missing()).named(2), [1, 1, 1, 0]),
        ("two partitions, no spare row", two(), [2, 1, 2, 2]),
        ("two partitions", two(), [2, 0, 2, 2]),
        ("two partitions, token", two().named(3), [3, 0, 2, 2]),
    ];
    for (case, transaction, expected) in cases {
        let before = seen();
        assert_eq!(transaction.await.is_err(), matches!(case, "mismatch" | "cancelled"), "{case}");
        // The next spare row is opened in the background.
        until(|| spare_rows(&client) == usize::from(case.starts_with("two partitions"))).await;
        assert_eq!([0, 1, 2, 3].map(|at| seen()[at] - before[at]), expected, "{case}");
    }
}

#[tokio::test]
async fn one_partition_takes_a_token_while_the_ledger_cannot_be_created() {
    let cluster = crate::fake::Cluster::start(1);
    cluster.add_table(&table_row(900, "other", None), 1);
    for _ in 0..2 {
        cluster.next(Kind::MakeLedger, Action::Refuse(RefusalCode::Invalid));
    }
    let client = cluster.client().await;
    put(&client, "other").await.unwrap();
    assert!(is_mismatch(client.transaction().put("other", item("a", 2)).named(7)).await);
}
