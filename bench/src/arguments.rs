//! Arguments of `evenkeel bench`. Has no logic, to keep help text and defaults in one place.

use crate::harness::DataDirectory;
use clap::{Args, Command, Subcommand};
use std::path::PathBuf;

/// Arguments of `evenkeel bench`.
#[derive(Args, Debug)]
#[command(help_template = help_template())]
pub struct BenchArguments {
    #[command(subcommand)]
    pub(crate) command: BenchCommand,
}

/// The commands that measure a user's cluster or machine, in the order of the help. All others are experiments.
const USER_COMMANDS: [&str; 9] =
    ["run", "ycsb", "ab", "knee", "compare", "merge", "verify", "disk", "budget"];

/// Lists the commands under two headings; clap itself has only one.
fn help_template() -> String {
    let all = BenchCommand::augment_subcommands(Command::new("bench"));
    let line = |command: &Command| {
        format!("  {:<12}{}\n", command.get_name(), command.get_about().unwrap_or_default())
    };
    let tools: String = USER_COMMANDS.iter().filter_map(|name| all.find_subcommand(name)).map(line).collect();
    let others = all.get_subcommands().filter(|command| !USER_COMMANDS.contains(&command.get_name()));
    let experiments: String = others.filter(|command| !command.is_hide_set()).map(line).collect();
    format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\nCommands:\n{tools}\n\
         Experiments on Evenkeel's internals:\n{experiments}\nOptions:\n{{options}}{{after-help}}"
    )
}

/// The benches there are.
#[derive(Subcommand, Debug)]
pub enum BenchCommand {
    /// Generate load on a cluster or any DynamoDB endpoint, and report latency, throughput and errors.
    ///
    /// By default it targets the `evenkeel dev` cluster in this directory. The load is open-loop: latency counts from
    /// each operation's scheduled start. Ctrl-C stops early and reports the results so far.
    Run(Box<crate::run::RunArguments>),
    /// Plot p50 and p99 of YCSB A and B against offered load, as the DynamoDB paper does.
    ///
    /// Loads a table of 900-byte items, and measures each workload at each rate in an open loop, with uniform keys. Stops
    /// after a rate that overloads the target. It has the targets and flags of `bench run`.
    Ycsb(Box<crate::run::ycsb::YcsbArguments>),
    /// Compare two targets, or two builds of this program, in alternating rounds.
    ///
    /// Exits with status 1 if the second is more than 5 % worse, at 95 % confidence, or has more errors or a long stall.
    Ab(Box<crate::run::ab::AbArguments>),
    /// Find the highest rate at which a latency percentile stays under a limit.
    ///
    /// Doubles the rate from --rate until it fails, then bisects; the result must pass twice. A rate also fails if more
    /// than 1 % of its operations fail.
    Knee(Box<crate::run::knee::KneeArguments>),
    /// Measure durable puts and gets on an in-process three-node cluster, against raw disk and network baselines.
    Quick(QuickArguments),
    /// Count allocations, bytes copied, system calls, clock reads, datagrams, WAL writes and CPU time per request.
    ///
    /// Starts three one-core nodes and routers as processes, with items of 1 KiB in memory. Idle work is subtracted, and
    /// the client's work is not counted. Takes about a minute.
    Cost(crate::cost::CostArguments),
    /// Measure write stalls on one node with more data than memory, at its capacity and at 60 and 80 % of it.
    ///
    /// Starts a node on one CPU and the load generator on another, with half gets and half puts of 1 KiB. A closed loop
    /// finds the capacity, and two open loops follow. Takes about five minutes by default.
    Stalls(Box<crate::run::stalls::StallsArguments>),
    /// Measure GetItem over HTTP, alone and alongside maximum-size scans and batches.
    Front(FrontArguments),
    /// Measure this disk and the limits it sets for puts and gets.
    Disk(crate::disk::DiskArguments),
    /// Break down put and get latency by layer: disk, engine, network echo, native client and HTTP.
    Budget(crate::budget::BudgetArguments),
    /// Check linearizability with random concurrent operations on a few keys.
    ///
    /// On a violation, prints the conflicting operations and exits with status 1. The status is also 1 if the check
    /// takes too long.
    Verify(crate::verify::VerifyArguments),
    /// Compare one and three replicas with etcd, Redis and PostgreSQL, and measure failover time.
    Replicated(ReplicatedArguments),
    /// Measure and plot one failover as clients see it.
    Failover(FailoverArguments),
    /// Measure recovery from permanent node loss: voters, replicas and client latency over time.
    Heal(HealArguments),
    /// Measure a global table's replication lag, and its backlog and memory through an outage.
    ///
    /// Starts two local regions, and writes at a third of their saturating rate. Exits with status 1 if the lag p99 exceeds
    /// the round trip by 120 ms, the backlog drains less than twice as fast as it grew, memory exceeds the budget, or the
    /// regions differ at the end.
    Regions(crate::regions::RegionsArguments),
    /// Measure the control plane of a large simulated cluster through a lost node, added nodes and a lost zone.
    ///
    /// The default size takes several minutes and gigabytes of memory. Exits with status 1 if the cluster does not heal.
    Control(crate::control::ControlArguments),
    /// Count connections, links, catch-up, checkpoint and control-plane work at two sizes, against their bounds.
    ///
    /// One size is ten times the other. Starts its own node processes, and takes several minutes. Exits with status 1
    /// if a bound is missed.
    Scale(crate::scale::ScaleArguments),
    /// Restart and replace nodes under steady writes, with 40 times as much data as memory.
    ///
    /// Starts its own node processes. Exits with status 1 if an acknowledged write is lost, replicas differ, or a node
    /// exceeds its memory budget.
    Large(crate::scale::large::LargeArguments),
    /// Measure the CPU, memory and messages that idle replication groups use.
    Idle(IdleArguments),
    /// Check that tables get their provisioned throughput under skew, bursts, noisy neighbours and splits.
    Throughput(crate::throughput::ThroughputArguments),
    /// Measure route lookups: in memory, over the network, and over HTTP with warm and cold router caches.
    Metadata(crate::metadata::MetadataArguments),
    /// Compare one shard's storage engine with RocksDB, LMDB, redb, fjall and raw disk baselines.
    Engine(EngineArguments),
    /// Compare two results of `evenkeel bench run`. Exits with status 1 on a significant regression.
    Compare(crate::results::compare::CompareArguments),
    /// Merge the histograms of load machines that started together, and report them as one run.
    Merge(crate::results::merge::MergeArguments),
    /// Compare leaf page sizes of 4, 8 and 16 KiB for small, typical and large items.
    Leaf(LeafArguments),
    /// Run one benchmark step in a separate process.
    #[command(hide = true)]
    Step(StepArguments),
}

/// Arguments of `evenkeel bench step`.
#[derive(Args, Clone, Debug)]
pub struct StepArguments {
    /// The step, as encoded by the parent benchmark.
    pub(crate) request: String,
}

/// Arguments of `evenkeel bench engine`.
#[derive(Args, Clone, Debug)]
pub struct EngineArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Engines to measure: evenkeel, rocksdb, lmdb, redb and fjall [default: all; with --quick evenkeel].
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) engines: Option<Vec<String>>,
    /// Binary that runs the other engines, built with `cargo build --release --manifest-path bench/peers/Cargo.toml`.
    #[arg(long, value_name = "FILE", default_value = "bench/peers/target/release/evenkeel-bench-peers")]
    pub(crate) peers: PathBuf,
    /// Memory per engine. Evenkeel divides it as a node does.
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    pub(crate) memory_mib: u64,
    /// Ratio of data to memory.
    #[arg(long, value_name = "TIMES", default_value_t = 4)]
    pub(crate) ratio: u64,
    /// Size of each random value; its key adds 16 bytes.
    #[arg(long, visible_alias = "item-bytes", value_name = "BYTES", default_value_t = 1024)]
    pub(crate) value_bytes: usize,
    /// The values: random (incompressible), orders (nested items) or events (flat items).
    #[arg(long, value_name = "SHAPE", default_value = "random")]
    pub(crate) shape: evenkeel_load::steps::Shape,
    /// Overwrite at least this share of the items; the default takes two folds.
    #[arg(long, value_name = "PERCENT", default_value_t = 75, conflicts_with = "quick")]
    pub(crate) overwrite_percent: u16,
    /// Leaf page size of Evenkeel's trees.
    #[arg(long, value_name = "BYTES", default_value_t = evenkeel_storage::Limits::default().leaf_bytes)]
    pub(crate) leaf_bytes: usize,
    /// Maximum duration of each step.
    #[arg(long, value_name = "SECONDS", default_value_t = 3.0)]
    pub(crate) seconds: f64,
    /// Number of rounds; medians are reported.
    #[arg(long, value_name = "ROUNDS", default_value_t = 3)]
    pub(crate) rounds: u32,
    /// Duration of the overwrite step.
    #[arg(long, value_name = "SECONDS", default_value_t = 600.0)]
    pub(crate) overwrite_seconds: f64,
    /// Also write the results as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Also plot the results as SVG.
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
    /// Run for a few seconds only: 16 MiB of memory, one round.
    #[arg(long, conflicts_with_all = ["memory_mib", "seconds", "rounds", "overwrite_seconds"])]
    pub(crate) quick: bool,
    /// Self-test: every row must be measured and plausible. Timings are not checked.
    #[arg(long)]
    pub(crate) check: bool,
}

/// Arguments of `evenkeel bench leaf`.
#[derive(Args, Clone, Debug)]
pub struct LeafArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Engine memory, half of it for the page cache. The data set is four times this size.
    #[arg(long, value_name = "MIB", default_value_t = 32)]
    pub(crate) memory_mib: u64,
    /// Maximum duration of the gets in each round.
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    pub(crate) seconds: f64,
    /// Number of rounds; medians are reported.
    #[arg(long, value_name = "ROUNDS", default_value_t = 3)]
    pub(crate) rounds: u32,
    /// Duration of the overwrite step.
    #[arg(long, value_name = "SECONDS", default_value_t = 20.0)]
    pub(crate) overwrite_seconds: f64,
    /// Also write the results as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
}

/// Arguments of `evenkeel bench replicated`.
#[derive(Args, Clone, Debug)]
pub struct ReplicatedArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Duration of each phase.
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0)]
    pub(crate) seconds: f64,
    /// Number of rounds; medians are reported.
    #[arg(long, value_name = "ROUNDS", default_value_t = 3)]
    pub(crate) rounds: u32,
    /// Number of leader kills, and of graceful leader shutdowns.
    #[arg(long, value_name = "TIMES", default_value_t = 5)]
    pub(crate) failovers: u32,
    /// Instead, plot the p99 of puts against offered load for Evenkeel, etcd and Redis, as SVG.
    #[arg(long, value_name = "FILE", conflicts_with = "failovers")]
    pub(crate) plot: Option<PathBuf>,
    /// Binary that runs etcd, Redis and PostgreSQL, built with `cargo build --release --manifest-path
    /// bench/replicated-peers/Cargo.toml`.
    #[arg(
        long,
        value_name = "FILE",
        default_value = "bench/replicated-peers/target/release/evenkeel-bench-replicated-peers"
    )]
    pub(crate) peers: PathBuf,
    #[command(flatten)]
    pub(crate) steady: crate::replicated::SteadyArguments,
}

/// Arguments of `evenkeel bench idle`.
#[derive(Args, Clone, Debug)]
pub struct IdleArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Number of replication groups, each with a replica on three single-core nodes.
    #[arg(long, value_name = "GROUPS", default_value_t = 10_000)]
    pub(crate) groups: u32,
    /// Measurement duration, both without and with the groups.
    #[arg(long, value_name = "SECONDS", default_value_t = 30.0)]
    pub(crate) seconds: f64,
}

/// Arguments of `evenkeel bench front`.
#[derive(Args, Clone, Debug)]
pub struct FrontArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Duration of each phase.
    #[arg(long, value_name = "SECONDS", default_value_t = 3.0)]
    pub(crate) seconds: f64,
    /// Number of rounds; medians are reported.
    #[arg(long, value_name = "ROUNDS", default_value_t = 3)]
    pub(crate) rounds: u32,
}

/// Arguments of `evenkeel bench quick`.
#[derive(Args, Clone, Debug)]
pub struct QuickArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Duration of each phase.
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0)]
    pub(crate) seconds: f64,
    /// Number of rounds; medians are reported.
    #[arg(long, value_name = "ROUNDS", default_value_t = 3)]
    pub(crate) rounds: u32,
    /// Print one JSON document instead of a table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Self-test: one short round in which every operation must return the correct result. Timings are not checked.
    #[arg(long)]
    pub(crate) check: bool,
}

/// Arguments of `evenkeel bench failover`.
#[derive(Args, Clone, Debug)]
pub struct FailoverArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Also plot the results as SVG.
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
    /// Signal that stops the leader.
    #[arg(long, value_enum, default_value_t = Signal::Kill)]
    pub(crate) signal: Signal,
}

/// The signal that stops a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Signal {
    /// SIGKILL.
    Kill,
    /// SIGTERM: graceful shutdown.
    Term,
}

impl Signal {
    /// The name that `kill` accepts.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Signal::Kill => "KILL",
            Signal::Term => "TERM",
        }
    }

    /// A description for reports.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Signal::Kill => "SIGKILL",
            Signal::Term => "graceful shutdown",
        }
    }
}

/// Arguments of `evenkeel bench heal`.
#[derive(Args, Clone, Debug)]
pub struct HealArguments {
    #[command(flatten)]
    pub(crate) data: DataDirectory,
    /// Minimum number of partitions.
    #[arg(long, value_name = "PARTITIONS", default_value_t = 1_000)]
    pub(crate) partitions: u32,
    /// Total item size; needs ten times as much free disk space.
    #[arg(long, value_name = "GB", default_value_t = 4.0)]
    pub(crate) gigabytes: f64,
    /// Operations per second [default: a third of the measured maximum].
    #[arg(long, value_name = "RATE")]
    pub(crate) rate: Option<f64>,
    /// Stop after recovery from the first node loss.
    #[arg(long)]
    pub(crate) one_loss: bool,
    /// Also write the results as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Also plot replication and client latency over time as SVG.
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
    /// A small run of about a minute.
    #[arg(long, conflicts_with_all = ["partitions", "gigabytes"])]
    pub(crate) quick: bool,
}
