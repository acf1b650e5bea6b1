//! Tests of look-up counts and metadata server failures.

use crate::fake::{Action, Cluster, table_row};
use crate::{client_with, full_range, item, key, plain, until};
use evenkeel_client_core::{Client, Consistency, Error, KeyHint};
use evenkeel_model::key::encode_key;
use evenkeel_model::{KeyValue, NodeId, PartitionId, encode_item};
use evenkeel_wire::message::{LOOKUPS_BACKGROUND_US, RoutesUnchanged};
use evenkeel_wire::node_times::stale_bits;
use evenkeel_wire::{Kind, RefusalCode, encode};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Waits for `expected` look-ups since `before`, and checks that the client sent no more.
async fn lookups_are((cluster, client): (&Cluster, &Client), before: u64, expected: u64, what: &str) {
    // Background look-ups arrive slightly later.
    until(|| cluster.look_ups() >= before + expected).await;
    assert_eq!(
        (cluster.look_ups() - before, client.statistics().lookups),
        (expected, before + expected),
        "{what}"
    );
}

#[tokio::test]
async fn tables_that_come_and_go_cost_a_client_nothing() {
    let (cluster, client) = plain().await;
    client.put("plain", item("a", 1)).await.unwrap();
    let heard = || cluster.seen(Kind::Range) + cluster.seen(Kind::CompareMaps);
    let look_ups = cluster.look_ups();
    let before = heard();
    for id in 100..1100 {
        let name = format!("table {id}");
        cluster.add_table(&table_row(id, &name, None), 1);
        if id % 10 == 0 {
            assert_eq!(client.get("plain", key("a")).await, Ok(Some(item("a", 1))));
        }
        cluster.remove_table(&name);
    }
    lookups_are((&cluster, &client), look_ups, 100, "one for each request").await;
    // Only the periodic check for the catalogue's leader remains.
    assert!(heard() - before < 10, "{before}, then {}", heard());
}

#[tokio::test]
async fn each_request_sends_one_lookup_regardless_of_the_cache() {
    let cluster = Cluster::start(2).with_table("spread", 4);
    let client = cluster.client().await;
    let table = client.table("spread").await.unwrap();
    assert_eq!(cluster.look_ups(), 1, "the table was not known");
    type Step = (&'static str, fn(&Client));
    let steps: [Step; 5] = [
        ("cold", |_| {}),
        ("warm", |_| {}),
        ("flushed", |client| {
            client.cache_routes(0);
            client.cache_routes(100);
        }),
        ("small", |client| client.cache_routes(2)),
        ("off", |client| client.cache_routes(0)),
    ];
    let mut misses = Vec::new();
    for (name, prepare) in steps {
        prepare(&client);
        let before = cluster.look_ups();
        let missed = client.statistics().lookup_misses;
        for at in 0..40 {
            let key = encode_key(&KeyValue::S(format!("key {at}")), None);
            client.get_encoded(&table, &key, Consistency::Strong).await.unwrap();
        }
        lookups_are((&cluster, &client), before, 40, name).await;
        misses.push(client.statistics().lookup_misses - missed);
    }
    assert_eq!([misses[0], misses[1], misses[4]], [4, 0, 40], "{misses:?}");
    // An earlier response may have arrived after the cache was cleared.
    assert!((1..=4).contains(&misses[2]) && (3..40).contains(&misses[3]), "{misses:?}");

    let before = cluster.look_ups();
    client.range_encoded(&table, &full_range(100)).await.unwrap();
    lookups_are((&cluster, &client), before, 4, "a page of each partition").await;
}

#[tokio::test]
async fn only_cache_misses_wait_for_the_lookup() {
    let (cluster, client) = plain().await;
    let mut held = cluster.hold(Kind::LookUps, 1);
    let table = table_row(5, "plain", None);
    let waits = tokio::spawn({
        let client = client.clone();
        let table = table.clone();
        async move { client.get_encoded(&table, b"key", Consistency::Strong).await }
    });
    let look_up = held.recv().await.unwrap();
    assert_eq!(cluster.seen(Kind::Get), 0);
    look_up.answer().await;
    assert_eq!(waits.await.unwrap(), Ok(None));

    let mut held = cluster.hold(Kind::LookUps, 1);
    assert_eq!(client.get_encoded(&table, b"key", Consistency::Strong).await, Ok(None));
    held.recv().await.unwrap();
}

#[tokio::test]
async fn lookups_go_along_with_requests_to_cores_that_serve_metadata() {
    let cluster = Cluster::start(3).with_table("spread", 3);
    cluster.data().servers.push(NodeId(2));
    let client = cluster.client().await;
    let get_all = async || {
        for at in 0..40 {
            assert_eq!(client.get("spread", key(&format!("key {at}"))).await, Ok(None));
        }
    };
    let asked = || [1, 2, 3].map(|node| cluster.data().asked.get(&NodeId(node)).copied().unwrap_or_default());
    let mut counts = Vec::new();
    for _ in 0..2 {
        get_all().await;
        until(|| cluster.look_ups() == client.statistics().lookups).await;
        counts.push(asked());
    }
    let more = [0, 1, 2].map(|node| {
        let before = counts[0][node];
        let after = counts[1][node];
        (after.look_ups - before.look_ups, after.requests - before.requests)
    });
    assert!(more.iter().all(|(_, requests)| *requests > 0), "{more:?}");
    assert!(more[0].0 >= more[0].1 && more[1].0 >= more[1].1 && more[2].0 == 0, "{more:?}");

    cluster.data().servers.retain(|node| *node != NodeId(2));
    // After one rejection, the client sends all look-ups to the other server.
    get_all().await;
    let before = cluster.look_ups();
    get_all().await;
    until(|| cluster.look_ups() - before >= 40).await;
}

#[tokio::test]
async fn a_table_that_is_opened_for_a_request_is_looked_up_together_with_its_partition() {
    let cluster = Cluster::start(1).with_table("spread", 4);
    let encoded = encode_key(&KeyValue::S("a".to_owned()), None);
    let hints = [
        (KeyHint::Encoded(encoded.clone()), 1),
        (KeyHint::Item(encode_item(&item("a", 1))), 1),
        (KeyHint::Nothing, 2),
        // The first byte says in which of four partitions a key is.
        (KeyHint::Encoded(vec![encoded[0] ^ 0x80]), 2),
    ];
    for (hint, expected) in hints {
        let client = cluster.client().await;
        let before = cluster.look_ups();
        let name = format!("{hint:?}");
        let (opened, table) = client.open_table("spread", || hint).await.unwrap();
        opened.get_encoded(&table, &encoded, Consistency::Strong).await.unwrap();
        assert_eq!(cluster.look_ups() - before, expected, "{name}");
        opened.get_encoded(&table, &encoded, Consistency::Strong).await.unwrap();
        until(|| cluster.look_ups() - before == expected + 1).await;
    }
}

#[tokio::test]
async fn retries_look_up_only_if_the_partition_is_somewhere_else() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    cluster.data().servers.push(NodeId(2));
    let client = cluster.client().await;
    client.put("plain", item("a", 1)).await.unwrap();
    let asked = |node| cluster.data().asked.get(&NodeId(node)).map_or(0, |asked| asked.look_ups);
    for (code, look_ups) in [(RefusalCode::Overloaded, 1), (RefusalCode::WrongPartition, 2)] {
        let before = (cluster.look_ups(), asked(1), asked(2));
        cluster.next(Kind::Put, Action::Refuse(code));
        client.put("plain", item("a", 1)).await.unwrap();
        lookups_are((&cluster, &client), before.0, look_ups, &format!("{code:?}")).await;
        if look_ups == 2 {
            assert_eq!(
                (asked(1) - before.1, asked(2) - before.2),
                (1, 1),
                "the next one is asked what it knows"
            );
        }
    }
    cluster.move_partition(PartitionId(500), NodeId(2));
    let before = cluster.look_ups();
    client.put("plain", item("a", 2)).await.unwrap();
    lookups_are((&cluster, &client), before, 1, "the request's own answer says where it is now").await;

    cluster.lead(PartitionId(500), NodeId(1));
    let before = cluster.look_ups();
    let retries = client.statistics().retries;
    for value in 3..6 {
        client.put("plain", item("a", value)).await.unwrap();
    }
    lookups_are((&cluster, &client), before, 3, "the node says who leads").await;
    assert_eq!(client.statistics().retries - retries, 1, "once");
}

#[tokio::test]
async fn a_miss_goes_to_the_next_server_if_one_does_not_answer_or_refuses() {
    let cluster = Cluster::start(2).with_table("plain", 1);
    cluster.data().servers.push(NodeId(2));
    let actions = [
        Action::CloseConnection,
        Action::Refuse(RefusalCode::Overloaded),
        Action::Refuse(RefusalCode::Unsupported),
    ];
    for (at, action) in actions.into_iter().enumerate() {
        let client = cluster.client().await;
        let before = cluster.seen(Kind::LookUps);
        cluster.next(Kind::LookUps, action);
        client.table("plain").await.unwrap();
        assert_eq!(cluster.seen(Kind::LookUps) - before, 2, "action {at}");
        assert_eq!(client.statistics().retries, 0, "the request was not sent yet");
    }
}

#[tokio::test]
async fn a_stale_server_is_left_for_one_that_is_connected() {
    let cluster = evenkeel_client::testing::Cluster::with_nodes(2);
    cluster.change(|data| data.add_table(&table_row(5, "spread", None), 4));
    cluster.data().servers.push(NodeId(2));
    let stale_answers = Arc::new(AtomicU64::new(0));
    let count = stale_answers.clone();
    cluster.intercept(move |request| {
        let header = request.frame().header;
        let is_background =
            request.kind() == Some(Kind::LookUps) && header.timeout_us == LOOKUPS_BACKGROUND_US;
        if !is_background || request.node() != NodeId(1) {
            return Some(request);
        }
        count.fetch_add(1, Ordering::Relaxed);
        request.send(encode(&RoutesUnchanged {}, header.request_id, stale_bits(true)));
        None
    });
    let client = client_with(&cluster, |_| {}).await;
    // The look-up of a write is in the background, unless it misses the cache.
    for at in 0..400 {
        client.put("spread", item(&format!("key {at}"), 1)).await.unwrap();
    }
    let stale_answers = stale_answers.load(Ordering::Relaxed);
    assert!((1..40).contains(&stale_answers), "{stale_answers} of 400 look-ups");
}

#[tokio::test]
async fn cached_tables_survive_a_metadata_outage_and_others_recover() {
    let cluster = Cluster::start(1).with_table("used", 1);
    cluster.add_table(&table_row(6, "unused", None), 1);
    let client = client_with(&cluster, |config| config.retry.attempts_max = 3).await;
    client.put("used", item("a", 1)).await.unwrap();
    cluster.data().servers.clear();
    for _ in 0..10 {
        assert_eq!(client.get("used", key("a")).await, Ok(Some(item("a", 1))));
    }
    match client.get("unused", key("a")).await {
        Err(error @ Error::Unavailable { .. }) => {
            let text = error.to_string();
            assert!(text.contains("no metadata server answers; cached routes still work"), "{text}");
        }
        other => panic!("{other:?}"),
    }
    cluster.data().servers.push(NodeId(1));
    assert_eq!(client.get("unused", key("a")).await, Ok(None));
}

#[tokio::test]
async fn an_unresponsive_server_does_not_delay_cached_routes() {
    let cluster = Cluster::start(1).with_table("used", 1);
    cluster.add_table(&table_row(6, "unused", None), 1);
    let client = cluster.client().await;
    client.put("used", item("a", 1)).await.unwrap();
    let _held = cluster.hold(Kind::LookUps, 100);
    let before = cluster.seen(Kind::LookUps);
    assert_eq!(client.get("used", key("a")).await, Ok(Some(item("a", 1))));
    let soon = client.within(Duration::from_millis(50));
    assert!(matches!(soon.get("unused", key("a")).await, Err(Error::Expired { .. })));
    until(|| cluster.seen(Kind::LookUps) - before == 2).await;
}
