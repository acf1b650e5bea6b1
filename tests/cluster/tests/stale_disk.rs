//! A node restored from a stale disk image is rejected by peers that saw a later WAL position, and no acknowledged
//! write is lost.

use evenkeel_client_core::Client;
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Dev, HANG_TIMEOUT, data_directory, native, until};
use evenkeel_model::{AttributeValue, Attributes, Number};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const TABLE: &str = "kept";
/// Long enough for several exchanges of WAL positions.
const WRITTEN_FOR: Duration = Duration::from_secs(1);
/// On a busy machine, one write may take all of that time.
const WRITES_MIN: u64 = 50;

fn start(data: &Path, id: u32) -> ChildGuard {
    ChildGuard::server("node", &directory(data, id).join("node.toml"), &[])
}

fn directory(data: &Path, id: u32) -> PathBuf {
    data.join(format!("node-{id}"))
}

fn key(number: u64) -> Attributes {
    Attributes::from_iter([("k", AttributeValue::N(Number::from(number)))])
}

/// Retries a put until it is acknowledged, since nodes may have just stopped or started.
async fn put(client: &Client, number: u64) {
    until!(error = client.put(TABLE, key(number)).await.err(), error.is_none());
}

/// Writes for a while, from this number on; returns the number after the last one.
async fn write(client: &Client, mut next: u64) -> u64 {
    let (began, first) = (Instant::now(), next);
    while began.elapsed() < WRITTEN_FOR || next < first + WRITES_MIN {
        put(client, next).await;
        next += 1;
    }
    next
}

/// All writes before this number are there.
async fn verify(client: &Client, end: u64) {
    put(client, end).await;
    for number in 0..end {
        let found = client.get(TABLE, key(number)).await;
        assert_eq!(found, Ok(Some(key(number))), "write {number} of {end} was acknowledged");
    }
}

#[tokio::test]
async fn a_node_with_an_older_copy_of_its_directory_is_refused_and_nothing_is_lost() {
    let directory_of_all = data_directory();
    let data = directory_of_all.path();
    let dev = Dev::start(data);
    let client_file = dev.client_file();
    dev.http().await.create_table(TABLE, &[("k", "N")]).await;
    assert_eq!(dev.stop().status.code(), Some(0));

    let [one, two, three] = [1, 2, 3].map(|id| start(data, id));
    let client = native::connect(&client_file).await;
    let end = write(&client, 0).await;
    // As a snapshot of a machine that runs.
    let (present, copy, newest) = (directory(data, 3), data.join("copy"), data.join("newest"));
    three.signal("STOP");
    let copied = Command::new("cp").arg("-a").args([&present, &copy]).status();
    assert!(copied.is_ok_and(|status| status.success()));
    three.signal("CONT");
    let end = write(&client, end).await;

    drop((three, one));
    fs::rename(&present, &newest).expect("it is unused");
    fs::rename(&copy, &present).expect("its place is free");
    let mut three = start(data, 3);
    let status = three.wait_async(HANG_TIMEOUT).await.unwrap();
    let logged = three.logged();
    assert!(!status.success() && logged.contains("restarted from an outdated disk image"), "{logged}");
    assert!(logged.contains("a fresh id, an empty directory and `replaces = 3`"), "{logged}");

    let one = start(data, 1);
    verify(&client, end).await;

    // With its latest directory it rejoins, and is needed for quorum.
    fs::remove_dir_all(&present).expect("its process has ended");
    fs::rename(&newest, &present).expect("its place is free");
    let _three = start(data, 3);
    drop(one);
    verify(&client, end).await;
    drop(two);
}
