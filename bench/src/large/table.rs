//! A table of numbered items, with the last acknowledged version of each.

use super::failures::Failures;
use crate::error::{BenchError, InPhase};
use crate::items::{self, Template, Versions};
use crate::tables;
use evenkeel_client_core::{Client, Consistency, CreateTable, TableRow, Throughput};
use evenkeel_host::join;
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub const IN_FLIGHT: u32 = 64;
/// A provisioned table starts with one partition for this many write units.
const PARTITION_WRITE_UNITS: u64 = 1000;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
pub struct Shape {
    pub partitions: u32,
    pub items: u32,
    pub item_bytes: u32,
}

impl Shape {
    pub fn bytes(self) -> f64 {
        f64::from(self.items) * f64::from(self.item_bytes)
    }
}

pub struct Table {
    client: Client,
    row: Arc<TableRow>,
    template: Template,
    versions: Versions,
    /// All item numbers. Writing or reading them in this order touches each leaf once.
    pub key_order: Vec<u32>,
    /// Requests that failed despite the client's retries, and were sent again.
    pub failures: RefCell<Failures>,
    /// Reads that did not return the last acknowledged version.
    pub mismatches: Cell<u32>,
}

impl Table {
    /// Creates a table and writes all its items.
    pub async fn load(client: &Client, name: &str, shape: Shape) -> Result<Table, BenchError> {
        let write_units = u64::from(shape.partitions) * PARTITION_WRITE_UNITS;
        let throughput = Some(Throughput { read_units: 1, write_units });
        tables::create_one(client, CreateTable { throughput, ..CreateTable::new(name, items::schema()) })
            .await?;
        let partitions = client.admin().table_partitions(name).await.phase("load")?.len();
        if partitions != shape.partitions as usize {
            return Err(format!("the table has {partitions} partitions, not {}", shape.partitions))
                .phase("load");
        }
        let table = Table::open(client, name, shape.items, shape.item_bytes).await?;
        table.put_all(&table.key_order).await?;
        Ok(table)
    }

    /// Opens an empty table.
    pub async fn open(client: &Client, name: &str, items: u32, item_bytes: u32) -> Result<Table, BenchError> {
        // Sorting millions of keys here would let the client's connections time out.
        let sort = evenkeel_tasks::spawn_blocking(move || {
            let mut numbers: Vec<u32> = (0..items).collect();
            numbers.sort_by_cached_key(|number| items::encoded_key(*number).first_chunk::<8>().copied());
            numbers
        });
        Ok(Table {
            client: client.clone(),
            row: client.table(name).await.phase("load")?,
            template: items::encoded_item_of(item_bytes as usize),
            versions: Versions::of(items),
            key_order: sort.await.phase("load")?,
            failures: RefCell::default(),
            mismatches: Cell::new(0),
        })
    }

    /// Writes an item's next version until it is acknowledged. An item must have one writer at a time.
    pub async fn put(&self, number: u32) -> Result<(), BenchError> {
        let (key, version) = (items::encoded_key(number), self.versions.next(number));
        let item = self.item(number, version);
        self.retry("put", async || self.client.put_encoded(&self.row, &key, &item, false).await).await?;
        self.versions.acknowledged(number, version);
        Ok(())
    }

    /// Reads an item, and counts a mismatch unless it is what was acknowledged last.
    pub async fn check(&self, number: u32) -> Result<(), BenchError> {
        let key = items::encoded_key(number);
        let found =
            self.retry("get", async || self.client.get_encoded(&self.row, &key, Consistency::Strong).await);
        let version = self.versions.current(number).expect("puts are repeated until they are acknowledged");
        if !found.await?.is_some_and(|found| items::is_same(&self.item(number, version), &found))
            && self.mismatches.replace(self.mismatches.get() + 1) == 0
        {
            eprintln!("item {number} does not have its acknowledged version {version}");
        }
        Ok(())
    }

    /// Writes these distinct items.
    pub async fn put_all(&self, numbers: &[u32]) -> Result<(), BenchError> {
        for_each(numbers, async |number| self.put(number).await).await
    }

    pub async fn check_all(&self) -> Result<(), BenchError> {
        for_each(&self.key_order, async |number| self.check(number).await).await
    }

    /// The number of replicas whose content differs from their leader's.
    pub async fn differing_replicas(&self) -> Result<f64, BenchError> {
        const PHASE: &str = "comparing replicas";
        let mut differing = 0;
        for partition in self.client.admin().table_partitions(&self.row.name).await.phase(PHASE)? {
            let comparison = self.client.compare_replicas(partition.partition, |_| {}).await.phase(PHASE)?;
            comparison.failure.map_or(Ok(()), Err).phase(PHASE)?;
            differing += comparison.differences.len();
        }
        Ok(differing as f64)
    }

    fn item(&self, number: u32, version: u32) -> Vec<u8> {
        self.template.filled((number.into(), 0), version)
    }

    async fn retry<T>(
        &self,
        phase: &'static str,
        request: impl AsyncFn() -> Result<T, evenkeel_client_core::Error>,
    ) -> Result<T, BenchError> {
        let began = Instant::now();
        loop {
            match request().await {
                Err(error) if began.elapsed() < RETRY_TIMEOUT => {
                    self.failures.borrow_mut().add(phase, &error)
                }
                result => return result.phase(phase),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Visits the numbers concurrently. Each worker takes a contiguous part, in order.
pub async fn for_each(
    numbers: &[u32],
    visit: impl AsyncFn(u32) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let worker = async |part: &[u32]| {
        for &number in part {
            visit(number).await?;
        }
        Ok(())
    };
    let parts = numbers.chunks(numbers.len().div_ceil(IN_FLIGHT as usize).max(1));
    join::try_all(parts.map(worker)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn workers_visit_every_number_once() {
        for count in [0, 1, IN_FLIGHT + 1, 1000] {
            let (numbers, visited): (Vec<u32>, _) = ((0..count).collect(), RefCell::new(Vec::new()));
            let visit = async |number| {
                visited.borrow_mut().push(number);
                Ok(())
            };
            for_each(&numbers, visit).await.unwrap();
            visited.borrow_mut().sort_unstable();
            assert_eq!(visited.into_inner(), numbers);
        }
    }
}
