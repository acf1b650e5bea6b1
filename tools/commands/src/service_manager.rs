//! systemd notifications (`Type=notify`): readiness, status and watchdog.
//!
//! Each is one datagram to `NOTIFY_SOCKET`, as in sd_notify(3). If that is unset, nothing is sent.

use crate::telemetry::eprint;
use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tracing::Level;

const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The notification socket of the service manager, if any.
#[derive(Debug)]
pub struct ServiceManager {
    address: Option<SocketAddr>,
    /// The last status sent.
    status: String,
    is_alive: bool,
}

impl ServiceManager {
    pub fn from_environment() -> ServiceManager {
        ServiceManager::at(std::env::var_os("NOTIFY_SOCKET").as_deref())
    }

    fn at(socket: Option<&OsStr>) -> ServiceManager {
        let address = socket.and_then(|socket| match socket.as_bytes() {
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name).ok(),
            _ => SocketAddr::from_pathname(socket).ok(),
        });
        ServiceManager { address, status: String::new(), is_alive: true }
    }

    /// Reports what startup is waiting for.
    pub fn starting(&self, waits_until: &str) {
        self.send(&format!("STATUS=starting; waiting until {waits_until}"));
    }

    pub fn ready(&self) {
        self.send("READY=1");
    }

    /// Reports health. A stalled process sends no watchdog ping, and is restarted after `WatchdogSec`.
    pub fn tick(&mut self, liveness: Result<(), String>, health: Result<(), String>) {
        if self.address.is_none() {
            return;
        }
        let was_alive = std::mem::replace(&mut self.is_alive, liveness.is_ok());
        let state = liveness.and_then(|()| health.map_err(|reason| format!("not ready: {reason}")));
        let status = state.err().map_or_else(|| "ready".to_owned(), |reason| reason.replace('\n', " "));
        if was_alive && !self.is_alive {
            let next = "the service manager may restart this process";
            eprint(Level::ERROR, format_args!("{status}; {next}"));
        }
        if status != self.status {
            self.send(&format!("STATUS={status}"));
            self.status = status;
        }
        if self.is_alive {
            self.send("WATCHDOG=1");
        }
    }

    pub fn stopping(&self) {
        self.send("STOPPING=1\nSTATUS=stopping\nWATCHDOG=1");
    }

    fn send(&self, message: &str) {
        let Some(address) = &self.address else { return };
        // A manager that is gone, or does not read, is no reason to stop serving.
        let _ = UnixDatagram::unbound().and_then(|socket| {
            socket.set_write_timeout(Some(SEND_TIMEOUT))?;
            socket.send_to_addr(message.as_bytes(), address)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    fn listening() -> (TempDir, UnixDatagram, ServiceManager) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_nonblocking(true).unwrap();
        (directory, socket, ServiceManager::at(Some(path.as_os_str())))
    }

    fn received(socket: &UnixDatagram) -> Option<String> {
        let mut message = [0; 256];
        let bytes = socket.recv(&mut message).ok()?;
        Some(String::from_utf8(message[..bytes].to_vec()).unwrap())
    }

    #[test]
    fn changes_are_reported_once_and_a_stall_stops_watchdog_pings() {
        let (_directory, socket, mut manager) = listening();
        let mut notify = |liveness: Result<(), &str>, health: Result<(), &str>| {
            manager.tick(liveness.map_err(str::to_owned), health.map_err(str::to_owned));
            std::iter::from_fn(|| received(&socket)).collect::<Vec<_>>()
        };
        assert_eq!(notify(Ok(()), Ok(())), ["STATUS=ready", "WATCHDOG=1"]);
        assert_eq!(notify(Ok(()), Ok(())), ["WATCHDOG=1"]);
        assert_eq!(notify(Ok(()), Err("cut\noff")), ["STATUS=not ready: cut off", "WATCHDOG=1"]);
        assert_eq!(notify(Err("shard 0 stands still"), Ok(())), ["STATUS=shard 0 stands still"]);
        assert_eq!(notify(Err("shard 0 stands still"), Ok(())), Vec::<String>::new());
        assert_eq!(notify(Ok(()), Ok(())), ["STATUS=ready", "WATCHDOG=1"]);
    }

    #[test]
    fn sockets_have_paths_or_abstract_names() {
        let name = format!("evenkeel-test-{}", std::process::id());
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        ServiceManager::at(Some(OsStr::new(&format!("@{name}")))).ready();
        assert_eq!(received(&socket).as_deref(), Some("READY=1"));
        // Neither an unset socket nor a missing listener is an error.
        ServiceManager::at(None).ready();
        ServiceManager::at(Some(OsStr::new("/nowhere/notify"))).stopping();
    }
}
