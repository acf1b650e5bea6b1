//! The version and commit of this binary.
//!
//! The commit comes from the build's environment, never from git: watching the repository would repeat the final link
//! after every commit. Other crates receive it at run time, so that changing it recompiles only this one.

use std::sync::LazyLock;

/// The commit hash, optionally followed by a space and its date. `cargo xtask package` sets it.
const COMMIT: Option<&str> = option_env!("EVENKEEL_COMMIT");

/// The text of `--version`: `0.2.0 (0123456789ab 2026-12-30)`, or `0.2.0` if the commit is unknown.
pub fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        let release = env!("CARGO_PKG_VERSION");
        match COMMIT.map(str::trim) {
            None | Some("") => release.to_owned(),
            Some(commit) => format!("{release} ({commit})"),
        }
    });
    &VERSION
}

/// The commit hash, if known.
pub fn commit() -> Option<&'static str> {
    COMMIT?.split_whitespace().next()
}
