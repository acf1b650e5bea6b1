//! Creates benchmark tables, singly or, for many partitions, as a series numbered from 0.

use crate::error::{BenchError, InPhase};
use crate::items;
use evenkeel_client_core::{Client, CreateTable};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use futures_util::{TryStreamExt, stream};
use std::ops::Range;
use std::time::{Duration, Instant};

const PHASE: &str = "creating tables";
const CREATE_CONCURRENCY: usize = 16;
pub const ACTIVE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub fn name(prefix: &str, number: u32) -> String {
    format!("{prefix}-{number}")
}

/// Creates the first table and returns the partition count per table.
pub async fn create_first(client: &Client, prefix: &'static str) -> Result<u32, BenchError> {
    create(client, prefix, 0..1).await?;
    let partitions = client.admin().partitions().await.phase(PHASE)?;
    let of_table = partitions.iter().filter(|partition| partition.table == name(prefix, 0)).count();
    Ok(u32::try_from(of_table).expect("a table has few partitions").max(1))
}

/// Creates tables concurrently and waits until they are active.
///
/// # Errors
/// On a failed request or a timeout.
pub async fn create(client: &Client, prefix: &'static str, numbers: Range<u32>) -> Result<(), BenchError> {
    let create = |number| create_one(client, CreateTable::new(name(prefix, number), items::schema()));
    stream::iter(numbers.map(Ok)).try_for_each_concurrent(CREATE_CONCURRENCY, create).await
}

/// Creates enough tables for `partitions` partitions, and returns their number.
pub async fn create_partitions(
    client: &Client,
    prefix: &'static str,
    partitions: u32,
) -> Result<u32, BenchError> {
    let count = partitions.div_ceil(create_first(client, prefix).await?);
    create(client, prefix, 1..count).await?;
    Ok(count)
}

/// Creates a table and waits until it is active.
///
/// # Errors
/// On a failed request or a timeout.
pub async fn create_one(client: &Client, table: CreateTable) -> Result<(), BenchError> {
    let name = table.name.clone();
    client.create_table(table).await.phase(PHASE)?;
    wait_until(client, &name, ACTIVE_TIMEOUT, |row| row.status == TableStatus::Active).await
}

/// Waits until a table's row satisfies a predicate.
pub async fn wait_until(
    client: &Client,
    name: &str,
    max_wait: Duration,
    is_ready: impl Fn(&TableRow) -> bool,
) -> Result<(), BenchError> {
    let began = Instant::now();
    loop {
        let row = client.describe_table(name).await.phase(PHASE)?;
        if is_ready(&row) {
            return Ok(());
        }
        if began.elapsed() > max_wait {
            let reason = format!("table {name} is not ready after {max_wait:?}");
            return Err(BenchError::Phase { phase: PHASE, reason });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
