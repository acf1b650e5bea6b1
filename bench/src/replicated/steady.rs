//! `evenkeel bench replicated --steady`: puts and gets with more data than memory, flushes and compactions included.
//!
//! Each server has a cgroup, which limits its memory and counts its CPU time. Systems run one after the other, because
//! the background work of one would slow the next.

use super::process::MANIFEST;
use crate::arguments::ReplicatedArguments;
use crate::error::{BenchError, InPhase};
use crate::harness::{check_seconds, temporary_directory, until_interrupted, write_report};
use crate::servers::{NodeSettings, Nodes};
use clap::{Args, value_parser};
use evenkeel_load::cgroup::{Cgroup, DriveLimit, OwnedCgroup};
use evenkeel_load::steady::{
    Background, IN_FLIGHT, Measurement, OTHER_KINDS, OpenLoop, Plan, QUERY_ITEMS, SystemReport, Window,
};
use evenkeel_load::{Dataset, Kind, Shape};
use evenkeel_local::launcher::Process;
use serde::Serialize;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PHASE: &str = "steady state";
const OWN: &str = "evenkeel";
const SYSTEMS: [&str; 4] = [OWN, "etcd", "redis", "postgresql"];
/// No system has more servers.
const SERVERS: u16 = 3;
const LOAD_BATCH_ITEMS: usize = 8;

/// The arguments of the steady-state mode.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Steady state")]
pub struct SteadyArguments {
    /// Instead, measure puts and gets with more data than memory, and the servers' CPU time. Needs a cgroup.
    #[arg(long, conflicts_with_all = ["seconds", "rounds", "failovers", "plot"])]
    pub(super) steady: bool,
    /// Systems to measure, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "steady")]
    #[arg(value_parser = SYSTEMS, default_values = SYSTEMS)]
    systems: Vec<String>,
    /// Memory limit of each server, page cache included.
    #[arg(long, value_name = "MIB", default_value_t = 256, requires = "steady")]
    #[arg(value_parser = value_parser!(u64).range(64..=65_536))]
    memory_mib: u64,
    /// Size of the data, as a multiple of that memory.
    #[arg(long, value_name = "TIMES", default_value_t = 10, requires = "steady")]
    #[arg(value_parser = value_parser!(u64).range(1..=100))]
    ratio: u64,
    /// The values: random (incompressible), orders (nested items) or events (flat items).
    #[arg(long, value_name = "SHAPE", default_value = "random", requires = "steady")]
    shape: Shape,
    /// Size of an item with a random value.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, requires = "steady")]
    #[arg(value_parser = value_parser!(u32).range(100..=65_536))]
    item_bytes: u32,
    /// Duration of the measured overwrites, after a warm-up of a quarter of it.
    #[arg(long, value_name = "SECONDS", default_value_t = 300.0, requires = "steady")]
    put_seconds: f64,
    /// Duration of the gets, likewise.
    #[arg(long, value_name = "SECONDS", default_value_t = 20.0, requires = "steady")]
    get_seconds: f64,
    /// Also offer this many puts per second in an open loop, for the same duration; several are separated by commas. A
    /// rate above that of the closed loop is left out.
    #[arg(long, value_name = "N", requires = "steady", value_delimiter = ',', value_parser = value_parser!(u32).range(1..))]
    put_rate: Vec<u32>,
    /// The same for gets.
    #[arg(long, value_name = "N", requires = "steady", value_delimiter = ',', value_parser = value_parser!(u32).range(1..))]
    get_rate: Vec<u32>,
    /// Run each of those open loops for this long instead.
    #[arg(long, value_name = "SECONDS", requires = "steady")]
    rate_seconds: Option<f64>,
    /// Also measure updates, queries, batches and transactions, each for as long as the gets. Only Evenkeel and PostgreSQL
    /// run them.
    #[arg(long, requires = "steady")]
    all_operations: bool,
    /// After the load, limit each server's reads, and likewise its writes, to this many per second.
    #[arg(long, value_name = "N", requires_all = ["steady", "drive_mb"], value_parser = value_parser!(u64).range(1..))]
    drive_operations: Option<u64>,
    /// The same in megabytes per second.
    #[arg(long, value_name = "MB", requires = "drive_operations", value_parser = value_parser!(u64).range(1..=1_000_000))]
    drive_mb: Option<u64>,
    /// Give up on a system whose load takes longer.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600.0, requires = "steady")]
    load_timeout: f64,
    /// Binary that runs Evenkeel's nodes [default: this one].
    #[arg(long, value_name = "FILE", requires = "steady")]
    pub(crate) binary: Option<PathBuf>,
}

#[derive(Serialize)]
struct Report {
    plan: Plan,
    systems: Vec<SystemReport>,
}

/// Measures all systems and prints the report. Only a failure of Evenkeel fails the command.
pub(super) fn run(arguments: &ReplicatedArguments) -> Result<(), BenchError> {
    let steady = &arguments.steady;
    let mut report = Report { plan: steady.plan()?, systems: Vec::new() };
    let binary = steady.binary.clone().map_or_else(std::env::current_exe, Ok).phase(PHASE)?;
    let binary = binary.canonicalize().map_err(|source| BenchError::File { path: binary.clone(), source })?;
    let directory = arguments.data.create()?;
    super::allow_traversal(directory.path())?;
    until_interrupted(async {
        for system in &steady.systems {
            let create = |server| Cgroup::create(&format!("{system}-{server}"), report.plan.memory_bytes);
            let cgroups: Vec<OwnedCgroup> =
                (0..SERVERS).map(create).collect::<Result<_, _>>().phase(PHASE)?;
            let has_other_kinds = [OWN, "postgresql"].contains(&system.as_str());
            let plan = Plan {
                other_kinds: if has_other_kinds { report.plan.other_kinds.clone() } else { Vec::new() },
                cgroups: cgroups.iter().map(|owned| Cgroup::clone(owned)).collect(),
                directory: Some(directory.path().to_owned()),
                ..report.plan.clone()
            };
            eprintln!("measuring {system}");
            let result = match system.as_str() {
                OWN => measure_own(&binary, directory.path(), &plan).await,
                _ => measure_peer(&arguments.peers, system, directory.path(), &plan).await,
            };
            let failure = result.as_ref().err().map(|error| match error {
                BenchError::Phase { phase: PHASE, reason } => reason.clone(),
                other => other.to_string(),
            });
            report.systems.push(SystemReport { system: system.clone(), measurement: result.ok(), failure });
        }
        Ok(())
    })?;
    print!("{report}");
    write_report(arguments.json.as_deref(), &report)?;
    let own = report.systems.iter().filter(|report| report.system == OWN);
    BenchError::check(own.flat_map(faults).collect())
}

impl SteadyArguments {
    fn plan(&self) -> Result<Plan, BenchError> {
        check_seconds("--put-seconds", self.put_seconds)?;
        check_seconds("--get-seconds", self.get_seconds)?;
        self.rate_seconds.map_or(Ok(()), |seconds| check_seconds("--rate-seconds", seconds))?;
        check_seconds("--load-timeout", self.load_timeout)?;
        let item_bytes = self.shape.item_bytes().map_or(self.item_bytes, |bytes| bytes as u32);
        let memory_bytes = self.memory_mib << 20;
        let items = self.ratio * memory_bytes / u64::from(item_bytes);
        crate::harness::check_items(items)?;
        let other_kinds = if self.all_operations { OTHER_KINDS.to_vec() } else { Vec::new() };
        let group = if other_kinds.contains(&Kind::Query) { QUERY_ITEMS } else { 1 };
        let drive_limit = self.drive_operations.zip(self.drive_mb).map(|(operations_per_second, mb)| {
            DriveLimit { operations_per_second, bytes_per_second: mb * 1_000_000 }
        });
        Ok(Plan {
            dataset: Dataset {
                shape: self.shape,
                group,
                ..Dataset::new(crate::items::TABLE, items, item_bytes)
            },
            item_bytes,
            memory_bytes,
            load_seconds_max: self.load_timeout,
            put_seconds: self.put_seconds,
            get_seconds: self.get_seconds,
            rate_seconds: self.rate_seconds,
            put_rates: self.put_rate.clone(),
            get_rates: self.get_rate.clone(),
            other_kinds,
            drive_limit,
            cgroups: Vec::new(),
            directory: None,
        })
    }
}

async fn measure_own(binary: &Path, parent: &Path, plan: &Plan) -> Result<Measurement, BenchError> {
    let node = format!("memory_bytes = {}", plan.memory_bytes);
    let settings = NodeSettings { count: SERVERS, node, storage: String::new(), is_encrypted: false };
    let directory = temporary_directory(Some(parent))?;
    let attach = |index: usize, command: &mut Command| plan.cgroups[index].attach(command);
    let nodes = Nodes::start(binary, directory, &settings, attach).await?;
    let (driver, order) = nodes.driver(&plan.dataset, plan.item_bytes, IN_FLIGHT).await?;
    let about = format!("three one-core nodes with {}, native client", settings.node);
    let background = async || nodes.background().await.map_err(|error| error.to_string());
    plan.measure(about, &driver, driver.load(order, LOAD_BATCH_ITEMS), background).await.phase(PHASE)
}

async fn measure_peer(
    program: &Path,
    system: &str,
    parent: &Path,
    plan: &Plan,
) -> Result<Measurement, BenchError> {
    if !program.is_file() {
        return Err(BenchError::build(program, MANIFEST)).phase(PHASE);
    }
    let directory = temporary_directory(Some(parent))?;
    let mut command = Command::new(program);
    command.args(["steady", system]).arg(directory.path()).arg(serde_json::to_string(plan).phase(PHASE)?);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process = Process::spawn(&mut command)?;
    process.wait_async(std::time::Duration::MAX).await?;
    let text = process.logged();
    serde_json::from_str(&text).map_err(|_| text.trim()).phase(PHASE)
}

/// Transactions on random items conflict now and then, so only failed puts and gets count.
fn faults(report: &SystemReport) -> Vec<String> {
    let windows = report.measurement.iter().flat_map(|measured| [&measured.puts, &measured.gets]);
    windows.flat_map(|window| window.result.faults()).chain(report.failure.clone()).collect()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { dataset, item_bytes, memory_bytes, .. } = &self.plan;
        let (Dataset { items, shape, .. }, memory_mib) = (dataset, memory_bytes >> 20);
        writeln!(
            f,
            "{items} items of {item_bytes} bytes ({shape}), {memory_mib} MiB per server, {IN_FLIGHT} in flight"
        )?;
        writeln!(
            f,
            "system                  per second    p50 us    p99 us  errors  CPU time of all servers, us  device operations  device bytes"
        )?;
        for SystemReport { system, measurement, .. } in &self.systems {
            let Some(measurement) = measurement else {
                writeln!(f, "{system:<14}  NOT MEASURED")?;
                continue;
            };
            for (name, Window { result, cpu_us, device_operations, device_bytes }) in measurement.windows() {
                let operations = device_operations.map_or("-".to_owned(), |count| format!("{count:.2}"));
                let bytes = device_bytes.map_or("-".to_owned(), |bytes| format!("{bytes:.0}"));
                let (rate, p50, p99, errors) =
                    (result.per_second, result.p50_us, result.p99_us, result.errors);
                writeln!(
                    f,
                    "{system:<10} {name:<11}  {rate:>10.0} {p50:>9.0} {p99:>9.0} {errors:>7} {cpu_us:>28.0} {operations:>18} {bytes:>13}"
                )?;
            }
        }
        for report @ SystemReport { system, measurement, .. } in &self.systems {
            if let Some(measured @ Measurement { about, load_seconds, background, memory_peak_bytes, .. }) =
                measurement
            {
                let peak = memory_peak_bytes.map(|bytes| format!("; peak memory {} MiB", bytes >> 20));
                writeln!(f, "{system}: {about}; loaded in {load_seconds:.0} s{}", peak.unwrap_or_default())?;
                let verdict = if measured.is_steady() { "" } else { "; NOT STEADY, raise --put-seconds" };
                writeln!(f, "{system}: during the measured puts: {}{verdict}", counts(background))?;
            }
            for open_loop in measurement.iter().flat_map(|measured| &measured.open_loops) {
                writeln!(f, "{system}: {}", describe(open_loop))?;
            }
            faults(report).iter().try_for_each(|fault| writeln!(f, "{system}: {fault}"))?;
        }
        Ok(())
    }
}

fn counts(background: &Background) -> String {
    Vec::from_iter(background.iter().map(|(name, count)| format!("{count} {name}"))).join(", ")
}

fn describe(open_loop: &OpenLoop) -> String {
    let OpenLoop { kind, offered_per_second, result, background } = open_loop;
    let verdict = if result.is_overloaded { "; OVERLOADED" } else { "" };
    format!(
        "{offered_per_second} {kind}s per second offered, {:.0} served: p50 {:.2} ms, p99 {:.2} ms ({}){verdict}",
        result.per_second,
        result.p50_ms,
        result.p99_ms,
        counts(background),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tally::Tally;
    use clap::Parser;
    use evenkeel_load::open_loop::RateResult;
    use std::time::Duration;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        arguments: ReplicatedArguments,
    }

    fn plan(flags: &str) -> Result<Plan, String> {
        let parsed = CommandLine::try_parse_from(["replicated"].into_iter().chain(flags.split_whitespace()));
        parsed.map_err(|error| error.to_string())?.arguments.steady.plan().map_err(|error| error.to_string())
    }

    #[test]
    fn the_data_is_ten_times_the_memory_and_bad_flags_are_named() {
        assert_eq!(plan("--steady --memory-mib 64").unwrap().dataset.items, 640 << 10);
        assert!(plan("--rounds 1").is_ok());
        for (flags, named) in [
            ("--ratio 3", "--steady"),
            ("--steady --rounds 1", "--rounds"),
            ("--steady --put-seconds 0", "--put-seconds"),
            ("--steady --rate-seconds 0", "--rate-seconds"),
            ("--steady --put-rate 0", "--put-rate"),
            ("--steady --drive-operations 3000", "--drive-mb"),
            ("--steady --systems mysql", "postgresql"),
            ("--steady --memory-mib 65536 --ratio 100", "--ratio"),
        ] {
            assert!(plan(flags).unwrap_err().contains(named), "{flags}");
        }
    }

    #[test]
    fn a_window_with_too_few_folds_and_a_system_that_failed_are_marked() {
        let window = Window {
            result: Tally::default().measure(Duration::from_secs(1), None),
            cpu_us: 1.0,
            device_operations: Some(0.2),
            device_bytes: None,
        };
        let measurement = Measurement {
            about: String::new(),
            load_seconds: 1.0,
            puts: window.clone(),
            gets: window,
            background: [("flushes".to_owned(), 3), ("folds".to_owned(), 2)].into(),
            memory_peak_bytes: None,
            others: Vec::new(),
            open_loops: vec![OpenLoop {
                kind: Kind::Put,
                offered_per_second: 900,
                result: RateResult { p50_ms: 1.0, p99_ms: 2.0, per_second: 800.0, is_overloaded: true },
                background: [("flushes".to_owned(), 1)].into(),
            }],
        };
        let systems = vec![
            SystemReport { system: OWN.to_owned(), measurement: Some(measurement), failure: None },
            SystemReport { system: "redis".to_owned(), measurement: None, failure: Some("OOM".to_owned()) },
        ];
        let text = Report { plan: plan("--steady").unwrap(), systems }.to_string();
        let overloaded =
            "900 puts per second offered, 800 served: p50 1.00 ms, p99 2.00 ms (1 flushes); OVERLOADED";
        for expected in ["3 flushes, 2 folds; NOT STEADY", "NOT MEASURED", "redis: OOM", overloaded] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
