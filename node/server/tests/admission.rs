//! Admission control of a partition at its throughput limit.

use crate::common::{Cluster, TestClient, find, refusal};
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use evenkeel_node::NodeHandle;
use evenkeel_quic::{Role, SERVER_NAME};
use evenkeel_wire::hint::AttemptHint;
use evenkeel_wire::message::{
    ActionKind, Attempt, FindTransaction, Prepare, Prepared, PreparedState, Put, RequestName, TransactAction,
    WriteOptions, WriteToken,
};
use evenkeel_wire::{RefusalCode, decode};
use std::sync::atomic::AtomicBool;

const REFUSED: Option<RefusalCode> = Some(RefusalCode::KeyRangeThroughput);
/// One such item costs three seconds of the partition's throughput.
const ITEM_BYTES: usize = 300 << 10;
const TIMES: u64 = 5;

fn start(cluster: &Cluster) -> NodeHandle {
    let mut config = cluster.node("");
    (config.admission.throttle, config.admission.partition_units) = (true, 100);
    evenkeel_node::start(config, &AtomicBool::new(false)).unwrap()
}

/// The rejection codes of retried writes, each sent just after a new write was rejected. The retry of an applied write must
/// succeed then.
async fn repeat(client: TestClient, port: u16, hint: &[u8]) -> Vec<Option<RefusalCode>> {
    let (lane, _) = client.open(port, SERVER_NAME).await;
    client.create_table(&lane, "ports").await;
    let word = find(&client, &lane, "ports", true).await.unwrap().word;
    let item = encode_item(&Attributes::from_iter([("cargo", AttributeValue::B(vec![7; ITEM_BYTES]))]));
    let put = |attempt| Put {
        partition: word.partition,
        generation: word.generation,
        options: WriteOptions { attempt, ..WriteOptions::default() },
        key: b"Hull",
        item: &item,
    };
    let applied = Attempt::First(WriteToken { session: 2, sequence: 1, lowest: 0 });
    client.until(&lane, &put(applied), |answer| refusal(answer).is_none().then_some(())).await;
    let mut refusals = Vec::new();
    for sequence in 1..=TIMES {
        client
            .until(&lane, &put(Attempt::Unnamed), |answer| (refusal(answer) == REFUSED).then_some(()))
            .await;
        assert_eq!(refusal(&client.call_with_hint(&lane, hint, &put(applied.again())).await), None);
        let again = put(Attempt::Again(WriteToken { session: 1, sequence, lowest: sequence }));
        refusals.push(refusal(&client.call_with_hint(&lane, hint, &again).await));
    }
    refusals
}

#[test]
fn a_write_that_a_router_repeats_is_not_throttled() {
    let cluster = Cluster::new();
    let node = start(&cluster);
    let port = cluster.port;
    assert_eq!(
        cluster.call_as(Role::Router, move |client| repeat(client, port, &[])),
        [None; TIMES as usize]
    );
    node.stop().unwrap();
}

#[test]
fn a_native_client_gains_nothing_by_calling_its_writes_repeated() {
    let cluster = Cluster::new();
    let node = start(&cluster);
    let port = cluster.port;
    let refusals = cluster.call(move |client| repeat(client, port, &[]));
    assert!(refusals.contains(&REFUSED), "{refusals:?}");
    node.stop().unwrap();
}

#[test]
fn an_sdk_gains_nothing_by_calling_its_writes_repeated() {
    let cluster = Cluster::new();
    let node = start(&cluster);
    let port = cluster.port;
    let refusals =
        cluster.call_as(Role::Router, move |client| repeat(client, port, AttemptHint::Retry.as_bytes()));
    assert!(refusals.contains(&REFUSED), "{refusals:?}");
    node.stop().unwrap();
}

#[test]
fn a_committed_transaction_is_found_although_its_replay_is_throttled() {
    let cluster = Cluster::new();
    let node = start(&cluster);
    let port = cluster.port;
    let states = cluster.call_as(Role::Router, async move |client: TestClient| {
        let (lane, _) = client.open(port, SERVER_NAME).await;
        client.create_table(&lane, "ports").await;
        let word = find(&client, &lane, "ports", true).await.unwrap().word;
        let partition = word.partition;
        let generation = word.generation;
        let key = b"Hull";
        let item = encode_item(&Attributes::from_iter([("cargo", AttributeValue::B(vec![7; ITEM_BYTES]))]));
        let put = TransactAction {
            kind: ActionKind::Put,
            return_old_on_failure: false,
            key,
            item: Some(&item),
            program: None,
            condition: None,
        };
        let request = |token| RequestName { token, hash: 1 };
        let prepare = Prepare {
            partition,
            generation,
            transaction: 1,
            time: 0,
            is_alone: true,
            request: request(1),
            has_first: true,
            actions: vec![put],
        };
        client.until(&lane, &prepare, |answer| decode::<Prepared>(answer).ok().map(drop)).await;
        let fill = Put { partition, generation, options: WriteOptions::default(), key, item: &item };
        client.until(&lane, &fill, |answer| (refusal(answer) == REFUSED).then_some(())).await;
        let mut states = Vec::new();
        for token in [1, 2] {
            let find = FindTransaction { partition, generation, request: request(token), key };
            let answer = client.call(&lane, &find).await;
            states.push(PreparedState::from(&decode::<Prepared>(&answer).unwrap().state));
        }
        states
    });
    assert_eq!(states, [PreparedState::Before, PreparedState::Refused]);
    node.stop().unwrap();
}
