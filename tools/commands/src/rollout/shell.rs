//! The driver for fixed servers: installs packages with the commands of `machines.toml`.

use super::driver::{Driver, until};
use super::steps::Package;
use super::{Packages, commands};
use crate::error::CommandError;
use evenkeel_machines::{Action, Fleet, FleetError, Machine};
use evenkeel_tasks::TaskSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

/// Timeout of read-only commands.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The machines, and the packages to install there.
pub(super) struct Shell {
    pub fleet: Fleet,
    pub packages: Packages,
}

impl Driver for Shell {
    fn machines(&self) -> &[Machine] {
        self.fleet.machines()
    }

    fn version(&self, package: Package) -> String {
        self.packages.of(package).display().to_string()
    }

    async fn install(&self, machines: &[Machine], package: Package) -> Result<(), String> {
        let package = self.packages.of(package);
        self.on_all(machines, Action::Bring, Some(package), INSTALL_TIMEOUT).await?;
        self.on_all(machines, Action::Install, None, INSTALL_TIMEOUT).await.map(drop)
    }

    async fn restart(&self, machines: &[Machine], _: Package, timeout: Duration) -> Result<(), String> {
        for at in 0.. {
            let with_one = |machine: &Machine| {
                let units = vec![machine.units.get(at)?.clone()];
                Some(Machine { units, ..machine.clone() })
            };
            let some: Vec<Machine> = machines.iter().filter_map(with_one).collect();
            if some.is_empty() {
                break;
            }
            let mut started = self.on_all(&some, Action::Restart, None, timeout).await.map(drop);
            if started.is_ok() {
                started = until(timeout, async || self.ready(&some).await).await;
            }
            if let Err(reason) = started {
                let shown = self.on_all(&some, Action::Status, None, QUERY_TIMEOUT).await.unwrap_or_default();
                let shown: String =
                    shown.into_iter().map(|(_, text)| format!("\n{}", text.trim_end())).collect();
                return Err(reason + &shown);
            }
        }
        Ok(())
    }

    async fn ready(&self, machines: &[Machine]) -> Result<(), String> {
        self.on_all(machines, Action::Ready, None, QUERY_TIMEOUT).await.map(drop)
    }

    async fn router_metrics(&self, machines: &[Machine]) -> Result<Vec<(Machine, String)>, String> {
        self.on_all(machines, Action::RouterMetrics, None, QUERY_TIMEOUT).await
    }

    async fn addresses(&self, machine: &Machine) -> Vec<IpAddr> {
        let found = tokio::net::lookup_host((machine.host.as_str(), 0)).await;
        found.map(|found| found.map(|address| address.ip()).collect()).unwrap_or_default()
    }

    fn rollback_commands(&self, machines: &[Machine]) -> Result<String, CommandError> {
        let of_one = |machine| commands::of_one(&self.fleet, machine, &self.packages, Package::Former);
        Ok(machines.iter().map(of_one).collect::<Result<String, FleetError>>()?)
    }
}

impl Shell {
    /// Runs a command on all machines concurrently and returns their output.
    async fn on_all(
        &self,
        machines: &[Machine],
        action: Action,
        input: Option<&Path>,
        within: Duration,
    ) -> Result<Vec<(Machine, String)>, String> {
        let mut in_flight = TaskSet::default();
        for machine in machines.iter().cloned() {
            let (fleet, input) = (self.fleet.clone(), input.map(Path::to_owned));
            in_flight.spawn(async move {
                let command = fleet.command(action, &machine, &[])?;
                let output = fleet.run(&machine, &command, input.as_deref(), within).await?;
                Ok::<_, FleetError>((machine, output))
            });
        }
        let ended = in_flight.join_all().await.into_iter().collect::<Result<Vec<_>, _>>();
        ended.map_err(|error| error.to_string())
    }
}
