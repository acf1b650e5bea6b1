//! Seeds over QUIC.

use crate::config::host_and_port;
use crate::peers::Peers;
use evenkeel_host::join::all;
use evenkeel_model::ClusterId;
use evenkeel_model::cold::SortedSet;
use evenkeel_node_service::enrollment::{Resolving, SeedReply, Seeds};
use evenkeel_node_service::transport::Encoder;
use evenkeel_wire::Frame;
use std::net::SocketAddr;
use std::rc::Rc;

pub struct QuicSeeds {
    pub cluster: ClusterId,
    pub peers: Rc<Peers>,
    /// `HOST[:PORT]`. A name stands for all its addresses.
    pub seeds: Vec<String>,
}

impl QuicSeeds {
    async fn addresses(&self, seed: &str) -> Result<Vec<SocketAddr>, String> {
        let (host, port) = host_and_port(seed).ok_or("a seed must be the HOST:PORT of a node")?;
        Ok(self
            .peers
            .resolve(host)
            .await?
            .into_iter()
            .map(|address| SocketAddr::new(address, port))
            .collect())
    }
}

impl Seeds for QuicSeeds {
    fn cluster(&self) -> ClusterId {
        self.cluster
    }

    fn resolve(&self) -> Resolving<'_> {
        Box::pin(async {
            let mut found = SortedSet::new();
            for resolved in all(self.seeds.iter().map(|seed| self.addresses(seed))).await {
                match resolved {
                    Ok(addresses) => found.extend(addresses.into_iter().map(Ok)),
                    Err(reason) => found.extend([Err(reason)]),
                }
            }
            found.into_iter().collect()
        })
    }

    fn request<'a>(&'a self, to: SocketAddr, request: Encoder<'a>) -> SeedReply<'a, Frame> {
        Box::pin(self.peers.call_address(to, request))
    }
}
