//! Experiments on catch-up and snapshot transfers.
//!
//! Bytes sent are all that the returning node receives on its sockets, protocol overhead included.

use super::cluster::{Cluster, MIB, Settings};
use super::table::{Shape, Table};
use super::{Counts, MB, Run, count, network};
use crate::error::BenchError;
use crate::items::TABLE;
use std::time::Instant;

const RECEIVED: &str = "quic_received_bytes_total";
/// Catch-up may send and read this many times the bytes missed.
const COST_TO_MISSED_MAX: u32 = 3;
/// Larger items load faster, where only bytes matter.
const LARGE_ITEM_BYTES: u32 = 4000;
/// Beyond the WAL, one in this many items changes.
const ITEMS_PER_CHANGE: u32 = 100;
/// A page file grows in steps of this size.
const FILE_STEP_BYTES: f64 = (16 * MIB) as f64;
const WINDOW_MIB_MIN: u32 = 4;
const RATE_LIMIT: f64 = 1.0 * MB;

/// A node misses overwrites of a fifth of the items, all of which stay in the WAL.
pub async fn within_wal(run: Run<'_>, partitions: u32) -> Counts {
    let missed = run.size(3000, 500);
    let shape = Shape { partitions, items: 5 * missed, item_bytes: 1024 };
    let settings = Settings { wal_bytes: 512 * MIB, ..Settings::default() };
    let (mut cluster, client) = run.start(settings).await?;
    let table = Table::load(&client, TABLE, shape).await?;
    cluster.wait_until_healthy(&client).await?;
    cluster.stop(3).await?;
    let before = cluster.metrics(1..=2).await?;
    table.put_all(&Vec::from_iter(0..missed)).await?;
    cluster.rejoin(3, &client).await?;
    let (sent, after) = (cluster.metrics([3]).await?.sum(RECEIVED)?, cluster.metrics(1..=2).await?);
    let increase = |name| Ok::<_, BenchError>(after.sum(name)? - before.sum(name)?);
    let (entries, read) = (increase("catch_up_log_bytes_total")?, increase("wal_read_back_bytes_total")?);
    let missed_bytes = Shape { items: missed, ..shape }.bytes();
    Ok(vec![
        count("data, MB", shape.bytes() / MB),
        count("puts of 1 KiB missed", missed),
        count("bytes sent per byte missed", sent / missed_bytes).at_most(COST_TO_MISSED_MAX),
        count("of which log entries", entries / missed_bytes),
        count("WAL bytes read per byte missed", read / missed_bytes).at_most(COST_TO_MISSED_MAX),
    ])
}

/// A node misses more writes than the WAL holds: first to a few items, then to all.
pub async fn beyond_wal(run: Run<'_>) -> Counts {
    let shape = Shape { partitions: 12, items: run.size(8000, 2000), item_bytes: LARGE_ITEM_BYTES };
    let (mut cluster, client) = run.start(Settings::default()).await?;
    let table = Table::load(&client, TABLE, shape).await?;
    cluster.wait_until_healthy(&client).await?;
    let miss = async |cluster: &mut Cluster, numbers: &[u32]| {
        cluster.stop(3).await?;
        let round_bytes = numbers.len() as u64 * u64::from(shape.item_bytes);
        for _ in 0..(cluster.settings.wal_bytes * 3 / 2).div_ceil(round_bytes) {
            table.put_all(numbers).await?;
        }
        cluster.rejoin(3, &client).await?;
        Ok::<_, BenchError>((cluster.metrics([3]).await?, table.differing_replicas().await?))
    };
    let (few, few_differing) = miss(&mut cluster, &Vec::from_iter(0..shape.items / ITEMS_PER_CHANGE)).await?;
    let file_bytes = cluster.page_file_bytes(3)?;
    let partition_bytes = (few.sum("disk_used_bytes")? - few.sum("wal_bytes")?) / f64::from(shape.partitions);
    let growth_max = (2.0 * partition_bytes / FILE_STEP_BYTES).ceil() * FILE_STEP_BYTES;
    let (_, all_differing) = miss(&mut cluster, &table.key_order).await?;
    let growth = cluster.page_file_bytes(3)? - file_bytes;
    Ok(vec![
        count("data, MB", shape.bytes() / MB),
        count("1 % of items changed: incremental snapshots", few.sum("incremental_snapshots_total")?)
            .at_least(1),
        count("1 % of items changed: sent, % of the data", 100.0 * few.sum(RECEIVED)? / shape.bytes())
            .at_most(20),
        count("all items changed: growth of the page file, MB", growth / MB).at_most(growth_max / MB),
        count("replicas that differ afterwards", few_differing + all_differing).at_most(0),
    ])
}

/// Replaces a node that holds one partition.
pub async fn window(run: Run<'_>) -> Counts {
    let shape = Shape { partitions: 1, items: run.size(8000, 1500), item_bytes: LARGE_ITEM_BYTES };
    let (mut cluster, client) = run.start(Settings::default()).await?;
    Table::load(&client, TABLE, shape).await?;
    let receiver = cluster.replace_last().await?;
    cluster.wait_until_healthy(&client).await?;
    let in_flight = cluster.metrics(1..=2).await?.max("snapshot_in_flight_bytes_max")?;
    Ok(vec![
        count("partition size, MB", shape.bytes() / MB),
        count("sent without waiting for the receiver, MiB", in_flight / MIB as f64).at_least(WINDOW_MIB_MIN),
        count(
            "bytes sent per byte of data",
            cluster.metrics([receiver]).await?.sum(RECEIVED)? / shape.bytes(),
        ),
    ])
}

/// Replaces a node of one or ten shards. A rate limit makes the transfers last long enough to be sampled.
pub async fn parallelism(run: Run<'_>) -> Counts {
    let shards = run.factor;
    // A partition must exceed the 4 MiB of log kept in memory, or it needs no snapshot.
    let shape = Shape { partitions: 2 * shards, items: run.size(3000, 2500), item_bytes: LARGE_ITEM_BYTES };
    let mut settings = network::sparse(3, shards as u16);
    settings.storage.insert("snapshot_bytes_per_second", (RATE_LIMIT as i64).into());
    let (mut cluster, client) = run.start(settings).await?;
    Table::load(&client, TABLE, shape).await?;
    let receiver = cluster.replace_last().await?;
    let (began, mut concurrent) = (Instant::now(), 0.0_f64);
    let sample = async |cluster: &Cluster| {
        concurrent =
            concurrent.max(cluster.latest_metrics(receiver).await?.sum("replicas_receiving_snapshot")?);
        cluster.check_health(&client).await
    };
    cluster.wait_for("the replacement", sample).await?;
    let rate = shape.bytes() / f64::from(shards) / began.elapsed().as_secs_f64();
    Ok(vec![
        count("shards per node", shards),
        count("concurrent transfers to one node", concurrent).at_least(shards),
        count("MB/s per shard, with the limit set to 1", rate / MB).at_most(RATE_LIMIT / MB),
    ])
}
