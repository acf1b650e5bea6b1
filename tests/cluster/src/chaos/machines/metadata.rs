//! Dedicated metadata servers on the nodes' machines, and the router's route cache size.

use super::{Machines, ended, kill, signal, tls, write};
use crate::chaos::ChaosError;
use crate::chaos::network::End;
use std::path::PathBuf;

/// The machines that have one.
pub const SERVERS: [usize; 2] = [0, 1];
const PORT: u16 = 7100;
pub const CACHED_ROUTES: usize = 100_000;

pub fn addresses() -> Vec<String> {
    SERVERS.iter().map(|&at| format!("{}:{PORT}", End::Machine(at).address())).collect()
}

impl Machines {
    /// Starts the metadata servers that do not run.
    pub fn start_metadata(&mut self) -> Result<(), ChaosError> {
        for (index, at) in SERVERS.into_iter().enumerate() {
            if self.metadata[index].is_none() {
                let (file, name) = (self.write_metadata_file(at)?, format!("metadata-{}", at + 1));
                self.metadata[index] = Some(self.spawn(End::Machine(at), "metadata", &file, &name)?);
            }
        }
        Ok(())
    }

    pub fn kill_metadata(&mut self) {
        self.metadata.iter_mut().for_each(|server| kill(server.take()));
    }

    /// Resizes the router's route cache.
    ///
    /// # Errors
    /// If its file cannot be written, or the signal cannot be sent.
    pub fn cache_routes(&self, most: usize) -> Result<(), ChaosError> {
        self.write_router_file(most)?;
        let Some(router) = &self.router else { return Ok(()) };
        // Before it is ready the signal would end it. If it has read the former file by then, it keeps to that.
        if router.ready.try_recv().is_ok() {
            router.is_ready.set(true);
        }
        if router.is_ready.get() { signal("HUP", router.child.id()) } else { Ok(()) }
    }

    /// Restarts metadata servers that exited unexpectedly.
    pub(super) fn supervise_metadata(&mut self) -> Result<(), ChaosError> {
        for (index, at) in SERVERS.into_iter().enumerate() {
            if let Some(status) = ended(&mut self.metadata[index]) {
                let name = format!("metadata-{}", at + 1);
                self.ended.push(format!("{name}: {status}; {}", self.log_tail(&name)));
                self.start_metadata()?;
            }
        }
        Ok(())
    }

    fn write_metadata_file(&self, at: usize) -> Result<PathBuf, ChaosError> {
        let text = format!(
            "[metadata]\nlisten = \"{}:{PORT}\"\npin = false\n\n[cluster]\nid = \"{}\"\n{}{}",
            End::Machine(at).address(),
            self.cluster,
            self.listed_nodes(),
            tls("certs", "metadata")
        );
        write(&self.data.join(format!("metadata-{}.toml", at + 1)), &text)
    }
}
