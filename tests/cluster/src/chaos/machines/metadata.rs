//! Dedicated metadata servers on the nodes' machines, and the router's route cache size.

use super::{Machines, ROUTER, members};
use crate::chaos::ChaosError;
use crate::chaos::network::End;

/// The machines that have one.
pub const SERVERS: [usize; 2] = [0, 1];
const PORT: u16 = 7100;
pub const CACHED_ROUTES: usize = 100_000;

pub fn addresses() -> Vec<String> {
    SERVERS.iter().map(|&at| format!("{}:{PORT}", End::Machine(at).address())).collect()
}

fn name(at: usize) -> String {
    format!("metadata-{}", at + 1)
}

impl Machines {
    /// Starts the metadata servers that do not run.
    pub fn start_metadata(&mut self) -> Result<(), ChaosError> {
        self.files.nodes = members(&self.machines);
        for (at, address) in SERVERS.into_iter().zip(addresses()) {
            let file = self.files.metadata(&format!("{}.toml", name(at)), &address)?;
            self.spawn(End::Machine(at), &name(at), "metadata", &file)?;
        }
        Ok(())
    }

    pub fn kill_metadata(&mut self) {
        SERVERS.into_iter().for_each(|at| self.launcher.kill(&name(at)));
    }

    /// Resizes the router's route cache.
    ///
    /// # Errors
    /// If its file cannot be written.
    pub fn cache_routes(&self, most: usize) -> Result<(), ChaosError> {
        self.write_router_file(most)?;
        // Before it is ready the signal would end it. If it has read the former file by then, it keeps to that.
        if let Some(router) = self.launcher.get(ROUTER).filter(|router| router.is_ready()) {
            router.signal("HUP");
        }
        Ok(())
    }

    /// Restarts metadata servers that exited unexpectedly.
    pub(super) fn supervise_metadata(&mut self) -> Result<(), ChaosError> {
        if SERVERS.map(|at| self.has_ended(&name(at))).contains(&true) {
            self.start_metadata()
        } else {
            Ok(())
        }
    }
}
