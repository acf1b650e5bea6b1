//! Settings that only suit a development cluster. They are passed as overrides, so that the generated files stay fit
//! for a server and readable by earlier releases.

use crate::LocalConfig;
use evenkeel_driver::IoBackend;
use evenkeel_process::overrides::{Overrides, variable};
use std::ffi::OsString;

impl LocalConfig {
    /// The environment variables for a process that runs this subcommand.
    pub(crate) fn environment(&self, command: &str) -> Vec<(OsString, OsString)> {
        let is_auto = self.io_backend == IoBackend::Auto;
        let node_bytes = self.memory().node_bytes.to_string();
        let settings = [
            ("node", true, "node.memory_bytes", node_bytes.as_str()),
            ("node", is_auto, "node.io_backend", "auto"),
            ("node", self.sparse_files, "storage.sparse_files", "true"),
            ("metadata", is_auto, "metadata.io_backend", "auto"),
            ("router", self.consistent_index_reads, "cluster.consistent_index_reads", "true"),
            // A local cluster has no HTTPS, so the caller's addresses are the choice.
            ("router", !self.http.ip().is_loopback(), "http.allow_plain_http", "true"),
            ("router", !self.admin.ip().is_loopback(), "admin.allow_plain_http", "true"),
        ];
        let chosen = settings.into_iter().filter(|&(owner, is_set, ..)| owner == command && is_set);
        chosen.map(|(_, _, key, value)| (variable(key).into(), value.into())).collect()
    }

    /// The same for a server that runs in this process.
    pub(crate) fn overrides(&self, command: &str) -> Overrides {
        Overrides::among(self.environment(command))
    }

    /// The backend that the files name.
    pub(crate) fn written_backend(&self) -> IoBackend {
        if self.io_backend == IoBackend::Auto { IoBackend::default() } else { self.io_backend }
    }
}
