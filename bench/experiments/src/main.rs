//! Experiments on Evenkeel's design, run as `cargo xtask bench NAME`. They are not shipped, so users do not compile them.

#[macro_use(print, println, eprintln)]
extern crate evenkeel_bench;

mod binary;
mod control;
mod failover;
mod heal;
mod idle;
mod metadata;
mod pairs;
mod regions;
mod scale;
mod stalls;
mod throughput;

use clap::Parser;
use error::BenchError;
use evenkeel_bench::{
    echo, error, harness, http, items, native, program, report, servers, tables, target, unoptimised,
};
use evenkeel_load::{closed_loop as load, machine, random, recording, templates};
use evenkeel_report::{pace, plot};
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use tracing_subscriber::filter::LevelFilter;

/// The allocator of `evenkeel`, because some experiments measure its data structures in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run an experiment on Evenkeel's design. Any other name runs `evenkeel bench NAME`.
///
/// The servers are those of the same build, or of the binary that EVENKEEL_BINARY names.
#[derive(Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench")]
enum Experiment {
    /// Measure write stalls on one node with more data than memory, at its capacity and at 60 and 80 % of it.
    ///
    /// Starts a node on one CPU and the load generator on another, with half gets and half puts of 1 KiB. A closed loop
    /// finds the capacity, and two open loops follow. Takes about five minutes by default.
    Stalls(Box<stalls::StallsArguments>),
    /// Measure and plot one failover as clients see it.
    Failover(failover::FailoverArguments),
    /// Measure recovery from permanent node loss: voters, replicas and client latency over time.
    Heal(heal::HealArguments),
    /// Measure a global table's replication lag, and its backlog and memory through an outage.
    ///
    /// Starts two local regions, and writes at a third of their saturating rate. Exits with status 1 if the lag p99 exceeds
    /// the round trip by 120 ms, the backlog drains less than twice as fast as it grew, memory exceeds the budget, or the
    /// regions differ at the end.
    Regions(regions::RegionsArguments),
    /// Measure the control plane of a large simulated cluster through a lost node, added nodes and a lost zone.
    ///
    /// The default size takes several minutes and gigabytes of memory. Exits with status 1 if the cluster does not heal.
    Control(control::ControlArguments),
    /// Count connections, links, catch-up, checkpoint and control-plane work at two sizes, against their bounds.
    ///
    /// One size is ten times the other. Starts its own node processes, and takes several minutes. Exits with status 1
    /// if a bound is missed.
    Scale(scale::ScaleArguments),
    /// Measure the CPU, memory and messages that idle replication groups use.
    Idle(idle::IdleArguments),
    /// Check that tables get their provisioned throughput under skew, bursts, noisy neighbours and splits.
    Throughput(throughput::ThroughputArguments),
    /// Measure route lookups: in memory, over the network, and over HTTP with warm and cold router caches.
    Metadata(metadata::MetadataArguments),
    #[command(external_subcommand)]
    Shipped(Vec<OsString>),
}

fn main() -> ExitCode {
    let experiment = Experiment::parse();
    tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).with_writer(std::io::stderr).init();
    evenkeel_node::exit_on_core_panic();
    evenkeel_driver::create_private_files();
    match run(experiment) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(experiment: Experiment) -> Result<(), BenchError> {
    binary::check()?;
    let program = &unoptimised::describe(env!("CARGO_PKG_VERSION"));
    announce(&experiment, program);
    match experiment {
        Experiment::Stalls(arguments) => stalls::run(&arguments, program),
        Experiment::Failover(arguments) => failover::run(&arguments),
        Experiment::Heal(arguments) => heal::run(&arguments),
        Experiment::Regions(arguments) => regions::run(&arguments),
        Experiment::Control(arguments) => control::run(&arguments),
        Experiment::Scale(arguments) => scale::run(&arguments),
        Experiment::Idle(arguments) => idle::run(&arguments),
        Experiment::Throughput(arguments) => throughput::run(&arguments),
        Experiment::Metadata(arguments) => metadata::run(&arguments),
        Experiment::Shipped(arguments) => {
            let path = binary::evenkeel();
            let source = Command::new(&path).arg("bench").args(arguments).exec();
            Err(BenchError::File { path, source })
        }
    }
}

/// Warns of an unoptimised build ahead of the report.
fn announce(experiment: &Experiment, program: &String) {
    let (against, prints_json) = match experiment {
        // These warn in their reports.
        Experiment::Stalls(_) | Experiment::Shipped(_) => return,
        Experiment::Metadata(metadata) => (&metadata.against, false),
        Experiment::Throughput(throughput) => (&throughput.against, false),
        Experiment::Scale(scale) => (&None, scale.output.prints_json()),
        _ => (&None, false),
    };
    unoptimised::announce(program, [&binary::named(), against], prints_json);
}
