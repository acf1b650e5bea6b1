//! Admission control of a partition at its throughput limit.

use crate::common::{Cluster, TestClient, find, refusal};
use evenkeel_model::{AttributeValue, Attributes, encode_item};
use evenkeel_node::NodeHandle;
use evenkeel_quic::{Role, SERVER_NAME};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::{Attempt, Put, WriteOptions, WriteToken};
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

/// The rejection codes of retried writes, each sent just after a new write was rejected.
async fn repeat(client: TestClient, port: u16) -> Vec<Option<RefusalCode>> {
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
    let mut refusals = Vec::new();
    for sequence in 1..=TIMES {
        client
            .until(&lane, &put(Attempt::Unnamed), |answer| (refusal(answer) == REFUSED).then_some(()))
            .await;
        let again = put(Attempt::Again(WriteToken { session: 1, sequence, lowest: sequence }));
        refusals.push(refusal(&client.call(&lane, &again).await));
    }
    refusals
}

#[test]
fn a_write_that_a_router_repeats_is_not_throttled() {
    let cluster = Cluster::new();
    let (node, port) = (start(&cluster), cluster.port);
    assert_eq!(cluster.call_as(Role::Router, move |client| repeat(client, port)), [None; TIMES as usize]);
    node.stop().unwrap();
}

#[test]
fn a_native_client_gains_nothing_by_calling_its_writes_repeated() {
    let cluster = Cluster::new();
    let (node, port) = (start(&cluster), cluster.port);
    let refusals = cluster.call(move |client| repeat(client, port));
    assert!(refusals.contains(&REFUSED), "{refusals:?}");
    node.stop().unwrap();
}
