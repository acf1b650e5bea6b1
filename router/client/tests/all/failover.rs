//! Failover between regions. The clusters do not replicate, so their items show where each write was applied.

use crate::item;
use evenkeel_client::testing::{Cluster, Failure, Request};
use evenkeel_client::{Client, ClientConfig, CreateTable, Error, FailoverClient, KeyType, attribute};
use evenkeel_wire::RefusalCode;
use std::time::Duration;

async fn region() -> Cluster {
    let cluster = Cluster::start().await;
    let table = CreateTable::with_keys("ships", ("pk", KeyType::S), None);
    cluster.client().await.create_table_if_missing(table).await.unwrap();
    cluster
}

async fn connect(regions: &[(&str, ClientConfig)]) -> Result<FailoverClient, Error> {
    FailoverClient::connect(
        regions.iter().map(|(name, config)| ((*name).to_owned(), config.clone())).collect(),
    )
    .await
}

/// Two regions, of which the first rejects its next request of a kind.
async fn failing(request: Request, code: RefusalCode) -> ([Cluster; 2], FailoverClient) {
    let us = region().await;
    let eu = region().await;
    let mut config = us.config();
    config.retry.attempts_max = 1;
    let client = connect(&[("us", config), ("eu", eu.config())]).await.unwrap();
    us.fail_next(request, Failure::Refused(code));
    ([us, eu], client)
}

async fn counts([us, eu]: &[Cluster; 2]) -> [usize; 2] {
    let count = async |cluster: &Cluster| cluster.client().await.items("ships").scan().await.unwrap().len();
    [count(us).await, count(eu).await]
}

fn put(client: Client) -> evenkeel_client::WriteItem {
    client.items("ships").put(item("Meteor", 1))
}

#[tokio::test]
async fn a_write_without_effect_fails_over_and_the_client_fails_back() {
    let (regions, client) = failing(Request::Put, RefusalCode::Overloaded).await;
    let clone = client.clone();
    tokio::spawn(async move { clone.write(put).await }).await.unwrap().unwrap();
    assert_eq!((client.active_region(), client.failovers()), ("eu", 1));
    assert_eq!(counts(&regions).await, [0, 1]);
    let back = async {
        while client.active_region() != "us" {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), back).await.unwrap();
    client.write(put).await.unwrap();
    assert_eq!(counts(&regions).await, [1, 1]);
}

#[tokio::test]
async fn a_read_fails_over_but_an_application_error_does_not() {
    let (_regions, client) = failing(Request::Get, RefusalCode::Overloaded).await;
    let rejected = client.write(|region| put(region).when(attribute("v").equals(7))).await;
    assert!(matches!(rejected, Err(Error::ConditionFailed { .. })) && client.failovers() == 0);
    assert_eq!(client.read(|region| region.items("ships").get("Meteor")).await, Ok(None));
    assert_eq!(client.failovers(), 1);
}

#[tokio::test]
async fn an_unknown_outcome_is_repeated_only_on_request() {
    let (regions, client) = failing(Request::Put, RefusalCode::Forgotten).await;
    assert!(matches!(client.write(put).await, Err(Error::OutcomeUnknown { .. })));
    assert_eq!((client.active_region(), counts(&regions).await), ("eu", [0, 0]));

    let (regions, client) = failing(Request::Put, RefusalCode::Forgotten).await;
    client.write_idempotent(put).await.unwrap();
    assert_eq!(counts(&regions).await, [0, 1]);
}

#[tokio::test]
async fn a_later_rejection_does_not_hide_an_unknown_outcome() {
    let (_regions, client) = failing(Request::Put, RefusalCode::Forgotten).await;
    let result = client.write_idempotent(|region| put(region).when(attribute("v").equals(7))).await;
    assert!(matches!(result, Err(Error::OutcomeUnknown { .. })) && client.failovers() == 1, "{result:?}");
}

#[tokio::test]
async fn a_partly_applied_batch_is_not_repeated() {
    let (regions, client) = failing(Request::Put, RefusalCode::Damaged).await;
    let batch = |region: Client| region.batch().put("ships", item("a", 1)).put("ships", item("b", 1));
    assert_eq!(client.write(batch).await.unwrap_err().done, 1);
    assert_eq!(counts(&regions).await, [1, 0]);
}

#[tokio::test]
async fn one_reachable_region_suffices_to_start() {
    let eu = region().await;
    let up = ("eu", eu.config());
    let mut down = ("us", eu.config());
    down.1.seeds.clear();
    assert_eq!(connect(&[down.clone(), up.clone()]).await.unwrap().active_region(), "eu");
    for (regions, text) in
        [(vec![], "is empty"), (vec![up.clone(), up], "eu is listed twice"), (vec![down], "region us:")]
    {
        let error = connect(&regions).await.err().unwrap().to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[tokio::test]
async fn a_region_without_the_table_is_skipped_and_hides_no_outage() {
    let us = Cluster::start().await;
    let eu = region().await;
    let client = connect(&[("us", us.config()), ("eu", eu.config())]).await.unwrap();
    client.write(put).await.unwrap();
    assert_eq!((client.active_region(), client.failovers()), ("us", 1));

    let ([_us, eu], client) = failing(Request::Put, RefusalCode::Overloaded).await;
    eu.client().await.delete_table("ships").await.unwrap();
    assert!(matches!(client.write(put).await, Err(Error::Overloaded { .. })));
}

#[tokio::test]
async fn a_region_is_used_only_once_it_has_caught_up() {
    use evenkeel_wire::{Kind, message::CatchUp};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    let us = region().await;
    let eu = region().await;
    let probes = Arc::new(AtomicU32::new(0));
    let counter = probes.clone();
    us.intercept(move |request| {
        if request.kind() != Some(Kind::AskCatchUp) {
            return Some(request);
        }
        // First it is behind, then cut off from the region in use, then only from a third one.
        let count = counter.fetch_add(1, Ordering::Relaxed);
        let interrupted = vec![if count == 6 { "eu" } else { "ap" }.to_owned()];
        request.send(request.reply(&CatchUp {
            region: Some("us".to_owned()),
            is_behind: count < 6,
            interrupted,
        }));
        None
    });
    let client = connect(&[("us", us.config()), ("eu", eu.config())]).await.unwrap();
    let back = async {
        while client.active_region() != "us" {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), back).await.unwrap();
    assert_eq!(probes.load(Ordering::Relaxed), 8);
}
