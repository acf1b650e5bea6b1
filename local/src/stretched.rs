//! The addresses of a local cluster whose zones are regions.
//!
//! Each region's nodes and router use a loopback address of their own. Nodes advertise the same ports on 127.0.0.1, where
//! the caller runs relays. A relay thus knows the regions of both ends, and needs no privileges.

use crate::LocalConfig;
use crate::error::LocalError;
use crate::layout::HOST;
use evenkeel_node::config::NodeEntry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The regions of a stretched cluster. Each has one router.
#[derive(Clone)]
pub struct Stretch {
    /// The names of the zones.
    pub regions: Vec<String>,
    /// Starts a relay from a shard's advertised address to the one on which it listens.
    pub relay: Arc<dyn Fn(SocketAddr, SocketAddr) -> io::Result<()> + Send + Sync>,
}

/// The address of the region with this index.
pub fn region_address(index: usize) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, 2 + index as u8).into()
}

impl LocalConfig {
    pub(crate) fn regions(&self) -> &[String] {
        self.stretch.as_ref().map_or(&[], |stretch| &stretch.regions)
    }

    /// The address of a zone, if it is a region.
    pub(crate) fn address_of(&self, zone: &str) -> Option<IpAddr> {
        self.regions().iter().position(|region| region == zone).map(region_address)
    }

    pub(crate) fn start_relays(&self, nodes: &[NodeEntry]) -> Result<(), LocalError> {
        for node in nodes {
            let Some((stretch, ip)) = self.stretch.as_ref().zip(self.address_of(&node.zone)) else {
                continue;
            };
            for port in node.port..node.port + node.shards {
                let address = SocketAddr::new(HOST, port);
                (stretch.relay)(address, SocketAddr::new(ip, port))
                    .map_err(|source| LocalError::Listen { address, source })?;
            }
        }
        Ok(())
    }
}
