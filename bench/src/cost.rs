//! `evenkeel bench cost`: the work that servers do per request.
//!
//! Counts come from a cluster with a preloaded library, and CPU time from a second cluster without it.

mod cluster;
mod flushes;
mod instructions;
mod meter;
mod operations;
mod probe;
mod report;

pub use instructions::serve_waves;

use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, block_on, check_span, temporary_directory, write_report};
use crate::results;
use clap::{Args, ValueEnum, value_parser};
use cluster::{Cluster, Storage};
use evenkeel_host::join;
use evenkeel_model::cold::SortedSet;
use meter::{Load, Meter};
use probe::Probe;
use report::{Metric, Report, Sample};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PHASE: &str = "cost";
/// Requests per round of counting, unless that takes more than `WAVES_MAX` waves.
const ROUND_REQUESTS: u32 = 16_384;
const WAVES_MAX: u32 = 1024;
/// A quick round has this many times fewer waves.
const QUICK_DIVISOR: u32 = 4;
const QUICK_ROUNDS: u32 = 3;
const QUICK_SECONDS: f64 = 0.1;

/// Arguments of `evenkeel bench cost`.
#[derive(Args, Clone, Debug)]
pub struct CostArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Requests to measure, separated by commas [default: all].
    #[arg(long, value_name = "NAMES", value_delimiter = ',', ignore_case = true)]
    rows: Vec<Request>,
    /// Numbers of requests in flight, separated by commas. With --instructions, the default is 1,32 and the limit 256.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', default_value = "1,64")]
    #[arg(default_values_if("instructions", "true", ["1", "32"]))]
    #[arg(value_parser = value_parser!(u32).range(1..=1024))]
    in_flight: Vec<u32>,
    /// Measure only the counts, or only CPU time.
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
    /// Take the counts in a closed loop instead of in waves. Batches are then smaller, and vary with the machine's load.
    #[arg(long)]
    closed_loop: bool,
    /// Binary that runs the servers [default: this one].
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
    /// Also measure this binary's servers, in alternating rounds, and print the ratios.
    #[arg(long, value_name = "FILE")]
    pub(crate) against: Option<PathBuf>,
    /// Encrypt the nodes' disks. The servers of --against stay unencrypted, so the ratios show the cost.
    #[arg(long)]
    encrypt: bool,
    /// Give the nodes little memory, so that most gets read a page and puts include flushes.
    #[arg(long)]
    cold: bool,
    /// Partitions of the table of flat items [default: one per node; with --instructions one].
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(1..=64))]
    partitions: Option<u64>,
    /// Number of rounds; medians are reported.
    #[arg(long, value_name = "ROUNDS", default_value_t = 7)]
    rounds: u32,
    /// Duration of each closed-loop round.
    #[arg(long, value_name = "SECONDS", default_value_t = 0.4)]
    seconds: f64,
    /// Run three short rounds.
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    quick: bool,
    /// Print JSON instead of a table, or also write it to FILE.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<Option<PathBuf>>,
    #[command(flatten)]
    flushes: flushes::FlushArguments,
    #[command(flatten)]
    instructions: instructions::InstructionArguments,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Request {
    /// A consistent read with the native client.
    Get,
    /// A write with the native client.
    Put,
    /// A consistent read through a router.
    #[value(name = "GetItem")]
    GetItem,
    /// A write through a router.
    #[value(name = "PutItem")]
    PutItem,
    /// GetItem with TLS and verified signatures.
    #[value(name = "GetItem-TLS")]
    SecureGetItem,
    /// PutItem of a nested item, as all following requests use.
    #[value(name = "PutItem-nested")]
    PutNested,
    /// PutItem with a KEYS_ONLY stream.
    #[value(name = "PutItem-keys")]
    PutKeysOnly,
    /// PutItem with a NEW_IMAGE stream.
    #[value(name = "PutItem-image")]
    PutNewImage,
    /// PutItem with a global index of all attributes.
    #[value(name = "PutItem-index")]
    PutIndexed,
    /// A transaction of two puts.
    #[value(name = "TransactWriteItems")]
    Transaction,
    /// A query of 100 items.
    #[value(name = "Query")]
    Query,
    /// The same with Select=COUNT.
    #[value(name = "Query-count")]
    Count,
    /// The same with a projection of two attributes.
    #[value(name = "Query-projection")]
    Projection,
    /// A batch of 100 gets.
    #[value(name = "BatchGetItem")]
    BatchGet,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no value is skipped").get_name())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Part {
    Counts,
    Cpu,
}

#[derive(Clone, Copy)]
struct Case {
    request: Request,
    in_flight: u32,
}

/// A validated run.
struct Plan<'a> {
    data: Option<&'a Path>,
    cases: Vec<Case>,
    rounds: u32,
    round_duration: Duration,
    counts_in_waves: bool,
    wave_divisor: u32,
}

/// One binary and its results so far.
struct Side {
    program: PathBuf,
    storage: Storage,
    /// The rounds of each case.
    rounds: Vec<Vec<Sample>>,
}

/// Runs it and prints the report. Progress goes to stderr.
pub fn run(arguments: &CostArguments) -> Result<(), BenchError> {
    let plan = Plan::new(arguments)?;
    arguments.json_file().map(results::check).transpose()?;
    let binary = arguments.binary.clone().map_or_else(std::env::current_exe, Ok).phase(PHASE)?;
    let mut sides = Vec::new();
    for path in [&binary].into_iter().chain(&arguments.against) {
        let program =
            path.canonicalize().map_err(|source| BenchError::File { path: path.clone(), source })?;
        let storage = Storage {
            is_encrypted: arguments.encrypt && sides.is_empty(),
            is_cold: arguments.cold,
            partitions: arguments.partitions,
        };
        sides.push(Side { program, storage, rounds: vec![Vec::new(); plan.cases.len()] });
    }
    if arguments.flushes.flushes {
        return arguments.print(&flushes::measure(arguments, &sides, plan.rounds)?);
    }
    if arguments.instructions.instructions {
        return instructions::run(arguments, &sides[0].program);
    }
    // Each HTTP request in flight has its own connection.
    evenkeel_driver::raise_limits();
    let mut metrics = Vec::new();
    if arguments.only != Some(Part::Cpu) {
        sides.iter_mut().try_for_each(|side| plan.count(side))?;
        metrics.extend(
            probe::COUNTERS
                .into_iter()
                .chain(cluster::EXPORTED.map(|(metric, _)| metric))
                .chain([Metric::Lookups]),
        );
    }
    if arguments.only != Some(Part::Counts) {
        plan.time(&mut sides)?;
        metrics.push(Metric::CpuUs);
    }
    let mut report = Report { binary, against: arguments.against.clone(), metrics, rows: Vec::new() };
    for (index, case) in plan.cases.iter().enumerate() {
        report.add(*case, &sides[0].rounds[index], sides.get(1).map(|side| &side.rounds[index][..]));
    }
    arguments.print(&report)
}

impl CostArguments {
    fn json_file(&self) -> Option<&Path> {
        self.json.as_ref().and_then(Option::as_deref)
    }

    fn print(&self, report: &(impl fmt::Display + serde::Serialize)) -> Result<(), BenchError> {
        match self.json {
            Some(None) => println!("{}", crate::harness::report_json(report)?),
            _ => print!("{report}"),
        }
        write_report(self.json_file(), report)
    }
}

impl Plan<'_> {
    fn new(arguments: &CostArguments) -> Result<Plan<'_>, BenchError> {
        let CostArguments { data, rows, in_flight, rounds, seconds, quick, .. } = arguments;
        let (rounds, seconds) = if *quick { (QUICK_ROUNDS, QUICK_SECONDS) } else { (*rounds, *seconds) };
        check_span(seconds, rounds)?;
        let requests = if rows.is_empty() { Request::value_variants() } else { rows };
        let cases = |&request| in_flight.iter().map(move |&in_flight| Case { request, in_flight });
        let cases = requests.iter().flat_map(cases).collect();
        Ok(Plan {
            data: data.parent.as_deref(),
            cases,
            rounds,
            round_duration: Duration::from_secs_f64(seconds),
            counts_in_waves: !arguments.closed_loop,
            wave_divisor: if *quick { QUICK_DIVISOR } else { 1 },
        })
    }

    fn start(&self, program: &Path, storage: Storage, probe: Option<Probe>) -> Result<Cluster, BenchError> {
        let directory = temporary_directory(self.data)?;
        eprintln!("starting {} in {}", program.display(), directory.path().display());
        let cluster = Cluster::start(program, storage, directory, probe)?;
        for table in self.cases.iter().filter_map(|case| case.request.table()).collect::<SortedSet<_>>() {
            crate::harness::with_client(&cluster.table.config, async |client| {
                table.create(client, cluster.plain_router.1).await
            })?;
        }
        Ok(cluster)
    }

    /// Takes the counts of one binary.
    fn count(&self, Side { program, storage, rounds }: &mut Side) -> Result<(), BenchError> {
        let probe =
            Probe::new(program).map_err(|source| BenchError::File { path: program.clone(), source })?;
        let cluster = self.start(program, *storage, Some(probe))?;
        block_on(async {
            let meter = Meter::new(&cluster).await?;
            // The nodes' metrics are too slow to read for each round, so they are read once per case.
            let mut last = (cluster.exported().await, Instant::now());
            let mut increases = async || {
                let (before, since) =
                    std::mem::replace(&mut last, (cluster.exported().await, Instant::now()));
                (
                    meter::combine(&last.0, &before, |after, before| after - before),
                    since.elapsed().as_secs_f64(),
                )
            };
            let (idle, idle_seconds) = increases().await;
            for (case, rounds) in self.cases.iter().zip(rounds) {
                eprintln!("counting: {}, {} in flight", case.request, case.in_flight);
                let waves = (ROUND_REQUESTS / case.in_flight).min(WAVES_MAX) / self.wave_divisor;
                let load = if self.counts_in_waves {
                    Load::Waves(waves.div_ceil(case.request.weight()))
                } else {
                    Load::ClosedLoop(self.round_duration)
                };
                let mut workers = meter.connect(*case).await?;
                for _ in 0..self.rounds {
                    rounds.push(meter.round(&mut workers, load).await?);
                }
                let (totals, seconds) = increases().await;
                let per_request = |total: f64, idle: f64| {
                    (total - idle * seconds / idle_seconds).max(0.0) / workers.sent as f64
                };
                rounds[0].extend(meter::combine(&totals, &idle, per_request));
            }
            Ok(())
        })
    }

    /// Measures CPU time. The binaries take turns, so that machine drift affects them alike.
    fn time(&self, sides: &mut [Side]) -> Result<(), BenchError> {
        let clusters = sides
            .iter()
            .map(|side| self.start(&side.program, side.storage, None))
            .collect::<Result<Vec<_>, _>>()?;
        block_on(async {
            let meters = join::try_all(clusters.iter().map(Meter::new)).await?;
            for (index, case) in self.cases.iter().enumerate() {
                let mut workers = join::try_all(meters.iter().map(|meter| meter.connect(*case))).await?;
                eprintln!("timing: {}, {} in flight", case.request, case.in_flight);
                for round in 0..self.rounds as usize {
                    for side in (0..meters.len()).map(|turn| (round + turn) % meters.len()) {
                        let load = Load::ClosedLoop(self.round_duration);
                        sides[side].rounds[index].push(meters[side].round(&mut workers[side], load).await?);
                    }
                }
            }
            Ok(())
        })
    }
}
