//! Creates benchmark tables, singly or, for many partitions, as a series numbered from 0.

use crate::error::BenchError;
use crate::items;
use evenkeel_client::{Client, CreateTable};
use evenkeel_model::catalogue::TableStatus;
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

const PHASE: &str = "creating tables";
const MADE_TOGETHER: u32 = 16;
const ACTIVE_WITHIN: Duration = Duration::from_secs(60);
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// The name of a table.
pub fn name(prefix: &str, number: u32) -> String {
    format!("{prefix}-{number}")
}

/// Creates the first table and returns the partition count per table.
pub async fn make_first(client: &Client, prefix: &'static str) -> Result<u32, BenchError> {
    make(client, prefix, 0..1).await?;
    let partitions = client.partitions().await.map_err(BenchError::in_phase(PHASE))?;
    let of_table = partitions.iter().filter(|partition| partition.table == name(prefix, 0)).count();
    Ok(u32::try_from(of_table).expect("a table has few partitions").max(1))
}

/// Creates tables concurrently and waits until they are active. Must run in a `LocalSet`.
///
/// # Errors
/// On a failed request or a timeout.
pub async fn make(client: &Client, prefix: &'static str, numbers: Range<u32>) -> Result<(), BenchError> {
    let next = Rc::new(Cell::new(numbers.start));
    let makers: Vec<_> = numbers
        .clone()
        .take(MADE_TOGETHER as usize)
        .map(|_| {
            let (client, next, end) = (client.clone(), next.clone(), numbers.end);
            tokio::task::spawn_local(async move {
                while next.get() < end {
                    let number = next.replace(next.get() + 1);
                    make_one(&client, CreateTable::new(name(prefix, number), items::schema())).await?;
                }
                Ok::<(), BenchError>(())
            })
        })
        .collect();
    for maker in makers {
        maker.await.map_err(BenchError::in_phase(PHASE))??;
    }
    Ok(())
}

/// Creates a table and waits until it is active.
///
/// # Errors
/// On a failed request or a timeout.
pub async fn make_one(client: &Client, table: CreateTable) -> Result<(), BenchError> {
    let name = table.name.clone();
    client.create_table(table).await.map_err(BenchError::in_phase(PHASE))?;
    let began = Instant::now();
    loop {
        let row = client.describe_table(&name).await.map_err(BenchError::in_phase(PHASE))?;
        if row.status == TableStatus::Active {
            return Ok(());
        }
        if began.elapsed() > ACTIVE_WITHIN {
            let reason = format!("table {name} is not active after {ACTIVE_WITHIN:?}");
            return Err(BenchError::Phase { phase: PHASE, reason });
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}
