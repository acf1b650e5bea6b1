//! `evenkeel completions`: shell completion scripts.

use crate::Arguments;
use crate::output::{PrintError, print};
use clap::{Args, CommandFactory};
use clap_complete::{Shell, generate};

#[derive(Args)]
pub struct CompletionsArguments {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

/// Runs the command.
///
/// # Errors
/// If the script cannot be printed.
pub fn run(arguments: &CompletionsArguments) -> Result<(), PrintError> {
    let mut script = Vec::new();
    generate(arguments.shell, &mut Arguments::command(), "evenkeel", &mut script);
    print(&String::from_utf8_lossy(&script))
}
