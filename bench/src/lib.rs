//! The benchmark library, run as `evenkeel bench …`.
//!
//! Benchmarks use only public interfaces: the native client, HTTP, a shard's engine and, for baselines, a core's disk
//! and endpoint.

/// These shadow std's macros, which panic on a closed pipe. `evenkeel bench quick | head -1` must neither abort the run
/// nor leak processes.
macro_rules! print {
    ($($text:tt)*) => { $crate::print_measured(format_args!($($text)*)) };
}
macro_rules! println {
    () => { print!("\n") };
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}
macro_rules! eprintln {
    ($($text:tt)*) => { drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{}\n", format_args!($($text)*)))) };
}

mod arguments;
mod baseline;
mod budget;
mod control;
mod cost;
mod disk;
mod echo;
mod engine;
mod error;
mod failover;
mod front;
mod harness;
mod heal;
mod http;
mod idle;
mod items;
mod leaf;
mod metadata;
mod native;
mod output;
mod pairs;
mod program;
mod quick;
mod regions;
mod replicated;
mod report;
mod results;
mod run;
mod scale;
mod servers;
mod tables;
mod target;
mod throughput;
mod unoptimised;
mod verify;
mod wake;

pub use arguments::{
    BenchArguments, BenchCommand, EngineArguments, FailoverArguments, FrontArguments, HealArguments,
    IdleArguments, LeafArguments, QuickArguments, ReplicatedArguments, Signal, StepArguments,
};
pub use error::BenchError;

use evenkeel_load::{closed_loop as load, machine, random, recording, tally, templates};
use evenkeel_report::{pace, plot};
use std::fmt;
use std::io::{self, Write};

/// Prints to stdout, ignoring a closed pipe.
fn print_measured(text: fmt::Arguments<'_>) {
    match io::stdout().write_fmt(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        written => written.expect("standard output takes what was measured"),
    }
}

/// Runs the requested benchmark and prints its results to stdout. `version` is recorded in them.
pub fn run(arguments: BenchArguments, version: &str) -> Result<(), BenchError> {
    let program = &unoptimised::describe(version);
    unoptimised::announce(&arguments.command, program);
    match arguments.command {
        BenchCommand::Run(arguments) => run::run(&arguments, program),
        BenchCommand::Ycsb(arguments) => run::ycsb::run(&arguments, program),
        BenchCommand::Ab(arguments) => run::ab::run(&arguments, program),
        BenchCommand::Knee(arguments) => run::knee::run(&arguments, program),
        BenchCommand::Stalls(arguments) => run::stalls::run(&arguments, program),
        BenchCommand::Quick(arguments) => quick::run(&arguments),
        BenchCommand::Cost(arguments) => cost::run(&arguments),
        BenchCommand::Front(arguments) => front::run(&arguments),
        BenchCommand::Disk(arguments) => disk::run(&arguments),
        BenchCommand::Budget(arguments) => budget::run(&arguments),
        BenchCommand::Verify(arguments) => verify::run(&arguments),
        BenchCommand::Replicated(arguments) => replicated::run(&arguments),
        BenchCommand::Failover(arguments) => failover::run(&arguments),
        BenchCommand::Heal(arguments) => heal::run(&arguments),
        BenchCommand::Regions(arguments) => regions::run(&arguments),
        BenchCommand::Scale(arguments) => scale::run(&arguments),
        BenchCommand::Large(arguments) => scale::large::run(&arguments),
        BenchCommand::Control(arguments) => control::run(&arguments),
        BenchCommand::Idle(arguments) => idle::run(&arguments),
        BenchCommand::Throughput(arguments) => throughput::run(&arguments),
        BenchCommand::Metadata(arguments) => metadata::run(&arguments),
        BenchCommand::Engine(arguments) => engine::run(&arguments),
        BenchCommand::Compare(arguments) => results::compare::run(&arguments),
        BenchCommand::Merge(arguments) => results::merge::run(&arguments),
        BenchCommand::Leaf(arguments) => leaf::run(&arguments),
        BenchCommand::Step(arguments) => engine::step(&arguments),
    }
}
