//! Verification and repair of a global table in three regions, through the native client.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_client_core::{Client, KeyValue, RegionComparison, VerifyOptions, encode_key};
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::peer::{Peer, request};
use evenkeel_cluster_tests::regions::{Region, replica_update, start};
use evenkeel_cluster_tests::{data_directory, native, until};
use evenkeel_model::{AttributeValue, Attributes, Timestamp, encode_item};
use evenkeel_wire::Kind;
use evenkeel_wire::message::{MergeRows, ReplicaLink, ReplicatedRow, ToPartition};
use std::fs;
use std::time::{Duration, UNIX_EPOCH};

const US: &str = "us-east-1";
const EU: &str = "eu-west-1";
const AP: &str = "ap-south-1";
const TABLE: &str = "orders";
/// Planted versions lie this far ahead, so that the floor does not overtake them on their way.
const AHEAD: Duration = Duration::from_secs(1);

fn item(key: &str, value: Option<&str>) -> Attributes {
    let pairs = [("pk", key)].into_iter().chain(value.map(|value| ("v", value)));
    pairs.map(|(name, text)| (name, AttributeValue::S(text.to_owned()))).collect()
}

async fn connect(region: &Region) -> Client {
    Client::connect(native::config(&region.data.join("client.toml"))).await.unwrap()
}

/// Changes one region only: as its node, forwards rows that name the replica in `US` as their sender. Returns whether
/// all were accepted from the authenticated region `origin`.
async fn plant(region: &Region, origin: &str, rows: &[(&str, Option<&str>)]) -> bool {
    let (file, admin) = (region.data.join("as-node.toml"), region.data.join("client.toml"));
    fs::write(&file, fs::read_to_string(admin).unwrap().replace("certs/admin.", "certs/node-1.")).unwrap();
    let (node, table) =
        (Peer::connect(&file).await, connect(region).await.global_table(TABLE).await.unwrap().unwrap());
    let from = table.descriptor.member_in(US).unwrap().id;
    let link = ReplicaLink { table: table.descriptor.id, epoch: table.descriptor.epoch, from, to: table.own };
    for &(name, value) in rows {
        let (key, image) =
            (&encode_key(&KeyValue::S(name.to_owned()), None), encode_item(&item(name, value)));
        let (partition, generation) = node.route(TABLE, key).await;
        let time = Timestamp((UNIX_EPOCH.elapsed().unwrap() + AHEAD).as_nanos() as u64);
        let rows = vec![ReplicatedRow { key, time, replica: from, item: value.map(|_| &image[..]) }];
        let merge = request(&MergeRows { link, is_resync: false, rows });
        let routed = ToPartition { partition, generation, key, region: origin.to_owned(), request: &merge };
        if node.call(&request(&routed)).await.header.kind != Kind::RowsMerged as u16 {
            return false;
        }
    }
    tokio::time::sleep(AHEAD).await;
    true
}

/// The comparisons of `US` with `AP` and `EU`.
async fn verify(us: &Client, repair_from: Option<&str>) -> [RegionComparison; 2] {
    let mut options = VerifyOptions::default();
    options.repair_from = repair_from.map(str::to_owned);
    us.admin().verify_replicas(TABLE, &options).await.unwrap().try_into().unwrap()
}

async fn assert_equal(us: &Client, items: u64) {
    for result in verify(us, None).await {
        assert!(result.is_equal() && (result.items, result.skipped) == (items, 0), "{result:?}");
    }
}

async fn until_status_shows(us: &Client, differences: u64) {
    until!(links = us.global_table(TABLE).await.unwrap().unwrap().links, {
        let found = links.iter().map(|link| link.verification.as_ref().map(|last| last.differences));
        found.sum::<Option<u64>>() == Some(differences)
    });
}

#[tokio::test]
async fn differences_are_narrowed_to_keys_and_repaired_from_the_named_region() {
    let (directory, shape) = (data_directory(), ["--nodes", "1", "--zones", "1", "--cores-per-node", "1"]);
    let (_dev, [first, second, third]) = &start(directory.path(), [US, EU, AP], &shape).await;
    first.call("CreateTable", &create_table(TABLE, &[("pk", "S")])).await;
    first.until_replicas(TABLE, &[]).await;
    let (us, eu) = (&connect(first).await, &connect(second).await);
    // Several batches and pages.
    let large = "x".repeat(100_000);
    for key in 0..30 {
        us.put(TABLE, item(&key.to_string(), Some(&large))).await.unwrap();
    }
    first.replicate(TABLE, second).await;
    first.call("UpdateTable", &replica_update(TABLE, "Create", AP)).await;
    first.until_replicas(TABLE, &[EU, AP]).await;
    until_status_shows(us, 0).await;

    assert!(!plant(second, AP, &[("1", None)]).await, "a region cannot send as another replica");
    assert!(plant(second, US, &[("1", Some("changed")), ("2", None), ("extra", Some("new"))]).await);
    let [with_ap, with_eu] = verify(us, None).await;
    assert!(with_ap.is_equal() && with_eu.differences == 3, "{with_ap:?} {with_eu:?}");
    for (key, exists) in [("1", (true, true)), ("2", (true, false)), ("extra", (false, true))] {
        let found = with_eu.keys.iter().find(|one| one.key == item(key, None)).unwrap();
        assert_eq!((found.local.is_some(), found.remote.is_some()), exists, "{key}");
    }
    until_status_shows(us, 3).await;
    assert_eq!(verify(us, Some(US)).await[1].repaired, 3);
    assert_equal(us, 30).await;
    assert_eq!(eu.get(TABLE, item("2", None)).await.unwrap(), Some(item("2", Some(&large))));
    until_status_shows(us, 0).await;

    assert!(plant(second, US, &[("3", Some("correct")), ("4", None)]).await);
    assert_eq!(verify(us, Some(EU)).await[1].repaired, 2);
    assert_equal(us, 29).await;
    assert_eq!(us.get(TABLE, item("3", None)).await.unwrap(), Some(item("3", Some("correct"))));

    third.link("cut").await;
    us.put(TABLE, item("5", Some("late"))).await.unwrap();
    let mut options = VerifyOptions::default();
    options.timeout = Duration::from_secs(5);
    let results = us.admin().verify_replicas(TABLE, &options).await.unwrap();
    assert!(results[0].incomplete.is_some() && results[1].is_equal(), "{results:?}");
    assert_eq!(eu.get(TABLE, item("5", None)).await.unwrap(), Some(item("5", Some("late"))));
}
