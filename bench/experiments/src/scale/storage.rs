//! Experiments on checkpoints, starts and the scrub. They share one cluster.

use super::cluster::{Cluster, MIB, SEGMENT_BYTES, Settings};
use super::report::Count;
use super::table::{Shape, Table};
use super::{Counts, MB, Run, count};
use crate::error::{BenchError, InPhase};
use crate::items::TABLE;
use crate::report::median;
use crate::servers::Metrics;
use evenkeel_client_core::Client;
use evenkeel_host::BLOCK_BYTES;

const CHECKPOINTS: u32 = 5;
const PUTS_PER_CHECKPOINT: u32 = 10;
/// The scrub's rate is set so that the trees take this long.
const SCRUB_SECONDS: f64 = 8.0;

pub async fn measure(run: Run<'_>) -> Counts {
    let shape = Shape { partitions: 1, items: run.size(30_000, 6000), item_bytes: 1024 };
    let settings = Settings { wal_bytes: 512 * MIB, ..Settings::default() };
    let (mut cluster, client) = run.start(settings).await?;
    // Its only write must not make a start replay everything since.
    Table::load(&client, "quiet", Shape { items: 1, ..shape }).await?;
    let table = Table::load(&client, TABLE, shape).await?;
    // Scattered overwrites fragment the free space.
    table.put_all(&Vec::from_iter(0..shape.items / 20)).await?;
    cluster.wait_until_healthy(&client).await?;
    let mut counts = vec![count("data, MB", shape.bytes() / MB)];
    counts.extend(start(&mut cluster, &client).await?);
    counts.push(checkpoint(&mut cluster, &table).await?);
    counts.push(scrub(&mut cluster, &client).await?);
    Ok(counts)
}

async fn start(cluster: &mut Cluster, client: &Client) -> Counts {
    let before = cluster.metrics([3]).await?;
    cluster.kill(3);
    cluster.rejoin(3, client).await?;
    let read = cluster.metrics([3]).await?.sum("startup_wal_read_bytes")?;
    let unflushed = before.sum("memtable_bytes")?;
    Ok(vec![
        count("WAL at the crash, MB", before.sum("wal_bytes")? / MB),
        count("unflushed at the crash, MB", unflushed / MB),
        count("WAL read by the start, MB", read / MB).at_most(2.0 * (unflushed + SEGMENT_BYTES as f64) / MB),
    ])
}

/// Takes the median, because an occasional checkpoint rewrites the whole manifest.
async fn checkpoint(cluster: &mut Cluster, table: &Table) -> Result<Count, BenchError> {
    let (mut before, mut sizes) = (cluster.metrics([1]).await?, Vec::new());
    for _ in 0..CHECKPOINTS {
        table.put_all(&Vec::from_iter(0..PUTS_PER_CHECKPOINT)).await?;
        // A comparison makes every replica flush.
        table.differing_replicas().await?;
        let after = reaches(cluster, 1, "checkpoints_total", before.sum("checkpoints_total")? + 1.0).await?;
        let increase = |name| Ok::<_, BenchError>(after.sum(name)? - before.sum(name)?);
        sizes.push(increase("checkpoint_bytes_total")? / increase("checkpoints_total")?);
        before = after;
    }
    let bytes = median(sizes).expect("there were checkpoints");
    Ok(count("manifest and free-map bytes written for 10 puts", bytes).at_most(BLOCK_BYTES as f64))
}

/// Restarts node 3 halfway through its pages. Node 2 scrubs the same data without interruption.
async fn scrub(cluster: &mut Cluster, client: &Client) -> Result<Count, BenchError> {
    let metrics = cluster.metrics([3]).await?;
    let tree_bytes = metrics.sum("disk_used_bytes")? - metrics.sum("wal_bytes")?;
    cluster.settings.storage.insert("scrub_bytes_per_second", ((tree_bytes / SCRUB_SECONDS) as i64).into());
    cluster.stop(2).await?;
    cluster.rejoin(2, client).await?;
    cluster.stop(3).await?;
    cluster.spawn(3)?;
    reaches(cluster, 3, "scrub_bytes_total", tree_bytes / 2.0).await?;
    cluster.stop(3).await?;
    cluster.spawn(3)?;
    let rest = reaches(cluster, 3, "scrub_rounds_total", 1.0).await?.sum("scrub_pages_total")?;
    let all = reaches(cluster, 2, "scrub_rounds_total", 1.0).await?.sum("scrub_pages_total")?;
    Ok(count("pages left to scrub after a restart halfway, %", 100.0 * rest / all).at_most(75))
}

/// Waits until a node's counter reaches a value.
async fn reaches(cluster: &mut Cluster, node: u16, name: &str, value: f64) -> Result<Metrics, BenchError> {
    let attempt = async |cluster: &Cluster| {
        let metrics = cluster.latest_metrics(node).await?;
        let current = metrics.sum(name)?;
        (current >= value).then_some(metrics).ok_or_else(|| format!("it is {current}")).phase("metrics")
    };
    cluster.wait_for(&format!("evenkeel_{name} of node {node} to reach {value}"), attempt).await
}
