//! The table of exit statuses, shown in `evenkeel --help` and `docs/commands.md`.

use evenkeel_node::REMOVED_STATUS;
use std::process::ExitCode;

const MEANINGS: [&str; 5] = [
    "done",
    "failed; the reason is on standard error",
    "usage error; the reason is on standard error",
    "this node was permanently removed from the cluster; do not restart it",
    "the cluster is degraded; the reasons are on standard error",
];
const _: () = assert!((REMOVED_STATUS as usize) < MEANINGS.len());

/// Lets a supervisor distinguish a node's removal from other failures.
pub fn removed() -> ExitCode {
    ExitCode::from(REMOVED_STATUS)
}

/// Lets a monitor distinguish a degraded cluster from an unavailable one.
pub fn degraded() -> ExitCode {
    ExitCode::from(4)
}

/// The table, a line for each status.
pub fn help() -> String {
    let line = |(status, meaning): (usize, &&str)| format!("Exit status {status}: {meaning}.");
    MEANINGS.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exit_status_is_documented() {
        let page = include_str!("../../../docs/commands.md");
        for (status, meaning) in MEANINGS.iter().enumerate() {
            let row = format!("| {status} | {meaning} |");
            assert!(page.lines().any(|line| line == row), "docs/commands.md lacks this line:\n{row}");
        }
    }
}
