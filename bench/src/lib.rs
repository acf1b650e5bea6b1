//! The benchmark library, run as `evenkeel bench …`. Its public modules are what `bench/experiments` builds on.
//!
//! Benchmarks use only public interfaces: the native client, HTTP, a shard's engine and, for baselines, a core's disk
//! and endpoint.

/// These shadow std's macros, which panic on a closed pipe. `evenkeel bench disk | head -1` must neither abort the run
/// nor leak processes.
#[macro_export]
macro_rules! print {
    ($($text:tt)*) => { $crate::print_measured(format_args!($($text)*)) };
}
#[macro_export]
macro_rules! println {
    () => { print!("\n") };
    ($($text:tt)*) => { print!("{}\n", format_args!($($text)*)) };
}
#[macro_export]
macro_rules! eprintln {
    ($($text:tt)*) => { drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{}\n", format_args!($($text)*)))) };
}

mod arguments;
mod baseline;
mod budget;
mod cost;
mod disk;
pub mod echo;
mod engine;
pub mod error;
pub mod failover;
pub mod harness;
pub mod http;
pub mod items;
pub mod large;
pub mod native;
pub mod output;
pub mod program;
mod replicated;
pub mod report;
pub mod results;
pub mod run;
pub mod servers;
pub mod tables;
pub mod target;
pub mod unoptimised;
mod verify;

pub use arguments::{BenchArguments, replacement};

use arguments::BenchCommand;
use error::BenchError;
use evenkeel_load::{closed_loop as load, machine, random, tally, templates};
use evenkeel_report::{pace, plot};
use std::fmt;
use std::io::{self, Write};

/// Prints to stdout, ignoring a closed pipe.
pub fn print_measured(text: fmt::Arguments<'_>) {
    match io::stdout().write_fmt(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        written => written.expect("standard output takes what was measured"),
    }
}

/// Runs the requested benchmark and prints its results to stdout. `version` is recorded in them.
pub fn run(arguments: BenchArguments, version: &str) -> Result<(), BenchError> {
    let program = &unoptimised::describe(version);
    announce(&arguments.command, program);
    match arguments.command {
        BenchCommand::Run(arguments) => run::run(&arguments, program),
        BenchCommand::Ycsb(arguments) => run::ycsb::run(&arguments, program),
        BenchCommand::Ab(arguments) => run::ab::run(&arguments, program),
        BenchCommand::Knee(arguments) => run::knee::run(&arguments, program),
        BenchCommand::Cost(arguments) => cost::run(&arguments),
        BenchCommand::Disk(arguments) => disk::run(&arguments),
        BenchCommand::Budget(arguments) => budget::run(&arguments),
        BenchCommand::Verify(arguments) => verify::run(&arguments),
        BenchCommand::Replicated(arguments) => replicated::run(&arguments),
        BenchCommand::Large(arguments) => large::run(&arguments),
        BenchCommand::Engine(arguments) => engine::run(&arguments),
        BenchCommand::Compare(arguments) => results::compare::run(&arguments),
        BenchCommand::Merge(arguments) => results::merge::run(&arguments),
        BenchCommand::Step(arguments) => engine::step(&arguments),
        BenchCommand::Waves(arguments) => cost::serve_waves(&arguments),
    }
}

/// Warns of an unoptimised build ahead of a benchmark that starts its own servers.
fn announce(command: &BenchCommand, program: &String) {
    let (others, prints_json) = match command {
        // `step` and `waves` are child processes. The others also know their targets, and warn in their reports.
        BenchCommand::Run(_)
        | BenchCommand::Ycsb(_)
        | BenchCommand::Merge(_)
        | BenchCommand::Ab(_)
        | BenchCommand::Knee(_)
        | BenchCommand::Compare(_)
        | BenchCommand::Step(_)
        | BenchCommand::Waves(_) => return,
        BenchCommand::Cost(cost) => (vec![&cost.binary, &cost.against], cost.json == Some(None)),
        BenchCommand::Replicated(replicated) => (vec![&replicated.steady.binary], false),
        BenchCommand::Large(large) => (Vec::new(), large.output.prints_json()),
        _ => (Vec::new(), false),
    };
    unoptimised::announce(program, others, prints_json);
}
