//! `cargo xtask figures`: builds the shipped binary and the peers, and hands over to `evenkeel-figures`.

use crate::failure::Failure;
use crate::package::build_shipped_binary;
use crate::run::Call;
use crate::workspace::Workspace;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub struct Arguments {
    /// Measure this binary instead of building one, and publish nothing
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Measure briefly and with little data, and publish nothing
    #[arg(long)]
    quick: bool,
}

pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let target = workspace.metadata()?.target_directory.into_std_path_buf();
    let (directory, peers) = (target.join("figures"), target.join("peers"));
    fs::create_dir_all(&directory).map_err(Failure::file(&directory))?;
    for name in ["peers", "replicated-peers"] {
        let build =
            format!("cargo build --locked --release --manifest-path bench/{name}/Cargo.toml --target-dir");
        Call::new(&build).path(&peers).run(&workspace.root)?;
    }
    let binary = match &arguments.binary {
        Some(binary) => binary.canonicalize().map_err(Failure::file(binary))?,
        None => shipped_binary(workspace, &target, &directory)?,
    };
    let mut figures = Call::new("cargo run --quiet -p evenkeel-figures --");
    for (flag, path) in [("--binary", binary), ("--peers", peers.join("release")), ("--results", directory)] {
        figures = figures.arguments(&[flag]).path(&path);
    }
    if arguments.quick {
        figures = figures.arguments(&["--quick"]);
    } else if arguments.binary.is_none() {
        figures = figures.arguments(&["--publish"]).path(&workspace.root);
    }
    figures.run(&workspace.root)
}

/// Builds once per commit. A second build would have another profile, and its measurements would start over.
fn shipped_binary(workspace: &Workspace, target: &Path, directory: &Path) -> Result<PathBuf, Failure> {
    let commit = Call::new("git rev-parse --short HEAD").output(&workspace.root)?;
    let kept = directory.join(format!("evenkeel-{}", String::from_utf8_lossy(&commit).trim()));
    if !kept.exists() {
        fs::rename(build_shipped_binary(workspace, target)?, &kept).map_err(Failure::file(&kept))?;
    }
    Ok(kept)
}
