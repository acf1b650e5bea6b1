//! The same requests on global tables: through backfill, the feeds of both regions, an outage, TTL and verification.

use super::api::call;
use super::table::{Table, long_name};
use super::workload::Workload;
use super::{checks, configure, expire, tables, until_active};
use evenkeel_cluster_tests::pairing::{add_replica, pair};
use evenkeel_cluster_tests::{Cluster, Random, binary, data_directory};
use std::time::Instant;

const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];

async fn compare(regions: [&Cluster; 2], workload: &Workload) {
    for table in &workload.tables {
        for region in regions {
            checks::content(region, table).await;
        }
    }
}

pub async fn run(mut random: Random, is_long: bool) {
    let (directories, began) = ([data_directory(), data_directory()], Instant::now());
    let phase = |name: &str| println!("{:4} s: {name}", began.elapsed().as_secs());
    let mut first = Cluster::start(binary::evenkeel(), directories[0].path(), configure).await;
    let mut second = Cluster::start(binary::evenkeel(), directories[1].path(), configure).await;
    pair(&[(REGIONS[0], &first.data), (REGIONS[1], &second.data)]).await;
    let tables = if is_long {
        tables(&mut random, false)[..2].to_vec()
    } else {
        vec![Table { name: long_name("replicated"), ..Table::default() }]
    };
    for table in &tables {
        call(&first, "CreateTable", table.definition()).await;
        until_active(&first, &table.name).await;
    }
    let (all, mut workload) = (0..tables.len(), Workload::new(random, tables));
    phase("backfill a replica");
    for table in all.clone() {
        workload.largest_items(&first, table).await;
        workload.batch(&first, table, 8000).await;
        add_replica(&mut first.http().await, &workload.tables[table].name, REGIONS[1]).await;
    }
    compare([&first, &second], &workload).await;
    phase("write in the new replica");
    for table in all.clone() {
        workload.largest_transaction(&second, table).await;
    }
    compare([&first, &second], &workload).await;
    // The other region then skips versions, so it meets pairs of old and new items that no request has produced.
    phase("write during an outage");
    for node in 0..3 {
        second.kill(node).await;
    }
    for table in all.clone() {
        workload.largest_items(&first, table).await;
        workload.move_in_indexes(&first, table).await;
    }
    second.kill_and_restart_all(binary::evenkeel()).await;
    second.until_synced().await;
    compare([&first, &second], &workload).await;
    phase("expire and verify");
    for table in all {
        expire(&first, &mut workload, table).await;
    }
    compare([&first, &second], &workload).await;
    let file = second.data.join("client.toml").display().to_string();
    binary::printed(&["region", "verify", "--cluster", &file]).await;
    phase("stop");
    for region in [&mut first, &mut second] {
        checks::flush_and_compare_replicas(region).await;
        for process in (0..region.process_count()).rev() {
            region.stop(process).await;
        }
    }
}
