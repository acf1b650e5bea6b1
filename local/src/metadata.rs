//! Dedicated metadata servers: names, addresses and in-process startup.

use crate::LocalConfig;
use crate::error::LocalError;
use crate::layout::{self, HOST, StoredSettings};
use crate::startup_notice::StartupNotice;
use evenkeel_node::NodeError;
use evenkeel_node::config::{LogFormat, NodeEntry};
use evenkeel_node::metadata::config::{ClusterSection, MetadataSection};
use evenkeel_node::metadata::{KEYS, MetadataConfig, MetadataHandle, start as start_server};
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

/// Name of their shared certificate.
const ROLE: &str = "metadata";

/// A server's name and file stem. Numbers start at 1.
pub fn name(number: u16) -> String {
    format!("{ROLE}-{number}")
}

pub fn file(data: &Path, number: u16) -> PathBuf {
    data.join(format!("{}.toml", name(number)))
}

/// Their addresses, on the ports after the nodes'. Returns fewer if the ports run out.
pub fn addresses(servers: u16, nodes: &[NodeEntry]) -> Vec<SocketAddr> {
    let behind = nodes.iter().map(|node| node.port.saturating_add(node.shards)).max().unwrap_or(u16::MAX);
    (behind..behind.saturating_add(servers)).map(|port| SocketAddr::new(HOST, port)).collect()
}

/// Whether all their ports are free.
pub fn ports_free(servers: u16, nodes: &[NodeEntry]) -> bool {
    let addresses = addresses(servers, nodes);
    addresses.len() == usize::from(servers)
        && addresses.iter().all(|address| UdpSocket::bind(address).is_ok())
}

/// Writes their configurations and returns the files.
///
/// # Errors
/// A file cannot be written.
pub fn write(
    config: &LocalConfig,
    saved: &StoredSettings,
    nodes: &[NodeEntry],
) -> Result<Vec<PathBuf>, LocalError> {
    let write_one = |(number, advertised): (u16, SocketAddr)| -> Result<PathBuf, LocalError> {
        let listen = SocketAddr::new(config.exposed_address().unwrap_or(HOST), advertised.port());
        let server = MetadataConfig {
            log: LogFormat::Text,
            log_level: None,
            metadata: MetadataSection { listen, pin: false, io_backend: config.written_backend() },
            cluster: ClusterSection { id: saved.cluster.clone(), nodes: nodes.to_vec() },
            tls: layout::tls_section(Path::new(layout::CERTIFICATES), ROLE),
            admin: None,
        };
        let file = file(&config.data, number);
        layout::write_documented(&file, KEYS, &server)?;
        Ok(file)
    };
    (1..).zip(addresses(config.metadata_servers, nodes)).map(write_one).collect()
}

/// Starts one server per file. Returns once they have loaded the full map.
///
/// # Errors
/// The first one that does not start; the others are stopped again.
pub fn start(config: &LocalConfig, files: &[PathBuf]) -> Result<Vec<MetadataHandle>, LocalError> {
    let _waiting =
        (!files.is_empty()).then(|| StartupNotice::until("the metadata servers have loaded all tables"));
    let mut servers = Vec::new();
    for file in files {
        match start_one(config, file) {
            Ok(server) => servers.push(server),
            Err(error) => {
                // Only the first fault is reported.
                servers.into_iter().for_each(|server: MetadataHandle| drop(server.stop()));
                return Err(error);
            }
        }
    }
    Ok(servers)
}

fn start_one(config: &LocalConfig, file: &Path) -> Result<MetadataHandle, LocalError> {
    let server = MetadataConfig::load_with(file, &config.overrides(ROLE)).map_err(NodeError::from)?;
    start_server(server, &config.cancel).map_err(|error| match error {
        NodeError::Stopped { .. } => LocalError::Cancelled,
        error => error.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_use_the_remaining_ports_after_all_shards() {
        let node = |id, port| NodeEntry { id, zone: "a".to_owned(), host: HOST.to_string(), port, shards: 2 };
        let ports = |servers, nodes: &[NodeEntry]| -> Vec<u16> {
            addresses(servers, nodes).iter().map(SocketAddr::port).collect()
        };
        assert_eq!(ports(2, &[node(1, 7103), node(2, 7101)]), [7105, 7106]);
        assert!(ports(0, &[node(1, 7101)]).is_empty());
        assert!(!ports_free(3, &[node(1, u16::MAX - 3)]));
    }
}
