//! The client workload: half gets and half overwrites, across all tables.
//!
//! Every get must return the last acknowledged version, despite node losses, unless a write is in flight. After a put
//! with an unknown outcome, the item becomes read-only and either version is accepted.

use crate::error::{BenchError, InPhase};
use crate::items::{self, Template, Versions};
use crate::tables;
use evenkeel_client_core::{Client, ClientConfig, Consistency, Error};
use evenkeel_load::experiment::Experiment;
use evenkeel_load::{Fault, FaultKind, Kind, Operation, Session};
use evenkeel_model::catalogue::TableRow;
use futures_util::{TryStreamExt, stream};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Size of an item by DynamoDB's rules.
pub const ITEM_BYTES: usize = 4_000;
/// Error code for incorrect responses.
pub const WRONG: &str = "wrong answer";

const PHASE: &str = "items";
const TABLES: &str = "heal";
const PRELOADERS: usize = 128;
/// Retry timeout and backoff for preload puts that overloaded nodes reject.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// Concurrency for measuring peak throughput.
const SATURATING: u32 = 128;

/// A client, and the items that it reads and writes.
pub struct Traffic {
    client: Client,
    tables: Vec<Arc<TableRow>>,
    template: RefCell<Template>,
    versions: Versions,
    items: u32,
}

impl Traffic {
    /// Creates tables with at least the given number of partitions and preloads them.
    pub async fn prepare(
        config: ClientConfig,
        partitions: u32,
        items: u32,
    ) -> Result<Rc<Traffic>, BenchError> {
        let client = Client::connect(config).await.phase(PHASE)?;
        let count = tables::create_partitions(&client, TABLES, partitions).await?;
        let mut rows = Vec::new();
        for number in 0..count {
            let row = client.table(&tables::name(TABLES, number)).await;
            rows.push(row.phase(PHASE)?);
        }
        let traffic = Rc::new(Traffic {
            client,
            tables: rows,
            template: RefCell::new(items::encoded_item_of(ITEM_BYTES)),
            versions: Versions::of(items),
            items,
        });
        traffic.fill().await?;
        Ok(traffic)
    }

    /// Measures peak operations per second.
    ///
    /// # Errors
    /// If no operation succeeds.
    pub async fn saturate(self: &Rc<Traffic>, lasts: Duration) -> Result<f64, BenchError> {
        let (per_second, recording) = self.experiment().saturate(SATURATING, lasts).await.phase(PHASE)?;
        match recording.faults().values().next() {
            Some(faults) if per_second == 0.0 => Err(&faults.first).phase(PHASE),
            _ => Ok(per_second),
        }
    }

    /// Gets and puts of all items.
    pub fn experiment(self: &Rc<Traffic>) -> Experiment<Traffic> {
        Experiment { session: Rc::clone(self), kinds: &[Kind::Get, Kind::Put], items: self.items.into() }
    }

    /// Preloads concurrently in key order, so that no flush rewrites a leaf. Each table starts at a different key, to
    /// spread the load over all nodes.
    async fn fill(&self) -> Result<(), BenchError> {
        let tables = self.tables.len() as u64;
        let turn = |&number: &u32| {
            let hash = *items::encoded_key(number).first_chunk().expect("a key begins with its hash");
            u64::from_be_bytes(hash).wrapping_add(u64::MAX / tables * (u64::from(number) % tables))
        };
        let mut numbers: Vec<u32> = (0..self.items).collect();
        numbers.sort_by_cached_key(turn);
        let put = |number| self.put_with_retries(number);
        stream::iter(numbers.into_iter().map(Ok)).try_for_each_concurrent(PRELOADERS, put).await.phase(PHASE)
    }

    /// Preloads one item. The put is idempotent, so a lost response is harmless.
    async fn put_with_retries(&self, number: u32) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let put = self.put(number, 0).await;
            let may_repeat =
                |error: &Error| error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. });
            if !put.as_ref().is_err_and(may_repeat) || began.elapsed() > RETRY_TIMEOUT {
                return put;
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    fn table(&self, number: u32) -> &TableRow {
        &self.tables[number as usize % self.tables.len()]
    }

    /// Writes the version of an item that follows this one.
    async fn put(&self, number: u32, version: u32) -> Result<(), Error> {
        // Either version is valid until the put completes.
        self.versions.mark_unknown(number);
        let item = self.template.borrow_mut().fill(number, version + 1).to_vec();
        let key = items::encoded_key(number);
        let put = self.client.put_encoded(self.table(number), &key, &item, false).await;
        match &put {
            Ok(_) => self.versions.acknowledged(number, version + 1),
            Err(error) if error.is_retry_safe() => self.versions.acknowledged(number, version),
            Err(_) => {}
        }
        put.map(drop)
    }

    async fn get(&self, number: u32) -> Result<(), Fault> {
        let before = self.versions.current(number);
        let key = items::encoded_key(number);
        let got = self.client.get_encoded(self.table(number), &key, Consistency::Strong).await;
        let Some(got) = got.map_err(fault)? else {
            return Err(wrong(format!("item {number} is gone")));
        };
        let after = self.versions.current(number);
        if let Some(version) = after.filter(|_| before == after)
            && !items::is_same(self.template.borrow_mut().fill(number, version), &got)
        {
            return Err(wrong(format!("item {number} does not have version {version}")));
        }
        Ok(())
    }
}

impl Session for Traffic {
    async fn execute(&self, operation: &Operation) -> Result<(), Fault> {
        let chosen = match *operation {
            Operation::Get { item, .. } => return self.get(item as u32).await,
            Operation::Put { item, .. } => item as u32,
            _ => unreachable!("the experiment has only gets and puts"),
        };
        // A put requires a known version and no concurrent write, so it takes the next such item.
        let writable = |number| Some((number, self.versions.current(number)?));
        let Some((number, version)) = (chosen..self.items).chain(0..chosen).find_map(writable) else {
            let message = "every item has an unresolved put".to_owned();
            return Err(Fault { kind: FaultKind::Refused, code: "not begun".to_owned(), message });
        };
        self.put(number, version).await.map_err(fault)
    }

    async fn close(&self) {
        self.client.close().await;
    }
}

fn wrong(message: String) -> Fault {
    Fault { kind: FaultKind::Final, code: WRONG.to_owned(), message }
}

fn fault(error: Error) -> Fault {
    let code = match &error {
        Error::Overloaded { .. } => "overloaded",
        Error::Expired { .. } => "no answer in time",
        Error::OutcomeUnknown { .. } => "unknown outcome",
        Error::Unavailable { .. } => "unavailable",
        _ => "refused",
    };
    Fault { code: code.to_owned(), ..crate::target::native::fault(error) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::temporary_directory;
    use crate::load;
    use crate::native;
    use evenkeel_local::{LocalCluster, LocalConfig};
    use tokio::task::LocalSet;

    const ITEMS: u32 = 200;

    #[test]
    fn reads_detect_mismatched_items() {
        let directory = temporary_directory(None).unwrap();
        let cluster = LocalCluster::start(LocalConfig::measured(directory.path().to_owned())).unwrap();
        let config = native::config(&cluster.client_file()).unwrap();
        load::runtime().unwrap().block_on(LocalSet::new().run_until(async {
            let traffic = Traffic::prepare(config, 4, ITEMS).await.unwrap();
            assert!(traffic.tables.len() > 1);
            for number in 0..ITEMS {
                let put = Operation::Put { item: (number / 2).into(), version: 0, bytes: 0 };
                assert_eq!(traffic.execute(&put).await, Ok(()));
                assert_eq!(traffic.get(number).await, Ok(()));
            }
            let (key, table) = (items::encoded_key(7), traffic.table(7));
            let older = traffic.template.borrow_mut().fill(7, 0).to_vec();
            traffic.client.put_encoded(table, &key, &older, false).await.unwrap();
            assert_eq!(traffic.get(7).await.unwrap_err().code, WRONG);
            traffic.client.delete_encoded(table, &key, false).await.unwrap();
            assert_eq!(traffic.get(7).await, Err(wrong("item 7 is gone".to_owned())));
            traffic.close().await;
        }));
        cluster.stop().unwrap();
    }
}
