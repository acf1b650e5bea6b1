//! Arguments of `evenkeel bench`.

use crate::harness::DataDirectory;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Arguments of `evenkeel bench`.
#[derive(Args, Debug)]
#[command(
    after_help = "Experiments on Evenkeel's design run from a checkout: `cargo xtask bench --help` lists them."
)]
pub struct BenchArguments {
    #[command(subcommand)]
    pub(crate) command: BenchCommand,
}

/// The benchmarks that users run. The experiments on Evenkeel's design are in `bench/experiments`.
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
    /// Compare two results of `evenkeel bench run`. Exits with status 1 on a significant regression.
    Compare(crate::results::compare::CompareArguments),
    /// Merge the histograms of load machines that started together, and report them as one run.
    Merge(crate::results::merge::MergeArguments),
    /// Check linearizability with random concurrent operations on a few keys.
    ///
    /// On a violation, prints the conflicting operations and exits with status 1. The status is also 1 if the check
    /// takes too long.
    Verify(crate::verify::VerifyArguments),
    /// Measure this disk and the limits it sets for puts and gets.
    Disk(crate::disk::DiskArguments),
    /// Break down put and get latency by layer: disk, engine, network echo, native client and HTTP.
    Budget(crate::budget::BudgetArguments),
    /// Count allocations, bytes copied, system calls, clock reads, datagrams, WAL writes and CPU time per request.
    ///
    /// Starts three one-core nodes and routers as processes, with items of 1 KiB in memory. Idle work is subtracted, and
    /// the client's work is not counted. Takes about a minute. --flushes and --instructions are other measurements,
    /// and take longer.
    Cost(crate::cost::CostArguments),
    /// Compare one and three replicas with etcd, Redis and PostgreSQL, and measure failover time.
    Replicated(ReplicatedArguments),
    /// Restart and replace nodes under steady writes, with 40 times as much data as memory.
    ///
    /// Starts its own node processes. Exits with status 1 if an acknowledged write is lost, replicas differ, or a node
    /// exceeds its memory budget.
    Large(crate::large::LargeArguments),
    /// Compare one shard's storage engine with RocksDB, LMDB, redb, fjall and raw disk baselines.
    Engine(EngineArguments),
    /// Run one benchmark step in a separate process.
    #[command(hide = true)]
    Step(StepArguments),
    /// Send the load of `cost --instructions` from a separate process.
    #[command(hide = true)]
    Waves(StepArguments),
}

/// What to run instead of a subcommand that `evenkeel bench` does not have.
pub fn replacement(name: &str) -> Option<String> {
    Some(match name {
        "stalls" | "failover" | "heal" | "regions" | "control" | "scale" | "idle" | "throughput"
        | "metadata" => {
            format!("this experiment runs from a checkout of Evenkeel: `cargo xtask bench {name}`")
        }
        "quick" => {
            "use `evenkeel bench budget` for latency, and `evenkeel bench run --rate max` for throughput"
                .to_owned()
        }
        "leaf" => "use `evenkeel bench engine --leaf-bytes BYTES`".to_owned(),
        "front" => "use two `evenkeel bench run`: one with gets, and one with scans or batches".to_owned(),
        _ => return None,
    })
}

/// Arguments of `evenkeel bench step` and `waves`.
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
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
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
    /// Also write the results to this file as JSON.
    #[arg(long, value_name = "FILE", conflicts_with = "plot")]
    pub(crate) json: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) steady: crate::replicated::SteadyArguments,
}
