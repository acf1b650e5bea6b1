//! An autoscaling group that replaces machines zone by zone under new names, and trusts only their readiness.

use super::site::{Site, default_settings};
use super::{Checked, Schedule, simulate};
use evenkeel_host::Mutant;
use evenkeel_host::memory::TestRuntime;
use evenkeel_node_service::Settings;
use evenkeel_wire::message::{Hello, Welcome};
use evenkeel_wire::{PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, decode};

const ZONES: usize = 3;

/// Replaces machines `count` times. In the first half each stops before its successor starts, and then the other way round.
///
/// # Errors
/// The guarantee that was violated.
pub fn run(seed: u64, count: usize, mutants: &'static [Mutant]) -> Checked {
    let settings = Settings { replace_after_seconds: 5, remove_after_seconds: 10, ..default_settings() };
    let site = Site::new(TestRuntime::new(seed), ZONES + count, ZONES, settings);
    site.launched.borrow_mut().retain(|&machine| machine < ZONES);
    simulate(&site, seed, mutants, Schedule(site.clone()).rotate(count))
}

impl Schedule {
    async fn rotate(self, count: usize) -> Checked {
        self.bootstrap().await?;
        self.create_table().await?;
        for old in 0..count {
            let successor = old + ZONES;
            if old < count / 2 {
                self.terminate(old);
                self.launch(successor).await?;
                self.write_keys(old as u64).await?;
            } else {
                self.launch(successor).await?;
                self.write_keys(old as u64).await?;
                self.terminate(old);
            }
            self.read_all(old as u64).await?;
        }
        self.until_healed().await?;
        self.read_all(count as u64 - 1).await?;
        for machine in self.0.machines() {
            self.until("a handshake without removed nodes", async || self.check_handshake(machine).await)
                .await?;
        }
        Ok(())
    }

    fn terminate(&self, machine: usize) {
        self.0.stop(machine);
        self.0.launched.borrow_mut().remove(&machine);
    }

    /// Starts a machine and waits until it is ready. All groups must then survive the loss of any other.
    async fn launch(&self, machine: usize) -> Checked {
        self.0.launched.borrow_mut().insert(machine);
        self.0.restart(machine);
        self.check_replicas_when_ready(machine).await?;
        let own = self.0.process(machine).id()?;
        let mut groups = self.leaders().map(|(_, group)| group.redirect().members);
        if !groups.any(|members| members.addresses.iter().any(|place| place.node == own)) {
            return Err(format!("node {own} is ready, but holds no replica"));
        }
        Ok(())
    }

    async fn check_handshake(&self, machine: usize) -> Checked {
        let hello = Hello {
            cluster: None,
            version_min: PROTOCOL_VERSION_MIN,
            version_max: PROTOCOL_VERSION,
            incarnation: 1,
        };
        let response = self.0.process(machine).ask(&hello).await?;
        let welcome = decode::<Welcome>(&response).map_err(|error| error.to_string())?;
        match (welcome.nodes.len(), welcome.catalogue.len()) {
            (ZONES, ZONES) => Ok(()),
            (nodes, holders) => {
                Err(format!("it lists {nodes} nodes and {holders} replicas of the catalogue"))
            }
        }
    }
}
