//! Tests of client discovery and shutdown.

use crate::fake::{self, Cluster};
use crate::{client_with, item, key, plain, until};
use evenkeel_client::{Client, Error};
use evenkeel_client_core::limits::CONNECT_TIMEOUT;
use evenkeel_model::ClusterId;
use evenkeel_wire::Kind;
use std::net::UdpSocket;
use std::time::Instant;

#[tokio::test]
async fn each_seed_that_fails_is_named_and_one_that_works_is_enough() {
    let cluster = Cluster::start(1);
    let mut config = cluster.config();
    config.seeds = vec!["no.such.host.invalid:1".to_owned(), "not an address".to_owned()];
    match Client::connect(config.clone()).await.err() {
        Some(Error::Seeds { seeds }) => {
            let named: Vec<_> = seeds.iter().map(|seed| seed.address.as_str()).collect();
            assert_eq!(named, ["no.such.host.invalid:1", "not an address"]);
        }
        other => panic!("{other:?}"),
    }
    config.seeds.push(cluster.seed(0));
    Client::connect(config).await.unwrap();
}

#[tokio::test]
async fn startup_does_not_wait_for_each_unreachable_seed() {
    let cluster = Cluster::start(1);
    let away = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let mut config = cluster.config();
    config.seeds = away.iter().map(|socket| socket.local_addr().unwrap().to_string()).collect();
    config.seeds.push(cluster.seed(0));
    let began = Instant::now();
    Client::connect(config).await.unwrap();
    assert!(began.elapsed() < 3 * CONNECT_TIMEOUT);
}

#[tokio::test]
async fn another_cluster_is_refused() {
    let cluster = Cluster::start(1);
    let mut config = cluster.config();
    config.cluster = Some(fake::CLUSTER);
    Client::connect(config.clone()).await.unwrap();
    config.cluster = Some(ClusterId(1));
    let error = Client::connect(config).await.unwrap_err();
    assert!(error.to_string().contains("cluster id mismatch"), "{error}");
}

#[tokio::test]
async fn any_node_leads_to_the_catalogue() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    let client = client_with(&cluster, |config| config.seeds = vec![cluster.seed(1)]).await;
    client.put("plain", item("a", 1)).await.unwrap();
}

#[tokio::test]
async fn the_last_clone_takes_the_connections_with_it() {
    let (cluster, client) = plain().await;
    let clone = client.clone();
    drop(client);
    clone.put("plain", item("a", 1)).await.unwrap();
    drop(clone);
    until(|| cluster.open_connections() == 0).await;
}

#[tokio::test]
async fn a_cancelled_handshake_leaves_no_connection() {
    let cluster = Cluster::start(1);
    let mut held = cluster.hold(Kind::Hello, 1);
    let _held = tokio::select! {
        _ = Client::connect(cluster.config()) => panic!("it has had no handshake"),
        held = held.recv() => held.unwrap(),
    };
    until(|| cluster.open_connections() == 0).await;
}

#[tokio::test]
async fn a_closed_client_says_so() {
    let (cluster, client) = plain().await;
    client.close().await;
    assert_eq!(client.put("plain", item("a", 1)).await, Err(Error::Closed));
    assert_eq!(client.table("absent").await, Err(Error::Closed));
    until(|| cluster.open_connections() == 0).await;
}

#[tokio::test]
async fn a_write_that_was_sent_before_the_client_was_closed_may_have_happened() {
    let (cluster, client) = plain().await;
    let mut puts = cluster.hold(Kind::Put, 1);
    let mut gets = cluster.hold(Kind::Get, 1);
    let writer = client.clone();
    let reader = client.clone();
    let writing = tokio::spawn(async move { writer.put("plain", item("a", 1)).await });
    let reading = tokio::spawn(async move { reader.get("plain", key("a")).await });
    let _held = (puts.recv().await.unwrap(), gets.recv().await.unwrap());
    client.close().await;
    let written = writing.await.unwrap();
    assert!(matches!(written, Err(Error::OutcomeUnknown { .. })), "{written:?}");
    assert_eq!(reading.await.unwrap(), Err(Error::Closed));
}

#[tokio::test]
async fn finish_rejects_new_operations_and_drains_the_rest() {
    let (cluster, client) = plain().await;
    let mut held = cluster.hold(Kind::Put, 1);
    let writer = client.clone();
    let finisher = client.clone();
    let writing = tokio::spawn(async move { writer.put("plain", item("a", 1)).await });
    let held = held.recv().await.unwrap();
    let finishing = tokio::spawn(async move { finisher.finish().await });
    while client.get("plain", key("a")).await != Err(Error::Closed) {}
    assert!(!finishing.is_finished());
    held.answer().await;
    assert_eq!(writing.await.unwrap(), Ok(()));
    finishing.await.unwrap();
    until(|| cluster.open_connections() == 0).await;
}

#[tokio::test]
async fn a_client_whose_runtime_has_ended_says_so() {
    let cluster = Cluster::start(1).with_table("plain", 1);
    let config = cluster.config();
    let client = crate::on_temporary_runtime(async {
        let client = Client::connect(config).await.unwrap();
        client.put("plain", item("a", 1)).await.unwrap();
        client
    })
    .await;
    for table in ["plain", "uncached"] {
        assert_eq!(client.get(table, key("a")).await, Err(Error::Closed));
        assert_eq!(client.put(table, item("a", 2)).await, Err(Error::Closed));
        let failure = client.transaction().delete(table, "a").await.unwrap_err();
        assert!(failure.to_string().contains("runtime"), "{failure}");
    }
    assert_eq!(client.admin().cluster_state().await.err(), Some(Error::Closed));
    client.finish().await;
}
