//! Why a rollout fails.

use crate::output::PrintError;
use evenkeel_client::ClientFileError;
use evenkeel_machines::FleetError;
use evenkeel_process::ConfigError;
use std::io;

/// Why a rollout failed.
#[derive(Debug, thiserror::Error)]
pub enum RolloutError {
    /// The client's configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ClientFileError),
    /// The cluster rejected the request or did not respond.
    #[error(transparent)]
    Cluster(#[from] evenkeel_client::Error),
    /// The list of machines cannot be used.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// The canary did not start.
    #[error(transparent)]
    Canary(#[from] ConfigError),
    /// A local OS error.
    #[error("cannot initialize the process: {0}")]
    Process(#[from] io::Error),
    /// The commands cannot be printed.
    #[error(transparent)]
    Print(#[from] PrintError),
    /// A precondition failed.
    #[error("no machine was changed: {0}")]
    Refused(String),
    /// The operator interrupted it.
    #[error("stopped; to resume, run the same command with --from {0}")]
    Stopped(String),
    /// It was rolled back.
    #[error("{reason}\nall upgraded machines were rolled back to {former}")]
    RolledBack {
        /// The cause.
        reason: String,
        /// The version that the machines run again.
        former: String,
    },
    /// The rollback failed.
    #[error("{reason}\nthe rollback is incomplete. Run these commands to finish it:\n{commands}")]
    Stuck {
        /// The cause.
        reason: String,
        /// What an operator must do.
        commands: String,
    },
    /// Some work is left, and the command can be run again.
    #[error("{0}")]
    Unfinished(String),
}
