//! `evenkeel manual`: the manual pages, made of the same texts as `--help`.

use crate::Arguments;
use clap::{Args, CommandFactory};
use std::path::PathBuf;
use std::{fs, io};

/// Arguments of `evenkeel manual`.
#[derive(Args)]
pub struct ManualArguments {
    /// Output directory, created if missing.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

/// The pages cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("manual pages in {}: {source}", directory.display())]
pub struct ManualError {
    directory: PathBuf,
    source: io::Error,
}

/// Runs the command.
pub fn run(arguments: &ManualArguments) -> Result<(), ManualError> {
    let directory = &arguments.directory;
    let written = fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), directory));
    written.map_err(|source| ManualError { directory: directory.clone(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Command;

    /// Recursively collects commands and arguments without help text.
    fn unexplained(command: &Command, above: &str, found: &mut Vec<String>) {
        let name = format!("{above}{}", command.get_name());
        if command.get_about().is_none() {
            found.push(name.clone());
        }
        let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
        let silent = arguments.filter(|argument| argument.get_help().is_none());
        found.extend(silent.map(|argument| format!("{name}: {}", argument.get_id())));
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            unexplained(below, &format!("{name} "), found);
        }
    }

    #[test]
    fn every_command_and_every_flag_is_explained() {
        let mut found = Vec::new();
        unexplained(&Arguments::command(), "", &mut found);
        assert_eq!(found, Vec::<String>::new());
    }
}
