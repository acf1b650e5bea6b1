//! Decides whether the full suite compiles through `tools/xtask/rustc-wrapper`.
//!
//! Cargo runs only one wrapper, and the user's own, such as sccache, comes first.

use std::path::{Path, PathBuf};

use crate::run::Call;
use crate::workspace::Workspace;

/// Adds our wrapper to a Cargo command, unless the user has one. It is not part of Cargo's fingerprints.
pub fn with_wrapper(workspace: &Workspace, cargo: Call) -> Call {
    let is_set =
        ["RUSTC_WRAPPER", "CARGO_BUILD_RUSTC_WRAPPER"].iter().any(|name| std::env::var_os(name).is_some());
    let home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let mut directories = workspace.root.ancestors().map(|directory| directory.join(".cargo")).chain(home);
    if is_set || directories.any(|directory| configures_wrapper(&directory)) {
        return cargo;
    }
    cargo.with("RUSTC_WRAPPER", workspace.root.join("tools/xtask/rustc-wrapper").display())
}

/// Whether Cargo's configuration in this directory names a wrapper.
fn configures_wrapper(directory: &Path) -> bool {
    ["config.toml", "config"].iter().any(|name| {
        let table = std::fs::read_to_string(directory.join(name))
            .ok()
            .and_then(|text| text.parse::<toml::Table>().ok());
        table.is_some_and(|table| table.get("build").and_then(|build| build.get("rustc-wrapper")).is_some())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_wrapper_is_found_and_the_checkout_configures_none() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!configures_wrapper(directory.path()));
        std::fs::write(directory.path().join("config.toml"), "build.rustc-wrapper = 'sccache'").unwrap();
        assert!(configures_wrapper(directory.path()));
        assert!(!configures_wrapper(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.cargo")));
    }
}
