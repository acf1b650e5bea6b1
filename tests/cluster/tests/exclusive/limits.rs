//! No valid request harms a cluster: a property test with the API's limits at their maximum and in their worst encoding.
//!
//! Tables with local and global indexes, streams, TTL and transactions go through flush, split, restart, snapshot
//! transfer, backup and restore. No process may panic, nothing may stay prepared, and all content must equal a model.
//! `EVENKEEL_SEED` repeats the requests of a run. `cargo xtask long limits` runs many seeds with more indexes and data.

mod api;
mod checks;
mod regions;
mod table;
mod values;
mod workload;

use api::{call, eventually};
use evenkeel_cluster_tests::{Cluster, Random, binary, data_directory};
use evenkeel_model::limits::{GLOBAL_INDEXES_MAX, LOCAL_INDEXES_MAX, PARTITION_KEY_BYTES_MAX};
use serde_json::json;
use std::time::Instant;
use table::{EXPIRES, Table, long_name};
use workload::Workload;

/// The table that gets its stream, global index and TTL only when it holds items.
const LATE: usize = 2;
const WAL_BYTES: i64 = 64 << 20;

fn tables(random: &mut Random, is_long: bool) -> Vec<Table> {
    let named = |name| Table { name: long_name(name), ..Table::default() };
    let local_indexes = LOCAL_INDEXES_MAX - random.below(3) as usize;
    let global_indexes = if is_long && random.below(3) == 0 { GLOBAL_INDEXES_MAX } else { 2 };
    let mut stream = || (random.below(2) == 0).then_some(0);
    vec![
        Table { local_indexes, global_indexes: 1, stream_records: stream(), ..named("local") },
        Table { global_indexes, stream_records: stream(), ..named("global") },
        named("late"),
    ]
}

/// Budgets that a few transactions exceed.
fn configure(node: &mut toml::Table) {
    let settings = [
        ("wal_bytes_max", WAL_BYTES),
        ("memtable_bytes_max", 32 << 20),
        ("partition_bytes_max", 3 << 20),
        ("ttl_delay_seconds", 0),
    ];
    let storage = node["storage"].as_table_mut().expect("a section");
    storage.extend(settings.map(|(key, value)| (key.to_owned(), value.into())));
}

async fn until_active(cluster: &Cluster, table: &str) {
    eventually("a table and its indexes are ACTIVE", async || {
        let described = call(cluster, "DescribeTable", json!({ "TableName": table })).await;
        let mut indexes = described["Table"]["GlobalSecondaryIndexes"].as_array().into_iter().flatten();
        let is_active = described["Table"]["TableStatus"] == "ACTIVE"
            && indexes.all(|index| index["IndexStatus"] == "ACTIVE");
        if is_active { Ok(()) } else { Err(described.to_string().replace('_', "")) }
    })
    .await;
}

async fn add_stream_and_index(cluster: &Cluster, table: &mut Table) {
    (table.stream_records, table.global_indexes) = (Some(0), 1);
    let update = json!({
        "TableName": table.name,
        "StreamSpecification": table::stream(),
        "AttributeDefinitions": table.attribute_definitions(),
        "GlobalSecondaryIndexUpdates": [{ "Create": table::global_index(0) }],
    });
    call(cluster, "UpdateTable", update).await;
    until_active(cluster, &table.name).await;
}

/// Enables TTL when items are already due, and waits until they are gone.
async fn expire(cluster: &Cluster, workload: &mut Workload, at: usize) {
    let due = workload.expire(cluster, at).await;
    let table = &mut workload.tables[at];
    if at == LATE {
        add_stream_and_index(cluster, table).await;
    }
    let ttl = json!({ "Enabled": true, "AttributeName": EXPIRES });
    call(cluster, "UpdateTimeToLive", json!({ "TableName": table.name, "TimeToLiveSpecification": ttl }))
        .await;
    due.into_iter().for_each(|key| table.apply(key, None));
    checks::content(cluster, table).await;
}

/// Waits until a table and a global index have been split between two of the longest keys.
async fn until_split(cluster: &Cluster) {
    eventually("a table and an index have split", async || {
        let partitions = cluster.client.admin().partitions().await.map_err(|error| error.to_string())?;
        let split = partitions.iter().filter(|partition| partition.lower.len() > 2 * PARTITION_KEY_BYTES_MAX);
        let of_index: Vec<bool> = split.map(|partition| partition.table.contains(':')).collect();
        if of_index.contains(&true) && of_index.contains(&false) {
            Ok(())
        } else {
            Err(format!("{of_index:?}"))
        }
    })
    .await;
}

/// A node misses more log than the partitions hold data, and then all processes restart. So it receives snapshots.
async fn write_without_a_node(cluster: &mut Cluster, workload: &mut Workload) {
    let absent = workload.random.below(3) as usize;
    cluster.kill(absent).await;
    for table in 0..workload.tables.len() {
        workload.largest_items(cluster, table).await;
        workload.move_in_indexes(cluster, table).await;
    }
    workload.largest_transaction(cluster, 0).await;
    let admin = cluster.add_admin_port(absent);
    cluster.kill_and_restart_all(binary::evenkeel()).await;
    cluster.until_synced().await;
    checks::installed_a_snapshot(&admin).await;
}

async fn restore(cluster: &Cluster, table: &Table) -> Table {
    let backup = json!({ "TableName": table.name, "BackupName": long_name("backup") });
    let arn = call(cluster, "CreateBackup", backup).await["BackupDetails"]["BackupArn"].take();
    let name = long_name(&format!("restored-{:.10}", table.name));
    call(cluster, "RestoreTableFromBackup", json!({ "BackupArn": arn, "TargetTableName": name })).await;
    until_active(cluster, &name).await;
    Table { name, stream_records: None, ..table.clone() }
}

async fn run(mut random: Random, is_long: bool) {
    let (directory, began) = (data_directory(), Instant::now());
    let phase = |name: &str| println!("{:4} s: {name}", began.elapsed().as_secs());
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), configure).await;
    let tables = tables(&mut random, is_long);
    for table in &tables {
        call(&cluster, "CreateTable", table.definition()).await;
        until_active(&cluster, &table.name).await;
    }
    phase("write");
    let mut workload = Workload::new(random, tables);
    workload.largest_conditions(&cluster).await;
    workload.largest_read(&cluster, LATE).await;
    for table in 0..workload.tables.len() {
        workload.largest_transaction(&cluster, table).await;
        workload.largest_items(&cluster, table).await;
        let bytes = if is_long { workload.tables[table].item_bytes_max() } else { 8000 };
        workload.batch(&cluster, table, bytes).await;
    }
    phase("flush and split");
    checks::flush_and_compare_replicas(&cluster).await;
    until_split(&cluster).await;
    phase("backfill and expire");
    for table in 0..workload.tables.len() {
        expire(&cluster, &mut workload, table).await;
    }
    phase("restart and transfer snapshots");
    write_without_a_node(&mut cluster, &mut workload).await;
    checks::flush_and_compare_replicas(&cluster).await;
    phase("back up, restore and compare");
    for table in &workload.tables {
        for table in [table, &restore(&cluster, table).await] {
            checks::content(&cluster, table).await;
            checks::nothing_prepared(&cluster, table).await;
            checks::stream(&cluster, table).await;
        }
    }
    phase("stop");
    // A process that has panicked does not stop with exit status 0.
    for process in (0..cluster.process_count()).rev() {
        cluster.stop(process).await;
    }
}

#[tokio::test]
async fn requests_at_the_limits_harm_nothing() {
    for_each_seed(run).await;
}

#[tokio::test]
async fn requests_at_the_limits_are_replicated_between_regions() {
    for_each_seed(regions::run).await;
}

async fn for_each_seed(run: impl AsyncFn(Random, bool)) {
    let _turn = crate::take_turn(module_path!()).await;
    if std::env::var_os("EVENKEEL_LONG").is_none() {
        return run(Random::from_environment(), false).await;
    }
    let seeds = std::env::var("EVENKEEL_SEEDS").unwrap_or_else(|_| "0..20".to_owned());
    let (first, end) = seeds.split_once("..").expect("EVENKEEL_SEEDS is A..B");
    for seed in first.parse().expect("a number")..end.parse().expect("a number") {
        println!("seed={seed}");
        run(Random::from_seed(seed), true).await;
    }
}
