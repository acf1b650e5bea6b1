//! SIGHUP: a server reads its configuration again, takes the values that can change while it runs, and says which others
//! need a restart.
//!
//! The system sends the same signal when a terminal is closed. Then the processes that were started there stop.

use crate::telemetry::tell;
use evenkeel_process::{Changes, ConfigError};
use std::io::{self, IsTerminal};
use std::path::Path;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::Level;

/// SIGHUP, caught from when this is made.
pub struct ReloadSignal {
    signal: Signal,
    has_terminal: bool,
}

impl ReloadSignal {
    /// Catches the signal; call it before anything is started that it must not end.
    ///
    /// # Errors
    /// What the system said.
    pub fn catch() -> io::Result<ReloadSignal> {
        Ok(ReloadSignal { signal: signal(SignalKind::hangup())?, has_terminal: io::stdin().is_terminal() })
    }

    /// Resolves when the signal arrives: with true if the configuration shall be read again, and with false if the
    /// terminal of this process is gone.
    pub async fn received(&mut self) -> bool {
        // There is always a next one: the process never stops catching it.
        let _ = self.signal.recv().await;
        !self.has_terminal || io::stdin().is_terminal()
    }
}

/// Tells whoever sent the signal what came of it.
pub fn tell_of_reload(file: &Path, changes: Result<Changes, ConfigError>) {
    match changes {
        Ok(changes) => tell(Level::INFO, format_args!("{} reloaded: {changes}", file.display())),
        Err(error) => tell(Level::ERROR, format_args!("{error}\nthe previous configuration stays in effect")),
    }
}
