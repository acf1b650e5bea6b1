//! `evenkeel manual`: the manual pages, made of the same texts as `--help`.

use crate::Arguments;
use crate::error::{CommandError, failure};
use clap::{Args, CommandFactory};
use std::fs;
use std::path::PathBuf;

#[derive(Args)]
pub struct ManualArguments {
    /// Output directory, created if missing.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub fn run(arguments: &ManualArguments) -> Result<(), CommandError> {
    let directory = &arguments.directory;
    let written = fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), directory));
    written.map_err(|source| failure!("manual pages in {}: {source}", directory.display()))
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
