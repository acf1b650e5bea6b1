//! `evenkeel bench cost --flushes`: the cost of overwrites and cold gets with more data than memory, beside RocksDB.
//!
//! One node and RocksDB take turns. Figures are totals over all rounds, because a median would omit the rounds in which
//! a fold or a large compaction runs.

use super::cluster::STORAGE_LIMITS;
use super::probe::cpu_us;
use super::{CostArguments, PHASE, Side};
use crate::engine::{EngineChild, EngineSettings, Outcome, Step};
use crate::error::{BenchError, InPhase, PEERS_MANIFEST};
use crate::harness::{check_items, temporary_directory, until_interrupted};
use crate::load::RunLength;
use crate::servers::{NodeSettings, Nodes};
use crate::target::native::NativeSession;
use clap::{Args, value_parser};
use evenkeel_load::device::DeviceIo;
use evenkeel_load::steady::{Background, Driver};
use evenkeel_load::steps::{Io, KEY_BYTES};
use evenkeel_load::{Dataset, Kind, Shape};
use evenkeel_report::figure;
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const OWN: &str = "evenkeel";
const AGAINST: &str = "against";
const ROCKSDB: &str = "rocksdb";
/// Between the sizes of an order and of the other benchmarks' items.
const RANDOM_ITEM_BYTES: usize = 740;
/// As many as BatchWriteItem takes. RocksDB syncs its WAL once per batch.
const BATCH_ITEMS: u64 = 25;
/// The native client has no batches, but sends concurrent requests together.
const IN_FLIGHT: u32 = 4 * BATCH_ITEMS as u32;
const ROCKSDB_READERS: u64 = 4;
/// One get for this many items, after as many to warm the cache, so that few leaves are read twice.
const ITEMS_PER_GET: u64 = 32;
const GET_SECONDS_MAX: f64 = 3600.0;
/// With fewer, the result depends on where in the cycle of folds the measurement began.
const FOLDS_MIN: u64 = 2;

/// The arguments of the flush rows.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Flushes")]
pub struct FlushArguments {
    /// Instead, measure overwrites and cold gets on one node with more data than memory, beside RocksDB.
    #[arg(long)]
    #[arg(conflicts_with_all = ["rows", "in_flight", "only", "closed_loop", "cold", "partitions", "seconds"])]
    pub(super) flushes: bool,
    /// Item shapes, separated by commas: random (incompressible), orders (nested) or events (flat).
    #[arg(long, value_name = "SHAPES", value_delimiter = ',', requires = "flushes")]
    #[arg(default_value = "random,orders,events")]
    shapes: Vec<Shape>,
    /// Memory of the node and of RocksDB: half for memtables, half for the cache.
    #[arg(long, value_name = "MIB", default_value_t = 32, requires = "flushes")]
    #[arg(value_parser = value_parser!(u64).range(32..=2048))]
    memory_mib: u64,
    /// Size of the data, as a multiple of that memory.
    #[arg(long, value_name = "TIMES", default_value_t = 10, requires = "flushes")]
    #[arg(value_parser = value_parser!(u64).range(1..=1000))]
    ratio: u64,
    /// Measured overwrites, as a share of the items; the default takes two folds.
    #[arg(long, value_name = "PERCENT", default_value_t = 75, requires = "flushes")]
    #[arg(value_parser = value_parser!(u64).range(1..=1000))]
    overwrite_percent: u64,
    /// Binary that runs RocksDB, built with `cargo build --release --manifest-path bench/peers/Cargo.toml`.
    #[arg(long, value_name = "FILE", requires = "flushes")]
    #[arg(default_value = "bench/peers/target/release/evenkeel-bench-peers")]
    peers: PathBuf,
}

#[derive(Serialize)]
pub struct Report {
    binary: PathBuf,
    against: Option<PathBuf>,
    memory_bytes: u64,
    data_to_memory: u64,
    flush_rows: Vec<Row>,
    notes: Vec<String>,
}

/// The cost per operation, and the background work during all of them.
#[derive(Serialize)]
struct Row {
    request: &'static str,
    shape: Shape,
    item_bytes: usize,
    system: &'static str,
    operations: u64,
    cpu_us: f64,
    cpu_to_rocksdb: Option<f64>,
    read_bytes: f64,
    written_bytes: f64,
    /// Reads and writes of the device, the WAL's included.
    device_operations: f64,
    #[serde(flatten)]
    background: Background,
}

/// What a system has done so far.
#[derive(Clone, Default)]
struct Totals {
    operations: u64,
    cpu_us: f64,
    io: Io,
    device_operations: u64,
    background: Background,
}

enum System {
    Node { driver: Driver<NativeSession>, nodes: Nodes, operations: u64, device_operations: u64 },
    Rocksdb { child: Arc<Mutex<EngineChild>>, totals: Totals, items: u64 },
}

/// Measures each shape on new servers.
pub(super) fn measure(arguments: &CostArguments, sides: &[Side], rounds: u32) -> Result<Report, BenchError> {
    let FlushArguments { shapes, memory_mib, ratio, overwrite_percent, peers, .. } = &arguments.flushes;
    let mut report = Report {
        binary: sides[0].program.clone(),
        against: arguments.against.clone(),
        memory_bytes: memory_mib << 20,
        data_to_memory: *ratio,
        flush_rows: Vec::new(),
        notes: Vec::new(),
    };
    if !peers.is_file() {
        report.notes.push(format!("{ROCKSDB}: NOT RUN, {}", BenchError::build(peers, PEERS_MANIFEST)));
    }
    for &shape in shapes {
        let item_bytes = shape.item_bytes().unwrap_or(RANDOM_ITEM_BYTES);
        let mut settings = EngineSettings::new(report.memory_bytes, *ratio, item_bytes, 4096)?;
        // A random value has its key beside it, and that counts towards the item's size.
        (settings.data.shape, settings.data.value_bytes) = (shape, item_bytes - KEY_BYTES);
        let items = settings.data.items;
        check_items(items)?;
        let dataset = Dataset { shape, ..Dataset::new(crate::items::TABLE, items, item_bytes as u32) };
        let directory = temporary_directory(arguments.data.parent.as_deref())?;
        until_interrupted(async {
            eprintln!("loading {items} items ({shape}) in {}", directory.path().display());
            let mut systems = Vec::new();
            for (name, side) in [OWN, AGAINST].into_iter().zip(sides) {
                let node = System::node(side, directory.path(), report.memory_bytes, &dataset, item_bytes);
                systems.push((name, node.await?));
            }
            if peers.is_file() {
                let child =
                    EngineChild::peer(ROCKSDB, peers.clone(), directory.path().join(ROCKSDB), settings);
                let child = Arc::new(Mutex::new(child));
                perform(&child, Step::Load).await?;
                systems.push((ROCKSDB, System::Rocksdb { child, totals: Totals::default(), items }));
            }
            let puts = items * overwrite_percent / 100 / u64::from(rounds);
            for (request, kind, each, rounds) in
                [("overwrite", Kind::Put, puts, rounds), ("cold get", Kind::Get, items / ITEMS_PER_GET, 1)]
            {
                eprintln!("measuring: {request}, {shape}");
                let totals = take_turns(&mut systems, kind, each, rounds).await?;
                report.add(request, shape, item_bytes, totals);
            }
            Ok(())
        })?;
    }
    Ok(report)
}

/// Runs an unmeasured round and then the measured ones. Returns what each system did in those.
async fn take_turns(
    systems: &mut [(&'static str, System)],
    kind: Kind,
    operations: u64,
    rounds: u32,
) -> Result<Vec<(&'static str, Totals)>, BenchError> {
    // A node flushes on after its turn, so it is read only before the first round and after the last.
    let mut readings = Vec::new();
    for rounds in [1, rounds] {
        for _ in 0..rounds {
            for (_, system) in &mut *systems {
                system.run(kind, operations).await?;
            }
        }
        for (name, system) in &*systems {
            readings.push((*name, system.totals().await?));
        }
    }
    let (before, after) = readings.split_at(systems.len());
    Ok(after.iter().zip(before).map(|((name, after), (_, before))| (*name, after.since(before))).collect())
}

/// Runs a step from another thread, so that the nodes' clients keep their connections alive meanwhile.
async fn perform(child: &Arc<Mutex<EngineChild>>, step: Step) -> Result<Outcome, BenchError> {
    let child = Arc::clone(child);
    let perform = move || child.lock().expect("no step has panicked").perform(step);
    evenkeel_tasks::spawn_blocking(perform).await.phase(ROCKSDB)?
}

impl System {
    /// Starts a node and loads it.
    async fn node(
        side: &Side,
        parent: &Path,
        memory_bytes: u64,
        dataset: &Dataset,
        item_bytes: usize,
    ) -> Result<System, BenchError> {
        let half = memory_bytes / 2;
        let storage = format!("{STORAGE_LIMITS}memtable_bytes_max = {half}\npage_cache_bytes = {half}");
        let is_encrypted = side.storage.is_encrypted;
        let settings = NodeSettings { count: 1, node: String::new(), storage, is_encrypted };
        let directory = temporary_directory(Some(parent))?;
        let nodes = Nodes::start(&side.program, directory, &settings, |_, _| Ok(())).await?;
        let (driver, order) = nodes.driver(dataset, item_bytes as u32, IN_FLIGHT).await?;
        driver.load(order, 2).await.phase("load")?;
        Ok(System::Node { driver, nodes, operations: 0, device_operations: 0 })
    }

    async fn run(&mut self, kind: Kind, count: u64) -> Result<(), BenchError> {
        match self {
            System::Node { driver, nodes, operations, device_operations } => {
                // The other systems use the same device in their turns.
                let directory = nodes.path("");
                let before = DeviceIo::of(&directory);
                let each = RunLength::Operations(count.div_ceil(IN_FLIGHT.into()).max(1) as u32);
                *operations += driver.run(kind, each).await.checked().phase(PHASE)?.successes;
                *device_operations +=
                    before.and_then(|before| before.since(&directory)).map_or(0, |io| io.operations);
            }
            System::Rocksdb { child, totals, items } => {
                let step = match kind {
                    Kind::Put => {
                        Step::Batches { batches: count.div_ceil(BATCH_ITEMS).max(1), items: BATCH_ITEMS }
                    }
                    // Each step is a new process, which must warm its cache again.
                    _ => Step::Get {
                        readers: ROCKSDB_READERS,
                        seconds: GET_SECONDS_MAX,
                        gets_max: count,
                        among: *items,
                        warm: count / 4,
                    },
                };
                totals.add(perform(child, step).await?)?;
            }
        }
        Ok(())
    }

    async fn totals(&self) -> Result<Totals, BenchError> {
        match self {
            &System::Node { ref nodes, operations, device_operations, .. } => {
                let (pid, background) = (nodes.pids()[0], nodes.background().await?);
                let cpu_us = cpu_us(pid).ok_or("the node has exited").phase(PHASE)?;
                Ok(Totals { operations, cpu_us, io: Io::of(pid), device_operations, background })
            }
            System::Rocksdb { totals, .. } => Ok(totals.clone()),
        }
    }
}

impl Totals {
    fn add(&mut self, outcome: Outcome) -> Result<(), BenchError> {
        outcome.first_fault.map_or(Ok(()), Err).phase(ROCKSDB)?;
        self.operations += outcome.puts.or(outcome.gets).map_or(0, |latencies| latencies.count);
        self.cpu_us += outcome.cpu_us.ok_or("it reports no CPU time; rebuild its binary").phase(ROCKSDB)?;
        self.io.read_bytes += outcome.io.read_bytes;
        self.io.write_bytes += outcome.io.write_bytes;
        self.device_operations += outcome.device_operations.unwrap_or(0);
        for (name, count) in outcome.background {
            *self.background.entry(name).or_default() += count;
        }
        Ok(())
    }

    fn since(&self, before: &Totals) -> Totals {
        Totals {
            operations: self.operations - before.operations,
            cpu_us: self.cpu_us - before.cpu_us,
            io: self.io.minus(before.io),
            device_operations: self.device_operations - before.device_operations,
            background: evenkeel_load::steady::increase(&before.background, self.background.clone()),
        }
    }
}

impl Report {
    fn add(
        &mut self,
        request: &'static str,
        shape: Shape,
        item_bytes: usize,
        all: Vec<(&'static str, Totals)>,
    ) {
        let rocksdb = all.iter().find(|(system, _)| *system == ROCKSDB);
        let rocksdb_us = rocksdb.map(|(_, totals)| totals.cpu_us / totals.operations as f64);
        for (system, Totals { operations, cpu_us, io, device_operations, background }) in all {
            if request == "overwrite" && background.get("folds").is_some_and(|folds| *folds < FOLDS_MIN) {
                self.notes.push(format!(
                    "{system}, {shape}: NOT STEADY, fewer than {FOLDS_MIN} folds; raise --overwrite-percent or --ratio"
                ));
            }
            let each = |total: f64| total / operations as f64;
            self.flush_rows.push(Row {
                request,
                shape,
                item_bytes,
                system,
                operations,
                cpu_us: each(cpu_us),
                cpu_to_rocksdb: rocksdb_us.map(|rocksdb_us| each(cpu_us) / rocksdb_us),
                read_bytes: each(io.read_bytes as f64),
                written_bytes: each(io.write_bytes as f64),
                device_operations: each(device_operations as f64),
                background,
            });
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (times, memory_mib) = (self.data_to_memory, self.memory_bytes >> 20);
        writeln!(f, "per item, with data of {times} times {memory_mib} MiB: {}", self.binary.display())?;
        let headings = "CPU time, us  to RocksDB  bytes read  bytes written  device operations  requests  flushes  compactions  folds";
        writeln!(f, "request    shape   item bytes  system    {headings}")?;
        for row @ Row { request, item_bytes, system, .. } in &self.flush_rows {
            write!(f, "{request:<9}  {:<6}  {item_bytes:>10}  {system:<8}", row.shape.to_string())?;
            let figures = [
                Some(row.cpu_us),
                row.cpu_to_rocksdb,
                Some(row.read_bytes),
                Some(row.written_bytes),
                Some(row.device_operations),
            ];
            let background = ["flushes", "compactions", "folds"].map(|name| row.background.get(name));
            let counts =
                [Some(&row.operations)].into_iter().chain(background).map(|count| count.map(u64::to_string));
            for (heading, cell) in
                headings.split("  ").zip(figures.map(|value| value.map(figure)).into_iter().chain(counts))
            {
                write!(f, "  {:>1$}", cell.as_deref().unwrap_or("-"), heading.len())?;
            }
            writeln!(f)?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_per_operation_and_too_few_folds_are_marked() {
        let totals = |operations, cpu_us, name: &str, count| Totals {
            operations,
            cpu_us,
            io: Io { read_bytes: 0, write_bytes: 1000 * operations },
            device_operations: operations / 2,
            background: [(name.to_owned(), count)].into(),
        };
        let own = totals(30, 500.0, "folds", 5).since(&totals(10, 100.0, "folds", 4));
        let mut report = Report {
            binary: "a".into(),
            against: None,
            memory_bytes: 0,
            data_to_memory: 10,
            flush_rows: Vec::new(),
            notes: Vec::new(),
        };
        report.add(
            "overwrite",
            Shape::Orders,
            650,
            vec![(OWN, own), (ROCKSDB, totals(10, 400.0, "flushes", 3))],
        );
        let text = report.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "evenkeel 20.00 0.50 0.00 1000 0.50 20 - - 1",
            "rocksdb 40.00 1.00 0.00 1000 0.50 10 3 - -",
            "NOT STEADY",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
