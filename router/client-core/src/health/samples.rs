//! Sends monitoring samples to nodes and reads them back. Neither needs the catalogue or a quorum.

use crate::client::{Client, dialer, random};
use crate::config::ClientConfig;
use crate::routing::router_seed;
use crate::transport::connection::Connection;
use crate::transport::exchange::call_once;
use crate::transport::links::Links;
use evenkeel_caller::{Error, Target, join_all, lock};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{NodeId, NodeStatus, ShardId};
use evenkeel_wire::message::{ClusterState, NodeAddress, ReadSamples, RecordSample, Samples};
use evenkeel_wire::{Kind, decode};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// Nodes that get each sample.
const COPIES: usize = 3;

/// Sends a router's samples to three nodes, and replaces nodes that fail.
#[derive(Default)]
pub struct SampleWriter {
    /// When each node last failed, unless it has succeeded since.
    failures: Arc<Mutex<SortedMap<NodeId, Instant>>>,
}

impl SampleWriter {
    /// Sends a sample once. Returns true as soon as a node has stored it, and false if none has.
    pub async fn send(&self, client: &Client, summary: String, detail: String) -> bool {
        let links = &client.inner().links;
        let sample = Arc::new(RecordSample { summary, detail });
        let nodes = recipients(links.dialer().nodes(), &lock(&self.failures));
        let (stored, mut first_stored) = tokio::sync::mpsc::channel(COPIES);
        for target in nodes.iter().filter_map(|node| Target::of(node, ShardId(0))) {
            let link = links.link(&target);
            let sample = sample.clone();
            let failures = self.failures.clone();
            let stored = stored.clone();
            links.spawn(async move {
                if call_once(&link, &*sample, Kind::Done).await.is_ok() {
                    lock(&failures).remove(&target.place.node);
                    let _ = stored.try_send(());
                } else {
                    lock(&failures).insert(target.place.node, Instant::now());
                }
            });
        }
        drop(stored);
        first_stored.recv().await.is_some()
    }
}

/// Prefers nodes that have not failed, in distinct zones.
fn recipients(mut nodes: Vec<NodeAddress>, failures: &SortedMap<NodeId, Instant>) -> Vec<NodeAddress> {
    nodes.sort_indirect_by_key(|node| (failures.get(&node.id), node.id));
    let mut zones = BTreeSet::new();
    let (first, rest): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| zones.insert(node.zone.clone()));
    let mut nodes = [first, rest].concat();
    nodes.sort_indirect_by_key(|node| failures.get(&node.id));
    nodes.truncate(COPIES);
    nodes
}

/// Reads samples from nodes over its own connections.
pub struct SampleReader {
    links: Links,
    seeds: Vec<String>,
}

impl SampleReader {
    /// Creates a reader that knows no nodes yet. Its connections run on the current runtime.
    ///
    /// # Errors
    /// The certificates are invalid, or no socket can be opened.
    pub fn new(config: &ClientConfig) -> Result<SampleReader, Error> {
        let links = Links::new(Arc::new(dialer(config, Arc::default())?));
        Ok(SampleReader { links, seeds: config.seeds.clone() })
    }

    /// Learns the current nodes from the seeds, and from one known node in case the seeds are gone. Forgets those
    /// that none of them lists.
    pub async fn discover(&self) {
        let dialer = self.links.dialer();
        let nodes = self.nodes();
        let known = nodes.get(random() as usize % nodes.len().max(1));
        let known =
            known.and_then(|node| Target::of(node, ShardId(0))).map(|target| target.address.to_string());
        let greet = |seed: String| async move {
            let addresses = router_seed::nodes(&seed, &dialer.tls).await.unwrap_or_default();
            join_all(addresses.iter().map(|address| dialer.dial(address)).collect()).await
        };
        let connections = join_all(self.seeds.iter().cloned().chain(known).map(greet).collect()).await;
        let handshakes = connections.iter().flatten().flatten().map(Connection::handshake);
        // A node that does not know the catalogue's location has just started, and may know few others.
        let informed = handshakes.filter(|handshake| !handshake.catalogue.is_empty());
        let listed: Vec<NodeAddress> = informed.flat_map(|handshake| handshake.nodes.clone()).collect();
        if !listed.is_empty() {
            self.links.retain_nodes(&listed);
        }
    }

    /// The nodes discovered so far.
    pub fn nodes(&self) -> Vec<NodeAddress> {
        self.links.dialer().nodes()
    }

    /// Reads one page of a node's samples.
    ///
    /// # Errors
    /// The node is unreachable, or its release keeps no samples.
    pub async fn read(&self, node: &NodeAddress, request: ReadSamples) -> Result<Samples, String> {
        read_page(&self.links, node, request).await
    }
}

/// The details of the last seconds, as JSON, from all nodes that are up and respond.
pub async fn recent_details(client: &Client, state: &ClusterState) -> Vec<String> {
    let read_all = |node| async move {
        let mut details = Vec::new();
        let mut next = Some(ReadSamples::default());
        while let Some(request) = next.map(|next| ReadSamples { summary: u64::MAX, ..next })
            && let Ok(page) = read_page(&client.inner().links, node, request).await
        {
            next = page.has_more.then_some(page.next);
            details.extend(page.details.into_iter().map(|detail| detail.json));
        }
        details
    };
    let up = state.nodes.iter().filter(|node| node.life == NodeStatus::Up);
    let reads = up.map(|node| read_all(&node.address)).collect();
    join_all(reads).await.into_iter().flatten().collect()
}

async fn read_page(links: &Links, node: &NodeAddress, request: ReadSamples) -> Result<Samples, String> {
    let target = Target::of(node, ShardId(0)).ok_or("the node has no shards")?;
    let frame = call_once(&links.link(&target), &request, Kind::Samples).await?;
    decode::<Samples>(&frame).map(Samples::from).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_go_to_working_nodes_in_distinct_zones() {
        let node = |(id, zone): (u32, char)| NodeAddress {
            id: NodeId(id),
            zone: zone.into(),
            host: String::new(),
            port_base: 1,
            shards: 1,
        };
        for (failed, expected) in [(&[][..], [1, 3, 5]), (&[1], [2, 3, 5]), (&[5, 6], [1, 3, 2])] {
            let failures = failed.iter().map(|id| (NodeId(*id), Instant::now())).collect();
            let chosen = recipients((1..).zip("aabbcc".chars()).map(node).collect(), &failures);
            assert_eq!(chosen.iter().map(|node| node.id.0).collect::<Vec<_>>(), expected);
        }
    }
}
