//! SIGHUP handling: a server reloads its configuration, applies the reloadable settings, and reports those that need a
//! restart.
//!
//! Closing a terminal also sends SIGHUP; a server started from that terminal then stops.

use crate::telemetry::eprint;
use evenkeel_process::{Changes, ConfigError};
use std::io::{self, IsTerminal};
use std::path::Path;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::Level;

/// A SIGHUP handler.
pub struct ReloadSignal {
    signal: Signal,
    has_terminal: bool,
}

impl ReloadSignal {
    /// Installs the handler. Call it before starting anything that SIGHUP must not kill.
    pub fn catch() -> io::Result<ReloadSignal> {
        Ok(ReloadSignal { signal: signal(SignalKind::hangup())?, has_terminal: io::stdin().is_terminal() })
    }

    /// Resolves when the signal arrives: with true if the configuration shall be read again, and with false if the
    /// terminal of this process is gone.
    pub async fn received(&mut self) -> bool {
        // The signal stream never ends.
        let _ = self.signal.recv().await;
        !self.has_terminal || io::stdin().is_terminal()
    }
}

pub fn report_reload(file: &Path, changes: Result<Changes, ConfigError>) {
    match changes {
        Ok(changes) => eprint(Level::INFO, format_args!("{} reloaded: {changes}", file.display())),
        Err(error) => {
            eprint(Level::ERROR, format_args!("{error}\nthe previous configuration stays in effect"))
        }
    }
}
