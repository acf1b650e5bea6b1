//! Gives the program the version that `evenkeel --version` prints: with the commit, if it is built in a checkout.
//!
//! Changes that are not committed do not show.

use std::path::Path;
use std::process::Command;

/// This package's path in its repository. Guards against using the commit of an unrelated enclosing repository.
const PREFIX: &str = "tools/cli/";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let mut version = env!("CARGO_PKG_VERSION").to_owned();
    if git(&["rev-parse", "--show-prefix"]).as_deref() == Some(PREFIX) {
        // One of these changes on every commit or checkout.
        for file in ["HEAD", "logs/HEAD"] {
            let path = git(&["rev-parse", "--git-path", file]);
            if let Some(path) = path.filter(|path| Path::new(path).exists()) {
                println!("cargo::rerun-if-changed={path}");
            }
        }
        let commit = ["-c", "log.showSignature=false", "log", "-1", "--abbrev=12", "--format=%h %cs"];
        version += &git(&commit).map(|commit| format!(" ({commit})")).unwrap_or_default();
    }
    println!("cargo::rustc-env=EVENKEEL_VERSION={version}");
}

/// The output of git; `None` if it is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let said = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(said.trim_end().to_owned())
}
