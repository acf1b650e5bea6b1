//! A native client's retry finds its first attempt under any release, before and after tokens are bound to their writes.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::{command, former};
use evenkeel_client_core::{KeyValue, encode_key};
use evenkeel_cluster_tests::peer::{Peer, request};
use evenkeel_cluster_tests::{Cluster, binary, data_directory, until};
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use evenkeel_wire::decode;
use evenkeel_wire::message::{Attempt, Put, WriteOptions, WriteToken, Written};
use std::path::Path;

const TABLE: &str = "orders";

fn token(session: u128) -> WriteToken {
    WriteToken { session, sequence: 1, lowest: 1 }
}

/// Sends a put to each node until one has written it. Returns its slot.
async fn try_put(cluster: &Cluster, name: &str, attempt: Attempt) -> Option<u64> {
    let key = &encode_key(&KeyValue::S(name.to_owned()), None);
    let item = &encode_item(&Attributes::from_iter([("pk", AttributeValue::S(name.to_owned()))]));
    let options = WriteOptions { attempt, ..WriteOptions::default() };
    let file = cluster.data.join("client.toml");
    let (partition, generation) = Peer::connect_to(&file, 1).await?.route(TABLE, key).await;
    let put = request(&Put { partition, generation, options, key, item });
    for node in 1..=3 {
        let peer = Peer::connect_to(&file, node).await?;
        if let Ok(written) = decode::<Written>(&peer.call(&put).await) {
            return Some(written.slot.0.into());
        }
    }
    None
}

async fn put(cluster: &Cluster, name: &str, attempt: Attempt) -> u64 {
    until!(slot = try_put(cluster, name, attempt).await, slot.is_some()).unwrap()
}

async fn restart_with(cluster: &mut Cluster, program: &Path) {
    for at in 0..cluster.process_count() {
        cluster.stop(at).await;
        cluster.respawn(at, program).await;
        cluster.until_synced().await;
    }
}

#[tokio::test]
async fn a_retry_is_applied_once_across_an_upgrade_a_rollback_and_the_adoption() {
    let former = former();
    let directory = data_directory();
    let mut cluster = Cluster::start(&former, directory.path(), |_| ()).await;
    cluster.http().await.create_table(TABLE, &[("pk", "S")]).await;
    for (session, program) in (1..).zip([binary::evenkeel(), &former, binary::evenkeel()]) {
        let slot = put(&cluster, "a", Attempt::First(token(session))).await;
        restart_with(&mut cluster, program).await;
        assert_eq!(put(&cluster, "a", Attempt::Again(token(session))).await, slot, "{}", program.display());
    }

    let slot = put(&cluster, "a", Attempt::First(token(4))).await;
    command("rollout --finish", directory.path()).await.unwrap();
    // A leader binds tokens once its links have reconnected with the new version.
    let mut session = 4;
    let mut are_both_applied = async || {
        session += 1;
        let attempt = Attempt::First(token(session));
        put(&cluster, "a", attempt).await != put(&cluster, "b", attempt).await
    };
    until!(are_both_applied().await);
    assert_eq!(put(&cluster, "a", Attempt::Again(token(4))).await, slot);

    let bound = put(&cluster, "a", Attempt::First(token(0))).await;
    restart_with(&mut cluster, binary::evenkeel()).await;
    assert_eq!(put(&cluster, "a", Attempt::Again(token(0))).await, bound);
}
