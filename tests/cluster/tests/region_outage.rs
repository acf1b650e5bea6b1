//! One of three regions is cut off under load and returns, with real processes in network namespaces.
//!
//! `cargo xtask long regions` runs this in a network of its own. `docs/regions.md` shows its output.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

#[path = "region_outage/application.rs"]
mod application;
#[path = "region_outage/region.rs"]
mod region;

use application::{Application, SHARED};
use evenkeel_client_core::Client;
use evenkeel_cluster_tests::chaos::network::{self, End};
use evenkeel_cluster_tests::data_directory;
use evenkeel_cluster_tests::pairing::{add_replica, pair};
use region::Region;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::time::sleep;

const NAMES: [&str; 3] = ["us-east-1", "eu-west-1", "ap-south-1"];
const TABLE: &str = "orders";
const TIMEOUT: Duration = Duration::from_secs(180);

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        sleep(Duration::from_millis(100)).await;
    }
    println!("{what} after {:.1?}", began.elapsed());
}

/// Waits until the horizon has passed every write so far.
async fn until_replicated(region: &Region) {
    let now_ns = UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let client = Client::connect(region.config()).await.unwrap();
    until("all regions confirm all earlier writes", async || {
        client.global_table(TABLE).await.unwrap().unwrap().horizon.0 >= now_ns
    })
    .await;
}

/// Lets the applications run. Each must make progress, and end up in the given region.
async fn phase(name: &str, seconds: u64, applications: &[Application; 3], regions: [&str; 3]) {
    println!("== {name}: {seconds} s");
    for application in applications {
        application.requests.take();
        application.slowest.take();
    }
    sleep(Duration::from_secs(seconds)).await;
    for (Application { home, client, requests, slowest, .. }, region) in applications.iter().zip(regions) {
        let (requests, slowest, active) = (requests.get(), slowest.get().as_millis(), client.active_region());
        println!(
            "client of {home:10} {requests:5} requests, none failed, slowest {slowest:4} ms, uses {active}"
        );
        assert!(requests > 0 && active == region);
    }
}

/// The first region is the victim, because it also orders changes of the table.
async fn outage([victim, second, third]: &[Region; 3], applications: &[Application; 3]) {
    let links = |other| [(victim.end, other), (other, victim.end)];
    let cut = |other| links(other).into_iter().for_each(|(from, to)| network::cut(from, to).unwrap());
    phase("all regions connected", 10, applications, NAMES).await;
    [second.end, third.end].into_iter().for_each(cut);
    phase("us-east-1 cut off from the other regions", 10, applications, NAMES).await;
    let stranded = json!({ "id": { "S": format!("{SHARED}stranded") } });
    victim.http().await.put(TABLE, &stranded).await;
    cut(End::Clients);
    phase("us-east-1 cut off from clients too", 30, applications, [NAMES[1], NAMES[1], NAMES[2]]).await;
    assert_eq!(second.http().await.get(TABLE, stranded.clone()).await, Value::Null, "the cut leaks");
    second.show("region status", 0).await;

    println!("== us-east-1 returns");
    for (from, to) in [second.end, third.end, End::Clients].into_iter().flat_map(links) {
        network::heal(from, to).unwrap();
    }
    let failed_back =
        until("its client is back", async || applications[0].client.active_region() == victim.name);
    tokio::join!(until_replicated(second), failed_back);
    assert_eq!(second.http().await.get(TABLE, stranded.clone()).await, stranded);
    phase("all regions connected", 10, applications, NAMES).await;
    victim.show("region verify orders", 0).await;
}

/// Scans of all regions are equal, and contain exactly the orders that were written and not deleted.
async fn compare(regions: &[Region; 3], applications: &[Application; 3]) {
    until_replicated(&regions[0]).await;
    let expected: BTreeSet<String> =
        applications.iter().flat_map(|one| one.orders.borrow().clone()).collect();
    let mut first = None;
    for region in regions {
        let (items, _) =
            region.http().await.pages("Scan", json!({ "TableName": TABLE, "ConsistentRead": true })).await;
        let items: BTreeMap<String, Value> =
            items.into_iter().map(|item| (item["id"]["S"].as_str().unwrap().to_owned(), item)).collect();
        let orders = items.keys().filter(|id| !id.starts_with(SHARED)).cloned().collect();
        let wrong: Vec<_> = expected.symmetric_difference(&orders).collect();
        assert!(wrong.is_empty(), "lost or revived in {}: {wrong:?}", region.name);
        assert!(*first.get_or_insert_with(|| items.clone()) == items, "{} differs", region.name);
    }
    println!("scans of all regions are equal, with the {} orders that the clients expect", expected.len());
}

#[tokio::test]
async fn a_region_is_cut_off_under_load_and_returns() {
    network::create(NAMES.len()).expect("run this test with `cargo xtask long regions`");
    let directory = data_directory().keep();
    println!("a failed run leaves its logs in {}", directory.display());
    let regions = [0, 1, 2].map(|machine| Region::start(NAMES[machine], machine, &directory));
    pair(&regions.each_ref().map(|region| (region.name, region.data.as_path()))).await;
    let mut http = regions[0].http().await;
    http.create_table(TABLE, &[("id", "S")]).await;
    for name in &NAMES[1..] {
        add_replica(&mut http, TABLE, name).await;
    }
    drop(http);

    let connect = |home| Application::connect(&regions, home);
    let (applications, is_over) = ([connect(0).await, connect(1).await, connect(2).await], Cell::new(false));
    let [first, second, third] =
        applications.each_ref().map(|application| Box::pin(application.run(&is_over)));
    tokio::join!(first, second, third, async {
        outage(&regions, &applications).await;
        is_over.set(true);
    });
    println!("== load stopped");
    compare(&regions, &applications).await;

    println!("== an item is planted in ap-south-1");
    regions[2].plant(TABLE, "planted").await;
    assert!(regions[0].show("region verify orders", 1).await.contains("planted"));
    regions[0].show("region verify orders --repair-from us-east-1", 0).await;
    compare(&regions, &applications).await;
    regions[2].show("region verify orders", 0).await;
    regions.into_iter().for_each(Region::stop);
    std::fs::remove_dir_all(directory).unwrap();
}
