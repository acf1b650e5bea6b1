//! A `detailed` call returns the error of the plain call, and its cause.

use crate::{client_with, item};
use evenkeel_client::testing::Cluster;
use evenkeel_client::{Cause, Client, CreateTable, Error, KeyType, attribute};
use evenkeel_wire::{Kind, Refusal};

/// A cluster that rejects every request of one kind.
async fn rejecting(kind: Kind, cause: Cause) -> (Cluster, Client) {
    let cluster = Cluster::start().await;
    let client = client_with(&cluster, |config| config.retry.attempts_max = 1).await;
    client.create_table(CreateTable::with_keys("plain", ("pk", KeyType::S), None)).await.unwrap();
    cluster.intercept(move |request| {
        if request.frame().header.kind != kind as u16 {
            return Some(request);
        }
        request.send(request.reply(&Refusal::new(cause, "why")));
        None
    });
    (cluster, client)
}

#[tokio::test]
async fn causes_tell_apart_what_one_error_covers() {
    let downstream = [Cause::QuorumFull, Cause::IndexFull, Cause::StreamFull];
    for cause in [Cause::DiskFull, Cause::WalFull, Cause::MemtablesFull].into_iter().chain(downstream) {
        let (_cluster, client) = rejecting(Kind::Put, cause).await;
        let overloaded = Error::Overloaded { cause, message: "why".to_owned() };
        assert_eq!(client.items("plain").put(item("a", 1)).await.unwrap_err(), overloaded);
        let failure = client.items("plain").put(item("a", 1)).detailed().await.unwrap_err();
        assert_eq!((failure.error, failure.cause), (overloaded, Some(cause)));
    }
}

#[tokio::test]
async fn the_error_of_a_table_call_has_its_cause() {
    let (_cluster, client) = rejecting(Kind::UpdateTable, Cause::UnknownRequest).await;
    let error = client.update_table("plain", Default::default()).await.unwrap_err();
    assert_eq!(error.cause(), Some(Cause::UnknownRequest));
    assert_eq!(error.to_string(), "not supported: why");
}

#[tokio::test]
async fn batches_and_transactions_have_the_cause_of_their_most_serious_error() {
    let (_cluster, client) = rejecting(Kind::Put, Cause::CollectionFull).await;
    let batch = client.batch().delete("plain", "a").put("plain", item("b", 1));
    let failure = batch.detailed().await.unwrap_err();
    assert_eq!((failure.error.done, failure.cause), (1, Some(Cause::CollectionFull)));

    let transaction = client.transaction().check("absent", "a", attribute("pk").is_missing());
    let failure = transaction.detailed().await.unwrap_err();
    assert_eq!(failure.cause, Some(Cause::TableNotFound), "{failure:?}");
    assert!(matches!(Error::from(failure), Error::TableNotFound { .. }));
}
