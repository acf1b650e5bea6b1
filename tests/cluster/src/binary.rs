//! Where the `evenkeel` binary and the examples of the client are: built by cargo, with the profile of the tests.
//!
//! `EVENKEEL_BINARY` names another one, for instance that of an earlier version.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

/// The path of the binary under test. It is built once per test process.
pub fn evenkeel() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("EVENKEEL_BINARY") {
        Some(path) => path.into(),
        None => built().join("evenkeel"),
    })
}

/// A command of the binary with no input and piped output.
pub fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(evenkeel());
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The same for an experiment of `cargo xtask bench`.
pub fn experiment(arguments: &[&str]) -> Command {
    let mut command = Command::new(built().join("evenkeel-experiments"));
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs a subcommand to completion. Dropping the future kills it.
pub async fn run(arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::from(command(arguments));
    command.kill_on_drop(true).output().await.expect("the program starts")
}

/// Runs a command that must succeed. Returns its output.
pub async fn printed(arguments: &[&str]) -> String {
    let output = run(arguments).await;
    assert!(output.status.success(), "evenkeel {}: {output:?}", arguments.join(" "));
    String::from_utf8(output.stdout).expect("text")
}

pub fn example(name: &str) -> PathBuf {
    built().join("examples").join(name)
}

/// The directory with the programs. Cargo brings them up to date once, unless `EVENKEEL_PREBUILT` says that they are.
fn built() -> &'static Path {
    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();
    DIRECTORY.get_or_init(|| {
        let test = std::env::current_exe().expect("the running test has a path");
        let directory = test.ancestors().nth(2).expect("target/<profile>/deps/<test>");
        if std::env::var_os("EVENKEEL_PREBUILT").is_none() {
            build(directory);
        }
        directory.to_owned()
    })
}

/// Builds the programs and the examples with the features of `cargo test --workspace`, after which it compiles nothing.
fn build(profile_directory: &Path) {
    let target_directory = profile_directory.parent().expect("target/<profile>");
    let profile = match profile_directory.file_name().and_then(|name| name.to_str()) {
        // Tests run by the profile `test`, whose output stands in `debug`.
        Some("debug") => "test",
        Some(name) => name,
        None => panic!("no profile in {}", profile_directory.display()),
    };
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    // Cargo describes this package to its tests in variables. Build scripts that saw them would all run
    // again.
    for (name, _) in std::env::vars_os() {
        let described = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"];
        if described.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    let status = command
        .args([
            "build",
            "--quiet",
            "--workspace",
            "--bin",
            "evenkeel",
            "--bin",
            "evenkeel-experiments",
            "--examples",
        ])
        .args(["--profile", profile, "--target-dir"])
        .arg(target_directory)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
        .status()
        .expect("cargo runs");
    assert!(status.success(), "cargo build failed: {status}");
}
