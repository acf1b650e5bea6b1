//! Put and get through the native client, on encoded keys and items.

use crate::error::{BenchError, InPhase};
use crate::harness::with_client;
use crate::items::{self, Numbers, Template, Versions};
use crate::load::{self, Outcome, RunLength, Slot};
use crate::tables;
use crate::tally::PhaseResult;
use evenkeel_client_core::{
    Client, ClientConfig, Consistency, CreateTable, FeaturesChange, IndexChange, TableChange,
};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::Throughput;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexKind, IndexStatus};
use evenkeel_model::catalogue::{SettingsChange, TableRow};
use evenkeel_model::index::{IndexKey, Projection};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const PHASE: &str = "native client";
/// Timeout of the index backfill.
const BACKFILL_TIMEOUT: Duration = Duration::from_secs(120);

/// The operation to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Replaces an item by its next version.
    Put,
    /// Reads an item and compares it with what was put.
    Get,
    /// An eventually consistent read; any version is accepted.
    GetAny,
}

/// Loads a client configuration file.
///
/// # Errors
/// If a file cannot be read or used.
pub fn config(file: &Path) -> Result<ClientConfig, BenchError> {
    ClientConfig::from_file(file).phase(PHASE)
}

/// The benchmark's table, with all items.
#[derive(Clone)]
pub struct Preloaded {
    pub name: &'static str,
    pub config: ClientConfig,
    pub versions: Arc<Versions>,
}

impl Preloaded {
    /// Creates and fills the table in the cluster of this client configuration.
    pub fn create(client_file: &Path) -> Result<Preloaded, BenchError> {
        Preloaded::create_as(client_file, items::TABLE, None)
    }

    /// The same for any name, with up to 64 partitions instead of one per core.
    pub fn create_as(
        client_file: &Path,
        name: &'static str,
        partitions: Option<u64>,
    ) -> Result<Preloaded, BenchError> {
        const SLOTS: u32 = 64;
        let config = config(client_file)?;
        // A new table gets a partition for each 1,000 write units.
        let throughput = partitions.map(|count| Throughput { read_units: 1, write_units: 1000 * count });
        let table = CreateTable { throughput, ..CreateTable::new(name, items::schema()) };
        with_client(&config, async |client| tables::create_one(client, table).await)?;
        let table = Preloaded { name, config, versions: Arc::new(Versions::of(items::ITEMS)) };
        let each = RunLength::Operations(items::ITEMS / SLOTS);
        table.measure(Access::Put, SLOTS, each)?.checked().phase("filling the table")?;
        Ok(table)
    }

    /// Measures one operation, this many in flight.
    pub fn measure(
        &self,
        operation: Access,
        in_flight: u32,
        lasting: RunLength,
    ) -> Result<PhaseResult, BenchError> {
        with_client(&self.config, async |client| {
            Ok(load::run(self.slots(client, operation, in_flight).await?, lasting).await)
        })
    }

    /// Creates workers that share the items between them.
    pub async fn slots(
        &self,
        client: &Client,
        operation: Access,
        in_flight: u32,
    ) -> Result<Vec<NativeSlot>, BenchError> {
        let table = client.table(self.name).await.phase(PHASE)?;
        let keys: Rc<[Vec<u8>]> = (0..items::ITEMS).map(items::encoded_key).collect();
        let slots = (0..in_flight).map(|slot| NativeSlot {
            client: client.clone(),
            table: Arc::clone(&table),
            keys: Rc::clone(&keys),
            operation,
            numbers: Numbers::of(slot, in_flight),
            item: items::encoded_item(),
            versions: Arc::clone(&self.versions),
        });
        Ok(slots.collect())
    }
}

/// Adds a global index that projects all attributes, and waits for its backfill.
pub fn add_index(config: &ClientConfig) -> Result<(), BenchError> {
    let index = GlobalIndex {
        name: "again".to_owned(),
        table: TableId::default(),
        status: IndexStatus::Creating,
        made_ms: 0,
        kind: IndexKind::Secondary(IndexKey { partition: vec![items::schema().partition], sort: Vec::new() }),
        projection: Projection::All,
    };
    let index = Some(IndexChange::Create(index.encode()));
    let features = FeaturesChange { index, ..FeaturesChange::default() };
    let (table, settings) = (TableChange::default(), SettingsChange::default());
    with_client(config, async |client| {
        let changed = client.update_full_table(items::TABLE, table, settings, features).await;
        changed.phase(PHASE)?;
        let is_whole = |row: &TableRow| {
            let mut indexes = row.features.global.iter();
            indexes.next().is_some_and(|index| index.status == IndexStatus::Active)
        };
        tables::wait_until(client, items::TABLE, BACKFILL_TIMEOUT, is_whole).await
    })
}

/// A worker of a shared client.
pub struct NativeSlot {
    client: Client,
    table: Arc<TableRow>,
    keys: Rc<[Vec<u8>]>,
    operation: Access,
    numbers: Numbers,
    item: Template,
    versions: Arc<Versions>,
}

impl Slot for NativeSlot {
    async fn operate(&mut self) -> Outcome {
        let number = self.numbers.take();
        let key = &self.keys[number as usize];
        let consistency = match self.operation {
            Access::GetAny => Consistency::Eventual,
            Access::Put | Access::Get => Consistency::Strong,
        };
        match self.operation {
            Access::Put => {
                let version = self.versions.next(number);
                let item = self.item.fill(number, version);
                match self.client.put_encoded(&self.table, key, item, false).await {
                    Ok(_) => {
                        self.versions.acknowledged(number, version);
                        Outcome::Right
                    }
                    Err(error) => {
                        self.versions.mark_unknown(number);
                        Outcome::Failed(format!("put: {error}"))
                    }
                }
            }
            Access::Get | Access::GetAny => {
                match self.client.get_encoded(&self.table, key, consistency).await {
                    Err(error) => Outcome::Failed(format!("get: {error}")),
                    Ok(None) => Outcome::Wrong(format!("get: item {number} is not there")),
                    Ok(Some(_)) if self.operation == Access::GetAny => Outcome::Right,
                    Ok(Some(got)) => match self.versions.current(number) {
                        Some(version) if !items::is_same(self.item.fill(number, version), &got) => {
                            Outcome::Wrong(format!("get: item {number} does not have version {version}"))
                        }
                        _ => Outcome::Right,
                    },
                }
            }
        }
    }
}
