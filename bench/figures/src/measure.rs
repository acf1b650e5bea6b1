//! The benchmarks behind the published figures, with their settings.

use crate::error::{FiguresError, at};
use crate::runner::Runner;
use evenkeel_load::bursts::BurstReport;
use evenkeel_load::steady::{Measurement, SystemReport};
use serde::Deserialize;
use std::fs;
use std::path::Path;

/// The runs of the headline figures.
pub const RUNS: usize = 3;
/// The default quotas of an Amazon EBS gp3 volume.
pub const VOLUME_OPERATIONS: u32 = 3000;
pub const VOLUME_MB: u32 = 125;
const RATES: &str = "--put-rate 1000,2000,4000,8000,16000 --get-rate 2500,5000,10000,20000,40000";
const VOLUME_RATES: &str = "--put-rate 250,1000,4000 --get-rate 500,1000,2000,4000";
/// The systems that can hold more data than memory, each with its flag and the memory of a server in MiB. PostgreSQL runs out
/// of memory with less.
const SYSTEMS: [(&str, &str, u32); 2] = [("Evenkeel", "evenkeel", 160), ("PostgreSQL", "postgresql", 256)];

/// How much is measured.
#[derive(Clone, Copy)]
pub struct Scale {
    /// The data, as a multiple of a server's memory.
    pub ratio: u32,
    steady: &'static str,
    bursts: &'static str,
    engine: &'static str,
    cost: &'static str,
    /// Whether the puts must include a whole cycle of background work.
    requires_steady_state: bool,
}

impl Scale {
    pub const FULL: Scale = Scale {
        ratio: 10,
        steady: "--put-seconds 80 --get-seconds 6 --rate-seconds 12",
        bursts: "",
        engine: "--ratio 100 --overwrite-seconds 60 --seconds 1",
        cost: "--rounds 3",
        requires_steady_state: true,
    };
    pub const QUICK: Scale = Scale {
        ratio: 1,
        steady: "--put-seconds 1 --get-seconds 0.3",
        bursts: "--seconds 0.2 --rounds 1 --failovers 1",
        engine: "--ratio 4 --overwrite-seconds 1 --seconds 0.1 --rounds 1",
        cost: "--rounds 1 --seconds 0.3",
        requires_steady_state: false,
    };
}

/// One system with more data than memory.
pub struct Steady {
    pub name: &'static str,
    pub memory_mib: u32,
    /// Only the first has open loops.
    pub runs: Vec<Measurement>,
    /// On drives that are limited like cloud volumes.
    pub limited: Measurement,
}

#[derive(Deserialize)]
struct SteadyReport {
    systems: [SystemReport; 1],
}

#[derive(Deserialize)]
pub struct EngineReport {
    pub columns: Vec<String>,
    pub rows: Vec<EngineRow>,
}

#[derive(Deserialize)]
pub struct EngineRow {
    pub name: String,
    /// By column.
    pub values: Vec<Option<f64>>,
}

#[derive(Deserialize)]
pub struct CostReport {
    pub rows: Vec<CostRow>,
}

#[derive(Deserialize)]
pub struct CostRow {
    pub request: String,
    pub servers: String,
    pub cpu_us: f64,
}

pub struct Figures {
    pub version: String,
    pub machine: String,
    pub scale: Scale,
    /// Evenkeel is first.
    pub steady: Vec<Steady>,
    pub bursts: BurstReport,
    pub engine: EngineReport,
    pub cost: CostReport,
}

impl Figures {
    pub fn measure(runner: &Runner, peers: &Path, scale: Scale) -> Result<Figures, FiguresError> {
        let replicated = peers.join("evenkeel-bench-replicated-peers");
        let steady = SYSTEMS.into_iter().map(|system| Steady::measure(runner, &replicated, scale, system));
        let steady = steady.collect::<Result<_, _>>()?;
        let bursts = format!("replicated {}", scale.bursts);
        let bursts = runner.run("bursts", &bursts, Some(&replicated), has_all_systems)?;
        let engine = format!("engine --engines evenkeel,rocksdb --memory-mib 16 {}", scale.engine);
        let engine = runner.run("engine", &engine, Some(&peers.join("evenkeel-bench-peers")), Ok)?;
        let cost =
            format!("cost --only cpu --rows GetItem,GetItem-TLS,PutItem --in-flight 64 {}", scale.cost);
        let cost = runner.run("cost", &cost, None, Ok)?;
        Ok(Figures { version: runner.version()?, machine: machine()?, scale, steady, bursts, engine, cost })
    }
}

impl Steady {
    fn measure(
        runner: &Runner,
        peers: &Path,
        scale: Scale,
        (name, system, memory_mib): (&'static str, &str, u32),
    ) -> Result<Steady, FiguresError> {
        let Scale { ratio, steady, .. } = scale;
        let common = format!(
            "replicated --steady --systems {system} --memory-mib {memory_mib} --ratio {ratio} {steady}"
        );
        let run = |step: &str, flags: &str, requires_steady_state: bool| {
            let check = |report| measurement_of(report, requires_steady_state);
            runner.run(&format!("{system}-{step}"), &format!("{common} {flags}"), Some(peers), check)
        };
        let mut runs = Vec::new();
        for number in 1..=RUNS {
            let rates = if number == 1 { RATES } else { "" };
            runs.push(run(
                &number.to_string(),
                &format!("--all-operations {rates}"),
                scale.requires_steady_state,
            )?);
        }
        // A limited drive may be too slow for a whole cycle of background work. The page says so.
        let volume = format!("--drive-operations {VOLUME_OPERATIONS} --drive-mb {VOLUME_MB} {VOLUME_RATES}");
        Ok(Steady { name, memory_mib, runs, limited: run("limited", &volume, false)? })
    }
}

fn measurement_of(
    SteadyReport { systems: [report] }: SteadyReport,
    requires_steady_state: bool,
) -> Result<Measurement, String> {
    let measurement = report.measurement.ok_or_else(|| report.failure.unwrap_or_default())?;
    if requires_steady_state && !measurement.is_steady() {
        return Err(format!("its puts have left background work undone: {:?}", measurement.background));
    }
    Ok(measurement)
}

fn has_all_systems(report: BurstReport) -> Result<BurstReport, String> {
    match report.phases.iter().find(|phase| phase.rounds.is_empty()) {
        Some(phase) => Err(format!("`{}` has not run, and the output above says why", phase.name)),
        None => Ok(report),
    }
}

/// The CPUs and the kernel.
fn machine() -> Result<String, FiguresError> {
    let read = |file: &str| fs::read_to_string(file).map_err(at(Path::new(file)));
    let (cpus, kernel) = (read("/proc/cpuinfo")?, read("/proc/sys/kernel/osrelease")?);
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or(std::env::consts::ARCH, |(_, name)| name);
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    let version = Vec::from_iter(kernel.split(['.', '-']).take(2)).join(".");
    Ok(format!("{count} CPUs ({model}) and Linux {version}"))
}
