//! The benchmark library, run as `evenkeel bench …`.
//!
//! A bench uses public interfaces only: the native client, HTTP, the engine of a shard, and, for the floors
//! beneath them, a core's disk and endpoint. It knows nothing of how they work inside.

/// These replace the macros of std, which panic when a pipe is closed. So a reader that has seen enough, as in
/// `evenkeel bench quick | head -1`, neither ends a measurement nor leaves a process behind.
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
mod budget;
mod disk;
mod echo;
mod engine;
mod error;
mod failover;
mod floor;
mod front;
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
mod replicated;
mod report;
mod results;
mod run;
mod tables;
mod target;
mod throughput;
mod verify;
mod wake;

pub use arguments::{
    BenchArguments, BenchCommand, EngineArguments, FailoverArguments, FrontArguments, HealArguments,
    IdleArguments, LeafArguments, QuickArguments, ReplicatedArguments, Signal, StepArguments,
};
pub use error::BenchError;

use evenkeel_load::{closed_loop as load, generator, machine, plain, random, tally};
use evenkeel_report::{pace, plot};
use std::fmt;
use std::io::{self, Write};

/// Prints on standard output, if anybody reads it.
fn print_measured(text: fmt::Arguments<'_>) {
    match io::stdout().write_fmt(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        written => written.expect("standard output takes what was measured"),
    }
}

/// Runs the bench that was asked for; prints what it measured on standard output. `program` is the version of the
/// program that was called, for the results.
///
/// # Errors
/// See [`BenchError`].
pub fn run(arguments: BenchArguments, program: &str) -> Result<(), BenchError> {
    match arguments.command {
        BenchCommand::Run(arguments) => run::run(&arguments, program),
        BenchCommand::Ab(arguments) => run::ab::run(&arguments, program),
        BenchCommand::Knee(arguments) => run::knee::run(&arguments),
        BenchCommand::Quick(arguments) => quick::run(&arguments),
        BenchCommand::Front(arguments) => front::run(&arguments),
        BenchCommand::Disk(arguments) => disk::run(&arguments),
        BenchCommand::Budget(arguments) => budget::run(&arguments),
        BenchCommand::Verify(arguments) => verify::run(&arguments),
        BenchCommand::Replicated(arguments) => replicated::run(&arguments),
        BenchCommand::Failover(arguments) => failover::run(&arguments),
        BenchCommand::Heal(arguments) => heal::run(&arguments),
        BenchCommand::Idle(arguments) => idle::run(&arguments),
        BenchCommand::Throughput(arguments) => throughput::run(&arguments),
        BenchCommand::Metadata(arguments) => metadata::run(&arguments),
        BenchCommand::Engine(arguments) => engine::run(&arguments),
        BenchCommand::Compare(arguments) => results::compare::run(&arguments),
        BenchCommand::Leaf(arguments) => leaf::run(&arguments),
        BenchCommand::Step(arguments) => engine::step(&arguments),
    }
}
