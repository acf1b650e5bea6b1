//! What a rollout needs from the platform that runs the servers.

use super::steps::Package;
use crate::error::CommandError;
use evenkeel_machines::Machine;
use std::net::IpAddr;
use std::time::{Duration, Instant};

pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Changes the version of machines or pods. Errors are messages for the operator.
pub trait Driver {
    /// All machines, including those that need no upgrade.
    fn machines(&self) -> &[Machine];

    /// A version's name in messages.
    fn version(&self, package: Package) -> String;

    /// Makes the machines use this version from their next restart.
    async fn install(&self, machines: &[Machine], package: Package) -> Result<(), String>;

    /// Restarts the machines' servers with the installed version, and waits until they are ready.
    async fn restart(&self, machines: &[Machine], package: Package, timeout: Duration) -> Result<(), String>;

    /// Checks that the machines' servers are ready.
    async fn ready(&self, machines: &[Machine]) -> Result<(), String>;

    /// The `/metrics` page of each machine's router.
    async fn router_metrics(&self, machines: &[Machine]) -> Result<Vec<(Machine, String)>, String>;

    /// A machine's addresses; empty if they are unknown, as behind a load balancer.
    async fn addresses(&self, machine: &Machine) -> Vec<IpAddr>;

    /// Shell commands that roll these machines back.
    fn rollback_commands(&self, machines: &[Machine]) -> Result<String, CommandError>;
}

/// Polls until the check passes.
///
/// # Errors
/// The last failure, on timeout.
pub async fn until<T>(timeout: Duration, check: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let began = Instant::now();
    loop {
        let found = check().await;
        if found.is_ok() || began.elapsed() > timeout {
            return found;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
