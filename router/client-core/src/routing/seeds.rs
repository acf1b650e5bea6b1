//! Cluster discovery: any reachable node lists all nodes and the catalogue's replicas.

use crate::client::Inner;
use crate::erased::BoxFuture;
use crate::limits::{CONNECT_HEAD_START, SERVERS_ASKED_EVERY};
use crate::routing::router_seed;
use crate::transport::connection::ConnectFailure;
use crate::transport::race::first;
use evenkeel_caller::{Error, Replicas, Target};
use evenkeel_model::ShardId;
use evenkeel_wire::message::NodeAddress;
use std::time::Duration;

/// On average, a client fetches at most this many nodes per refresh of the metadata servers.
const NODES_PER_REFRESH: usize = 64;

impl Inner {
    /// Tries the seeds, then previously known nodes, and returns the catalogue's replicas. An unresponsive node does
    /// not block the next attempt.
    pub(crate) fn locate<'a>(&'a self, known: &'a [NodeAddress]) -> BoxFuture<'a, Result<Replicas, Error>> {
        Box::pin(async move {
            let known = known.iter().filter_map(|node| Target::of(node, ShardId(0)));
            let known = known.map(|target| target.address.to_string());
            let saved =
                self.config.tls.addresses.seeds.iter().filter(|seed| !self.config.seeds.contains(seed));
            let seeds = self.config.seeds.iter().cloned().chain(known).chain(saved.cloned());
            let calls = seeds.map(|seed| self.query_seed(seed)).collect();
            let found = first(calls, CONNECT_HEAD_START).await;
            found.map_err(|failures| {
                let failures = failures.concat();
                let mismatch = failures.iter().find_map(|(address, failure)| failure.as_mismatch(address));
                mismatch.unwrap_or_else(|| Error::Seeds {
                    seeds: failures.into_iter().map(|(address, failure)| failure.of_seed(address)).collect(),
                })
            })
        })
    }

    /// A small cluster can have all its machines replaced within minutes, and a client that misses that cannot find it
    /// again. In a large one the list is long, and all clients ask the catalogue's leader for it.
    pub(crate) fn nodes_refresh_interval(&self) -> Duration {
        let count = self.links.dialer().nodes().len();
        SERVERS_ASKED_EVERY * count.div_ceil(NODES_PER_REFRESH) as u32
    }

    /// Replaces the known nodes and catalogue replicas with those that the catalogue's leader lists. Otherwise the
    /// client would wait for removed nodes when that leader fails.
    pub(crate) async fn refresh_nodes(&self) {
        let Some(route) = self.holders.route() else { return };
        let leader = route.replicas.first();
        let Some(handshake) = self.links.dialer().repeat_handshake(&self.links.link(leader)).await else {
            return;
        };
        self.links.retain_nodes(&handshake.nodes);
        self.holders.replace_followers(&route, leader, handshake.catalogue_targets());
    }

    /// Tries the nodes that a seed resolves to.
    async fn query_seed(&self, seed: String) -> Result<Replicas, Vec<(String, ConnectFailure)>> {
        let nodes = router_seed::nodes(&seed, &self.config.tls)
            .await
            .map_err(|failure| vec![(failure.address, ConnectFailure::new(failure.reason))])?;
        let calls = nodes.into_iter().map(|address| self.query_node(address)).collect();
        first(calls, CONNECT_HEAD_START).await
    }

    async fn query_node(&self, address: String) -> Result<Replicas, (String, ConnectFailure)> {
        self.handshake_replicas(&address).await.map_err(|failure| (address, failure))
    }

    /// The catalogue's replicas, from this node's handshake.
    async fn handshake_replicas(&self, address: &str) -> Result<Replicas, ConnectFailure> {
        let connection = self.links.dialer().dial(address).await?;
        let handshake = connection.handshake().clone();
        let holders = handshake.catalogue_targets();
        if holders.is_empty() {
            return Err(ConnectFailure::new("it knows no catalogue node"));
        }
        if let Some(own) = Target::find(&handshake.nodes, handshake.place) {
            self.links.adopt(&own, connection);
        }
        Ok(Replicas::new(holders))
    }
}
