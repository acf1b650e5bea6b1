//! Tests every operation once against a cluster, over each protocol.

use super::Address;
use super::access::AccessArguments;
use super::http::Http;
use super::items::{self, MISSING};
use super::native::Native;
use crate::harness::temporary_directory;
use crate::load;
use evenkeel_client_core::{Client, Consistency};
use evenkeel_load::{Dataset, Kind, Operation, Session, Target, ThreadIndex};
use evenkeel_local::{LocalCluster, LocalConfig};
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, KeyValue};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const SHARE: ThreadIndex = ThreadIndex { thread: 0, threads: 1, in_flight_max: 4 };
/// The final size of each item.
const BYTES: [u32; 3] = [1_000, 300, 60];

fn dataset(table: &str) -> Dataset {
    Dataset { group: 4, ..Dataset::new(table, 12, 300) }
}

pub(super) fn access(client_file: PathBuf) -> AccessArguments {
    AccessArguments {
        cluster: client_file,
        zone: None,
        connections: Some(2),
        unsigned: false,
        overwrite: false,
        ca: None,
        peers: PathBuf::from("not-built"),
    }
}

/// All kinds of operations but transactions. The first three items have other versions afterwards, 2, 3 and 4.
fn operations(dataset: &Dataset) -> Vec<Operation> {
    let items: Vec<u64> = (0..dataset.items).collect();
    vec![
        Operation::BatchPut { items: items.clone(), version: 1, bytes: BYTES[1] },
        Operation::BatchGet { items },
        Operation::Put { item: 0, version: 2, bytes: BYTES[0] },
        Operation::Update { item: 1, version: 3 },
        Operation::ReadModifyWrite { item: 2, version: 4, bytes: BYTES[2] },
        Operation::Get { item: 0, is_consistent: true },
        Operation::Get { item: 0, is_consistent: false },
        Operation::Query { item: 5, items_max: 10 },
        Operation::Scan { item: 5, items_max: 10 },
        Operation::Transaction { items: vec![5, 6], version: 5, bytes: BYTES[1] },
    ]
}

async fn execute_each(target: &impl Target, dataset: &Dataset) {
    target.prepare(dataset).await.unwrap();
    target.prepare(dataset).await.expect("a table that is there is left as it is");
    let session = target.connect(dataset, SHARE).await.unwrap();
    let operations = operations(dataset);
    for early in [&operations[1], &operations[3], &operations[5], &operations[7]] {
        let missing = session.execute(early).await.expect_err("nothing is there yet");
        assert_eq!(missing.code, MISSING, "{early:?}: {missing}");
    }
    session.execute(&operations[2]).await.unwrap();
    assert_eq!(session.execute(&operations[1]).await.expect_err("it lacks all items but one").code, MISSING);
    for operation in &operations {
        let executed = session.execute(operation).await;
        assert_eq!(executed, Ok(()), "{operation:?}");
    }
    // An item inserted by the load may still be in flight.
    assert_eq!(session.execute(&Operation::Get { item: 12, is_consistent: true }).await, Ok(()));
    session.close().await;
}

/// Checks the first items, bypassing the session.
async fn check_items(client: &Client, dataset: &Dataset) {
    let table = client.table(&dataset.table).await.unwrap();
    let text = |number: u64| KeyValue::S(items::digits(number));
    for (place, (version, bytes)) in (0..).zip([2, 3, 4].into_iter().zip(BYTES)) {
        let key = encode_key(&text(0), Some(&text(place)));
        let stored = client.get_encoded(&table, &key, Consistency::Strong).await.unwrap().unwrap();
        let view = stored.view().unwrap();
        assert_eq!(view.header().item_bytes, bytes, "item {place}");
        let attributes = view.to_attributes();
        assert_eq!(attributes.get(items::VERSION), Some(&AttributeValue::S(items::digits(version))));
    }
}

#[test]
fn every_protocol_executes_every_operation() {
    let directory = temporary_directory(None).unwrap();
    let cluster = LocalCluster::start(LocalConfig::measured(directory.path().to_owned())).unwrap();
    let all = operations(&dataset("any"));
    let kinds: BTreeSet<Kind> = all.iter().map(Operation::kind).collect();
    assert!(kinds.into_iter().eq(Kind::ALL), "each kind is tried");
    load::runtime().unwrap().block_on(async {
        let access = access(cluster.client_file());
        let address = |url: &str| -> Address { url.parse().unwrap() };
        let native = Native::new(&address("quic://"), &access, TIMEOUT).unwrap();
        let http = Http::new(&address(&format!("http://{}", cluster.endpoint())), &access).unwrap();
        let client = native.client().await.unwrap();
        execute_each(&native, &dataset("by-quic")).await;
        check_items(&client, &dataset("by-quic")).await;
        execute_each(&http, &dataset("by-http")).await;
        check_items(&client, &dataset("by-http")).await;
        let about = native.about().await.unwrap();
        assert_eq!(about[0], "Evenkeel, 3 nodes in 3 zones");
        assert_eq!(about[2], "3 copies, of which 2 are on disk when a put is answered");
        client.close().await;
    });
    cluster.stop().unwrap();
}
