//! `cargo xtask bench`: builds the experiments and the binary that they start, and runs one.

use std::os::unix::process::CommandExt;

use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

const EXPERIMENTS: &str = "evenkeel-experiments";

#[derive(clap::Args)]
pub struct Arguments {
    /// The experiment and its flags
    #[arg(value_name = "NAME", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// Replaces this process, so that the experiment gets the signals, and stdout and the exit status are its own.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    // The help is the same in every profile, and the unoptimised one builds much sooner.
    let is_help = arguments.words.last().is_none_or(|word| ["-h", "--help", "help"].contains(&word.as_str()));
    let (profile, directory) = if is_help { ("dev", "debug") } else { ("release", "release") };
    let build = Call::new(&format!("cargo build --profile {profile} -p evenkeel -p {EXPERIMENTS}"));
    build.run_silently(&workspace.root)?;
    let program = workspace.program(directory)?.with_file_name(EXPERIMENTS);
    let error = std::process::Command::new(&program).args(&arguments.words).exec();
    Err(Failure::file(program)(error))
}
