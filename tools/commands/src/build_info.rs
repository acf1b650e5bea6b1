//! The version, commit and optimisation of this binary.
//!
//! The commit comes from the build's environment, never from git: watching the repository would repeat the final link
//! after every commit. Other crates receive it at run time, so that changing it recompiles only this one.

use crate::telemetry;
use evenkeel_driver::diagnostics::{Fault, Finding};
use evenkeel_process::build::IS_UNOPTIMISED;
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

pub fn commit() -> Option<&'static str> {
    COMMIT?.split_whitespace().next()
}

/// What `doctor` reports about this binary.
pub fn finding() -> Finding {
    let fault = IS_UNOPTIMISED.then(|| Fault {
        is_fatal: false,
        consequence: "Requests take up to ten times the CPU time, so use it only to try Evenkeel",
        remedy: "For real use and for measurements, install a package or run `cargo install --locked --path tools/cli`"
            .to_owned(),
    });
    let measured = if IS_UNOPTIMISED { "unoptimised" } else { "optimised" };
    Finding { subject: "build", measured: measured.to_owned(), fault }
}

/// Warns at a server's start if this binary is unoptimised. No log filter hides it.
pub fn warn_if_unoptimised() {
    if IS_UNOPTIMISED {
        telemetry::eprint(tracing::Level::WARN, format_args!("warning: {}", finding()));
    }
}
