//! `evenkeel bench cost --instructions`: instructions and simulated cache misses per item, counted by callgrind.
//!
//! Timings vary by more than most optimisations gain, but these counts repeat. The table is loaded at full speed, and the
//! nodes are then restarted under callgrind, on a slow clock. Periodic work then falls into few rounds, and the
//! lowest round has none.

mod callgrind;
mod interruption;
mod report;
mod slow_clock;
mod waves;

pub use waves::serve as serve_waves;

use super::cluster::{COLD_MEMORY, ENFORCE, STORAGE_LIMITS, WARM_MEMORY, create_user};
use super::{CostArguments, PHASE};
use crate::error::{BenchError, InPhase};
use crate::harness::{block_on, temporary_directory, with_client};
use crate::program::READY_TIMEOUT;
use crate::servers::{NodeSettings, Nodes};
use crate::target::items::{PARTITION, SORT};
use crate::templates::ITEM_BYTES;
use crate::{items, native, tables};
use callgrind::{Profile, Profiler};
use clap::{Args, ValueEnum};
use evenkeel_authentication::AccessKey;
use evenkeel_client_core::{ClientConfig, CreateTable};
use evenkeel_load::{Dataset, Kind};
use evenkeel_model::KeyType;
use evenkeel_model::catalogue::Throughput;
use evenkeel_model::cold::SortedMap;
use interruption::Interruption;
use report::{Label, Report, Role, Setup};
use serde::{Deserialize, Serialize};
use slow_clock::{COUNTING_SLOWDOWN, STARTUP_SLOWDOWN, SlowClock};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{available_parallelism, sleep};
use std::time::{Duration, Instant};
use waves::{Destination, GROUP_ITEMS, Generator, Load};

const IN_FLIGHT_MAX: u32 = 256;
/// Enough for each request of a wave to have items of its own.
const WARM_ITEMS: u64 = (IN_FLIGHT_MAX * GROUP_ITEMS) as u64;
/// Ten times the memory of [`COLD_MEMORY`].
const COLD_ITEMS: u64 = 10 * (17 << 20) / ITEM_BYTES as u64;
/// The overwrites from the start of one fold to that of the next.
const FOLD_OVERWRITES: u32 = (COLD_ITEMS * 3 / 8) as u32;
const ROUNDS: usize = 4;
/// A client spreads its look-ups over three nodes in a cycle of this length. A round has whole cycles.
const LOOKUP_CYCLE: u32 = 144;
/// The slower follower has handled the last wave within this time.
const DRAIN: Duration = Duration::from_millis(200);
/// This long after an election, all connections are up and the metadata servers know the leader.
const SETTLING: Duration = Duration::from_secs(2);
/// A node takes a change of its clock's rate for a pause. It trusts its leases again after this time on that clock.
const RECALIBRATION: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// valgrind blocks all threads while one waits in io_uring, and hides the CPU's invariant clock, without which a read asks
/// the followers. Everything looks like a stall there, and would be logged.
const NODE_VARIABLES: [(&str, &str); 3] = [
    ("EVENKEEL__NODE__IO_BACKEND", "portable"),
    ("EVENKEEL__NODE__LEASE", "trust"),
    ("EVENKEEL__NODE__STALL_THRESHOLD_MICROSECONDS", "0"),
];
const SERVERS: [&str; 4] = ["node-1", "node-2", "node-3", "router"];
const ROUTER_SETTINGS: &str = "admission.throttle = false\nhttp.slow_request_milliseconds = 60000";

#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Instructions")]
pub struct InstructionArguments {
    /// Instead, count instructions and simulated cache misses per item. Needs valgrind.
    #[arg(long)]
    #[arg(conflicts_with_all = ["rows", "only", "closed_loop", "cold", "against", "rounds", "seconds", "quick", "FlushArguments"])]
    pub(super) instructions: bool,
    /// Cases to count, separated by commas [default: all].
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "instructions")]
    cases: Vec<Case>,
    /// Interfaces to use, separated by commas [default: both].
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "instructions")]
    interfaces: Vec<Interface>,
    /// The JSON of an earlier run. Prints the ratios to it, and the functions that have changed most.
    #[arg(long, value_name = "FILE", requires = "instructions")]
    since: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Case {
    /// A consistent read.
    Get,
    /// An unconditional write.
    Put,
    /// A conditional update of one attribute.
    Update,
    /// A query of 25 items.
    Query,
    /// A scan of 25 items.
    Scan,
    /// A batch of 25 puts.
    Batch,
    /// A transaction of two puts.
    Transaction,
    /// A get with ten times the memory in data.
    ColdGet,
    /// A put likewise, with its flushes and folds. Only with the first interface and the highest --in-flight.
    ColdPut,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Interface {
    /// Signed requests through a router.
    Http,
    /// The native client of this program, also with --binary.
    Native,
}

impl Case {
    fn kind(self) -> Kind {
        match self {
            Case::Get | Case::ColdGet => Kind::Get,
            Case::Put | Case::ColdPut => Kind::Put,
            Case::Update => Kind::Update,
            Case::Query => Kind::Query,
            Case::Scan => Kind::Scan,
            Case::Batch => Kind::BatchPut,
            Case::Transaction => Kind::Transaction,
        }
    }

    /// Waves need more requests, because their batches vary.
    fn round_requests(self, in_flight: u32) -> u32 {
        let wave_cycles = match self {
            Case::Get | Case::ColdGet => 8,
            Case::Put | Case::ColdPut | Case::Update | Case::Batch | Case::Transaction => 4,
            Case::Query | Case::Scan => 2,
        };
        let lookups_per_request = match self {
            Case::Query | Case::Scan => 1,
            _ => waves::items_per_request(self.kind()),
        };
        let cycles = if in_flight == 1 { 1 } else { wave_cycles };
        (cycles * LOOKUP_CYCLE).div_ceil(lookups_per_request)
    }

    fn is_cold(self) -> bool {
        matches!(self, Case::ColdGet | Case::ColdPut)
    }
}

/// Three nodes and a router under callgrind, with a loaded table.
struct Testbed<'a> {
    /// The nodes in the order of their ids, and then the router.
    profilers: Vec<Profiler>,
    has_one_partition: bool,
    trusts_leases: bool,
    dataset: Dataset,
    router_url: String,
    access_key: AccessKey,
    clock: SlowClock,
    interruption: &'a Interruption,
    /// Last, because it owns the directory.
    nodes: Nodes,
}

fn chosen_or_all<T: ValueEnum>(chosen: &[T]) -> &[T] {
    if chosen.is_empty() { T::value_variants() } else { chosen }
}

/// Counts the chosen cases and prints the report. If a case fails, those before it are still printed.
pub(super) fn run(arguments: &CostArguments, program: &Path) -> Result<(), BenchError> {
    if arguments.in_flight.iter().any(|&in_flight| in_flight > IN_FLIGHT_MAX) {
        let reason = format!("with --instructions, the limit is {IN_FLIGHT_MAX}");
        return Err(BenchError::Argument { flag: "--in-flight", reason });
    }
    let setup = Setup {
        cpus: available_parallelism().phase(PHASE)?.get(),
        partitions: arguments.partitions.unwrap_or(1),
        is_encrypted: arguments.encrypt,
    };
    let since = arguments.instructions.since.as_deref();
    let mut report = Report::new(program, callgrind::version()?, setup, since)?;
    let interruption = Interruption::watch()?;
    let outcome = measure(arguments, program, &interruption, &mut report);
    if !report.is_empty() {
        arguments.print(&report)?;
    }
    // Ctrl-C also ends the load generator, whose failure is then no news.
    interruption.check().and(outcome)
}

fn measure(
    arguments: &CostArguments,
    program: &Path,
    interruption: &Interruption,
    report: &mut Report,
) -> Result<(), BenchError> {
    let InstructionArguments { cases, interfaces, .. } = &arguments.instructions;
    let widest = arguments.in_flight.iter().copied().max().unwrap_or(1);
    for is_cold in [false, true] {
        let cases = Vec::from_iter(chosen_or_all(cases).iter().filter(|case| case.is_cold() == is_cold));
        if cases.is_empty() {
            continue;
        }
        let mut testbed = Testbed::start(arguments, program, is_cold, interruption)?;
        for &case in cases {
            // A cold put takes long, and only the nodes' work differs from that of a put.
            let interface_count = if case == Case::ColdPut { 1 } else { usize::MAX };
            for &interface in chosen_or_all(interfaces).iter().take(interface_count) {
                let is_measured = |in_flight: &&u32| case != Case::ColdPut || **in_flight == widest;
                for &in_flight in arguments.in_flight.iter().filter(is_measured) {
                    let label = Label { case, interface, in_flight };
                    eprintln!("counting: {label}");
                    let counts = testbed.count(label).map_err(|error| testbed.explain(error))?;
                    report.add(label, counts);
                }
            }
        }
    }
    Ok(())
}

impl<'a> Testbed<'a> {
    fn start(
        arguments: &CostArguments,
        program: &Path,
        is_cold: bool,
        interruption: &'a Interruption,
    ) -> Result<Testbed<'a>, BenchError> {
        let directory = temporary_directory(arguments.data.parent.as_deref())?;
        eprintln!("starting {} in {}", program.display(), directory.path().display());
        let (memory, item_count) =
            if is_cold { (COLD_MEMORY, COLD_ITEMS) } else { (WARM_MEMORY, WARM_ITEMS) };
        let storage = format!("{STORAGE_LIMITS}{memory}");
        let settings =
            NodeSettings { count: 3, node: String::new(), storage, is_encrypted: arguments.encrypt };
        let mut nodes = block_on(Nodes::start(program, directory, &settings, |_, _| Ok(())))?;
        let config = native::config(&nodes.path("client.toml"))?;
        let dataset =
            Dataset { group: GROUP_ITEMS, ..Dataset::new(items::TABLE, item_count, ITEM_BYTES as u32) };
        fill(&nodes, &config, &dataset, arguments.partitions.unwrap_or(1))?;
        if is_cold {
            overwrite(&nodes, &dataset)?;
        }
        let access_key = create_user(&nodes, &config)?;
        let has_one_partition = partition_count(&config, &dataset.table)? == 1;

        interruption.check()?;
        let (directory, clock) = (nodes.path(""), SlowClock::start().phase(PHASE)?);
        block_on(nodes.restart(program, &|name| {
            let mut command = clock.apply(callgrind::command(program, &directory.join(name)));
            command.envs(NODE_VARIABLES);
            command
        }))?;
        let file = nodes.files.router("router.toml", &[ROUTER_SETTINGS, ENFORCE])?;
        let command = clock.apply(callgrind::command(program, &directory.join("router")));
        let router_url = nodes.launcher.spawn("router", command, "router", &file)?.ready(READY_TIMEOUT)?;
        let attach = |(name, pid)| Profiler::attach(directory.join(name), pid);
        let profilers = SERVERS.into_iter().zip(nodes.pids()).map(attach).collect();
        let testbed = Testbed {
            profilers,
            has_one_partition,
            trusts_leases: false,
            dataset,
            router_url,
            access_key,
            clock,
            interruption,
            nodes,
        };
        // On the slower clock, this would take minutes.
        testbed.read_for(SETTLING * STARTUP_SLOWDOWN)?;
        testbed.clock.begin_counting().phase(PHASE)?;
        Ok(testbed)
    }

    /// Reads from all partitions now and then, for this long after the first success.
    fn read_for(&self, duration: Duration) -> Result<(), BenchError> {
        let in_flight = if self.has_one_partition { 1 } else { IN_FLIGHT_MAX };
        let (mut reader, _) =
            self.start_generator(Label { case: Case::Get, interface: Interface::Http, in_flight })?;
        self.interruption.send(&mut reader, 1)?;
        let deadline = Instant::now() + duration;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL);
            self.interruption.send(&mut reader, 1)?;
        }
        Ok(())
    }

    /// The work per item of each role in each round, lowest first.
    fn count(&mut self, label: Label) -> Result<SortedMap<Role, Vec<Profile>>, BenchError> {
        let Label { case, in_flight, .. } = label;
        if !self.trusts_leases && !matches!(case.kind(), Kind::Put | Kind::BatchPut) {
            // A leader compares its clocks when it serves a read. Until they agree, it asks its followers before each.
            self.read_for(RECALIBRATION * COUNTING_SLOWDOWN)?;
            self.trusts_leases = true;
        }
        let wave_items = in_flight * waves::items_per_request(case.kind());
        let round_waves = case.round_requests(in_flight).div_ceil(in_flight);
        let (rounds, waves) = match case {
            Case::ColdPut => (1, FOLD_OVERWRITES.div_ceil(wave_items)),
            _ => (ROUNDS, round_waves),
        };
        let (mut generator, mut client) = self.start_generator(label)?;
        // Buffers, caches and the path's MTU settle, and callgrind translates the code.
        self.interruption.send(&mut generator, round_waves)?;

        let (nodes, [router]) = self.profilers.split_at_mut(3) else { unreachable!("there is one router") };
        let mut profilers = Vec::from_iter(nodes.iter_mut().chain([client.as_mut().unwrap_or(router)]));
        sleep(DRAIN);
        callgrind::dump(&mut profilers)?;
        let per_item = 1.0 / f64::from(waves * wave_items);
        let mut rounds_by_process = vec![Vec::new(); profilers.len()];
        for _ in 0..rounds {
            self.interruption.send(&mut generator, waves)?;
            sleep(DRAIN);
            for (rounds, total) in rounds_by_process.iter_mut().zip(callgrind::dump(&mut profilers)?) {
                rounds.push(Profile::sum(&[total], per_item));
            }
        }
        // Each process has its periodic work in other rounds, so they are ranked before they are summed.
        for rounds in &mut rounds_by_process {
            Profile::sort(rounds);
        }
        let mut counts: SortedMap<Role, Vec<Profile>> = SortedMap::new();
        for rank in 0..rounds {
            let profiles = Vec::from_iter(rounds_by_process.iter().map(|rounds| rounds[rank].clone()));
            for (role, profile) in by_role(profiles, self.has_one_partition, label) {
                counts.entry(role).or_default().push(profile);
            }
        }
        Ok(counts)
    }

    /// Replaces an error with the exit of a server, which is then its cause.
    fn explain(&mut self, error: BenchError) -> BenchError {
        let exit = SERVERS.into_iter().find_map(|name| self.nodes.launcher.reap(name));
        exit.map_or(error, |reason| BenchError::Phase { phase: PHASE, reason })
    }

    /// Also returns the profiler of a native client.
    fn start_generator(&self, label: Label) -> Result<(Generator, Option<Profiler>), BenchError> {
        let Label { case, interface, in_flight } = label;
        let own = std::env::current_exe().phase(PHASE)?;
        let load = |destination| Load {
            destination,
            dataset: self.dataset.clone(),
            kind: case.kind(),
            in_flight,
            first_request: 0,
        };
        match interface {
            Interface::Http => {
                // Its signatures carry the time.
                let mut command = self.clock.apply(Command::new(own));
                command.env("AWS_ACCESS_KEY_ID", &self.access_key.id);
                command.env("AWS_SECRET_ACCESS_KEY", self.access_key.secret.as_str());
                command.env("AWS_REGION", "us-east-1").env_remove("AWS_SESSION_TOKEN");
                Ok((Generator::start(command, &load(Destination::Router(self.router_url.clone())))?, None))
            }
            Interface::Native => {
                let prefix = self.nodes.path("client");
                let load = load(Destination::Cluster(self.nodes.path("client.toml")));
                let generator = Generator::start(self.clock.apply(callgrind::command(&own, &prefix)), &load)?;
                let profiler = Profiler::attach(prefix, generator.pid());
                Ok((generator, Some(profiler)))
            }
        }
    }
}

fn partition_count(config: &ClientConfig, table: &str) -> Result<usize, BenchError> {
    let partitions = with_client(config, async |client| client.admin().partitions().await.phase(PHASE))?;
    Ok(partitions.iter().filter(|partition| partition.table == table).count())
}

fn fill(nodes: &Nodes, config: &ClientConfig, dataset: &Dataset, partitions: u64) -> Result<(), BenchError> {
    const IN_FLIGHT: u32 = 4;
    // A new table gets a partition for each 1,000 write units.
    let throughput = Some(Throughput { read_units: 1, write_units: 1000 * partitions });
    let table = CreateTable::with_keys(&dataset.table, (PARTITION, KeyType::S), Some((SORT, KeyType::S)));
    with_client(config, async |client| {
        tables::create_one(client, CreateTable { throughput, ..table }).await?;
        let (driver, order) = nodes.driver(dataset, ITEM_BYTES as u32, IN_FLIGHT).await?;
        driver.load(order, GROUP_ITEMS as usize).await.phase("load")
    })
}

/// Overwrites random items until the table has runs and a fold in progress, as after a long time of writes.
fn overwrite(nodes: &Nodes, dataset: &Dataset) -> Result<(), BenchError> {
    const IN_FLIGHT: u32 = 64;
    let load = Load {
        destination: Destination::Cluster(nodes.path("client.toml")),
        dataset: dataset.clone(),
        kind: Kind::Put,
        in_flight: IN_FLIGHT,
        // Beyond those of the cases, which would otherwise find all their items in the runs.
        first_request: 1 << 30,
    };
    let command = Command::new(std::env::current_exe().phase(PHASE)?);
    Generator::start(command, &load)?.run(FOLD_OVERWRITES / IN_FLIGHT)
}

/// Names the profiles of the three nodes and the caller. With several partitions, only the nodes' sum means anything.
fn by_role(mut profiles: Vec<Profile>, has_one_partition: bool, label: Label) -> Vec<(Role, Profile)> {
    let caller = if label.interface == Interface::Http { Role::Router } else { Role::Client };
    let mut roles = Vec::from_iter(profiles.pop().map(|profile| (caller, profile)));
    roles.push((Role::Nodes, Profile::sum(&profiles, 1.0)));
    if has_one_partition {
        // The leader works most. Asking the nodes would add to their counts.
        Profile::sort(&mut profiles);
        roles.extend(profiles.pop().map(|leader| (Role::Leader, leader)));
        // In a read, followers only answer some look-ups.
        if !matches!(label.case.kind(), Kind::Get | Kind::Query | Kind::Scan) {
            roles.push((Role::Follower, Profile::sum(&profiles, 0.5)));
        }
    }
    roles
}
