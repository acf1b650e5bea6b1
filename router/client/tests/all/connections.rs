//! Many requests on one connection, and connections that break.

use crate::fake::{Action, Cluster};
use crate::{fill, item, key, plain, text, until};
use evenkeel_client_core::Consistency;
use evenkeel_client_core::limits::KEEP_ALIVE;
use evenkeel_model::key::encode_key;
use evenkeel_model::{Attributes, KeyValue, encode_item};
use evenkeel_wire::Kind;

const SMALL_LANE: u64 = 0;
const BULK_LANE: u64 = 1;

#[tokio::test]
async fn a_write_is_sent_over_a_new_connection_if_the_old_one_was_lost_before() {
    let (cluster, client) = plain().await;
    let mut held = cluster.hold(Kind::Get, 1);
    let table = client.table("plain").await.unwrap();
    let (got, ()) = tokio::join!(client.get_encoded(&table, b"k", Consistency::Strong), async {
        held.recv().await.unwrap().close_connection();
    });
    assert_eq!(got, Ok(None));
    client.put("plain", item("a", 1)).await.unwrap();
    assert_eq!(cluster.seen(Kind::Put), 1);
}

#[tokio::test]
async fn an_idle_connection_is_kept_alive_again_and_again() {
    let (cluster, _client) = plain().await;
    for _ in 0..2 {
        let before = cluster.seen(Kind::Ping);
        tokio::time::sleep(KEEP_ALIVE / 2).await;
        until(|| cluster.seen(Kind::Ping) > before).await;
    }
}

#[tokio::test]
async fn concurrent_requests_share_one_connection() {
    let cluster = Cluster::start(2).with_table("spread", 2);
    let client = cluster.client().await;
    let before = client.statistics().connections;
    let mut tasks = tokio::task::JoinSet::new();
    for at in 0..100 {
        let client = client.clone();
        tasks.spawn(async move { client.put("spread", item(&format!("key {at}"), at)).await });
    }
    assert!(tasks.join_all().await.into_iter().all(|result| result.is_ok()));
    // Node 1 holds the catalogue and was connected to already.
    assert!(client.statistics().connections <= before + 1, "{:?}", client.statistics());
}

#[tokio::test]
async fn malformed_frames_end_the_connection_and_nothing_else() {
    for action in [|| Action::Garbage, || Action::FlippedBit] {
        let (cluster, client) = plain().await;
        cluster.next(Kind::Put, action());
        assert_eq!(client.put("plain", item("a", 1)).await, Ok(()));
        cluster.next(Kind::Get, action());
        assert!(client.get("plain", key("a")).await.is_ok());
        assert_eq!(client.statistics().malformed_frames, 2);
    }
}

#[tokio::test]
async fn a_thousand_requests_are_answered_in_reverse() {
    let (cluster, client) = plain().await;
    fill(&client, "plain", 1000).await;
    let mut held = cluster.hold(Kind::Get, 1000);
    let mut tasks = tokio::task::JoinSet::new();
    for at in 0..1000 {
        let client = client.clone();
        tasks.spawn(async move {
            let name = format!("key {at}");
            assert_eq!(client.get("plain", key(&name)).await, Ok(Some(item(&name, at))));
        });
    }
    let mut requests = Vec::new();
    while requests.len() < 1000 {
        requests.push(held.recv().await.unwrap());
    }
    for request in requests.into_iter().rev() {
        request.answer().await;
    }
    tasks.join_all().await;
    assert_eq!(client.statistics().retries, 0);
}

#[tokio::test]
async fn a_client_is_used_from_several_threads_at_once() {
    let (cluster, client) = plain().await;
    let table = client.table("plain").await.unwrap();
    let threads: Vec<_> = (0..4)
        .map(|thread| {
            let client = client.clone();
            let table = table.clone();
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    let mut tasks = tokio::task::JoinSet::new();
                    for at in 0..200 {
                        let client = client.clone();
                        let table = table.clone();
                        let key = encode_key(&KeyValue::S(format!("{thread} {at}")), None);
                        let written = encode_item(&item(&format!("{thread} {at}"), at));
                        tasks.spawn(async move {
                            client.put_encoded(&table, &key, &written, false).await.unwrap();
                            let read =
                                client.get_encoded(&table, &key, Consistency::Strong).await.unwrap().unwrap();
                            assert_eq!(&*read, &written[..]);
                        });
                    }
                    tasks.join_all().await;
                });
            })
        })
        .collect();
    until(|| threads.iter().all(std::thread::JoinHandle::is_finished)).await;
    for thread in threads {
        thread.join().unwrap();
    }
    assert_eq!((cluster.seen(Kind::Put), client.statistics().connections), (800, 1));
}

#[tokio::test]
async fn requests_beyond_the_limit_in_flight_wait_for_their_turn() {
    const LIMIT: usize = evenkeel_client_core::limits::REQUESTS_IN_FLIGHT_MAX;
    let (cluster, client) = plain().await;
    let mut held = cluster.hold(Kind::Get, LIMIT);
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..LIMIT + 100 {
        let client = client.clone();
        tasks.spawn(async move { client.get("plain", key("a")).await });
    }
    let mut requests = Vec::new();
    // A look-up may occupy one slot.
    while requests.len() < LIMIT - 1 {
        requests.push(held.recv().await.unwrap());
    }
    assert!(cluster.seen(Kind::Get) <= LIMIT);
    for request in requests {
        request.answer().await;
    }
    until(|| cluster.seen(Kind::Get) == LIMIT + 100).await;
    held.recv().await.unwrap().answer().await;
    assert!(tasks.join_all().await.into_iter().all(|result| result == Ok(None)));
}

#[tokio::test]
async fn large_requests_take_the_bulk_lane() {
    let (cluster, client) = plain().await;
    let large = Attributes::from_iter([("pk", text("large")), ("v", text(&"x".repeat(400 * 1000)))]);
    client.put("plain", large.clone()).await.unwrap();
    client.put("plain", item("small", 1)).await.unwrap();
    assert_eq!(client.get("plain", key("large")).await, Ok(Some(large)));
    assert_eq!(client.scan("plain", None, None).await.unwrap().items.len(), 2);
    assert_eq!(cluster.lanes_of(Kind::Put), [BULK_LANE, SMALL_LANE]);
    assert_eq!(cluster.lanes_of(Kind::Get), [SMALL_LANE]);
    assert!(cluster.lanes_of(Kind::Range).iter().all(|lane| *lane == BULK_LANE));
}

#[tokio::test]
async fn more_than_a_connection_can_hold_is_sent_all_the_same() {
    let (cluster, client) = plain().await;
    let blob = "x".repeat(200 * 1000);
    let mut tasks = tokio::task::JoinSet::new();
    for at in 0..100 {
        let client = client.clone();
        let large = Attributes::from_iter([("pk", text(&format!("key {at}"))), ("v", text(&blob))]);
        tasks.spawn(async move { client.put("plain", large).await });
    }
    assert!(tasks.join_all().await.into_iter().all(|result| result == Ok(())));
    let table = client.table("plain").await.unwrap();
    assert_eq!(client.table_counts(&table).await.unwrap().0, 100);
    assert_eq!(cluster.seen(Kind::Put), 100);
}
