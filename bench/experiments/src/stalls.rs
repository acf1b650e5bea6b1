//! `cargo xtask bench stalls`: write stalls, measured in the two phases of Luo and Carey (PVLDB 13(4)).
//!
//! A closed loop finds the capacity of one node, and open loops below it show whether writes stall. The machine's own
//! stalls delay gets and puts alike, so the tail that only puts have is the node's.

use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, block_on, with_client};
use crate::report::Goal;
use crate::servers::{NodeSettings, Nodes};
use crate::target::{AccessArguments, Address, Protocol, about, items, stop_on_signal};
use clap::{Args, value_parser};
use evenkeel_bench::output::{Output, OutputArguments};
use evenkeel_bench::results::{Percentiles, Results, Setup, Step, write_json};
use evenkeel_bench::run::plan::{IN_FLIGHT_CLOSED, IN_FLIGHT_OPEN, span_or_none};
use evenkeel_bench::run::{Subject, has_success, no_success};
use evenkeel_client_core::{CreateTable, Throughput};
use evenkeel_load::{Arrivals, Dataset, Kind, Pace, Plan, Stage, Workload};
use evenkeel_model::KeyType;
use evenkeel_model::text::duration;
use evenkeel_model::text::size::size;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

const PHASE: &str = "stalls";
const ITEM_BYTES: u32 = 1024;
const PARTITIONS: u64 = 3;
/// The default size of the data, as a multiple of the memtables and the page cache together.
const DATA_TO_MEMORY: u64 = 10;
/// The rates of the open loops, in percent of the capacity.
const LOADS_PERCENT: [u32; 2] = [60, 80];
const TIMEOUT: Duration = Duration::from_secs(5);
/// The targets: put p99.9 to put p50 in the closed loop, and put p99 to get p99 in an open loop.
const TAIL_TO_MEDIAN_MAX: f64 = 10.0;
const PUTS_TO_GETS_MAX: f64 = 2.0;
/// A step must write this multiple of the memtable size, because writes stall only about once per flush.
const WRITTEN_TO_MEMTABLE_MIN: u64 = 2;
/// The disk space of the WAL: from a few segments to the node's default limit.
const WAL_BYTES_MIN: u64 = 512 << 20;
const WAL_BYTES_MAX: u64 = 4 << 30;

/// Arguments of `cargo xtask bench stalls`.
#[derive(Args, Clone, Debug)]
pub struct StallsArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Memory of the memtables. The page cache has the same size.
    #[arg(long, value_name = "MIB", default_value_t = 32, value_parser = value_parser!(u64).range(16..=1024))]
    memtable_mib: u64,
    /// Number of items, of 1 KiB each [default: ten times the memtables and the page cache together].
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(1..=9_000_000_000))]
    items: Option<u64>,
    /// Measurement duration of each of the three steps.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration::parse)]
    duration: Duration,
    /// Warm-up before each step; 0 disables it.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = span_or_none)]
    warm_up: Duration,
    /// Binary that runs the node [default: that of the other experiments].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArguments,
}

/// The results in the format of `bench run`, which `bench compare` reads, and the targets.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    results: Results,
    memtable_bytes: u64,
    aims: Vec<Goal>,
}

/// Starts a node, loads its table, measures, and reports. A missed target is not an error.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if no operation succeeded.
pub fn run(arguments: &StallsArguments, program: &str) -> Result<(), BenchError> {
    arguments.output.check()?;
    let closed = arguments.plan(Pace::Closed, 0);
    closed.check().map_err(|reason| BenchError::Argument { flag: "--duration, --warm-up", reason })?;
    let stop = stop_on_signal()?;
    let (nodes, placement) = arguments.start_node()?;
    let access = AccessArguments {
        cluster: nodes.path("client.toml"),
        zone: None,
        connections: None,
        unsigned: false,
        overwrite: false,
        ca: None,
        peers: PathBuf::new(),
    };
    create_table(&access.cluster, &closed.dataset)?;
    let subject = Subject::new(Address { protocol: Protocol::Quic, authority: None }, access, stop);
    if !subject.put_all(&closed.preload())? {
        return Ok(());
    }
    let mut setup = arguments.setup(&subject, &closed, program);
    setup.about.push(placement);
    // The JSON file is written below, with the targets.
    let mut output = Output::begin(&OutputArguments { json: None, ..arguments.output.clone() }, setup)?;
    let measured = arguments.measure(&subject, &mut output, &closed);
    let is_interrupted = measured.is_err() || subject.is_stopped();
    let report = Report::new(output.end(is_interrupted)?, arguments.memtable_bytes());
    let written = arguments.output.json.iter().try_for_each(|file| write_json(file, &report));
    print!("{report}");
    measured.and(written)?;
    if is_interrupted || has_success(&report.results) { Ok(()) } else { Err(no_success(&report.results)) }
}

impl StallsArguments {
    fn memtable_bytes(&self) -> u64 {
        self.memtable_mib << 20
    }

    fn items(&self) -> u64 {
        self.items.unwrap_or(DATA_TO_MEMORY * 2 * self.memtable_bytes() / u64::from(ITEM_BYTES))
    }

    /// One step and its warm-up. Each step needs its own seed, or it would find its keys in the cache.
    fn plan(&self, pace: Pace, seed: u64) -> Plan {
        let mut stages = vec![
            Stage { lasts: self.warm_up, pace, is_measured: false },
            Stage { lasts: self.duration, pace, is_measured: true },
        ];
        stages.retain(|stage| !stage.lasts.is_zero());
        Plan {
            dataset: Dataset::new(crate::items::TABLE, self.items(), ITEM_BYTES),
            workload: Workload::uniform(&[Kind::Get, Kind::Put]),
            stages,
            arrivals: Arrivals::Poisson,
            in_flight_max: if pace == Pace::Closed { IN_FLIGHT_CLOSED } else { IN_FLIGHT_OPEN },
            threads: 1,
            timeout: TIMEOUT,
            seed,
            start_at: None,
        }
    }

    fn setup(&self, subject: &Subject, closed: &Plan, program: &str) -> Setup {
        let settings = [
            ("memtable-mib", self.memtable_mib.to_string()),
            ("items", self.items().to_string()),
            ("duration", duration::argument(self.duration)),
            ("warm-up", duration::argument(self.warm_up)),
        ];
        Setup {
            target: self.binary.as_ref().map_or(program.to_owned(), |path| path.display().to_string()),
            about: about(&subject.address, &subject.access),
            settings: settings.into_iter().map(|(flag, value)| (flag.to_owned(), value)).collect(),
            stages: closed.stages.clone(),
            program: program.to_owned(),
            ..Setup::default()
        }
    }

    fn check_space(&self, directory: &Path) -> Result<(), BenchError> {
        let data_bytes = self.items() * u64::from(ITEM_BYTES);
        // The formula of docs/sizing.md, except that a trial with little data does not need the whole WAL.
        let wal_bytes = (8 * data_bytes).clamp(WAL_BYTES_MIN, WAL_BYTES_MAX);
        let needed = data_bytes * 10 / 7 + wal_bytes + 2 * self.memtable_bytes();
        match evenkeel_driver::free_bytes(directory) {
            Some(free) if free < needed => {
                let (needed, free) = (size(needed), size(free));
                let reason = format!(
                    "the run needs {needed} of disk space, but {free} are free; name another directory, or lower \
                     --memtable-mib or --items"
                );
                Err(BenchError::Argument { flag: "--data", reason })
            }
            _ => Ok(()),
        }
    }

    /// Starts the node on one CPU and moves this thread to another. Also returns a description of that.
    fn start_node(&self) -> Result<(Nodes, String), BenchError> {
        let binary = self.binary.clone().unwrap_or_else(crate::binary::evenkeel);
        let binary =
            binary.canonicalize().map_err(|source| BenchError::File { path: binary.clone(), source })?;
        let directory = self.data.create()?;
        self.check_space(directory.path())?;
        let cpus = evenkeel_driver::processors();
        let (&load_cpu, &node_cpu) = cpus.first().zip(cpus.last()).ok_or("no CPU is known").phase(PHASE)?;
        let bytes = self.memtable_bytes();
        let storage = format!("memtable_bytes_max = {bytes}\npage_cache_bytes = {bytes}");
        let settings = NodeSettings { count: 1, node: String::new(), storage, is_encrypted: false };
        pin(node_cpu).phase(PHASE)?;
        let nodes = block_on(Nodes::start(&binary, directory, &settings, |_, _| Ok(())))?;
        pin(load_cpu).phase(PHASE)?;
        let placement = if node_cpu == load_cpu {
            "ONE CPU: the node and the load generator delay each other".to_owned()
        } else {
            format!("node on CPU {node_cpu}, load generator on CPU {load_cpu}")
        };
        Ok((nodes, placement))
    }

    /// Runs the closed loop and then the open loops. Each drains before the next.
    fn measure(&self, subject: &Subject, output: &mut Output, closed: &Plan) -> Result<(), BenchError> {
        let mut loads = Sequence { subject, output, stages: 0, elapsed: Duration::ZERO };
        let capacity = loads.run(closed)? as f64 / self.duration.as_secs_f64();
        if capacity == 0.0 {
            return Ok(());
        }
        let plans = LOADS_PERCENT.map(|percent| {
            self.plan(Pace::fixed((capacity * f64::from(percent) / 100.0).ceil()), percent.into())
        });
        for plan in &plans {
            loads.output.add_stages(&plan.stages);
        }
        for plan in &plans {
            if !subject.is_stopped() {
                loads.run(plan)?;
            }
        }
        Ok(())
    }
}

/// Loads that are reported as one.
struct Sequence<'a> {
    subject: &'a Subject,
    output: &'a mut Output,
    /// The stages and the time of the loads so far.
    stages: usize,
    elapsed: Duration,
}

impl Sequence<'_> {
    /// Runs the next load. Returns the successes of its measured stage.
    fn run(&mut self, plan: &Plan) -> Result<u64, BenchError> {
        let (subject, offset) = (self.subject, self.elapsed);
        let mut successes = 0;
        subject.measure(plan, |mut interval| {
            if plan.stages[interval.stage].is_measured {
                successes += interval.latencies.values().map(|all| all.service_ns.len()).sum::<u64>();
            }
            interval.stage += self.stages;
            interval.from += offset;
            interval.until += offset;
            self.elapsed = self.elapsed.max(interval.until);
            self.output.take(interval)
        })?;
        self.stages += plan.stages.len();
        Ok(successes)
    }
}

/// Pins this thread, and the threads and processes that it starts later, to one of the process's CPUs.
#[expect(unsafe_code, reason = "std cannot set a thread's affinity")]
fn pin(cpu: usize) -> io::Result<()> {
    // SAFETY: all-zero bytes are a valid `cpu_set_t`, a set of bits.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the set is initialised, and the index is bounds-checked.
    unsafe { libc::CPU_SET(cpu, &mut set) };
    // SAFETY: the pointer is to a live set of the size given; thread 0 is the caller.
    let status = unsafe { libc::sched_setaffinity(0, size_of_val(&set), &raw const set) };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Creates the table ahead of the preload, which would give it a single partition.
fn create_table(client_file: &Path, dataset: &Dataset) -> Result<(), BenchError> {
    let keys = ((items::PARTITION, KeyType::S), Some((items::SORT, KeyType::S)));
    // A new table gets a partition for each 1,000 write units. The node does not throttle.
    let throughput = Some(Throughput { read_units: 1, write_units: 1000 * PARTITIONS });
    let table = CreateTable { throughput, ..CreateTable::with_keys(&dataset.table, keys.0, keys.1) };
    let config = crate::native::config(client_file)?;
    with_client(&config, async |client| crate::tables::create_one(client, table).await)
}

/// The names of the steps, in order.
fn labels() -> impl Iterator<Item = String> {
    let open = LOADS_PERCENT.map(|percent| format!("{percent} % of capacity"));
    ["closed loop".to_owned()].into_iter().chain(open)
}

/// A step's target. Any failure misses it, because percentiles that are all the timeout would have a good ratio.
fn goal(label: &str, step: &Step) -> Option<Goal> {
    let puts = step.operations.get(&Kind::Put)?.intended;
    let (ratio, measured, max) = if step.asked_per_second.is_some() {
        let gets = step.operations.get(&Kind::Get)?.intended;
        ("put p99 / get p99", puts.p99_us / gets.p99_us, PUTS_TO_GETS_MAX)
    } else {
        ("put p99.9 / put p50", puts.p999_us / puts.p50_us, TAIL_TO_MEDIAN_MAX)
    };
    let problems = step.problems();
    let note = problems.as_ref().map_or(String::new(), |problems| format!(" ({problems})"));
    let mut goal = Goal::at_most(format!("{label}{note}: {ratio}, at most"), measured, max);
    goal.met &= problems.is_none();
    Some(goal)
}

impl Report {
    fn new(results: Results, memtable_bytes: u64) -> Report {
        let aims = labels().zip(&results.steps).filter_map(|(label, step)| goal(&label, step)).collect();
        Report { results, memtable_bytes, aims }
    }

    fn is_steady(&self, step: &Step) -> bool {
        let puts = step.operations.get(&Kind::Put).map_or(0, |figures| figures.successes);
        puts * u64::from(ITEM_BYTES) >= WRITTEN_TO_MEMTABLE_MIN * self.memtable_bytes
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nlatencies in us   per second    put p50    put p99  put p99.9    get p99     failed")?;
        for (label, step) in labels().zip(&self.results.steps) {
            let per_second: f64 = step.operations.values().map(|figures| figures.per_second).sum();
            let latency = |kind: Kind, percentile: fn(Percentiles) -> f64| match step.operations.get(&kind) {
                Some(figures) => figures.latency(percentile(figures.intended)),
                None => "-".to_owned(),
            };
            let (failed, scheduled) = step.errors();
            write!(
                f,
                "{label:<17} {per_second:>10.0} {:>10} {:>10} {:>10} {:>10} {failed:>10}",
                latency(Kind::Put, |times| times.p50_us),
                latency(Kind::Put, |times| times.p99_us),
                latency(Kind::Put, |times| times.p999_us),
                latency(Kind::Get, |times| times.p99_us),
            )?;
            if failed > 0 {
                write!(f, " ({:.1} %)", 100.0 * failed as f64 / scheduled as f64)?;
            }
            writeln!(f, "{}", if step.is_overloaded { "  OVERLOADED" } else { "" })?;
        }
        self.aims.iter().try_for_each(|aim| writeln!(f, "{aim}"))?;
        if !self.results.steps.iter().all(|step| self.is_steady(step)) {
            writeln!(f, "NOT STEADY: a step wrote too little for several flushes; raise --duration")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_load::Interval;

    /// A step of 900 gets and puts of 1 ms each, and 100 puts of `slow_ms`.
    fn interval(slow_ms: u64) -> Interval {
        let mut total = Interval::new(0, Duration::ZERO);
        for (kind, count, ms) in [(Kind::Get, 900, 1), (Kind::Put, 900, 1), (Kind::Put, 100, slow_ms)] {
            let latency = Duration::from_millis(ms);
            (0..count).for_each(|_| total.end(kind, latency, latency, Ok(())));
        }
        total
    }

    #[test]
    fn each_loop_has_its_target_and_a_failure_misses_it() {
        let met = |total: &Interval| {
            [None, Some(100.0)].map(|rate| goal("step", &Step::new(rate, total)).unwrap().met)
        };
        assert_eq!(met(&interval(1)), [true, true]);
        assert_eq!(met(&interval(5)), [true, false]);
        assert_eq!(met(&interval(50)), [false, false]);
        let mut skipped = interval(1);
        skipped.skip(Kind::Put, Duration::from_millis(1));
        assert_eq!(met(&skipped), [false, false]);
    }
}
