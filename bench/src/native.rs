//! Put and get through the native client, on encoded keys and items.

use crate::error::BenchError;
use crate::items::{self, Numbers, Template, Versions};
use crate::load::{self, Outcome, RunLength, Slot};
use crate::tally::PhaseResult;
use evenkeel_client::{
    Client, ClientConfig, Consistency, CreateTable, FeaturesChange, IndexChange, TableChange,
};
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::catalogue::{SettingsChange, TableRow, TableStatus};
use evenkeel_model::index::{IndexKey, Projection};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PHASE: &str = "native client";
/// How long the table may take to become active, and the polling interval.
const ACTIVE_WITHIN: Duration = Duration::from_secs(10);
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(5);
/// Timeout of the index backfill.
const INDEXED_WITHIN: Duration = Duration::from_secs(120);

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
    ClientConfig::from_file(file).map_err(BenchError::in_phase(PHASE))
}

/// Creates the table, waits until it is active, and preloads it.
pub fn prepare(config: &ClientConfig, versions: &Arc<Versions>) -> Result<(), BenchError> {
    load::runtime().map_err(BenchError::in_phase(PHASE))?.block_on(async {
        let client = connect(config).await?;
        let table = CreateTable::new(items::TABLE, items::schema());
        client.create_table(table).await.map_err(BenchError::in_phase(PHASE))?;
        wait_until(&client, ACTIVE_WITHIN, |row| row.status == TableStatus::Active).await?;
        client.close().await;
        Ok::<(), BenchError>(())
    })?;
    const SLOTS: u32 = 64;
    let each = RunLength::Operations(items::ITEMS / SLOTS);
    let filled = measure(config, Access::Put, SLOTS, each, versions)?;
    match filled.faults().into_iter().next() {
        None => Ok(()),
        Some(reason) => Err(BenchError::Phase { phase: "filling the table", reason }),
    }
}

/// Adds a global index that projects all attributes, and waits for its backfill.
pub fn add_index(config: &ClientConfig) -> Result<(), BenchError> {
    let index = GlobalIndex {
        name: "again".to_owned(),
        table: TableId::default(),
        status: IndexStatus::Creating,
        made_ms: 0,
        key: IndexKey { partition: vec![items::schema().partition], sort: Vec::new() },
        projection: Projection::All,
    };
    let index = Some(IndexChange::Create(index.encode()));
    let duties = FeaturesChange { index, ..FeaturesChange::default() };
    let (table, settings) = (TableChange::default(), SettingsChange::default());
    load::runtime().map_err(BenchError::in_phase(PHASE))?.block_on(async {
        let client = connect(config).await?;
        let changed = client.update_full_table(items::TABLE, table, settings, duties).await;
        changed.map_err(BenchError::in_phase(PHASE))?;
        let is_whole = |row: &TableRow| {
            let mut indexes = row.duties.global.iter();
            indexes.next().is_some_and(|index| index.status == IndexStatus::Active)
        };
        wait_until(&client, INDEXED_WITHIN, is_whole).await?;
        client.close().await;
        Ok(())
    })
}

async fn connect(config: &ClientConfig) -> Result<Client, BenchError> {
    Client::connect(config.clone()).await.map_err(BenchError::in_phase(PHASE))
}

/// Waits until the table's row satisfies a predicate.
async fn wait_until(
    client: &Client,
    max_wait: Duration,
    is_ready: impl Fn(&TableRow) -> bool,
) -> Result<(), BenchError> {
    let start = Instant::now();
    loop {
        let row = client.describe_table(items::TABLE).await.map_err(BenchError::in_phase(PHASE))?;
        if is_ready(&row) {
            return Ok(());
        }
        if start.elapsed() > max_wait {
            let reason = format!("table {} is not ready after {max_wait:?}", items::TABLE);
            return Err(BenchError::Phase { phase: PHASE, reason });
        }
        tokio::time::sleep(LOOK_AGAIN_AFTER).await;
    }
}

/// Measures one operation, this many in flight.
///
/// # Errors
/// The cluster cannot be reached.
pub fn measure(
    config: &ClientConfig,
    operation: Access,
    in_flight: u32,
    lasting: RunLength,
    versions: &Arc<Versions>,
) -> Result<PhaseResult, BenchError> {
    operate(config, operation, in_flight, Duration::ZERO, lasting, versions)
}

/// Measures puts one at a time, each after a pause in which the cluster has nothing to do.
///
/// # Errors
/// As [`measure`].
pub fn measure_lone_puts(
    config: &ClientConfig,
    pause: Duration,
    lasting: RunLength,
    versions: &Arc<Versions>,
) -> Result<PhaseResult, BenchError> {
    operate(config, Access::Put, 1, pause, lasting, versions)
}

fn operate(
    config: &ClientConfig,
    operation: Access,
    in_flight: u32,
    pause: Duration,
    lasting: RunLength,
    versions: &Arc<Versions>,
) -> Result<PhaseResult, BenchError> {
    load::runtime().map_err(BenchError::in_phase(PHASE))?.block_on(async {
        let client = connect(config).await?;
        let table = client.table(items::TABLE).await.map_err(BenchError::in_phase(PHASE))?;
        let keys: Rc<[Vec<u8>]> = (0..items::ITEMS).map(items::encoded_key).collect();
        let slots = (0..in_flight).map(|slot| NativeSlot {
            client: client.clone(),
            table: Arc::clone(&table),
            keys: Rc::clone(&keys),
            operation,
            pause,
            numbers: Numbers::of(slot, in_flight),
            item: items::encoded_item(),
            versions: Arc::clone(versions),
        });
        let slots: Vec<NativeSlot> = slots.collect();
        let measured = load::run(slots, lasting).await;
        client.close().await;
        Ok(measured)
    })
}

struct NativeSlot {
    client: Client,
    table: Arc<TableRow>,
    keys: Rc<[Vec<u8>]>,
    operation: Access,
    /// Idle time before each operation.
    pause: Duration,
    numbers: Numbers,
    item: Template,
    versions: Arc<Versions>,
}

impl Slot for NativeSlot {
    async fn rest(&mut self) {
        if !self.pause.is_zero() {
            tokio::time::sleep(self.pause).await;
        }
    }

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
                        self.versions.doubtful(number);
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
