//! The client workload: half gets and half overwrites, across all tables.
//!
//! Every get must return the last acknowledged version, despite node losses, unless a write is in flight. After a put
//! with an unknown outcome, the item becomes read-only and either version is accepted.

use crate::error::BenchError;
use crate::generator::{Completion, Fault, Workload};
use crate::items::{self, Template, Versions};
use crate::load::{self, RunLength};
use crate::random::Random;
use crate::tables;
use evenkeel_client::{Client, ClientConfig, Consistency, Error};
use evenkeel_model::catalogue::TableRow;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Size of an item by DynamoDB's rules.
pub const ITEM_BYTES: usize = 4_000;
/// The kind of gets among [`Traffic::KINDS`].
pub const GET: usize = 0;
/// The kind of puts.
pub const PUT: usize = 1;
/// Error code for incorrect responses.
pub const WRONG: &str = "wrong answer";

const PHASE: &str = "items";
const TABLES: &str = "heal";
const SEED: u64 = 26;
const FILLERS: usize = 128;
/// Retry timeout and backoff for preload puts that overloaded nodes reject.
const ROOM_WITHIN: Duration = Duration::from_secs(60);
const ROOM_PAUSE: Duration = Duration::from_millis(20);
/// Concurrency for measuring peak throughput.
const SATURATING: usize = 128;

/// A client, and the items that it reads and writes.
pub struct Traffic {
    client: Client,
    tables: Vec<Arc<TableRow>>,
    template: RefCell<Template>,
    versions: Versions,
    items: u32,
    random: RefCell<Random>,
}

impl Traffic {
    /// Creates tables with at least the given number of partitions and preloads them. Must run in a `LocalSet`.
    pub async fn prepare(
        config: ClientConfig,
        partitions: u32,
        items: u32,
    ) -> Result<Rc<Traffic>, BenchError> {
        let client = Client::connect(config).await.map_err(BenchError::in_phase(PHASE))?;
        let count = partitions.div_ceil(tables::make_first(&client, TABLES).await?);
        tables::make(&client, TABLES, 1..count).await?;
        let mut rows = Vec::new();
        for number in 0..count {
            let row = client.table(&tables::name(TABLES, number)).await;
            rows.push(row.map_err(BenchError::in_phase(PHASE))?);
        }
        let traffic = Rc::new(Traffic {
            client,
            tables: rows,
            template: RefCell::new(items::encoded_item_of(ITEM_BYTES)),
            versions: Versions::of(items),
            items,
            random: RefCell::new(Random(SEED)),
        });
        traffic.fill().await?;
        Ok(traffic)
    }

    /// Measures peak operations per second.
    ///
    /// # Errors
    /// If no operation succeeds.
    pub async fn saturate(self: &Rc<Traffic>, lasts: Duration) -> Result<f64, BenchError> {
        let slots = vec![Rc::clone(self); SATURATING];
        let measured = load::run(slots, RunLength::Time(lasts)).await;
        match measured.successes {
            0 => Err(BenchError::Phase { phase: PHASE, reason: measured.first_fault.unwrap_or_default() }),
            _ => Ok(measured.per_second),
        }
    }

    /// Closes the client.
    pub async fn close(&self) {
        self.client.close().await;
    }

    /// Preloads concurrently in key order, so that no flush rewrites a leaf. Each table starts at a different key, to
    /// spread the load over all nodes.
    async fn fill(self: &Rc<Traffic>) -> Result<(), BenchError> {
        let tables = self.tables.len() as u64;
        let turn = |&number: &u32| {
            let hash = *items::encoded_key(number).first_chunk().expect("a key begins with its hash");
            u64::from_be_bytes(hash).wrapping_add(u64::MAX / tables * (u64::from(number) % tables))
        };
        let mut numbers: Vec<u32> = (0..self.items).collect();
        numbers.sort_by_cached_key(turn);
        let numbers = Rc::new(RefCell::new(numbers.into_iter()));
        let mut fillers = JoinSet::new();
        for _ in 0..FILLERS {
            let (traffic, numbers) = (Rc::clone(self), Rc::clone(&numbers));
            fillers.spawn_local(async move {
                let next = || numbers.borrow_mut().next();
                while let Some(number) = next() {
                    traffic.put_when_there_is_room(number).await?;
                }
                Ok::<(), Error>(())
            });
        }
        while let Some(filled) = fillers.join_next().await {
            filled.map_err(BenchError::in_phase(PHASE))?.map_err(BenchError::in_phase(PHASE))?;
        }
        Ok(())
    }

    /// Preloads one item. The put is idempotent, so a lost response is harmless.
    async fn put_when_there_is_room(&self, number: u32) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let put = self.put(number, 0).await;
            let may_repeat =
                |error: &Error| error.is_retry_safe() || matches!(error, Error::OutcomeUnknown { .. });
            if !put.as_ref().is_err_and(may_repeat) || began.elapsed() > ROOM_WITHIN {
                return put;
            }
            sleep(ROOM_PAUSE).await;
        }
    }

    fn table(&self, number: u32) -> &TableRow {
        &self.tables[number as usize % self.tables.len()]
    }

    /// Writes the version of an item that follows this one.
    async fn put(&self, number: u32, version: u32) -> Result<(), Error> {
        // Either version is valid until the put completes.
        self.versions.doubtful(number);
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

impl Workload for Traffic {
    const KINDS: &'static [&'static str] = &["get", "put"];

    async fn operate(&self) -> Completion {
        let (number, writes) = {
            let mut random = self.random.borrow_mut();
            (random.below(u64::from(self.items)) as u32, random.below(2) == 1)
        };
        // A put requires a known version and no concurrent write.
        match self.versions.current(number).filter(|_| writes) {
            Some(version) => Completion { kind: PUT, result: self.put(number, version).await.map_err(fault) },
            None => Completion { kind: GET, result: self.get(number).await },
        }
    }
}

fn wrong(message: String) -> Fault {
    Fault { code: WRONG, message }
}

fn fault(error: Error) -> Fault {
    let code = match &error {
        Error::Overloaded { .. } => "overloaded",
        Error::Expired { .. } => "no answer in time",
        Error::OutcomeUnknown { .. } => "unknown outcome",
        Error::Unavailable { .. } => "unavailable",
        _ => "refused",
    };
    Fault { code, message: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native;
    use crate::quick::temporary_directory;
    use evenkeel_local::{LocalCluster, LocalConfig};
    use tokio::task::LocalSet;

    const ITEMS: u32 = 200;

    #[test]
    fn items_are_found_as_they_were_put_and_others_are_noticed() {
        let directory = temporary_directory(None).unwrap();
        let cluster = LocalCluster::start(LocalConfig::measured(directory.path().to_owned())).unwrap();
        let config = native::config(&cluster.client_file()).unwrap();
        load::runtime().unwrap().block_on(LocalSet::new().run_until(async {
            let traffic = Traffic::prepare(config, 4, ITEMS).await.unwrap();
            assert!(traffic.tables.len() > 1);
            for number in 0..ITEMS {
                assert_eq!(traffic.operate().await.result, Ok(()));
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
