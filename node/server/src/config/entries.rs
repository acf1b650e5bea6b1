//! Nodes and metadata servers, as the files of a cluster list them.

use evenkeel_model::NodeId;
use evenkeel_process::ConfigError;
use evenkeel_process::config::{fault, is_host};
use evenkeel_wire::message::NodeAddress;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::net::Ipv6Addr;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeEntry {
    /// Its id, not 0.
    pub id: u32,
    pub zone: String,
    /// Name or IP address.
    pub host: String,
    /// UDP port of shard 0.
    pub port: u16,
    /// Number of its shards. If omitted, a node derives its own, and learns those of others from the cluster.
    #[serde(default = "one")]
    pub shards: u16,
}

fn one() -> u16 {
    1
}

impl From<&NodeEntry> for NodeAddress {
    fn from(node: &NodeEntry) -> NodeAddress {
        NodeAddress {
            id: NodeId(node.id),
            zone: node.zone.clone(),
            host: node.host.clone(),
            port_base: node.port,
            shards: node.shards,
        }
    }
}

/// Checks the entries under `cluster.nodes`.
///
/// # Errors
/// The first value found wrong.
pub fn check_nodes(nodes: &[NodeEntry]) -> Result<(), ConfigError> {
    let mut ids = HashSet::new();
    let mut addresses = HashSet::new();
    for (index, node) in nodes.iter().enumerate() {
        let key = |field: &str| format!("cluster.nodes[{index}].{field}");
        if node.id == 0 || !ids.insert(node.id) {
            return Err(fault(key("id"), "must be a unique number above 0"));
        }
        if node.zone.is_empty() {
            return Err(fault(key("zone"), "must not be empty"));
        }
        if !is_host(&node.host) {
            return Err(fault(key("host"), "must be the name or the IP address of a host, without a port"));
        }
        if node.shards == 0 || node.shards > 1024 {
            return Err(fault(key("shards"), "must be between 1 and 1024"));
        }
        if node.port == 0 || node.port.checked_add(node.shards - 1).is_none() {
            return Err(fault(key("port"), "must leave one port per shard between 1 and 65535"));
        }
        for port in node.port..=node.port + (node.shards - 1) {
            if !addresses.insert((&node.host, port)) {
                return Err(fault(key("port"), format!("port {port} of {} is given twice", node.host)));
            }
        }
    }
    Ok(())
}

/// Checks the addresses under `cluster.metadata`.
///
/// # Errors
/// The first one that is malformed, or there already.
pub fn check_servers(servers: &[String]) -> Result<(), ConfigError> {
    for (index, server) in servers.iter().enumerate() {
        let wrong = |reason: String| Err(fault(format!("cluster.metadata[{index}]"), reason));
        if !is_address(server) {
            return wrong(format!("{server:?} must be HOST:PORT, with brackets around an IPv6 address"));
        }
        if servers[..index].contains(server) {
            return wrong(format!("{server} is given twice"));
        }
    }
    Ok(())
}

fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_named = match bracketed {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.contains(':') && is_host(host),
    };
    is_named && port.parse().is_ok_and(|port: u16| port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_servers_are_given_with_their_ports_and_once() {
        let check = |servers: &[&str]| {
            let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
            check_servers(&servers).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(check(&["m1:7100", "m2.example.com:7100", "10.0.0.1:7101", "[fd00::1]:7101"]), "");
        for wrong in ["m1", "m1:", "m1:0", "m1:65536", ":7100", "fd00::1:7101", "[m1]:7100", "10.0.0.256:1"] {
            let error = check(&["m0:1", wrong]);
            assert!(error.contains(&format!("cluster.metadata[1]: {wrong:?} must be HOST:PORT")), "{error}");
        }
        assert!(check(&["m1:1", "m2:1", "m1:1"]).ends_with("cluster.metadata[2]: m1:1 is given twice"));
    }
}
