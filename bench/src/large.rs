//! `evenkeel bench large`: a rolling restart and a node replacement under steady writes, with far more data than memory.

pub mod cluster;
mod failures;
pub mod report;
pub mod table;

use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, temporary_directory, until_interrupted};
use crate::items::TABLE;
use crate::random::Random;
use clap::{Args, value_parser};
use cluster::{Cluster, MIB, Settings};
use evenkeel_client_core::Client;
use evenkeel_host::join;
use evenkeel_load::Span;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::text::size::size;
use report::{Counts, Outcome, Output, count};
use std::cell::Cell;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};
use table::{IN_FLIGHT, Shape, Table};
use tokio::time::sleep;

const GB: f64 = 1e9;
const GIGABYTES: RangeInclusive<f64> = 0.001..=1000.0;
const QUICK_GIGABYTES: f64 = 0.002;
const QUICK_MEMORY_MIB: u64 = 256;
const DATA_TO_MEMORY: u64 = 40;
/// The least that a node accepts per shard.
const MEMORY_MIB_MIN: u64 = 64;
const WAL_TO_MEMORY: u64 = 2;
/// Disk space per byte of items on one node, with room for partly filled leaves.
const DISK_TO_DATA: f64 = 1.7;
const ITEM_BYTES: u32 = 1024;
const PARTITIONS: u32 = 12;
/// A rebuild slower than this counts as stuck.
const REBUILD_BYTES_PER_SECOND_MIN: u64 = 2_000_000;
/// The length of each step of the capacity measurement.
const CAPACITY_STEP: Duration = Duration::from_secs(30);
const QUICK_CAPACITY_STEP: Duration = Duration::from_secs(1);

/// Arguments of `evenkeel bench large`.
#[derive(Args, Clone, Debug)]
pub struct LargeArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Item data on each of the three nodes; needs about five times as much free disk space.
    #[arg(long, value_name = "GB", default_value_t = 5.0)]
    gigabytes: f64,
    /// Memory budget of each node [default: a fortieth of the data, but at least 64].
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u64).range(MEMORY_MIB_MIN..=1 << 20))]
    memory_mib: Option<u64>,
    /// Puts per second during the restarts and the replacement.
    #[arg(long, value_name = "RATE", default_value_t = 500, value_parser = value_parser!(u32).range(10..=1_000_000))]
    rate: u32,
    /// Measure the capacity first, write at a third of it, and fail if any attempt fails.
    #[arg(long, conflicts_with = "rate")]
    third_of_capacity: bool,
    /// How long each node stays down in the rolling restart.
    #[arg(long, value_name = "SECONDS", default_value_t = 20, value_parser = value_parser!(u64).range(..=3600))]
    down_seconds: u64,
    /// Self-test: the same steps and checks with 2 MB of data, 256 MiB of memory and immediate restarts.
    #[arg(long, conflicts_with_all = ["gigabytes", "memory_mib", "down_seconds"])]
    quick: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

/// A validated run.
struct Plan {
    shape: Shape,
    memory_bytes: u64,
    rate: u32,
    /// Set if the rate follows from the measured capacity instead.
    capacity_step: Option<Duration>,
    downtime: Duration,
}

/// The state that the steady writers share.
struct Writes {
    span: Span,
    acknowledged: Cell<u64>,
    longest: Cell<Duration>,
}

impl Writes {
    fn start() -> Writes {
        Writes { span: Span::endless(), acknowledged: Cell::new(0), longest: Cell::default() }
    }
}

/// Runs it and prints the report. Progress goes to stderr.
pub(crate) fn run(arguments: &LargeArguments) -> Result<(), BenchError> {
    let plan = Plan::new(arguments)?;
    arguments.output.check()?;
    let directory = temporary_directory(arguments.data.parent.as_deref())?;
    plan.check_space(directory.path())?;
    let program = std::env::current_exe().phase("cluster")?;
    let counts = until_interrupted(async {
        let (mut cluster, client) = Cluster::start(&program, directory.path(), plan.settings()).await?;
        let counts = plan.measure(&mut cluster, &client).await;
        // A crash explains more than the requests that it made fail.
        cluster.check_running().and(counts)
    })?;
    let name = "rolling restart and node replacement";
    let outcome = Outcome { row: None, name, sizes: vec![counts], error: None };
    arguments.output.show(&outcome);
    arguments.output.finish(&[outcome])
}

impl Plan {
    fn new(arguments: &LargeArguments) -> Result<Plan, BenchError> {
        let (gigabytes, memory_mib, down_seconds) = if arguments.quick {
            (QUICK_GIGABYTES, Some(QUICK_MEMORY_MIB), 0)
        } else {
            (arguments.gigabytes, arguments.memory_mib, arguments.down_seconds)
        };
        if !GIGABYTES.contains(&gigabytes) {
            let reason =
                format!("must be from {} to {}, not {gigabytes}", GIGABYTES.start(), GIGABYTES.end());
            return Err(BenchError::Argument { flag: "--gigabytes", reason });
        }
        let items = (gigabytes * GB / f64::from(ITEM_BYTES)).ceil() as u32;
        let shape = Shape { partitions: PARTITIONS, items, item_bytes: ITEM_BYTES };
        let memory_mib =
            memory_mib.unwrap_or((shape.bytes() as u64 / DATA_TO_MEMORY / MIB).max(MEMORY_MIB_MIN));
        let downtime = Duration::from_secs(down_seconds);
        let step = if arguments.quick { QUICK_CAPACITY_STEP } else { CAPACITY_STEP };
        let capacity_step = arguments.third_of_capacity.then_some(step);
        Ok(Plan { shape, memory_bytes: memory_mib * MIB, rate: arguments.rate, capacity_step, downtime })
    }

    /// The node sizes its memtables and cache from the budget, and scrubs as usual.
    fn settings(&self) -> Settings {
        let default = Settings::default();
        Settings {
            wal_bytes: WAL_TO_MEMORY * self.memory_bytes,
            node: vec![format!("memory_bytes = {}", self.memory_bytes)],
            storage: SortedMap::new(),
            timeout: default.timeout
                + Duration::from_secs(self.shape.bytes() as u64 / REBUILD_BYTES_PER_SECOND_MIN),
            ..default
        }
    }

    fn check_space(&self, directory: &Path) -> Result<(), BenchError> {
        let system = rustix::fs::statvfs(directory).phase("free space")?;
        let (free, needed) =
            (system.f_bavail * system.f_frsize, (3.0 * DISK_TO_DATA * self.shape.bytes()) as u64);
        if free >= needed {
            return Ok(());
        }
        let (needed, free) = (size(needed), size(free));
        let reason = format!(
            "the run needs {needed} of disk space, but {free} are free; use less data or another --data"
        );
        Err(BenchError::Argument { flag: "--gigabytes", reason })
    }

    async fn measure(&self, cluster: &mut Cluster, client: &Client) -> Counts {
        let began = Instant::now();
        progress(cluster, &format!("loading {} items", self.shape.items));
        let table = Table::load(client, TABLE, self.shape).await?;
        cluster.wait_until_healthy(client).await?;
        let (load_time, mut capacity) = (began.elapsed(), None);
        if let Some(step) = self.capacity_step {
            progress(cluster, "measuring the capacity");
            capacity = Some(self.capacity(&table, step).await?);
            cluster.wait_until_healthy(client).await?;
        }
        let rate = capacity.map_or(self.rate, |capacity| (capacity / 3).max(1));
        // The load runs at saturation, where rejections are expected.
        table.failures.take();
        let writes = Writes::start();
        let writers = self.write(&table, Some(rate), &writes);
        let operate = async {
            let durations = self.restart_and_replace(cluster, client).await;
            writes.span.stop();
            durations
        };
        let (_, durations) = tokio::try_join!(writers, operate)?;
        let (puts, seconds) = (writes.acknowledged.get() as f64, writes.span.start.elapsed().as_secs_f64());
        // The final read runs at saturation too.
        let failures = table.failures.take();
        failures.lines().for_each(|line| eprintln!("{line}"));
        let failed = count("requests that failed and were repeated", failures.total());
        progress(cluster, "reading all items and comparing the replicas");
        table.check_all().await?;
        // A periodic comparison may have found and repaired a difference already.
        let repaired = cluster.metrics([1, 2, 4]).await?.sum("replica_differences_total")?;
        let differing = repaired + table.differing_replicas().await?;
        let mib = |bytes: u64| bytes as f64 / MIB as f64;
        let mut counts = vec![
            count("data per node, GB", self.shape.bytes() / GB),
            count("ratio of data to the memory budget", self.shape.bytes() / self.memory_bytes as f64),
            count("page file per byte of data", cluster.page_file_bytes(1)? / self.shape.bytes()),
            count("load, s", load_time.as_secs_f64()),
        ];
        counts.extend(durations);
        counts.extend([
            count("puts acknowledged meanwhile", puts).at_least(1),
            count("puts per second", puts / seconds),
            count("longest get and put, ms", writes.longest.get().as_secs_f64() * 1000.0),
            if capacity.is_some() { failed.at_most(0) } else { failed },
            count("acknowledged writes lost", table.mismatches.get()).at_most(0),
            count("replicas that differ", differing).at_most(0),
            count("peak resident memory of a node, MiB", mib(cluster.resident_bytes_max()))
                .at_least(1)
                .at_most(mib(self.memory_bytes)),
        ]);
        counts.extend(failures.counts());
        counts.extend(capacity.map(|capacity| count("capacity, puts per second", capacity)));
        Ok(counts)
    }

    /// Puts per second in a closed loop. Takes three steps: the memtables fill, puts are counted, and flushes catch up.
    async fn capacity(&self, table: &Table, step: Duration) -> Result<u32, BenchError> {
        let writes = Writes::start();
        let writers = self.write(table, None, &writes);
        let measure = async {
            sleep(step).await;
            writes.acknowledged.set(0);
            sleep(step).await;
            writes.span.stop();
            Ok(writes.acknowledged.get() / step.as_secs())
        };
        let (_, per_second) = tokio::try_join!(writers, measure)?;
        sleep(step).await;
        Ok(per_second as u32)
    }

    async fn restart_and_replace(&self, cluster: &mut Cluster, client: &Client) -> Counts {
        let mut slowest = Duration::ZERO;
        for node in 1..=cluster.settings.nodes {
            progress(cluster, &format!("restarting node {node}"));
            cluster.stop(node).await?;
            sleep(self.downtime).await;
            let began = Instant::now();
            cluster.rejoin(node, client).await?;
            slowest = slowest.max(began.elapsed());
        }
        progress(cluster, "replacing node 3");
        cluster.replace_last().await?;
        let began = Instant::now();
        cluster.wait_until_healthy(client).await?;
        Ok(vec![
            count("slowest restart until in sync, s", slowest.as_secs_f64()),
            count("replacement until in sync, s", began.elapsed().as_secs_f64()),
        ])
    }

    /// Overwrites random items until the span is over, at a rate or in a closed loop. Each writer has one residue class,
    /// and reads an item first, or the overwrite would hide a lost write.
    async fn write(&self, table: &Table, rate: Option<u32>, writes: &Writes) -> Result<(), BenchError> {
        let period = rate.map_or(Duration::MAX, |rate| Duration::from_secs(IN_FLIGHT.into()) / rate);
        let writer = async |writer: u32| {
            let mut random = Random(u64::from(rate.unwrap_or(0)) << 32 | u64::from(writer));
            let write = async |due: Instant| {
                // Making up for a pause would saturate the cluster, and rejections would then be expected.
                if due.elapsed() > period {
                    return Ok(());
                }
                let number =
                    random.uniform((self.shape.items / IN_FLIGHT).into()) as u32 * IN_FLIGHT + writer;
                let began = Instant::now();
                table.check(number).await?;
                table.put(number).await?;
                writes.acknowledged.update(|count| count + 1);
                writes.longest.update(|longest| longest.max(began.elapsed()));
                Ok(())
            };
            writes
                .span
                .clone()
                .paced_in_turn(rate.map(f64::from), writer, IN_FLIGHT)
                .repeat(sleep, write)
                .await
        };
        join::try_all((0..IN_FLIGHT).map(writer)).await.map(drop)
    }
}

fn progress(cluster: &Cluster, step: &str) {
    eprintln!("{step} (peak memory so far: {} MiB)", cluster.resident_bytes_max() / MIB);
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};

    fn plan(flags: &[&str]) -> Result<Plan, BenchError> {
        let command = LargeArguments::augment_args(Command::new("large").no_binary_name(true));
        Plan::new(&LargeArguments::from_arg_matches(&command.try_get_matches_from(flags).unwrap()).unwrap())
    }

    #[test]
    fn the_default_is_five_gigabytes_and_forty_times_the_memory() {
        let Plan { shape, memory_bytes, .. } = plan(&[]).unwrap();
        assert!(shape.bytes() >= 5e9 && shape.bytes() >= 40.0 * memory_bytes as f64);
    }

    #[test]
    fn impossible_sizes_are_rejected() {
        for size in ["0", "NaN", "1e9"] {
            assert!(matches!(
                plan(&["--gigabytes", size]),
                Err(BenchError::Argument { flag: "--gigabytes", .. })
            ));
        }
    }
}
