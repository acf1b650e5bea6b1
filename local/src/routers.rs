//! The cluster's routers: names, addresses and in-process startup.

use crate::LocalConfig;
use crate::error::LocalError;
use crate::layout::PORTS;
use evenkeel_process::system::random;
use evenkeel_router::RouterHandle;
use evenkeel_router::config::{ROUTER_FILES, RouterConfig};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

/// Attempts to find consecutive free ports.
const TRIES: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Addresses {
    pub http: SocketAddr,
    pub admin: SocketAddr,
}

/// A router's name and file stem. Numbers start at 1.
pub fn name(number: u16) -> String {
    if number == 1 { "router".to_owned() } else { format!("router-{number}") }
}

/// The routers' addresses: the first as configured, the others on the following ports. Port 0 selects free ports.
///
/// # Errors
/// There are no such ports.
pub fn addresses(config: &LocalConfig) -> Result<Vec<Addresses>, LocalError> {
    assert!(config.routers > 0, "a cluster has a router");
    let (http, admin) =
        (consecutive(config.http, config.routers)?, consecutive(config.admin, config.routers)?);
    Ok(http.into_iter().zip(admin).map(|(http, admin)| Addresses { http, admin }).collect())
}

/// `count` addresses with consecutive ports.
fn consecutive(first: SocketAddr, count: u16) -> Result<Vec<SocketAddr>, LocalError> {
    let from = |port: u16| -> Option<Vec<SocketAddr>> {
        (0..count).map(|at| Some(SocketAddr::new(first.ip(), port.checked_add(at)?))).collect()
    };
    let fault = |source| LocalError::Listen { address: first, source };
    if first.port() != 0 {
        return from(first.port()).ok_or_else(|| fault(io::ErrorKind::AddrNotAvailable.into()));
    }
    TcpListener::bind(first).map_err(fault)?;
    for _ in 0..TRIES {
        // Any outgoing connection could take an ephemeral port before the router binds it.
        let port = PORTS.start + (random() % PORTS.len() as u64) as u16;
        let is_free = |address: &SocketAddr| TcpListener::bind(address).is_ok();
        if let Some(consecutive) = from(port).filter(|consecutive| consecutive.iter().all(is_free)) {
            return Ok(consecutive);
        }
    }
    Err(fault(io::ErrorKind::AddrInUse.into()))
}

/// Starts a router for each of these files.
///
/// # Errors
/// The first one that does not start; the others are stopped again.
pub fn start(config: &LocalConfig, files: &[PathBuf]) -> Result<Vec<RouterHandle>, LocalError> {
    let mut routers = Vec::new();
    for file in files {
        match start_one(config, file) {
            Ok(router) => routers.push(router),
            Err(error) => {
                routers.into_iter().for_each(RouterHandle::shutdown);
                return Err(error);
            }
        }
    }
    Ok(routers)
}

fn start_one(config: &LocalConfig, file: &Path) -> Result<RouterHandle, LocalError> {
    let fault = |reason: String| LocalError::Router(reason);
    let mut router_config = RouterConfig::load_with(file, &config.overrides("router"))
        .map_err(|error| fault(error.to_string()))?;
    router_config.commit = config.commit;
    router_config.injector.clone_from(&config.injector);
    // The budget is half of this. The rest of the process is counted with the nodes.
    router_config.available_memory_bytes = Some(2 * config.memory().router_bytes);
    let spare = evenkeel_driver::spare_files(config.needs().files + ROUTER_FILES);
    router_config.available_connections = Some(spare.div_ceil(config.routers.into()));
    evenkeel_router::start(router_config, config.metrics.clone()).map_err(|error| fault(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routers_listen_on_consecutive_ports() {
        let first = SocketAddr::from(([127, 0, 0, 1], 8000));
        let ports =
            |consecutive: Vec<SocketAddr>| consecutive.iter().map(SocketAddr::port).collect::<Vec<_>>();
        assert_eq!(ports(consecutive(first, 3).unwrap()), [8000, 8001, 8002]);
        let found = ports(consecutive(SocketAddr::new(first.ip(), 0), 2).unwrap());
        assert_eq!((found.len(), found[0] + 1), (2, found[1]));
        let refused = consecutive(SocketAddr::new(first.ip(), u16::MAX), 2).unwrap_err().to_string();
        assert!(refused.starts_with("127.0.0.1:65535: "), "{refused}");
    }

    #[test]
    fn the_files_of_the_only_router_have_no_number() {
        assert_eq!([1, 2].map(name), ["router", "router-2"]);
    }
}
