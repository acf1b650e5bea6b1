//! `cargo xtask`: repository checks and packaging, identical locally and in CI.
//!
//! One file per subcommand. It depends on no workspace crate, so it builds even when they do not.

mod bench;
mod build_checks;
mod ci;
mod compile_times;
mod counts;
mod deny;
mod failure;
mod figures;
mod layers;
mod long;
mod machine_code;
mod package;
mod release;
mod run;
mod scripts;
mod source;
mod test;
mod tidy;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::failure::Failure;
use crate::workspace::Workspace;

/// Checks of the Evenkeel repository
#[derive(Parser)]
#[command(name = "cargo xtask")]
struct CommandLine {
    /// The checkout to look at [default: the one around the current directory]
    #[arg(long, global = true, value_name = "DIRECTORY")]
    root: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run every check of a change, stop at the first failure
    Ci(ci::Arguments),
    /// Check the dependency rules of ARCHITECTURE.md
    Layers,
    /// Build the program as `cargo run` and `cargo install` do, and limit its machine code
    Size,
    /// Compare instruction counts with the accepted ones, or accept new ones
    #[command(subcommand)]
    Counts(counts::Command),
    /// Check licences, banned crates, sources and reasons against deny.toml
    Deny,
    /// Check module docs, lengths, leftovers
    Tidy,
    /// Lint Python and shell scripts
    Scripts,
    /// Build and run all tests, the quick ones, or those of one crate
    Test(test::Arguments),
    /// Build the Debian package and the tarball
    Package(package::Arguments),
    /// Put everything that users download into one folder, with checksums
    Release(release::Arguments),
    /// Run a part of the long checks
    Long(long::Arguments),
    /// Run an experiment on a release build; `cargo xtask bench --help` lists them
    #[command(disable_help_flag = true)]
    Bench(bench::Arguments),
    /// Take the published figures with the build that a release ships, and write their tables and charts
    Figures(figures::Arguments),
}

fn main() -> ExitCode {
    let line = CommandLine::parse();
    match run(line) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // After the step's own output, also when both go to one file.
            println!("xtask: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn run(line: CommandLine) -> Result<(), Failure> {
    let workspace = Workspace::open(line.root)?;
    match &line.command {
        Command::Ci(arguments) => ci::run(&workspace, arguments),
        Command::Layers => layers::run(&workspace),
        Command::Size => machine_code::check_user_builds(&workspace),
        Command::Counts(command) => counts::run(&workspace, command),
        Command::Deny => deny::run(&workspace),
        Command::Tidy => tidy::run(&workspace),
        Command::Scripts => scripts::run(&workspace),
        Command::Test(arguments) => test::run(&workspace, arguments).map(drop),
        Command::Package(arguments) => package::run(&workspace, arguments),
        Command::Release(arguments) => release::run(&workspace, arguments),
        Command::Long(arguments) => long::run(&workspace, arguments),
        Command::Bench(arguments) => bench::run(&workspace, arguments),
        Command::Figures(arguments) => figures::run(&workspace, arguments),
    }
}
