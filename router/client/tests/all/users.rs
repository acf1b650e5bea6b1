//! Tests of the user cache.

use crate::fake::CLUSTER;
use crate::{client_with, until};
use evenkeel_client::Client;
use evenkeel_client::testing::Cluster;
use evenkeel_model::catalogue::{AccessKeyRow, Permissions, UserRow, user_key};
use evenkeel_model::{NodeId, ShardAddr, ShardId, Slot};
use evenkeel_wire::message::{CompareMaps, MapsCompared, Welcome};
use evenkeel_wire::node_times::stale_bits;
use evenkeel_wire::{Kind, PROTOCOL_VERSION, Refusal, RefusalCode, decode, encode};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::task::JoinSet;

/// Creates or updates a user with these permissions.
fn put(cluster: &Cluster, name: &str, rights: &str) {
    let key = AccessKeyRow { id: format!("key of {name}"), sealed_secret: vec![1], created_ms: 0 };
    let row = UserRow { rights: Permissions::parse([rights]).unwrap(), ..UserRow::new(name, key) };
    cluster.change(|data| data.write_row(user_key(name), &row.to_attributes()));
}

/// A client that follows users.
async fn follower(cluster: &Cluster) -> Client {
    client_with(cluster, |config| config.follow_users = true).await
}

#[tokio::test]
async fn users_are_followed() {
    let cluster = Cluster::with_nodes(1);
    put(&cluster, "ann", "read");
    let client = follower(&cluster).await;
    let rights = |name: &str| client.known_user(name).map(|user| Permissions::clone(&user.rights));
    assert_eq!(rights("ann"), Permissions::parse(["read"]).ok());

    put(&cluster, "bob", "write");
    until(|| rights("bob").is_some()).await;
    put(&cluster, "ann", "all");
    until(|| rights("ann") == Some(Permissions::All)).await;
    cluster.change(|data| data.remove_row(&user_key("ann")));
    until(|| rights("ann").is_none()).await;
    assert_eq!(client.access_key("key of ann").await, Ok(None));
    assert_eq!(client.some_access_key().map(|(id, _)| id).as_deref(), Some("key of bob"));
    // A new user is visible immediately.
    put(&cluster, "cid", "read");
    assert!(client.access_key("key of cid").await.unwrap().is_some());
}

#[tokio::test]
async fn concurrent_user_misses_share_one_request() {
    let cluster = Cluster::with_nodes(1);
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    cluster.intercept(move |request| {
        let is_at_once = || !decode::<CompareMaps>(request.frame()).unwrap().waits;
        if request.kind() == Some(Kind::CompareMaps) && is_at_once() {
            count.fetch_add(1, Ordering::Relaxed);
        }
        Some(request)
    });
    let client = follower(&cluster).await;
    let before = asked.load(Ordering::Relaxed);
    let mut strangers = JoinSet::new();
    for _ in 0..500 {
        let client = client.clone();
        strangers.spawn(async move { client.access_key("key of a stranger").await });
    }
    assert!(strangers.join_all().await.into_iter().all(|known| known == Ok(None)));
    let questions = asked.load(Ordering::Relaxed) - before;
    assert!((1..=2).contains(&questions), "{questions} questions");
}

#[tokio::test]
async fn a_client_that_follows_users_waits_for_a_complete_list() {
    let cluster = Cluster::with_nodes(1);
    let refused = AtomicUsize::new(0);
    put(&cluster, "ann", "read");
    cluster.intercept(move |request| {
        if request.kind() != Some(Kind::CompareMaps) || refused.fetch_add(1, Ordering::Relaxed) >= 3 {
            return Some(request);
        }
        request.send(request.reply(&Refusal::without_cause(RefusalCode::Overloaded, "it has just started")));
        None
    });
    assert!(follower(&cluster).await.known_user("ann").is_some());
}

#[tokio::test]
async fn a_new_user_is_found_even_if_all_maps_lag() {
    let cluster = Cluster::with_nodes(1);
    let behind = Arc::new(AtomicUsize::new(0));
    let left = behind.clone();
    cluster.intercept(move |request| {
        if request.kind() != Some(Kind::CompareMaps) {
            return Some(request);
        }
        if decode::<CompareMaps>(request.frame()).unwrap().waits {
            // Suppress change notifications.
            return None;
        }
        if left.load(Ordering::Relaxed) == 0 {
            return Some(request);
        }
        left.fetch_sub(1, Ordering::Relaxed);
        request.send(request.reply(&MapsCompared { slot: Slot(1), ..MapsCompared::default() }));
        None
    });
    let client = follower(&cluster).await;
    behind.store(3, Ordering::Relaxed);
    put(&cluster, "ann", "read");
    assert!(client.access_key("key of ann").await.unwrap().is_some());
    assert_eq!(behind.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_deleted_user_is_noticed_although_the_first_replica_is_stale() {
    let cluster = Cluster::with_nodes(2);
    put(&cluster, "ann", "read");
    let nodes = cluster.data().nodes.clone();
    cluster.intercept(move |request| {
        let place = |node| ShardAddr { node, shard: ShardId(0) };
        if request.kind() == Some(Kind::Hello) {
            request.send(request.reply(&Welcome {
                cluster: CLUSTER,
                version: PROTOCOL_VERSION,
                place: place(request.node()),
                incarnation: 1,
                nodes: nodes.clone(),
                catalogue: vec![place(NodeId(1)), place(NodeId(2))],
            }));
            return None;
        }
        let is_poll = decode::<CompareMaps>(request.frame()).is_ok_and(|question| question.waits);
        if !is_poll || request.node() != NodeId(1) {
            return Some(request);
        }
        // Its slot alone would not give it away.
        let unchanged = MapsCompared { slot: Slot(u64::MAX), ..MapsCompared::default() };
        request.send(encode(&unchanged, request.frame().header.request_id, stale_bits(true)));
        None
    });
    let client = follower(&cluster).await;
    assert!(client.known_user("ann").is_some());
    cluster.change(|data| data.remove_row(&user_key("ann")));
    until(|| client.known_user("ann").is_none()).await;
}
