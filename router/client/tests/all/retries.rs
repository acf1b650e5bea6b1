//! Tests of retries and errors after rejections, lost responses and timeouts.

use crate::fake::{Action, Cluster};
use crate::{client_with, item, key, plain, until};
use evenkeel_client::Error;
use evenkeel_client_core::limits::WATCH_TICK;
use evenkeel_model::encode_item;
use evenkeel_wire::{Kind, RefusalCode};
use std::time::Duration;
use tokio::runtime::Builder;

#[tokio::test]
async fn a_busy_node_is_retried() {
    let (cluster, client) = plain().await;
    for code in [RefusalCode::Overloaded, RefusalCode::TableFull, RefusalCode::LogFull] {
        cluster.next(Kind::Put, Action::Refuse(code));
    }
    client.put("plain", item("a", 1)).await.unwrap();
    assert_eq!((client.statistics().retries, cluster.seen(Kind::Put)), (3, 4));
}

#[tokio::test]
async fn retries_of_a_busy_node_are_bounded() {
    let cluster = Cluster::start(1).with_table("plain", 1);
    let client = client_with(&cluster, |config| config.retry.attempts_max = 3).await;
    for _ in 0..10 {
        cluster.next(Kind::Put, Action::Refuse(RefusalCode::Overloaded));
    }
    let error = client.put("plain", item("a", 1)).await.unwrap_err();
    assert!(
        matches!(&error, Error::Overloaded { message, .. } if message == "Overloaded by the fake"),
        "{error}"
    );
    assert!(error.is_retry_safe());
    assert_eq!((cluster.seen(Kind::Put), client.statistics().errors_overloaded), (3, 1));
}

#[tokio::test]
async fn permanent_rejections_are_reported_as_such() {
    let (cluster, client) = plain().await;
    type Case = (RefusalCode, fn(&Error) -> bool);
    let cases: [Case; 6] = [
        (RefusalCode::Invalid, |error| matches!(error, Error::Invalid { .. })),
        (RefusalCode::Forbidden, |error| matches!(error, Error::Forbidden { .. })),
        (RefusalCode::Expired, |error| matches!(error, Error::Expired { .. })),
        (RefusalCode::Forgotten, |error| matches!(error, Error::OutcomeUnknown { .. })),
        (RefusalCode::Damaged, |error| matches!(error, Error::Damaged { .. })),
        (RefusalCode::Unsupported, |error| matches!(error, Error::Unsupported { .. })),
    ];
    let table = client.table("plain").await.unwrap();
    let encoded = encode_item(&item("a", 1));
    for (at, (code, is_expected)) in cases.into_iter().enumerate() {
        cluster.next(Kind::Put, Action::Refuse(code));
        let error = client.put_encoded(&table, b"key", &encoded, false).await.unwrap_err();
        assert!(is_expected(&error), "{code:?}: {error}");
        assert_eq!(cluster.seen(Kind::Put), at + 1);
    }
}

#[tokio::test]
async fn ambiguous_attempts_are_retried_with_the_same_token() {
    let actions: [fn() -> Action; 5] = [
        || Action::CloseConnection,
        || Action::Refuse(RefusalCode::Failed),
        || Action::Refuse(RefusalCode::Unknown),
        || Action::Garbage,
        || Action::FlippedBit,
    ];
    for (at, action) in actions.into_iter().enumerate() {
        let (cluster, client) = plain().await;
        cluster.next(Kind::Put, action());
        client.put("plain", item("a", 1)).await.unwrap();
        client.put("plain", item("a", 2)).await.unwrap();
        let tokens = cluster.tokens();
        assert_eq!((tokens.len(), client.statistics().retries), (3, 1), "action {at}");
        assert_eq!(tokens[0], tokens[1], "action {at}: repeated under the same token");
        assert!(tokens[1].1 < tokens[2].1, "action {at}: {tokens:?}");
        let is_connection_kept = matches!(action(), Action::Refuse(_));
        assert_eq!(tokens[1].0 == tokens[2].0, is_connection_kept, "action {at}: {tokens:?}");
        cluster.next(Kind::Get, action());
        assert!(client.get("plain", key("a")).await.is_ok(), "action {at}");
        assert_eq!(cluster.seen(Kind::Get), 2, "action {at}");
    }
}

#[tokio::test]
async fn a_write_that_waits_for_a_new_connection_gets_a_new_session() {
    let cluster = Cluster::start(1).with_table("plain", 1);
    let client = client_with(&cluster, |_| ()).await;
    client.put("plain", item("a", 1)).await.unwrap();
    let mut held = cluster.hold(Kind::Get, 1);
    let reader = client.clone();
    let reading = tokio::spawn(async move { reader.get("plain", key("a")).await });
    let request = held.recv().await.unwrap();
    // No request notices the loss, so the next write is the one that connects.
    reading.abort();
    assert!(reading.await.is_err());
    request.close_connection();
    until(|| client.statistics().connections_lost > 0).await;
    client.put("plain", item("a", 2)).await.unwrap();
    let tokens = cluster.tokens();
    assert!(tokens.len() == 2 && tokens[0].0 != tokens[1].0, "{tokens:?}");
}

#[tokio::test]
async fn a_write_that_may_have_happened_and_is_not_answered_has_an_unknown_outcome() {
    let cluster = Cluster::start(1).with_table("plain", 1);
    let client = client_with(&cluster, |config| config.retry.attempts_max = 2).await;
    for action in [Action::CloseConnection, Action::Refuse(RefusalCode::Invalid)] {
        cluster.next(Kind::Put, action);
    }
    let error = client.put("plain", item("a", 1)).await.unwrap_err();
    assert!(matches!(error, Error::OutcomeUnknown { .. }) && !error.is_retry_safe(), "{error}");
    let statistics = client.statistics();
    assert_eq!((cluster.seen(Kind::Put), statistics.errors_outcome_unknown), (2, 1));
    assert!(statistics.connections_lost >= 1 && statistics.connections >= 2, "{statistics:?}");
}

#[tokio::test]
async fn no_answer_ends_at_the_deadline_and_a_late_one_is_dropped() {
    let cluster = Cluster::start(1).with_table("plain", 1);
    let client = client_with(&cluster, |config| config.timeout = Duration::from_millis(50)).await;
    let mut held = cluster.hold(Kind::Get, 1);
    assert!(matches!(client.get("plain", key("a")).await, Err(Error::Expired { .. })));
    held.recv().await.unwrap().answer().await;
    until(|| client.statistics().late_answers == 1).await;
    let _held = cluster.hold(Kind::Put, 1);
    assert!(matches!(client.put("plain", item("a", 1)).await, Err(Error::OutcomeUnknown { .. })));
    assert_eq!(client.statistics().errors_expired, 1);
}

#[tokio::test]
async fn a_node_that_is_gone_is_unavailable() {
    let cluster = Cluster::start(2).with_table("spread", 2);
    let client = client_with(&cluster, |config| config.timeout = Duration::from_millis(300)).await;
    cluster.stop_node(1);
    let mut failed = 0;
    for at in 0..10 {
        match client.put("spread", item(&format!("key {at}"), at)).await {
            Ok(()) => {}
            Err(Error::Unavailable { .. } | Error::Expired { .. }) => failed += 1,
            Err(other) => panic!("{other}"),
        }
    }
    assert!((1..10).contains(&failed), "{failed}");
}

#[tokio::test]
async fn a_request_that_starts_without_a_timer_still_expires() {
    let (cluster, client) = plain().await;
    client.get("plain", key("a")).await.unwrap();
    let _held = (cluster.hold(Kind::Get, 1), cluster.hold(Kind::Put, 1));
    let client = client.within(3 * WATCH_TICK);
    let (get, put) = tokio::join!(client.get("plain", key("a")), client.put("plain", item("a", 1)));
    assert!(matches!(get, Err(Error::Expired { .. })), "{get:?}");
    assert!(matches!(put, Err(Error::OutcomeUnknown { .. })), "{put:?}");
}

#[test]
fn a_request_expires_while_the_runtime_of_its_connection_is_blocked() {
    let [own, other] = [(); 2].map(|()| Builder::new_current_thread().enable_all().build().unwrap());
    let (_cluster, client) = own.block_on(plain());
    own.block_on(client.get("plain", key("a"))).unwrap();
    let get = other.block_on(client.within(3 * WATCH_TICK).get("plain", key("a")));
    assert!(matches!(get, Err(Error::Expired { .. })), "{get:?}");
}
