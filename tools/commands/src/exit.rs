//! The table of exit statuses, shown in `evenkeel --help` and `docs/commands.md`.

use crate::error::CommandError;
use crate::status::Degraded;
use evenkeel_node::{NodeError, REMOVED_STATUS};
use std::process::ExitCode;

const MEANINGS: [&str; 5] = [
    "done",
    "failed; the reason is on standard error",
    "usage error; the reason is on standard error",
    "this node was permanently removed from the cluster; do not restart it",
    "the cluster is degraded; the reasons are on standard error",
];
const _: () = assert!((REMOVED_STATUS as usize) < MEANINGS.len());

pub fn status_of(error: &CommandError) -> ExitCode {
    if error.downcast_ref().is_some_and(NodeError::is_removed) {
        // A supervisor must not restart a removed node.
        ExitCode::from(REMOVED_STATUS)
    } else if error.is::<Degraded>() {
        // A monitor must distinguish a degraded cluster from an unavailable one.
        ExitCode::from(4)
    } else {
        ExitCode::FAILURE
    }
}

pub fn help() -> String {
    let line = |(status, meaning): (usize, &&str)| format!("Exit status {status}: {meaning}.");
    MEANINGS.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_depends_on_the_type_of_an_error_and_not_its_text() {
        let degraded = CommandError::from(Degraded(vec!["node 1 is down".to_owned()]));
        assert_eq!(status_of(&degraded), ExitCode::from(4));
        assert_eq!(status_of(&degraded.to_string().into()), ExitCode::FAILURE);
    }

    #[test]
    fn every_exit_status_is_documented() {
        let page = include_str!("../../../docs/commands.md");
        for (status, meaning) in MEANINGS.iter().enumerate() {
            let row = format!("| {status} | {meaning} |");
            assert!(page.lines().any(|line| line == row), "docs/commands.md lacks this line:\n{row}");
        }
    }
}
