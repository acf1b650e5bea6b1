//! Tests of the blocking client.

use evenkeel_client::blocking::{Client, FailoverClient};
use evenkeel_client::testing::Cluster;
use evenkeel_client::{ClientConfig, CreateTable, Error, KeyType};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

/// A cluster on a thread of its own, for as long as the sender lives.
pub fn cluster() -> (ClientConfig, oneshot::Sender<()>) {
    let (tell, told) = mpsc::channel();
    let (end, ended) = oneshot::channel();
    thread::spawn(move || {
        let runtime =
            Builder::new_current_thread().enable_all().build().expect("there is room for a runtime");
        runtime.block_on(async {
            let cluster = Cluster::start().await;
            tell.send(cluster.config()).expect("the test waits for it");
            let _ = ended.await;
        });
    });
    (told.recv().expect("the cluster starts"), end)
}

#[test]
fn requests_are_waited_for_on_any_thread() {
    let (config, _end) = cluster();
    let client = Client::connect(config).unwrap();
    let table = CreateTable::with_keys("berths", ("port", KeyType::S), Some(("number", KeyType::N)));
    client.wait(client.create_table_if_missing(table)).unwrap();
    let berths = client.items("berths");
    thread::scope(|scope| {
        for first in [0, 100, 200, 300] {
            let client = client.clone();
            let berths = &berths;
            scope.spawn(move || {
                for number in first..first + 25 {
                    client.wait(berths.update(("Hull", number)).add("calls", 1)).unwrap();
                }
            });
        }
    });
    let read: Result<Vec<_>, Error> = client.iterate(berths.query("Hull").stream()).collect();
    assert_eq!(read.unwrap().len(), 100);
    client.wait(client.finish());
    assert_eq!(client.wait(berths.get(("Hull", 0))), Err(Error::Closed));
}

#[test]
fn time_passes_for_waiting_tasks() {
    let (config, _end) = cluster();
    let client = Client::connect(config).unwrap();
    let never = async { tokio::time::timeout(Duration::from_millis(5), std::future::pending::<()>()).await };
    assert!(client.wait(never).is_err());
}

#[test]
fn unusable_input_is_reported() {
    let error = Client::from_file("/nowhere/client.toml").expect_err("there is no such file");
    assert!(error.to_string().contains("/nowhere/client.toml"), "{error}");
}

#[test]
fn a_blocking_write_fails_over() {
    let (us, _us_end) = cluster();
    let (eu, _eu_end) = cluster();
    let direct = Client::connect(eu.clone()).unwrap();
    let table = CreateTable::with_keys("ships", ("name", KeyType::S), None);
    direct.wait(direct.create_table_if_missing(table)).unwrap();
    let client = FailoverClient::connect(vec![("us".to_owned(), us), ("eu".to_owned(), eu)]).unwrap();
    client.wait(client.write(|region| region.items("ships").update("Meteor").add("voyages", 1))).unwrap();
    assert_eq!(client.failovers(), 1);
    assert!(direct.wait(direct.items("ships").get("Meteor")).unwrap().is_some());
}
