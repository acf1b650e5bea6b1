//! The `evenkeel` binary whose servers the experiments start.

use crate::error::BenchError;
use crate::harness;
use evenkeel_local::LocalConfig;
use std::env;
use std::path::{Path, PathBuf};

const VARIABLE: &str = "EVENKEEL_BINARY";

/// The binary that the environment names, such as a packaged one.
pub fn named() -> Option<PathBuf> {
    // Absolute, or a bare file name would be looked up in `PATH`.
    std::path::absolute(env::var_os(VARIABLE)?).ok()
}

/// The [`named`] binary, or else the one that Cargo built beside this one.
pub fn evenkeel() -> PathBuf {
    named().unwrap_or_else(|| env::current_exe().unwrap_or_default().with_file_name("evenkeel"))
}

/// Fails if the binary does not exist.
pub fn check() -> Result<(), BenchError> {
    let path = evenkeel();
    if path.is_file() {
        return Ok(());
    }
    let reason = format!(
        "{} is not a file; name an evenkeel binary, or unset it and run `cargo xtask bench`",
        path.display()
    );
    Err(BenchError::Argument { flag: VARIABLE, reason })
}

/// A cluster whose nodes and routers are processes of the binary.
pub fn multi_process(data: &Path) -> LocalConfig {
    LocalConfig { program: Some(evenkeel()), ..harness::multi_process(data) }
}
